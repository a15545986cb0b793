/** Builds the documentation site, checks its files, and uses it in Chromium. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { chromium, type Page } from "playwright-core";
import { repoPath, readText } from "../support/paths.ts";
import { DOCUMENTS } from "./documents.ts";
import { findBrokenLinks, readSite, startSite } from "./site.ts";

const executablePath = spawnSync("which", ["chromium"], { encoding: "utf8" }).stdout.trim();
const skip = executablePath === "" && "Chromium is not installed";

/** What a user types, the page that must be among the first three results, and the answer on it. */
const QUESTIONS: readonly (readonly [string, string, RegExp])[] = [
  ["How do I run a cron task on one replica?", "/leadership/", /\.schedule\(/],
  ["How much memory do I need?", "/capacity/", /four times the quota/],
  ["How do I add a node?", "/cluster/", /join: \[/],
  ["What if quorum is lost?", "/troubleshooting/", /--from-survivor/],
  ["Should I use Redis or Postgres?", "/comparison/", /When to use something else/],
  ["What is a fencing token?", "/concepts/", /higher than all earlier ones/],
  ["How do I deploy on Kubernetes?", "/production/", /kubectl apply/],
  ["Does it work on Windows?", "/production/", /for development only/],
  ["I accidentally deleted keys", "/backups/", /revert/],
  ["backup to S3", "/backups/", /s3:\/\//],
  ["What is the maximum value size?", "/capacity/", /1\.5 MiB/],
  ["electionTimeoutMs default", "/reference/openoptions/", /Defaults to 1,000/],
  ["Can I run only two replicas?", "/discovery/", /Two replicas and the discovery store survive the loss of any one/],
  ["database space exceeded", "/troubleshooting/", /max.?data.?bytes/i],
  ["Which ports to open in the firewall?", "/production/", /other members only/],
  ["Is data encrypted at rest?", "/security/", /encrypted volume/],
  ["lock holder crashes", "/locks/", /10 seconds by default/],
  ["replace dead node", "/cluster/", /ifWiped: "replace"/],
  ["retry failed job with backoff", "/reference/jobpolicy/", /maxAttempts[^]*backoff/],
  ["rate limit express", "/rate-limiting/", /express-rate-limit/],
  // The pages that answer these two lack some of the words.
  ["run a cron task only once across replicas", "/leadership/", /\.schedule\(/],
  ["migrate existing etcd cluster without downtime", "/etcd/", /plan for a downtime/],
];

async function checkFiles(context: TestContext): Promise<void> {
  const files = readSite();

  await context.test("no link is broken", () => assert.deepEqual(findBrokenLinks(files), []));

  await context.test("text that resembles a Markdown directive is kept", () => {
    assert.ok(files.get("/reference/openoptions/")!.includes("dns:name[:port]"));
  });

  await context.test("every document is in the sidebar and in llms.txt", () => {
    const [sidebar = ""] = /<nav class="sidebar[^]*?<\/nav>/.exec(files.get("/tutorial/")!) ?? [];
    for (const document of DOCUMENTS.filter((name) => name.startsWith("docs/"))) {
      const slug = document.slice("docs/".length, -".md".length).toLowerCase();
      assert.ok(sidebar.includes(`href="/${slug}/"`), document);
      assert.ok(files.get("/llms.txt")!.includes(`](${slug}.md)`), document);
    }
  });

  await context.test("the reference has every exported value", async () => {
    const { typesVersions } = JSON.parse(readFileSync(repoPath("package.json"), "utf8")) as { typesVersions: { "*": object } };
    for (const entryPoint of ["d-engine", ...Object.keys(typesVersions["*"]).map((name) => `d-engine/${name}`)]) {
      for (const name of Object.keys((await import(entryPoint)) as object))
        assert.match(files.get(`/reference/${name.toLowerCase()}.md`) ?? "", /^Exported from `d-engine/m, name);
    }
  });

  await context.test("the reference has every engine method and every option of Engine.open", () => {
    for (const [source, declaration, page] of [
      ["client/primitives", "Primitives", "client"],
      ["features/api", "Features", "client"],
      ["engine/engine", "Engine", "engine"],
      ["options/engine-options", "EngineOptions", "openoptions"],
      ["options/engine-options", "LimitOptions", "limitoptions"],
    ]) {
      const body = readText(`src/${source}.ts`).split(`export interface ${declaration} `)[1]!.split("\n}")[0]!;
      const members = [...body.matchAll(/^ {2}(?:readonly )?(\w+)[?(:<]/gm)];
      assert.ok(members.length > 5, declaration);
      for (const [, name] of members)
        assert.match(
          files.get(`/reference/${page}.md`)!,
          new RegExp(`^## ${name}\\b.*\\n\\n\`{3}[^\`]+\`{3}\\n\\n[^#]`, "m"),
          name,
        );
    }
  });

  await context.test("every member of the API that a page names exists, and links to the reference", () => {
    const unlinked = [...files.get("/llms-full.txt")!.matchAll(/^(?!#).*?(?<!\[)`([A-Z][a-z]\w+)\.([a-z]\w+)(?:\(\))?`(?!\])/gm)];
    assert.deepEqual(
      unlinked.filter(([, type = ""]) => files.has(`/reference/${type.toLowerCase()}/`)).map(([line]) => line),
      [],
    );
  });
}

async function checkSearch(context: TestContext, page: Page): Promise<void> {
  for (const [question, expected, answer] of QUESTIONS) {
    await context.test(`one search and one click answer "${question}"`, async () => {
      await page.goto("/");
      await page.getByRole("button", { name: "Search" }).click();
      await page.getByPlaceholder("Search").fill(question);
      await page.getByText(/results? for/).waitFor();
      await page.locator(".pagefind-ui__loading").first().waitFor({ state: "detached" });
      const links = (await page.locator(".pagefind-ui__result-inner > .pagefind-ui__result-title a").all()).slice(0, 3);
      const urls = await Promise.all(links.map((link) => link.getAttribute("href")));
      assert.ok(urls.includes(expected), urls.join(" "));
      await links[urls.indexOf(expected)]!.click();
      await page.waitForURL(expected);
      assert.match(await page.locator("main").innerText(), answer);
    });
  }
}

test("the documentation site", { timeout: 1_100_000 }, async (context) => {
  const baseURL = await startSite(context);
  await checkFiles(context);

  await context.test("in Chromium", { skip }, async (inner) => {
    const browser = await chromium.launch({ executablePath });
    inner.after(() => browser.close());
    const page = await browser.newPage({ baseURL });
    const problems: string[] = [];
    page.on("pageerror", (error) => problems.push(error.message));
    page.on(
      "request",
      (request) =>
        [baseURL, "blob:"].some((prefix) => request.url().startsWith(prefix)) ||
        problems.push(`external request: ${request.url()}`),
    );
    await checkSearch(inner, page);

    await inner.test("copying a terminal transcript omits its prompt and output", async () => {
      await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
      await page.goto("/replacing-redis/");
      await page.locator("figure", { hasText: "$ node --env-file=.env server.mjs" }).getByRole("button").click();
      await page.getByText("Copied!").waitFor();
      assert.equal(await page.evaluate("navigator.clipboard.readText()"), "node --env-file=.env server.mjs");
    });

    await inner.test("the header leads to a running playground", async () => {
      await page.getByRole("banner").getByRole("link", { name: "Playground" }).click();
      await page.getByRole("log").getByText("acquired the lock").first().waitFor();
    });

    await inner.test("pages fit a phone's screen, and its menu works", async () => {
      await page.setViewportSize({ width: 375, height: 700 });
      for (const url of ["/", "/playground/", "/comparison/", "/concepts/", "/reference/client/", "/reference/cli/"]) {
        await page.goto(url);
        assert.equal(await page.evaluate("document.documentElement.scrollWidth"), 375, url);
      }
      await page.getByRole("button", { name: "Menu" }).click();
      await page.getByRole("link", { name: "Tutorial: run a cluster of three" }).click();
      await page.waitForURL("/tutorial/");
    });
    assert.deepEqual(problems, []);
  });
});

test("the link checker detects a missing page, anchor and image", () => {
  const files = new Map([
    ["/a/", '<h2 id="x"><a href="#x"><a href="../b/"><a class="c" href="/a/#y"><img src="i.svg">'],
    ["/llms.txt", "[a](a/#x) [b](b.md)"],
  ]);
  assert.deepEqual(findBrokenLinks(files), ["/a/: ../b/", "/a/: /a/#y", "/a/: i.svg", "/llms.txt: b.md"]);
});
