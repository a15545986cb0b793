/**
 * Tests that a node keeps working and upholds its guarantees while the application blocks its main
 * thread or the thread pool.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { leadershipSeenBy, withCluster, type LoadResult, type TestNode, type WatchTotals } from "../support/node-commands.ts";

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

const load = (node: TestNode, ms: number, prefix: string, clients = 4): Promise<LoadResult> =>
  node.request<LoadResult>({ kind: "load", load: { clients, ms, valueBytes: 256, prefix } });

/** Pins all of the process's threads to one core. Returns false if the command is unavailable. */
const pinToOneCore = ({ pid }: TestNode): boolean =>
  spawnSync("taskset", ["-a", "-p", "-c", "0", String(pid)], { stdio: "ignore" }).status === 0;

const formatResult = (name: string, { writes, failed, p50Ms, p99Ms, maxMs, errors }: LoadResult): string =>
  `${name}: ${writes} writes, p50 ${p50Ms.toFixed(1)} ms, p99 ${p99Ms.toFixed(1)} ms, ` +
  `longest ${maxMs.toFixed(0)} ms, ${failed} failed ${errors.join("; ")}`;

/**
 * @guarantee host-isolation
 *
 * The engine does not interfere with the host application.
 *
 * Without `handleSignals`, the engine installs no signal handlers. It ends the process only in the listed cases
 * (docs/lifecycle.md#when-d-engine-ends-the-process). It prints nothing, except warnings about
 * background work, such as a failure or an ambiguous cron expression, if it has no `log`, and when a voter exits
 * without having left or sealed. It causes no unhandled rejections and opens only the ports that you configure.
 * It does not use libuv's thread pool, so an application that blocks its main thread or saturates that pool does
 * not cost the node its leadership.
 *
 * If the disk fails, is corrupt, or is too full for essential writes, the node stops and reports the cause, and
 * the engine opens another (docs/lifecycle.md#when-the-member-fails) if that can help. The application
 * and any other nodes in the same process keep running. `close()` settles within `closeTimeoutMs`, regardless of
 * what is in flight. If neither the application nor its platform sets that, a `graceMs` above the default
 * extends it. Only one engine can have a directory open at a time.
 *
 * Running out of file descriptors (EMFILE) does not immediately stop the member. Disk I/O waits up to a minute
 * for a descriptor and resumes when one is available. On Linux, a server refuses new connections before they can
 * exhaust the process's descriptors.
 */
test(
  "no election or failed call while the leader's application blocks its main thread for 10 s, then hashes passwords for 30 s",
  { timeout: 120_000 },
  async (t) => {
    await withCluster({ nodes: 3 }, async (cluster) => {
      const leader = await cluster.leader();
      const followers = cluster.nodes.filter((node) => node !== leader);
      const before = await leadershipSeenBy(cluster.nodes);

      const blocked = leader.request({ kind: "block", ms: 10_000 });
      const [throughFollower] = await Promise.all([load(followers[0] as TestNode, 9_500, "a/"), blocked]);
      t.diagnostic(formatResult("through a follower, with the leader's main thread blocked", throughFollower));
      assert.equal(throughFollower.failed, 0);
      assert.ok(throughFollower.writes > 100, "writes continue through the follower");
      assert.deepEqual(await leadershipSeenBy(cluster.nodes), before);

      const pinned = pinToOneCore(leader);
      t.diagnostic(
        pinned
          ? "all threads of the leader's process on one core"
          : "taskset is unavailable: the leader's threads were not pinned to one core",
      );
      const [whileHashing] = await Promise.all([
        load(leader, 29_000, "b/"),
        leader.request({ kind: "hash", inFlight: 8, ms: 30_000 }),
      ]);
      t.diagnostic(formatResult("on the leader, with eight hashes in flight", whileHashing));
      assert.equal(whileHashing.failed, 0);
      assert.deepEqual(await leadershipSeenBy(cluster.nodes), before);
      assert.ok(whileHashing.p99Ms < 50, `p99 of writes was ${whileHashing.p99Ms.toFixed(1)} ms`);
    });
  },
);

/** @guarantee host-isolation */
test("a node works while the pool's only thread is permanently blocked", { timeout: 60_000 }, async (t) => {
  await withCluster({ nodes: 3, env: { UV_THREADPOOL_SIZE: "1" } }, async (cluster) => {
    for (const node of cluster.nodes) await node.request({ kind: "blockPool", threads: 4 });
    const leader = await cluster.leader();
    const result = await load(leader, 2_000, "a/");
    t.diagnostic(formatResult("thread pool blocked on every node", result));
    assert.equal(result.failed, 0);
    assert.ok(result.writes > 50);
    // A node that starts with its pool blocked can also open its files and reach its peers.
    const [follower] = await cluster.followers();
    await follower?.kill();
    await follower?.start();
    await follower?.request({ kind: "blockPool", threads: 4 });
    await follower?.request({ kind: "leader" });
    const after = await load(follower as TestNode, 1_000, "b/");
    assert.equal(after.failed, 0);
    assert.ok(after.writes > 10);
  });
});

/** @guarantee watches */
test(
  "memory stays bounded and no event is lost while the main thread is blocked for 10 s at 100,000 events per second",
  { timeout: 120_000 },
  async (t) => {
    // Each of 25 watches sees 4,500 writes per second. Whatever is unread at the end is still in
    // the history, which retains the last 100,000 revisions.
    const watches = 25;
    const perSecond = 4_500;
    await withCluster({ nodes: 3 }, async (cluster) => {
      const leader = await cluster.leader();
      const [watcher] = await cluster.followers();
      assert.ok(watcher !== undefined);
      await watcher.request({ kind: "watch", prefix: "flood/", watches });
      const flood = (ms: number): Promise<LoadResult> =>
        leader.request<LoadResult>({ kind: "load", load: { clients: 200, ms, valueBytes: 16, prefix: "flood/", perSecond } });
      // Establish a baseline for memory growth while the main thread is still reading.
      const warmup = await flood(3_000);
      await watcher.request<WatchTotals>({ kind: "watched" });
      const rssBefore = await watcher.request<number>({ kind: "memory" });

      const [unread] = await Promise.all([flood(9_500), watcher.request({ kind: "block", ms: 10_000 })]);
      const rssAfter = await watcher.request<number>({ kind: "memory" });
      const growthMiB = (rssAfter - rssBefore) / (1 << 20);
      t.diagnostic(
        `${((unread.writes * watches) / 9.5).toFixed(0)} events/s for 9.5 s; ` +
          `the watcher's process grew by ${growthMiB.toFixed(0)} MiB, from ${(rssBefore / (1 << 20)).toFixed(0)}`,
      );
      assert.equal(warmup.failed + unread.failed, 0);

      const expectedEvents = (warmup.writes + unread.writes) * watches;
      let seen = await watcher.request<WatchTotals>({ kind: "watched" });
      for (let i = 0; seen.events < expectedEvents && seen.ended === "" && i < 600; i += 1) {
        await sleep(50);
        seen = await watcher.request<WatchTotals>({ kind: "watched" });
      }
      assert.deepEqual(
        { events: seen.events, outOfOrder: seen.outOfOrder, ended: seen.ended },
        { events: expectedEvents, outOfOrder: 0, ended: "" },
      );
      assert.ok(growthMiB < 64, `resident memory grew by ${growthMiB.toFixed(0)} MiB`);
    });
  },
);
