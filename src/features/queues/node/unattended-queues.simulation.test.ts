import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { diagnose } from "../../../doctor/diagnose.ts";
import type { Engine } from "../../../engine/engine.ts";
import { numberedJobs, openCluster, untilAborted, untilCount } from "../test/queue-fixture.ts";

async function start(context: TestContext, nodes = 1) {
  const logged: string[] = [];
  const log = ({ message }: { readonly message: string }): void => void (message.includes("no worker") && logged.push(message));
  const cluster = await openCluster(context, { nodes, engine: { log, limits: { maxDataBytes: 2_000_000 } } });
  return { cluster, engine: cluster.engine("n1"), logged };
}

async function findingsOf(engine: Engine): Promise<string[]> {
  const findings = diagnose(await engine.maintenance.getDiagnostics()).filter(({ check }) => check === "queue");
  return findings.map(({ severity, message }) => `${severity}: ${message}`);
}

test("a queue without a worker is a warning when half full, and critical once it rejects jobs", async (context) => {
  const { cluster, logged } = await start(context, 3);
  const leader = await cluster.leader();
  const follower = cluster.engines.find((engine) => engine !== leader)!;
  const queue = leader.namespace("app/").queue("q", { maxBacklog: 10 });
  await queue.addBulk(numberedJobs(4));
  assert.deepEqual(await findingsOf(follower), []);
  await queue.addBulk(numberedJobs(2));
  assert.deepEqual(await findingsOf(follower), [
    'warning: queue "app/q" has no worker: 6 jobs have waited for up to 0 s, and it is 60% full',
  ]);
  await queue.addBulk(numberedJobs(4));
  assert.match((await findingsOf(follower)).join(), /^critical: .* 10 jobs .* so adds are rejected$/);
  await cluster.clock.advance(11_000);
  assert.equal(logged.length, 3, "once on each member");
  assert.doesNotMatch((await leader.maintenance.status()).warnings.join(), /app\/q/, "any user may read the status");
  await queue.pause();
  assert.deepEqual(await findingsOf(follower), []);
});

test("a queue that has used up its bytes is critical, and is logged once however often it changes", async (context) => {
  const { cluster, engine, logged } = await start(context);
  const queue = engine.queue("q");
  await assert.rejects(queue.addBulk(Array.from({ length: 300 }, () => ({ data: "x".repeat(4_000) }))), { code: "OVERLOADED" });
  assert.match((await findingsOf(engine)).join(), /^critical: queue "q" has no worker/);
  for (const { id } of (await queue.list({ limit: 3 })).jobs) {
    await cluster.clock.advance(11_000);
    await queue.remove(id);
  }
  assert.equal(logged.length, 1);
});

test("a few jobs are reported after ten minutes, unless they are delayed or their group is paused", async (context) => {
  const { cluster, engine, logged } = await start(context);
  await engine.queue("q").add(1);
  await engine.queue("delayed").add(1, { delayMs: 3_600_000 });
  await engine.queue("grouped").pauseGroup("g");
  await engine.queue("grouped").add(1, { group: "g" });
  await cluster.clock.advance(590_000);
  assert.deepEqual([await findingsOf(engine), logged], [[], []]);
  await cluster.clock.advance(20_000);
  const message = 'queue "q" has no worker: 1 job has waited for 10 minutes, and it is 0% full';
  assert.deepEqual([await findingsOf(engine), logged], [[`warning: ${message}`], [message]]);
});

test("a short gap between workers is not reported, whether the last one ran briefly or for long", async (context) => {
  const { cluster, engine, logged } = await start(context);
  const queue = engine.queue("q", { maxBacklog: 10 });
  await queue.addBulk(numberedJobs(9));
  // Like a worker that polls over HTTP, the first is gone again before any sample is taken.
  for (const busyMs of [0, 90_000]) {
    const worker = queue.work((_job, { signal }) => untilAborted(signal));
    await untilCount(cluster, queue, "active", 1);
    await cluster.clock.advance(busyMs);
    await worker.close({ graceMs: 0 });
    await cluster.clock.advance(50_000);
    assert.deepEqual([(await queue.getCounts()).workers, await findingsOf(engine), logged], [0, [], []]);
  }
  await cluster.clock.advance(25_000);
  assert.deepEqual([(await findingsOf(engine)).length, logged.length], [1, 1]);
});

test("a member that has restarted gives the workers time to return", async (context) => {
  const { cluster, engine } = await start(context);
  await engine.queue("q", { maxBacklog: 10 }).addBulk(numberedJobs(9));
  await cluster.clock.advance(5_000);
  await cluster.crash("n1");
  await cluster.restart("n1");
  const restarted = await cluster.leader();
  assert.deepEqual(await findingsOf(restarted), []);
  await cluster.clock.advance(61_000);
  assert.equal((await findingsOf(restarted)).length, 1);
});
