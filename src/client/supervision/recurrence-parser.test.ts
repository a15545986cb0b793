import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { LogRecord } from "../settings.ts";
import type { Engine } from "../../engine/engine.ts";
import { createTestCluster } from "../../testing/test-cluster.ts";

async function openEngine(context: TestContext): Promise<{ readonly engine: Engine; readonly warnings: readonly string[] }> {
  const warnings: string[] = [];
  const log = ({ level, message }: LogRecord): void => void (level === "warn" && /cron/.test(message) && warnings.push(message));
  const cluster = await createTestCluster({ nodes: 1, seed: 1, engine: { log } });
  context.after(() => cluster.close());
  return { engine: cluster.engine("n1"), warnings };
}

test("a schedule warns about a cron expression that other libraries read differently, and says what to write", async (context) => {
  const { engine, warnings } = await openEngine(context);
  engine.schedule("tasks/a", " 0 9  1-7 * 1", () => {});
  engine.schedule("tasks/b", "0 0 9 * * mon/2", () => {});
  assert.equal(warnings.length, 2);
  assert.match(warnings[0]!, /^schedule tasks\/a has the cron expression "0 9 1-7 \* 1".*node-cron requires both; put "\+"/);
  assert.match(warnings[1]!, /^schedule tasks\/b .* excludes Sunday.*list the weekdays/);
});

test("a schedule that means the same everywhere causes no warning", async (context) => {
  const { engine, warnings } = await openEngine(context);
  for (const when of ["0 9 1-7 * +1", "0 9 * * 1,3,5", "0 9 ? * 1", "0 9 * * 1-7/2", "5/15 9 1 * *", "@daily", { everyMs: 50 }])
    await engine.schedule("tasks/a", when, () => {}).close();
  assert.deepEqual(warnings, []);
});

test("the stored schedules of a queue warn once, however many have the expression", async (context) => {
  const { engine, warnings } = await openEngine(context);
  for (const customer of ["acme", "globex"]) await engine.queue("reports").upsertSchedule(customer, "0 9 1-7 * 1", customer);
  assert.equal(warnings.length, 1);
  assert.match(warnings[0]!, /^schedule acme has the cron expression/);
});
