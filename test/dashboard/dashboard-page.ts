/** The dashboard in a real browser, addressed by roles and names as a screen reader would. */
import assert from "node:assert/strict";
import path from "node:path";
import { after, type TestContext } from "node:test";
import axe from "axe-core";
import type { Browser, Locator, Page } from "playwright-core";
import { launchBrowser } from "../support/browser.ts";

/** A public name that resolves to this machine, as it would after DNS rebinding. */
export const PUBLIC_HOST = "shop.example";
const SCREENSHOTS = process.env["D_ENGINE_TEST_SCREENSHOTS"];

let browser: Promise<Browser> | undefined;
after(async () => (await browser)?.close());

export class DashboardPage {
  readonly page: Page;
  /** Uncaught errors and violations of the content security policy. Any of them fails the next step. */
  readonly #problems: string[] = [];
  readonly #url: string;

  private constructor(page: Page, url: string) {
    this.page = page;
    this.#url = url;
    page.setDefaultTimeout(60_000);
    page.on("pageerror", (error) => this.#problems.push(String(error.stack)));
    page.on("console", (message) => void (/Content.Security.Policy/.test(message.text()) && this.#problems.push(message.text())));
  }

  static async open(context: TestContext, url: string): Promise<DashboardPage> {
    browser ??= launchBrowser([`--host-resolver-rules=MAP ${PUBLIC_HOST} 127.0.0.1`]);
    const page = await (
      await browser
    ).newPage({ viewport: { width: 1360, height: 820 }, reducedMotion: "reduce", ignoreHTTPSErrors: true });
    context.after(() => page.close());
    const dashboard = new DashboardPage(page, url);
    await page.goto(url);
    return dashboard;
  }

  async go(route: string): Promise<void> {
    await this.page.goto(`${this.#url}#/${route}`);
  }

  get dialog(): Locator {
    return this.page.getByRole("dialog");
  }

  row(text: string | RegExp): Locator {
    return this.page.getByRole("row").filter({ hasText: text }).first();
  }

  button(name: string, scope: Page | Locator = this.page): Locator {
    return scope.getByRole("button", { name, exact: true }).or(scope.getByRole("link", { name, exact: true }));
  }

  click(name: string, scope?: Locator): Promise<void> {
    return this.button(name, scope).first().click();
  }

  /** Submits the dialog, and waits for it to close. */
  async confirm(name: string): Promise<void> {
    await this.click(name, this.dialog);
    await this.#waitFor(this.dialog, "detached");
  }

  sees(text: string | RegExp, scope: Page | Locator = this.page): Promise<void> {
    return this.#waitFor(scope.getByText(text).first(), "visible");
  }

  async logIn(name: string, password: string = name): Promise<void> {
    await this.page.getByLabel("User").fill(name);
    await this.page.getByLabel("Password").fill(password);
    await this.page.keyboard.press("Enter");
  }

  /** Checks accessibility and overflow in both themes. With D_ENGINE_TEST_SCREENSHOTS, also saves pictures in that directory. */
  async audit(name: string): Promise<void> {
    const { page } = this;
    if (await page.evaluate("window.axe === undefined")) await page.evaluate(axe.source);
    for (const colorScheme of ["dark", "light"] as const) {
      await page.emulateMedia({ colorScheme });
      if (SCREENSHOTS !== undefined)
        await page.screenshot({ path: path.join(SCREENSHOTS, `${name}-${colorScheme}.png`), caret: "initial" });
      // Only the colors differ between the themes.
      const options = {
        preload: false,
        resultTypes: ["violations"],
        ...(colorScheme === "dark" && { runOnly: ["color-contrast"] }),
      };
      const violations = await page.evaluate<axe.Result[]>(
        `axe.run(${JSON.stringify(options)}).then(({ violations }) => violations)`,
      );
      const found = violations.map(
        ({ id, nodes }) => `${name}, ${colorScheme}: ${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`,
      );
      assert.deepEqual(found, []);
    }
    assert.ok(await page.evaluate("document.documentElement.scrollWidth <= innerWidth"), `${name} is wider than the window`);
  }

  async #waitFor(locator: Locator, state: "visible" | "detached"): Promise<void> {
    await locator
      .waitFor({ state })
      .catch(async () => this.#problems.push(`${String(locator)} is not ${state} in:\n${await this.page.innerText("body")}`));
    assert.equal(this.#problems.join("\n"), "");
  }
}
