/**
 * Three real processes with real disks and sockets are killed and stopped under load. Every
 * acknowledged write must still be there, and all answers must fit into one order.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { withCluster, type TestNode } from "./orders.ts";
import { RecordedClients } from "./recorded-clients.ts";

const ELECTION_TIMEOUT_MS = 1000;
const TRIALS = 20;

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

/** Writes through any of the nodes until a write succeeds. Returns how long this took. */
async function untilService(clients: RecordedClients, nodes: readonly TestNode[], sinceMs: number): Promise<number> {
  const first = async (node: TestNode): Promise<void> => {
    for (;;) {
      const { outcome } = await clients.call(
        "service",
        node,
        { kind: "put", key: "key/service", value: `s${performance.now()}.${node.pid}`, ttlMs: undefined },
        "linearizable",
      );
      if (outcome === "ok") return;
    }
  };
  await Promise.any(nodes.map(first));
  return performance.now() - sinceMs;
}

function judge(what: string, times: readonly number[], report: (line: string) => void): void {
  const sorted = times.toSorted((a, b) => a - b);
  const median = sorted[sorted.length >> 1] ?? 0;
  report(
    `${what}: median ${median.toFixed(0)} ms, worst ${sorted.at(-1)?.toFixed(0)} ms of ${sorted.length} (${times.map((time) => time.toFixed(0)).join(" ")})`,
  );
  const late = times.filter((time) => time > 3 * ELECTION_TIMEOUT_MS);
  assert.ok(
    late.length <= Math.ceil(times.length / 20),
    `${late.length} of ${times.length} took longer than three election timeouts`,
  );
  assert.ok((sorted.at(-1) ?? 0) <= 10 * ELECTION_TIMEOUT_MS, "service must return within ten election timeouts");
}

test(
  "no acknowledged write is lost, and writes soon succeed again, when the leader is killed twenty times under load",
  { timeout: 300_000 },
  async (t) => {
    await withCluster({ nodes: 3 }, async (cluster) => {
      const clients = new RecordedClients();
      clients.start(cluster.nodes, 2);
      const times: number[] = [];
      for (let trial = 0; trial < TRIALS; trial += 1) {
        const leader = await cluster.leader();
        const others = cluster.nodes.filter((node) => node !== leader);
        const killedAt = performance.now();
        await leader.kill();
        times.push(await untilService(clients, others, killedAt));
        await leader.start();
        // The next leader is killed only when this node can replace it.
        await leader.ask({ kind: "leader" });
      }
      await clients.stop();
      const { operations, unknown, revision } = await clients.check(cluster.nodes);
      t.diagnostic(
        `${operations} operations, ${unknown} of unknown outcome, ${clients.acknowledgedWrites} acknowledged writes, revision ${revision}`,
      );
      judge("service after kill -9 of the leader", times, (line) => t.diagnostic(line));
      for (const node of cluster.nodes) await node.close();
    });
  },
);

test(
  "another node leads while the leader is stopped, and the old leader returns no old data when it continues",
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
        t.diagnostic(`service after SIGSTOP of the leader: ${(await untilService(clients, others, stoppedAt)).toFixed(0)} ms`);
        // These reads wait in front of the stopped process, and were sent after the others had
        // written. A node that answers them from a lease that has run out returns old data.
        for (let i = 0; i < 20; i += 1) {
          probes.push(
            clients.call(`probe ${i}`, leader, { kind: "get", keys: [`key/${i % 8}`] }, i % 2 === 0 ? "lease" : "linearizable"),
          );
          await sleep(20);
        }
        leader.signal("SIGCONT");
        await leader.ask({ kind: "leader" });
      }
      await Promise.all(probes);
      await clients.stop();
      const { operations, unknown } = await clients.check(cluster.nodes);
      t.diagnostic(`${operations} operations, ${unknown} of unknown outcome`);
    });
  },
);

test("no acknowledged write is lost when all three nodes are killed at once under load", { timeout: 180_000 }, async (t) => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const clients = new RecordedClients();
    clients.start(cluster.nodes, 2);
    const times: number[] = [];
    for (let trial = 0; trial < 5; trial += 1) {
      await sleep(500);
      await Promise.all(cluster.nodes.map((node) => node.kill()));
      let up = 0;
      let majorityAt = 0;
      await Promise.all(
        cluster.nodes.map(async (node) => {
          await node.start();
          up += 1;
          if (up === 2) majorityAt = performance.now();
        }),
      );
      times.push(await untilService(clients, cluster.nodes, majorityAt));
    }
    await clients.stop();
    const { operations, unknown } = await clients.check(cluster.nodes);
    t.diagnostic(`${operations} operations, ${unknown} of unknown outcome, ${clients.acknowledgedWrites} acknowledged writes`);
    judge("service after all three were killed, from a majority being up", times, (line) => t.diagnostic(line));
  });
});
