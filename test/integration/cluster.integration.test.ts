/**
 * Kills and stops three real processes, with real disks and sockets, under load. No acknowledged
 * write may be lost, and the history must be linearizable.
 */
import { test } from "node:test";
import { withCluster } from "../support/node-commands.ts";
import { RecordedClients } from "../support/recorded-clients.ts";
import { checkFailoverTimes, measureFailover } from "../support/failover-times.ts";

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * @guarantee linearizability lease-reads
 *
 * Writes and linearizable reads are linearizable.
 *
 * Every write takes effect atomically at some point between its invocation and its response, as does every read
 * with `consistency: "linearizable"` (the default). This holds regardless of which member serves the call and
 * how often the leader changes. Every response carries a revision, and revisions are ordered consistently with
 * these points. A range or `getMany` reads at a single revision.
 *
 * With two or three voters, a follower's read takes one round trip, and its write one round trip and one sync.
 * Neither relies on a clock. A read may wait for a follower's write that is in flight.
 *
 * A transaction evaluates its comparisons, reads and writes atomically. Its writes share one revision, and a
 * partial transaction is never visible.
 *
 * Exceptions: pages of a range that are fetched by separate calls may come from different revisions. Use
 * `scan()`, which reads a single revision, or the `revision` option.
 *
 * There is also one rare exception in a single-member cluster. If the member's thread runs out of memory and
 * another process then opens the directory and writes to it, `get()` can return a stale value from shared memory
 * until your thread returns to its event loop and learns that the member has exited.
 */
test(
  "another node takes over while the leader is stopped, and the old leader serves no stale data when it resumes",
  { timeout: 120_000 },
  async (t) => {
    await withCluster({ nodes: 3 }, async (cluster) => {
      const clients = new RecordedClients();
      clients.start(cluster.nodes, 2);
      const probes: Promise<unknown>[] = [];
      for (let round = 0; round < 4; round += 1) {
        await sleep(300);
        const leader = await cluster.leader();
        const others = cluster.nodes.filter((node) => node !== leader);
        const stoppedAt = performance.now();
        leader.signal("SIGSTOP");
        t.diagnostic(
          `failover after SIGSTOP of the leader: ${(await measureFailover(clients, others, stoppedAt)).toFixed(0)} ms`,
        );
        // These reads queue up at the stopped process after the others have written. A node that
        // served them from an expired lease would return stale data.
        for (let i = 0; i < 20; i += 1) {
          probes.push(
            clients.call(`probe ${i}`, leader, { kind: "get", keys: [`key/${i % 8}`] }, i % 2 === 0 ? "lease" : "linearizable"),
          );
          await sleep(20);
        }
        leader.signal("SIGCONT");
        await leader.request({ kind: "leader" });
      }
      await Promise.all(probes);
      await clients.stop();
      const { operations, unknown } = await clients.check(cluster.nodes);
      t.diagnostic(`${operations} operations, ${unknown} of unknown outcome`);
    });
  },
);

/** @guarantee durable-writes */
test(
  "no acknowledged write is lost when all three nodes are killed simultaneously under load",
  { timeout: 180_000 },
  async (t) => {
    await withCluster({ nodes: 3 }, async (cluster) => {
      const clients = new RecordedClients();
      clients.start(cluster.nodes, 2);
      const times: number[] = [];
      for (let trial = 0; trial < 5; trial += 1) {
        await sleep(500);
        await Promise.all(cluster.nodes.map((node) => node.kill()));
        let started = 0;
        let majorityAt = 0;
        await Promise.all(
          cluster.nodes.map(async (node) => {
            await node.start();
            started += 1;
            if (started === 2) majorityAt = performance.now();
          }),
        );
        times.push(await measureFailover(clients, cluster.nodes, majorityAt));
      }
      await clients.stop();
      const { operations, unknown } = await clients.check(cluster.nodes);
      t.diagnostic(`${operations} operations, ${unknown} of unknown outcome, ${clients.acknowledgedWrites} acknowledged writes`);
      checkFailoverTimes("recovery after all three were killed, measured from when a quorum is up", times, (line) =>
        t.diagnostic(line),
      );
    });
  },
);
