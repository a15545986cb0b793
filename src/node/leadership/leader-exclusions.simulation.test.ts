import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Replicas } from "../../client/test/replicas.ts";
import { LEADER_EXCLUSION_MS } from "./leader-exclusions.ts";

/** Moves the leadership from the preferred member n3 to n1. */
async function moveAway(context: TestContext): Promise<Replicas> {
  const sim = await Replicas.open(context);
  await sim.wait(sim.engines[1].cluster.moveLeader(sim.engines[0].memberId));
  return sim;
}

async function restart(sim: Replicas, name: string): Promise<void> {
  sim.kill(sim.node(name));
  await sim.advance(5_000);
  sim.start(sim.node(name));
  await sim.advance(40_000);
}

test("moved leadership stays away from the preferred member for an hour, through a restart of each member", async (context) => {
  const sim = await moveAway(context);
  const movedAt = sim.now;
  for (const name of ["n3", "n1", "n2"]) {
    await restart(sim, name);
    assert.match(sim.engines[2].leader()!.name, /n1|n2/, `after the restart of ${name}`);
  }
  await sim.advance(movedAt + LEADER_EXCLUSION_MS - 5_000 - sim.now);
  assert.ok(!sim.engines[2].isLeader());
  await sim.advance(30_000);
  assert.ok(sim.engines[2].isLeader());
});

test("moving the leadership back ends the exclusion", async (context) => {
  const sim = await moveAway(context);
  await sim.wait(sim.engines[1].cluster.moveLeader(sim.engines[2].memberId));
  await restart(sim, "n3");
  assert.ok(sim.engines[2].isLeader());
});

test("a move without a target passes over an excluded member, which still leads if no other can", async (context) => {
  const sim = await moveAway(context);
  await sim.wait(sim.engines[0].cluster.moveLeader());
  assert.equal(sim.engines[0].leader()?.name, "n2");
  await sim.wait(sim.engines[0].cluster.moveLeader(sim.engines[0].memberId));
  await sim.wait(sim.engines[1].cluster.moveLeader(sim.engines[1].memberId));
  await sim.wait(sim.engines[1].cluster.moveLeader(sim.engines[2].memberId));
  await sim.wait(sim.engines[2].close());
  await sim.advance(1_000);
  assert.notEqual(sim.engines[0].leader(), undefined, "an exclusion costs no availability");
});
