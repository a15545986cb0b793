import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { Engine } from "../../engine/engine.ts";
import { DAY_MS, HOUR_MS } from "../../host/time/time-units.ts";
import { Replicas } from "../../client/test/replicas.ts";
import { WALL_EPOCH_MS } from "../../testing/simulated/sim-process.ts";
import { createTestCluster } from "../../testing/test-cluster.ts";

const YEARS_MS = 3_650 * DAY_MS;

/** Writes a key, and returns how far its timestamp is ahead of the simulation's true time. */
async function writeSkewMs(sim: Replicas, engine: Engine): Promise<number> {
  const { revision } = await sim.wait(engine.put("k", ""));
  const trueMs = WALL_EPOCH_MS + sim.now;
  const times = await sim.wait(Promise.all(sim.engines.flatMap((member) => member?.getRevisionTime(revision) ?? [])));
  assert.equal(new Set(times.map(Number)).size, 1, "all members agree");
  return Number(times[0]) - trueMs;
}

function assertNear(actualMs: number, expectedMs: number): void {
  assert.ok(Math.abs(actualMs - expectedMs) < 200, `${actualMs} ms, expected ${expectedMs} ms`);
}

async function open(context: TestContext): Promise<Replicas> {
  const sim = await Replicas.open(context);
  assert.ok(sim.engines[2].isLeader());
  assertNear(await writeSkewMs(sim, sim.engines[0]), 0);
  return sim;
}

/** @guarantee history-and-revert */
test("a leader whose clock is years off is outvoted, also with a member down", async (context) => {
  const sim = await open(context);
  for (const offsetMs of [YEARS_MS, -YEARS_MS]) {
    sim.nodes[2]!.machine.wallOffsetMs = offsetMs;
    assertNear(await writeSkewMs(sim, sim.engines[2]), 0);
  }
  sim.nodes[2]!.machine.wallOffsetMs = YEARS_MS;
  for (const node of sim.nodes) sim.kill(node);
  for (const node of sim.nodes.slice(1)) sim.start(node);
  await sim.advance(20_000);
  assert.ok(sim.engines[2].isLeader());
  assertNear(await writeSkewMs(sim, sim.engines[2]), 0);
});

test("timestamps follow a step of all clocks forward, and wait out a step back", async (context) => {
  const sim = await open(context);
  for (const { machine } of sim.nodes) machine.wallOffsetMs = 60_000;
  await sim.advance(500);
  assertNear(await writeSkewMs(sim, sim.engines[0]), 60_000);
  for (const { machine } of sim.nodes) machine.wallOffsetMs = 50_000;
  await sim.advance(4_000);
  assertNear(await writeSkewMs(sim, sim.engines[0]), 56_000);
  await sim.advance(7_000);
  assertNear(await writeSkewMs(sim, sim.engines[0]), 50_000);
});

/** @guarantee history-and-revert */
test("the first write after a power outage of the whole cluster has the current time", async (context) => {
  for (const nodes of [1, 3]) {
    const cluster = await createTestCluster({ seed: 1, nodes });
    context.after(() => cluster.close());
    const names = cluster.engines.map(({ name }) => name);
    const before = await cluster.engine("n1").put("k", "");
    const beforeTime = await cluster.engine("n1").getRevisionTime(before.revision);
    for (const name of names) await cluster.crash(name);
    await cluster.clock.advance(HOUR_MS);
    const writes: Promise<{ readonly revision: number }>[] = [];
    for (const name of names) writes.push((await cluster.restart(name)).put("k", "", { timeoutMs: 60_000 }));
    await Promise.all(writes);
    const client = await cluster.connect();
    assert.deepEqual(await client.getRevisionTime(before.revision), beforeTime);
    assert.equal(await client.namespace("a/").getRevisionAt("1 minute ago"), before.revision);
    await assert.rejects(client.getRevisionAt("2 hours ago"), {
      code: "COMPACTED",
      message: /history starts at 2025-01-01T00:00/,
    });
  }
});

test("an idle cluster with steady clocks appends no marks", async (context) => {
  const sim = await open(context);
  const commitIndex = async (): Promise<number> => (await sim.wait(sim.engines[2].maintenance.status())).commitIndex;
  const before = await commitIndex();
  await sim.advance(35_000);
  assert.equal(await commitIndex(), before);
});
