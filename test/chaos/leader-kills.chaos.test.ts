/** A long fault-injection run with real processes. The quick tier's smoke test kills the leader only once. */
import { test } from "node:test";
import { withCluster } from "../support/node-commands.ts";
import { RecordedClients } from "../support/recorded-clients.ts";
import { checkFailoverTimes, measureFailover } from "../support/failover-times.ts";

const TRIALS = 20;

test(
  "no acknowledged write is lost, and writes resume quickly, when the leader is killed 20 times under load",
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
        times.push(await measureFailover(clients, others, killedAt));
        await leader.start();
        // Kill the next leader only once this node can replace it.
        await leader.request({ kind: "leader" });
      }
      await clients.stop();
      const { operations, unknown, revision } = await clients.check(cluster.nodes);
      t.diagnostic(
        `${operations} operations, ${unknown} of unknown outcome, ` +
          `${clients.acknowledgedWrites} acknowledged writes, revision ${revision}`,
      );
      checkFailoverTimes("failover after kill -9 of the leader", times, (line) => t.diagnostic(line));
      for (const node of cluster.nodes) await node.close();
    });
  },
);
