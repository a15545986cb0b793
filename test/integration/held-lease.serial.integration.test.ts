/**
 * Tests that a held lease survives a busy application but not a hung one, and that the holder
 * learns immediately whether it still has the lease.
 */
import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import path from "node:path";
import { test } from "node:test";
import { withCluster, type PerformResult, type LeaseCheck, type TestNode } from "../support/node-commands.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const TTL_MS = 2_000;
const BLOCK_MS = 5_000;

const keyExists = async (node: TestNode, key: string): Promise<boolean> => {
  const { values } = await node.request<PerformResult>({
    kind: "perform",
    body: { kind: "get", keys: [key] },
    consistency: "linearizable",
  });
  return values?.[0]?.value !== undefined;
};

/** @guarantee expiry */
test(
  "a lease survives its holder's main thread blocking for longer than the TTL, unless the holder sets a lower limit",
  { timeout: 60_000 },
  async (t) => {
    await withCluster({ nodes: 3 }, async (cluster) => {
      const [busy, hanging] = await cluster.followers();
      const leader = await cluster.leader();
      assert.ok(busy !== undefined && hanging !== undefined);
      await busy.request({ kind: "hold", ttlMs: TTL_MS, maxAppLagMs: 30_000, key: "busy" });
      await hanging.request({ kind: "hold", ttlMs: TTL_MS, maxAppLagMs: 1_000, key: "hanging" });
      const [kept, lost] = await Promise.all([
        busy.request<LeaseCheck>({ kind: "blockHolding", ms: BLOCK_MS }),
        hanging.request<LeaseCheck>({ kind: "blockHolding", ms: BLOCK_MS }),
      ]);
      t.diagnostic(`after ${BLOCK_MS} ms: the surviving lease has ${kept.remainingMs.toFixed(0)} ms left`);
      assert.equal(kept.thrown, undefined);
      assert.ok(kept.remainingMs > 0 && kept.remainingMs < TTL_MS);
      assert.deepEqual(lost, { remainingMs: 0, thrown: "LOST" });
      assert.equal(await keyExists(leader, "busy"), true);
      assert.equal(await keyExists(leader, "hanging"), false);
    });
  },
);

/**
 * Returns a script that patches the wall clock in every thread of a process to jump an hour ahead
 * once the file exists.
 */
const clockJumpScript = (file: string): string => `
  const { existsSync } = require("node:fs");
  const wallNow = Date.now;
  let isSet = false;
  let lookAt = 0;
  Date.now = () => {
    const now = wallNow();
    if (!isSet && now >= lookAt) {
      isSet = existsSync(${JSON.stringify(file)});
      lookAt = now + 20;
    }
    return now + (isSet ? 3_600_000 : 0);
  };
`;

/** @guarantee expiry */
test(
  "a lease survives its holder's wall clock jumping an hour ahead",
  {
    timeout: 60_000,
    skip: process.platform === "linux" ? false : "a node can distinguish a clock jump from a suspend only on Linux",
  },
  async () => {
    const directory = temporaryDirectory();
    const triggerFile = path.join(directory, "set");
    const preloaded = path.join(directory, "clock.cjs");
    await writeFile(preloaded, clockJumpScript(triggerFile));
    await withCluster({ nodes: 1, execArgv: ["--require", preloaded] }, async (cluster) => {
      const node = await cluster.leader();
      await node.request({ kind: "hold", ttlMs: TTL_MS, maxAppLagMs: 30_000, key: "held" });
      await writeFile(triggerFile, "");
      const held = await node.request<LeaseCheck>({ kind: "blockHolding", ms: BLOCK_MS });
      assert.equal(held.thrown, undefined);
      assert.ok(held.remainingMs > 0);
      assert.equal(await keyExists(node, "held"), true);
    });
  },
);

for (const [nodes, name] of [
  /** @guarantee expiry */
  [1, "a lease that nobody renews ends in time although a single member is killed again and again"],
  /** @guarantee expiry */
  [3, "a lease that nobody renews ends in time although three members of one machine are killed again and again"],
] as const) {
  test(name, { timeout: 60_000 }, async (t) => {
    await withCluster({ nodes }, async (cluster) => {
      const ttlMs = 5_000;
      const heldAt = performance.now();
      await (await cluster.leader()).request({ kind: "hold", ttlMs, maxAppLagMs: 30_000, key: "held" });
      const starts: number[] = [];
      do {
        await Promise.all(cluster.nodes.map((node) => node.kill()));
        starts.push(performance.now());
        await Promise.all(cluster.nodes.map((node) => node.start()));
      } while (await keyExists(await cluster.leader(), "held"));
      const livedMs = performance.now() - heldAt;
      t.diagnostic(`${starts.length} starts in ${livedMs.toFixed(0)} ms`);
      assert.ok(livedMs >= ttlMs, "the lease lasts for its whole TTL");
      // The holder was killed before the first start. Each outage since then counts for up to a tenth of the TTL.
      const startsWithLease = starts.slice(0, -1);
      const countedMs = startsWithLease.slice(1).map((start, at) => Math.min(start - startsWithLease[at]!, ttlMs / 10));
      assert.ok(countedMs.reduce((sum, ms) => sum + ms, 0) < ttlMs, "no restart after the TTL finds the lease");
    });
  });
}
