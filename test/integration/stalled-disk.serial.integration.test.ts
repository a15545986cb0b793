/**
 * Tests that callers need not wait for a five-second sync. A stall on a follower's disk goes
 * unnoticed, and a leader whose disk stalls transfers leadership so that no caller waits for an
 * election.
 */
import assert from "node:assert/strict";
import { existsSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { leadershipSeenBy, withCluster, type LoadResult, type NodeSummary, type TestNode } from "../support/node-commands.ts";
import { repoUrl } from "../support/paths.ts";

const STALL_MS = 5_000;

/** @guarantee slow-or-full-disks */
test(
  "no call fails during a five-second sync on a follower, or on the leader, which transfers leadership",
  { timeout: 120_000 },
  async (t) => {
    const workerUrl = repoUrl("test/support/faulty/worker.ts").href;
    await withCluster({ nodes: 3, engine: { workerUrl } }, async (cluster) => {
      const leader = await cluster.leader();
      const followers = cluster.nodes.filter((node) => node !== leader);
      const before = await leadershipSeenBy(cluster.nodes);
      const termBefore = (await leader.request<NodeSummary>({ kind: "status" })).term ?? 0;
      const stall = async (name: string, node: TestNode, from: TestNode): Promise<void> => {
        const faultFile = path.join(cluster.directory, `n${cluster.nodes.indexOf(node) + 1}.fault`);
        writeFileSync(faultFile, `stall ${STALL_MS}`);
        const result = await from.request<LoadResult>({
          kind: "load",
          load: { clients: 8, ms: STALL_MS + 2_000, valueBytes: 256, prefix: `${name}/` },
        });
        t.diagnostic(
          `${name}'s disk stalled: ${result.writes} writes, longest ${result.maxMs.toFixed(0)} ms, ` +
            `${result.failed} failed ${result.errors.join("; ")}`,
        );
        assert.ok(!existsSync(faultFile), "the disk has stalled");
        assert.equal(result.failed, 0);
        assert.ok(result.maxMs < STALL_MS - 1_500, "the other two members acknowledged writes during the stall");
      };
      await stall("follower", followers[0] as TestNode, leader);
      assert.deepEqual(await leadershipSeenBy(cluster.nodes), before, "there was no election");
      await stall("leader", leader, followers[1] as TestNode);
      const { isLeader, term } = await leader.request<NodeSummary>({ kind: "status" });
      assert.equal(isLeader, false);
      assert.equal(term, termBefore + 1, "leadership was transferred once, with no other election");
    });
  },
);
