/**
 * Tests that a write never depends on a heartbeat to trigger its node's next iteration. Heartbeats
 * are far apart here, so a missed wakeup shows up as a long wait.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Engine } from "../../src/engine/engine.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { FaultyCluster, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

const HEARTBEAT_MS = 1_500;
const PROMPT_MS = 100;

async function start(nodes: number): Promise<FaultyCluster> {
  const engine = { electionTimeoutMs: 10 * HEARTBEAT_MS, heartbeatMs: HEARTBEAT_MS, timeoutMs: 100_000 };
  const cluster = new ObservedCluster({ seed: 1, nodes, engine });
  for (const node of cluster.nodes) cluster.start(node);
  await cluster.scheduler.advance(60 * HEARTBEAT_MS);
  return cluster;
}

/** Makes a call in a node's process. Returns a function that reports whether it has succeeded yet. */
function call(node: FaultyNode, run: (engine: Engine) => Promise<unknown>): () => boolean {
  let isDone = false;
  node.process!.deliver(() => void run(node.engine!).then(() => (isDone = true)));
  return () => isDone;
}

for (const nodes of [1, 2, 3, 5]) {
  test(`a write on each of ${nodes} members completes promptly`, async () => {
    const { nodes: all, scheduler } = await start(nodes);
    for (const node of [...all, ...all, ...all]) {
      const isDone = call(node, (engine) => engine.put("a", "b"));
      await scheduler.advance(PROMPT_MS);
      assert.ok(isDone(), node.name);
    }
  });
}

test("a write forwarded to a leader that is transferring leadership is promptly forwarded to the next one", async () => {
  const { nodes, scheduler } = await start(3);
  for (let round = 0; round < 10; round++) {
    const leader = nodes.find(({ engine }) => engine!.isLeader())!;
    const [next, follower] = nodes.filter((node) => node !== leader) as [FaultyNode, FaultyNode];
    call(leader, (engine) => engine.cluster.moveLeader(next.engine!.memberId));
    await scheduler.advance((round % 5) * 0.3);
    const isDone = call(follower, (engine) => engine.put("a", "b"));
    await scheduler.advance(PROMPT_MS);
    assert.ok(isDone(), `round ${round}`);
    await scheduler.advance(333);
  }
});

test("a write waiting for its restarted member to catch up is sent as soon as it has", async () => {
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
