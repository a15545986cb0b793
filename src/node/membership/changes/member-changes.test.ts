/** Tests membership changes requested while a member knows too little to evaluate them. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "../../../testing/test-cluster.ts";
import { LEADER_TRANSFERS_MAX } from "../../leadership/leadership-transfers.ts";
import { MEMBER_CHANGES_MAX } from "./member-changes.ts";

test("a new leader does not count its dead predecessor when asked to remove a voter", async (t) => {
  const cluster = await createTestCluster({ seed: 1 });
  t.after(() => cluster.close());
  await cluster.crash((await cluster.leader()).name);
  const leader = await cluster.leader();
  const other = cluster.engines.find((engine) => engine !== leader)!;
  await assert.rejects(leader.cluster.remove(other.memberId), { code: "REJECTED", message: /only 1 of the 2 resulting voters/ });
  await leader.put("k", "v");
});

test("a voter is not removed right after another one loses power", async (t) => {
  const cluster = await createTestCluster({ seed: 2 });
  t.after(() => cluster.close());
  const leader = await cluster.leader();
  await leader.put("k", "before");
  const [dead, other] = cluster.engines.filter((engine) => engine !== leader);
  await cluster.crash(dead!.name);
  await assert.rejects(leader.cluster.remove(other!.memberId), { code: "REJECTED", message: /only 1 of the 2 resulting voters/ });
  await leader.put("k", "after");
});

test("a lagging member does not treat a change as done because its stale configuration matches", async (t) => {
  const cluster = await createTestCluster({ seed: 3 });
  t.after(() => cluster.close());
  const leader = await cluster.leader();
  const lagging = cluster.engines.find((engine) => engine !== leader)!;
  await lagging.put("k", "v");
  cluster.link(leader.name, lagging.name, { delayMs: 300 });
  const added = await leader.cluster.add({ peerAddress: "n9:2380" });
  await lagging.cluster.remove(added.id);
  assert.equal((await leader.listMembers()).members.length, 3);
});

test("pending membership changes and leadership transfers are limited", async (t) => {
  const cluster = await createTestCluster({ seed: 1 });
  t.after(() => cluster.close());
  const leader = await cluster.leader();
  const follower = cluster.engines.find((engine) => engine !== leader)!;
  const third = cluster.engines.find((engine) => engine !== leader && engine !== follower)!;
  const change = (): Promise<unknown> => follower.cluster.demote(third.memberId);
  const changes = Promise.allSettled(Array.from({ length: MEMBER_CHANGES_MAX }, change));
  await assert.rejects(change(), { code: "OVERLOADED", mayHaveApplied: false });
  await changes;

  cluster.link(follower.name, leader.name, "cut");
  const move = (): Promise<void> => follower.cluster.moveLeader(follower.memberId, { timeoutMs: 100 });
  const moves = Array.from({ length: LEADER_TRANSFERS_MAX }, () => assert.rejects(move(), { code: "TIMEOUT" }));
  await Promise.all([...moves, assert.rejects(move(), { code: "OVERLOADED", mayHaveApplied: false })]);
});
