/** A long fault-injection run with real processes. The quick tier's smoke test kills the leader only once. */
import { test } from "node:test";
import { withCluster } from "../support/node-commands.ts";
import { RecordedClients } from "../support/recorded-clients.ts";
import { checkFailoverTimes, measureFailover } from "../support/failover-times.ts";

const TRIALS = 20;

/**
 * @guarantee availability durable-writes
 *
 * The cluster is available as long as it has a quorum.
 *
 * If a majority of the voters is running and connected, one of them is elected leader, and reads and writes
 * continue. Failover is automatic. By default it takes about 300 ms if the leader's process exits, and one to
 * two election timeouts if the leader becomes unresponsive. Resetting a connection to a healthy leader does not
 * trigger an election. A returning member catches up from the log or from a snapshot, no matter how long it was
 * down. A partitioned member does not disrupt the cluster when it reconnects.
 *
 * Exceptions: bootstrapping requires all members to be up once, and the cluster is unavailable while more than
 * half of the members have failed disks.
 *
 * **Members that never return** are replaced as voters if that makes the cluster safer, and are later removed.
 * This never reduces the number of voters below three, and no member is removed merely because the leader itself
 * was paused or partitioned.
 *
 * **A member that restarts at a different address** is discovered immediately from the source address of its
 * connections. At least one of its peers must be at its last known address or at an address given in `join`.
 *
 * **Leadership can be transferred** from any member with `cluster.moveLeader`. If the call resolves, the
 * transfer succeeded. If it rejects with REJECTED, no transfer took place.
 *
 * Every member publishes the client addresses of all members. These addresses are replicated through the log, so
 * they survive leader changes and restarts. They are informational only and have no effect on quorum.
 */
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
