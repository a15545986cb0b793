import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { withEnvironment } from "../options/with-environment.ts";
import { openCluster, until } from "../features/queues/test/queue-fixture.ts";
import type { LogRecord } from "./settings.ts";
import { workControlOf } from "./work-control.ts";

test("closeTimeoutMs comes from the option, else from its variable, else from the platform", async () => {
  const fly = { FLY_MACHINE_ID: "1" };
  const railway = { RAILWAY_REPLICA_ID: "1" };
  for (const [options, expected] of [
    [{ env: {} }, undefined],
    [{ env: fly }, 4_500],
    [{ env: { KUBERNETES_SERVICE_HOST: "10.0.0.1" } }, 28_000],
    [{ env: railway }, undefined],
    [{ env: { ...railway, RAILWAY_DEPLOYMENT_DRAINING_SECONDS: "10" } }, 9_000],
    [{ env: { ...railway, RAILWAY_DEPLOYMENT_DRAINING_SECONDS: "86400" } }, 3_600_000],
    [{ env: { ...fly, D_ENGINE_CLOSE_TIMEOUT: "58s" } }, 58_000],
    [{ env: { ...fly, D_ENGINE_CLOSE_TIMEOUT: "58s" }, closeTimeoutMs: 7 }, 7],
  ] as const)
    assert.equal(await withEnvironment(options, async ({ closeTimeoutMs }) => closeTimeoutMs), expected, JSON.stringify(options));
});

/** Returns an engine with four seconds to close, and a job that ignores its signal. */
async function openBusyEngine(context: TestContext) {
  const warnings: string[] = [];
  const log = ({ level, message }: LogRecord): unknown => level === "warn" && warnings.push(message);
  const cluster = await openCluster(context, { nodes: 1, engine: { closeTimeoutMs: 4_000, log } });
  const engine = cluster.engine("n1");
  let signal: AbortSignal | undefined;
  await engine.queue("q").add(null);
  engine.queue("q").work({ onError: () => {} }, (_, job) => new Promise(() => (signal = job.signal)));
  await until(cluster, () => signal !== undefined);
  return { cluster, engine, signal: signal!, warnings };
}

/** @guarantee host-isolation */
test("running functions get less than half of a known deadline, whatever graceMs says", async (context) => {
  for (const graceMs of [undefined, 60_000]) {
    const { cluster, engine, signal, warnings } = await openBusyEngine(context);
    const closed = engine.close({ graceMs });
    await cluster.clock.advance(1_400);
    await engine.put("k", "calls still work");
    assert.deepEqual([signal.aborted, engine.health()], [false, { live: true, ready: false, reasons: ["shutting down"] }]);
    await cluster.clock.advance(700);
    assert.deepEqual([signal.aborted, engine.state.kind], [true, "closed"]);
    assert.equal(warnings.filter((message) => message.startsWith("graceMs is limited to 1500")).length, graceMs ? 1 : 0);
    await closed;
  }
});

test("a framework's shutdown counts toward the deadline", async (context) => {
  const { cluster, engine } = await openBusyEngine(context);
  const control = workControlOf(engine);
  const closed = control.closeWork({}).then(() => engine.close());
  await cluster.clock.advance(2_100);
  assert.equal(engine.state.kind, "closed");
  await closed;
});

test("closing a namespace does not start the deadline", async (context) => {
  const { engine } = await openBusyEngine(context);
  await engine.namespace("a/").close();
  assert.equal(engine.health().ready, true);
});
