/** Visits every screen of `dev --demo` in both themes and on a phone, and checks it with axe. The short form audits one. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { defineMachine, Engine } from "d-engine";
import { serve } from "d-engine/server";
import { CliProcess, startServer } from "../../src/cli/test/processes.ts";
import { WITHOUT_BROWSER as skip } from "../support/browser.ts";
import { IS_SHORT, unlessShort } from "../support/depth.ts";
import { DashboardPage } from "./dashboard-page.ts";

const SCREENS: readonly (readonly [name: string, route: string, text: string | RegExp])[] = [
  ["directory", "keys?prefix=tenants/", /^54$/],
  ["value", "keys?key=config/checkout", '"guestCheckout"'],
  ["history", "keys?key=config/checkout&tab=history", '"wallet"'],
  ["search", "keys?q=DB.internal", "tenants/acme/settings"],
  ["changes", "changes?prefix=stats/views/", /stats\/views\/\w/],
  ["locks", "locks", "2 of 2 permits"],
  ["leases", "leases", "services/shop/shop-n1"],
  ["schedules", "schedules", "0 3 * * *"],
  ["runs", "schedules?name=tasks/exchange-rates", "responded with status 503"],
  ["queues", "queues", "thumbnails"],
  ["jobs", "queues?name=emails&state=failed", "SMTP 550"],
  ["named-jobs", "queues?name=emails&q=send-receipt", "send-receipt"],
  ["failures", "queues?name=emails&tab=failures", "SMTP *: mailbox * is unavailable"],
  ["failed-job", "queues?name=emails&job=receipt-1004", "ETIMEDOUT"],
  ["active-job", "queues?name=exports&job=yearly-orders", /^\s*\d+%$/],
  ["debounced", "queues?name=search-index&state=delayed", "stock"],
  ["groups", "queues?name=exports&tab=groups", "10 per 1 min"],
  ["job-schedules", "queues?name=exports&tab=schedules", "Europe/Berlin"],
  ["workers", "queues?name=exports&tab=workers", /^lease /],
  ["all-jobs", "queues?name=exports", "yearly-orders"],
  ["cluster", "cluster", "3 of 3 members up"],
];

test("the demo fills every screen, and each is accessible", { skip }, async (context) => {
  const demo = new CliProcess(context, ["dev", "--demo", "--port", "0"]);
  demo.child.stdin!.end();
  const [, url] = await demo.waitForOutput(/dashboard: (\S+)/);
  const dashboard = await DashboardPage.open(context, url!);
  for (const [name, route, text] of SCREENS) {
    await dashboard.go(route);
    await dashboard.sees(text);
    if (!IS_SHORT || name === "queues") await dashboard.audit(name);
  }
  await dashboard.sees(/^[1-9][\d.]*\/s$/);
  await dashboard.page.setViewportSize({ width: 390, height: 820 });
  const narrow = new Set(["history", "locks", "queues", "jobs", "failures", "failed-job", "groups", "cluster"]);
  for (const [name, route, text] of unlessShort(SCREENS).filter(([each]) => narrow.has(each))) {
    await dashboard.go(route);
    await dashboard.sees(text);
    await dashboard.audit(`narrow-${name}`);
  }
  demo.child.kill("SIGINT");
  assert.equal(await demo.exited, 0);
  assert.doesNotMatch(demo.stderr, /warning|error/i);
});

test("a new server prints the URL, and its empty screens say what to do", { skip }, async (context) => {
  const { program } = await startServer(context, ["--log-format", "text", "--slow-request", "1m"]);
  const dashboard = await DashboardPage.open(context, (await program.waitForOutput(/dashboard: (\S+)/))[1]!);
  const { page } = dashboard;
  await dashboard.sees("1 of 1 member up");
  const shortcuts = {
    r: "No slow requests",
    w: "Waiting for changes",
    l: "No locks are held",
    e: "No leases",
    s: "No scheduled tasks",
    q: "No queues",
    i: "No rate limiters",
    m: "No state machines",
    k: "The store is empty",
  };
  for (const [key, text] of Object.entries(shortcuts)) {
    await page.keyboard.type(`g${key}`);
    await dashboard.sees(text);
  }
  await dashboard.audit("empty");
  await page.keyboard.press("?");
  await dashboard.sees("Keyboard shortcuts");
  await dashboard.audit("shortcuts");
  await page.keyboard.press("Escape");

  await dashboard.click("Switch theme");
  await page.reload();
  await dashboard.sees("The store is empty");
  assert.equal(await page.evaluate("getComputedStyle(document.body).colorScheme"), "dark");

  // The mutant of the accessibility check.
  await page.evaluate("document.querySelector('h1').style.opacity = '0.15'");
  await assert.rejects(dashboard.audit("mutant"), /color-contrast/);
});

test("a state machine is listed, and can be read, changed, upgraded and deleted", { skip }, async (context) => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  await using server = await serve(engine, { listen: "127.0.0.1:0", http: { dashboard: "on" } });
  const definition = defineMachine({
    name: "seats",
    version: 7,
    initial: { sold: 0 },
    commands: { sell: (state) => ++state.sold },
  });
  await (await engine.machine(definition)).close();
  const next = defineMachine({ ...definition, version: 8, previous: definition, migrate: undefined });
  const machine = await engine.machine(next, { upgrade: "manual", onError: () => {} });
  const dashboard = await DashboardPage.open(context, `http://${server.addresses[0]}/`);
  await dashboard.go("machines");
  await dashboard.sees("v8", dashboard.row("seats"));
  if (!IS_SHORT) await dashboard.audit("machines");
  await dashboard.click("Execute", dashboard.row("seats"));
  await dashboard.page.getByLabel("Command", { exact: true }).fill("sell");
  await dashboard.confirm("Execute");
  await dashboard.sees("The command returned 1");
  await dashboard.click("State", dashboard.row("seats"));
  await dashboard.sees('"sold"');
  if (!IS_SHORT) await dashboard.audit("machine-state");
  await dashboard.page.getByLabel("Path").fill("/unsold");
  await dashboard.sees("has nothing at the path");
  await dashboard.click("Close");
  await dashboard.click("Upgrade", dashboard.row("seats"));
  await dashboard.confirm("Upgrade");
  await dashboard.sees("seats is at version 8");
  await dashboard.click("Delete", dashboard.row("seats"));
  await dashboard.confirm("Delete");
  await dashboard.sees("No state machines");
  await assert.rejects(machine.execute("sell"), { code: "NOT_FOUND" });
});
