/** The recorder's failures. The simulator covers whole replicas (test/simulation/availability-scenarios.ts). */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { SimBucket } from "../../../test/simulation/sim-bucket.ts";
import { internalsOf, type EngineInternals } from "../../engine/engine-internals.ts";
import { Engine } from "../../index.ts";
import { SimRandom } from "../../testing/simulated/sim-random.ts";
import { SimScheduler } from "../../testing/simulated/sim-scheduler.ts";
import { FaultyMachine, FaultyProcess } from "../../testing/test/faulty-process.ts";
import { Ledger } from "../ledger/ledger.ts";
import { HeartbeatRecorder } from "./heartbeat-recorder.ts";

test("a heartbeat that starts as the engine closes leaves no unhandled rejection if the bucket is down", async () => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  const { context, status } = internalsOf(engine)!;
  // The node reports that it has stopped leading only after the engine has begun to reject calls.
  const node = { ...status.node, role: "leader", ledgerRequests: { clusterLease: "unneeded" } };
  await engine.close();

  const scheduler = new SimScheduler();
  const store = Object.assign(new SimBucket(new SimRandom(1)), { isDown: true });
  const recorder = new HeartbeatRecorder({ context, status: { node } } as EngineInternals, {
    getLedger: () => new Ledger(store.open(new FaultyProcess(new FaultyMachine({ name: "a", scheduler })))),
    generation: { clusterId: engine.clusterId },
    author: "a",
    recoversAutomatically: false,
    synchronousForMs: 0,
    verifyLedger: () => Promise.resolve(true),
    onRecorded: () => assert.fail("nothing can be recorded"),
    onTooSlow: () => {},
    onPromiseChanged: () => {},
    getLedgerId: () => "",
    onFenced: () => {},
    onLeasedElsewhere: () => {},
    onSecondLeader: () => {},
  });
  await assert.rejects(recorder.record(), { code: "CLOSED" });
  // The listing fails now. The test runner fails this test if nothing handles that.
  await scheduler.advance(1_000);
  await setImmediate();
  assert.equal(store.requests.length, 1);
});
