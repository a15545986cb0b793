/**
 * Remote clients increment and watch one key while responses are lost and members crash or hang.
 * Each call must get a distinct number, and each watch must see every number once.
 */
import assert from "node:assert/strict";
import type { Client } from "../../index.ts";
import { SimRandom } from "../../testing/simulated/sim-random.ts";
import { createTestCluster, type TestCluster } from "../../testing/test-cluster.ts";

const NODES = ["n1", "n2", "n3"];
const FAULT_COUNT = 4;

/** Rejects if a guarantee is violated. Resolves with the number of connections made. */
export async function simulate(seed: number): Promise<number> {
  const cluster = await createTestCluster({ seed });
  const random = new SimRandom(seed);
  const results: number[] = [];
  let connections = 0;
  let isStopped = false;
  const incrementLoop = async (client: Client): Promise<void> => {
    while (!isStopped) {
      results.push(await client.increment("n"));
      await cluster.clock.sleep(random.between(0, 400));
    }
  };
  try {
    const options = {
      timeoutMs: 50_000,
      log: ({ message }: { message: string }) => void (connections += Number(message === "connected")),
    };
    const clients = [await cluster.connect(options), await cluster.connect(options)];
    const watched = Promise.all(clients.map(watchUntilDeleted));
    const incrementers = Promise.all([...clients, ...clients].map(incrementLoop));
    for (let i = 0; i < FAULT_COUNT; i++) await injectFault(cluster, random, i);
    isStopped = true;
    await incrementers;
    const { prevKvs } = await clients[0]!.delete("n", { prevKv: true });
    const [expected, seen] = [results.map((_, index) => index + 1), await watched];
    assert.equal(prevKvs[0]?.text(), String(results.length), "each call is applied once");
    assert.deepEqual(new Set(results), new Set(expected), "each call gets a distinct result");
    assert.deepEqual(seen, [expected, expected], "each watch sees each change once");
    return connections;
  } finally {
    await cluster.close();
  }
}

async function watchUntilDeleted(client: Client): Promise<readonly number[]> {
  const seen: number[] = [];
  for await (const batch of client.watch("n")) {
    if (batch.kind !== "events") continue;
    if (batch.events[0]?.kind !== "put") break;
    seen.push(Number(batch.events[0].kv.text()));
  }
  return seen;
}

async function injectFault(cluster: TestCluster, random: SimRandom, round: number): Promise<void> {
  await cluster.clock.sleep(random.between(100, 1_000));
  const { name } = await cluster.leader();
  // The leader still receives and applies the client's writes, but its responses never arrive.
  cluster.link(name, random.pick(["c1", "c2"]), "cut");
  cluster.link(random.pick(["c1", "c2"]), random.pick(NODES), { delayMs: random.between(1, 300), lossRate: 0.2 });
  await cluster.clock.sleep(random.between(0, 600));
  if (round % 4 === 1) await cluster.crash(name);
  if (round % 4 === 2) cluster.pause(name);
  if (round % 4 === 3) cluster.partition(NODES.filter((other) => other !== name));
  await cluster.clock.sleep(random.between(1_000, 4_000));
  if (round % 4 === 1) await cluster.restart(name);
  if (round % 4 === 2) cluster.resume(name);
  await cluster.settle();
}
