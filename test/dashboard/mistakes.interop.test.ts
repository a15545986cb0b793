/** The dashboard does what it shows, also for an operator who slips. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { defineMachine } from "../../src/index.ts";
import { until } from "../../src/host/test/until.ts";
import { startWithUsers } from "../../src/server/test/http-users.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { WITHOUT_BROWSER as skip } from "../support/browser.ts";
import { DashboardPage } from "./dashboard-page.ts";

async function open(context: TestContext, start = startServed) {
  const { address, engine, server } = await start(context, {}, { log: () => {} });
  return { engine, server, dashboard: await DashboardPage.open(context, `http://${address}/`) };
}

test("a double click acts once, and never on another row", { skip }, async (context) => {
  const { engine, dashboard } = await open(context);
  const cache = engine.cache("pages");
  for (const key of ["a", "b", "c"]) await cache.set(key, key);
  await dashboard.go("caches?name=pages");
  const { x, y } = (await dashboard.button("Delete").first().boundingBox())!;
  await dashboard.page.mouse.click(x + 5, y + 5);
  await dashboard.page.getByRole("row").nth(3).waitFor({ state: "detached" });
  await dashboard.page.mouse.down({ clickCount: 2 }).then(() => dashboard.page.mouse.up({ clickCount: 2 }));
  // Two clicks that the browser does not take for a double click.
  await dashboard.button("Delete").first().click({ trial: true });
  await dashboard.page.evaluate("[...document.querySelectorAll('td button')].reverse().forEach((button) => button.click())");
  await until(async () => (await cache.get("c")) === undefined);
  await dashboard.button("Delete").first().click({ trial: true });
  assert.deepEqual(await cache.getMany(["a", "b", "c"]), [undefined, "b", undefined]);
});

test("a key is stored as it was typed, and its dialogs and history follow other writers", { skip }, async (context) => {
  const { engine, dashboard } = await open(context);
  const { page, dialog } = dashboard;
  const key = String.raw`C:\x64\bin`;
  await dashboard.go("keys");
  await dashboard.click("New key");
  await dialog.getByLabel("Key").fill(key);
  // The browser's Back button.
  await page.evaluate("new Promise((resolve) => addEventListener('hashchange', resolve, history.back()))");
  assert.equal(await dialog.getByLabel("Key").inputValue(), key);
  await dashboard.confirm("Save");
  assert.ok(await engine.get(key));

  await dashboard.click("history");
  await dashboard.sees("The oldest version shown");
  const { revision } = await engine.put(key, "one\r\ntwo");
  await dashboard.sees(`Revision ${revision}`);
  await dashboard.click("value");
  await dashboard.sees("two");
  await dashboard.click("Edit");
  await dialog.getByLabel("Value", { exact: true }).fill("one\nthree");
  // The write is applied, and its response is lost.
  await page.route(/call=put/, (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await dashboard.click("Save", dialog);
  await dashboard.sees(/may still have taken effect/, dialog);
  await dashboard.confirm("Save");
  assert.equal((await engine.get(key))?.text(), "one\r\nthree");

  await dashboard.sees("three");
  await dashboard.click("Delete");
  await engine.put(key, "theirs");
  await dashboard.click("Delete", dialog);
  await dashboard.sees("theirs", dialog);
  await dashboard.confirm("Delete anyway");
  assert.equal(await engine.get(key), undefined);

  await Promise.all(Array.from({ length: 250 }, (_, at) => engine.put(`k${1_000 + at}`, "")));
  await dashboard.click("Refresh");
  await page.getByRole("treeitem", { name: "Show more" }).click();
  await page.getByRole("treeitem", { name: "k1249" }).waitFor();
  await engine.put("k1250", "");
  await dashboard.click("Refresh");
  await page.getByRole("treeitem", { name: "k1250" }).waitFor();
});

test("a user with a prefix acts on its queues, and keeps a draft through Esc and a new login", { skip }, async (context) => {
  const { engine, dashboard } = await open(context, startWithUsers);
  const { page, dialog } = dashboard;
  const queue = engine.namespace("a/").queue("orders");
  await queue.add({});
  await engine.put("a/note", "old");
  await dashboard.go("queues?name=orders&namespace=a/");
  await dashboard.logIn("ann");
  await dashboard.click("Pause");
  await until(async () => (await queue.getCounts()).isPaused);
  await dashboard.go("queues?name=ordres&namespace=a/");
  await dashboard.sees(/no jobs and no workers under this name/);

  await dashboard.go("keys?key=a/note");
  await dashboard.click("Edit");
  await dialog.getByLabel("Value").fill("draft");
  const questions: string[] = [];
  page.on("dialog", (question) => void (questions.push(question.message()) && question.dismiss()));
  for (let presses = 0; presses < 2; presses++) await page.keyboard.press("Escape");
  assert.deepEqual(questions, ["Discard your changes?", "Discard your changes?"]);
  await page.context().clearCookies();
  await dashboard.logIn("ann");
  await dashboard.confirm("Save");
  assert.equal((await engine.get("a/note"))?.text(), "draft");

  await dashboard.click("Edit");
  await dialog.getByLabel("Value").fill("private");
  await page.context().clearCookies();
  await dashboard.logIn("bob");
  await dashboard.sees("Log out");
  assert.equal(await dialog.count(), 0, "another user does not get the draft");
});

test("what fails, has grown or has stopped does not look healthy", { skip }, async (context) => {
  const { engine, server, dashboard } = await open(context);
  const { page } = dashboard;
  engine.singleton("tasks/sync", { restartDelayMs: 10, onError: () => {} }, () => Promise.reject(new Error("no database")));
  await engine.semaphore("exports", { permits: 2 }).acquire();
  const commands = { add: (state: string[], text: string) => state.push(text) };
  const machine = await engine.machine(defineMachine({ name: "notes", version: 1, initial: [] as string[], commands }));
  await machine.execute("add", "x".repeat(20_000));
  await dashboard.go("machines");
  await dashboard.sees(/\d\d(?:\.\d)? Ki?B/, dashboard.row("notes"));
  await dashboard.go("locks?prefix=exp");
  await dashboard.sees("semaphore", dashboard.row("exports"));
  await dashboard.go("schedules");
  await dashboard.sees("failing", dashboard.row("tasks/sync"));

  await page.setViewportSize({ width: 1280, height: 820 });
  await dashboard.go("cluster");
  await dashboard.sees("Degraded");
  const members = page.getByRole("group", { name: "Members" });
  assert.ok(await members.evaluate((element) => element.scrollWidth <= element.clientWidth), "every column is visible");
  await server.close({ graceMs: 0 });
  await dashboard.sees("was leader", members);
});
