/** The screen of caches, in a real browser. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startWithUsers } from "../../src/server/test/http-users.ts";
import { WITHOUT_BROWSER as skip } from "../support/browser.ts";
import { DashboardPage } from "./dashboard-page.ts";

test("an operator sees a cache's hit rate, and clears it", { skip }, async (context) => {
  const { address, engine } = await startWithUsers(context);
  const cache = engine.namespace("shop/").cache("prices");
  await cache.set("a", 1);
  await cache.getMany(["a", "a", "a", "b"]);
  const dashboard = await DashboardPage.open(context, `http://${address}/`);
  await dashboard.logIn("root");
  await dashboard.click("Caches");
  await dashboard.sees("75.0%");
  await dashboard.audit("caches");
  await dashboard.click("Clear", dashboard.row("prices"));
  await dashboard.confirm("Clear");
  await dashboard.sees("Deleted 1 key");
  assert.equal(await cache.get("a"), undefined);
  await dashboard.page.setViewportSize({ width: 390, height: 820 });
  await dashboard.audit("narrow-caches");
});

test("an operator finds one entry of a cache, and deletes it", { skip }, async (context) => {
  const { address, engine } = await startWithUsers(context);
  const cache = engine.namespace("shop/").cache("prices");
  for (const key of ["apple", "pear"]) await cache.set(key, 1);
  const dashboard = await DashboardPage.open(context, `http://${address}/`);
  await dashboard.logIn("root");
  await dashboard.click("Caches");
  await dashboard.click("prices");
  await dashboard.sees("apple");
  await dashboard.audit("cache-entries");
  await dashboard.page.getByLabel("Find keys that start with").fill("pe");
  await dashboard.page.keyboard.press("Enter");
  await dashboard.row("apple").waitFor({ state: "detached" });
  await dashboard.click("Delete", dashboard.row("pear"));
  await dashboard.sees("No entries");
  assert.deepEqual(await cache.getMany(["apple", "pear"]), [1, undefined]);
});
