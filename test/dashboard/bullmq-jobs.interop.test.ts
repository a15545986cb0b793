/** How the dashboard, in a real browser, and the CLI show what BullMQ has added. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { FlowProducer, Queue, Worker } from "bullmq";
import { Engine } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import { serve } from "d-engine/server";
import { run } from "../../src/cli/test/run-cli.ts";
import { WITHOUT_BROWSER as skip } from "../support/browser.ts";
import { DashboardPage } from "./dashboard-page.ts";

const OPTIONS = { connection: {} };

/** Serves a parent behind a failed child, two schedulers and a schedule. Resolves with the address. */
async function serveReports(context: TestContext): Promise<string> {
  const engine = await Engine.open({ dataDir: "memory:" });
  const server = await serve(engine, { listen: "127.0.0.1:0", http: { dashboard: "on" } });
  context.after(() => server.close().then(() => engine.close()));
  const factory = createBackendFactory(engine);
  const flows = new FlowProducer(OPTIONS, factory);
  const queue = new Queue("reports", OPTIONS, factory);
  const worker = new Worker("pages", null, OPTIONS, factory);
  const children = ["cover", "index"].map((jobId) => ({ name: "render", queueName: "pages", opts: { jobId, keepLogs: 7 } }));
  await flows.add({ name: "bind", queueName: "reports", opts: { jobId: "annual" }, children });
  const cover = (await worker.getNextJob("token"))!;
  await cover.log("loading fonts");
  await cover.moveToFailed(new Error("no such font"), "token");
  for (const name of ["leap", "rare"]) await queue.upsertJobScheduler(name, { pattern: "0 0 29 2 *", tz: "Europe/Paris" });
  await engine.queue("reports").upsertSchedule("ours", "0 0 29 2 *", 1);
  await Promise.all([flows.close(), queue.close(), worker.close()]);
  return server.addresses[0]!;
}

test("the dashboard leads from a parent to the log of its failed child, and lists schedulers", { skip }, async (context) => {
  const dashboard = await DashboardPage.open(context, `http://${await serveReports(context)}/`);
  await dashboard.go("queues?name=reports");
  await dashboard.sees("waiting for children", dashboard.row("annual"));
  await dashboard.click("annual");
  await dashboard.sees("Waiting for 2 of its 2 children, and cannot run");
  await dashboard.sees("failed", dashboard.row("cover"));
  await dashboard.audit("parent-job");
  await dashboard.click("cover");
  await dashboard.sees("loading fonts");
  await dashboard.sees('"keepLogs": 7');
  await dashboard.audit("child-job");
  await dashboard.click("annual");
  await dashboard.click("reports");
  await dashboard.page.getByRole("main").getByRole("link", { name: "schedules" }).click();
  await dashboard.sees("Europe/Paris", dashboard.row("leap"));
  assert.equal(await dashboard.button("Remove").count(), 1);
  await dashboard.audit("schedulers");
});

test("the CLI shows the same, and pages through schedules and schedulers", async (context) => {
  const address = await serveReports(context);
  const print = async (...words: string[]): Promise<string> =>
    (await run(["queue", ...words, "--endpoints", address, "--timeout", "30s"])).stdout;
  assert.match(await print("get", "reports", "annual"), /state +waiting for children\n.*child +cover of pages: failed\n/s);
  assert.match(await print("get", "pages", "cover"), /"keepLogs":7.*parent +annual of reports\n.*log +loading fonts\n/s);
  assert.match(await print("get", "pages", "index"), /waits for +a worker/);
  assert.match(await print("list-schedules", "reports"), /\nours .*\nleap \(BullMQ\) +0 0 29 2 \* \(Europe\/Paris\)/);
  let from: string[] = [];
  for (const name of ["ours", "leap", "rare"]) {
    const page = JSON.parse(await print("list-schedules", "reports", "--output", "json", "--limit", "1", ...from));
    assert.deepEqual([page.schedules.length, page.schedules[0].name, Boolean(page.cursor)], [1, name, name !== "rare"]);
    from = ["--cursor", page.cursor];
  }
});
