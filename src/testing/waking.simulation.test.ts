/**
 * Tests that a write never waits for a heartbeat to give its node the next turn. The heartbeats are
 * far apart here, so a missing turn shows as a long wait.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Engine } from "../client/engine.ts";
import { SimCluster, type SimNode } from "./simulated/sim-cluster.ts";

const HEARTBEAT_MS = 1_500;
const PROMPT_MS = 100;

async function start(nodes: number): Promise<SimCluster> {
  const engine = { electionTimeoutMs: 10 * HEARTBEAT_MS, heartbeatMs: HEARTBEAT_MS, timeoutMs: 100_000 };
  const cluster = new SimCluster({ seed: 1, nodes, engine });
  for (const node of cluster.nodes) cluster.start(node);
  await cluster.scheduler.advance(60 * HEARTBEAT_MS);
  return cluster;
}

/** Makes a call in the process of a node. The result tells whether it has succeeded by now. */
function call(node: SimNode, act: (engine: Engine) => Promise<unknown>): () => boolean {
  let isDone = false;
  node.process!.deliver(() => void act(node.engine!).then(() => (isDone = true)));
  return () => isDone;
}

for (const nodes of [1, 2, 3, 5]) {
  test(`each of ${nodes} members has its write answered at once`, async () => {
    const { nodes: all, scheduler } = await start(nodes);
    for (const node of [...all, ...all, ...all]) {
      const isDone = call(node, (engine) => engine.put("a", "b"));
      await scheduler.advance(PROMPT_MS);
      assert.ok(isDone(), node.name);
    }
  });
}

test("a write that a follower has passed to a leader that hands over is passed to the next one at once", async () => {
  const { nodes, scheduler } = await start(3);
  for (let round = 0; round < 10; round++) {
    const leader = nodes.find(({ engine }) => engine!.isLeader())!;
    const [next, follower] = nodes.filter((node) => node !== leader) as [SimNode, SimNode];
    call(leader, (engine) => engine.cluster.moveLeader(next.engine!.memberId));
    await scheduler.advance((round % 5) * 0.3);
    const isDone = call(follower, (engine) => engine.put("a", "b"));
    await scheduler.advance(PROMPT_MS);
    assert.ok(isDone(), `round ${round}`);
    await scheduler.advance(333);
  }
});

test("a write that waits until its member has caught up after a restart leaves as soon as it has", async () => {
  const cluster = await start(3);
  const { nodes, scheduler } = cluster;
  const follower = nodes.find(({ engine }) => !engine!.isLeader())!;
  call(follower, (engine) => engine.put("a", "b"));
  await scheduler.advance(PROMPT_MS);
  cluster.crash(follower);
  cluster.start(follower);
  await scheduler.run(() => follower.engine !== undefined);
  const isDone = call(follower, (engine) => engine.put("a", "c"));
  await scheduler.run(() => follower.engine!.state.kind === "ready");
  await scheduler.advance(PROMPT_MS);
  assert.ok(isDone());
});
