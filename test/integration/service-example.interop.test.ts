/** examples/service in Chromium. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { DashboardPage } from "../dashboard/dashboard-page.ts";
import { WITHOUT_BROWSER } from "../support/browser.ts";
import { startService } from "./service-example.ts";

test(
  "an export and its user's login survive the death of its replica",
  { skip: WITHOUT_BROWSER, timeout: 240_000 },
  async (context) => {
    const service = await startService();
    context.after(() => service.stop());
    const app = await DashboardPage.open(context, service.url);
    const { page } = app;
    await app.sees("Any name will do");
    await app.audit("service-login");
    await page.getByLabel("Name").fill("Ann");
    await app.click("Log in");
    await app.sees("Logged in as Ann");

    await app.click("Start an export");
    const victim = /on (\w+)/.exec(await page.getByText(/^[1-5]\d% on /).innerText())![1]!;
    await app.click(`Kill ${victim}`);
    await app.sees(new RegExp(`% on (?!${victim})`));
    await app.sees(/^Completed$/);
    const [download] = await Promise.all([page.waitForEvent("download"), app.click("Download")]);
    const rows = readFileSync(await download.path(), "utf8")
      .trim()
      .split("\n")
      .slice(1)
      .map((line) => line.split(","));
    assert.deepEqual(
      rows.map(([week]) => Number(week)),
      Array.from({ length: 52 }, (_, at) => at + 1),
    );
    assert.ok(rows[0]![2] === victim && rows[51]![2] !== victim, "the export continued from its checkpoint");
    await app.sees("1 export completed");

    await app.click("Start an export");
    await app.sees(/^[1-5]\d% on /);
    await app.click("Cancel");
    await app.sees(/^Canceled at/);
    await app.click("Start an export");
    await app.sees(/^\d+% on /);
    // The window may have ended on a slow machine.
    for (let clicks = 0; clicks < 4 && !(await page.getByRole("alert").isVisible()); clicks++) {
      const [response] = await Promise.all([page.waitForResponse(/\/api\/exports$/), app.click("Start an export")]);
      if (response.status() === 429) break;
    }
    await app.sees("too many exports");
    await app.audit("service-exports");
    await page.setViewportSize({ width: 390, height: 900 });
    await app.audit("service-phone");

    await app.click(`Restart ${victim}`);
    await app.sees(`served by ${victim}`);
    await page.reload();
    await app.sees(/^Canceled at/);
    await app.click("Log out");
    await app.sees("Any name will do");
    assert.deepEqual(await service.stop(), [0, ""]);
  },
);
