/**
 * A scripted tour of a three-node cluster: writes and watches keys, kills the leader, and verifies
 * that no acknowledged write was lost in the failover.
 */
import { RequestError, type DemoCluster, type DemoNode } from "./cluster.ts";

type Print = (line: string) => void;

/** Writes before the kill, after it, and after the restart. */
const WRITES_PER_PHASE = 50;

const formatSeconds = (ms: number): string => `${(ms / 1000).toFixed(2)} s`;

/**
 * Writes keys sequentially through the running nodes until stop() is called, and records which
 * writes were acknowledged.
 */
class Writer {
  readonly acknowledged = new Map<string, string>();
  /**
   * Writes with an unknown outcome: the node died, or could not determine whether they were
   * applied.
   */
  readonly unknown = new Set<string>();
  longestMs = 0;
  #stopped = false;
  readonly #done: Promise<void>;

  constructor(cluster: DemoCluster) {
    this.#done = this.#run(cluster);
  }

  async #run(cluster: DemoCluster): Promise<void> {
    let last = performance.now();
    for (let i = 1; !this.#stopped; i += 1) {
      const key = `tour/count/${String(i).padStart(6, "0")}`;
      const nodes = cluster.running;
      const node = nodes[i % nodes.length];
      if (node === undefined) return;
      try {
        await node.request({ kind: "put", key, value: String(i) });
        this.acknowledged.set(key, String(i));
        const now = performance.now();
        this.longestMs = Math.max(this.longestMs, now - last);
        last = now;
      } catch (error) {
        if (!(error instanceof RequestError)) throw error;
        this.unknown.add(key);
      }
    }
  }

  async waitForWrites(count: number): Promise<void> {
    while (this.acknowledged.size < count && !this.#stopped) await new Promise((resolve) => setTimeout(resolve, 10));
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#done;
  }
}

async function getTerm(node: DemoNode): Promise<number> {
  return (await node.request({ kind: "leader" })).term;
}

async function countMissing(node: DemoNode, acknowledged: ReadonlyMap<string, string>): Promise<number> {
  const { kvs } = await node.request({ kind: "range", prefix: "tour/count/" });
  const stored = new Map(kvs.map(({ key, value }) => [key, value]));
  let missing = 0;
  for (const [key, value] of acknowledged) if (stored.get(key) !== value) missing += 1;
  return missing;
}

/** Returns true if no acknowledged write is missing. */
export async function tour(cluster: DemoCluster, print: Print): Promise<boolean> {
  const first = await cluster.leader();
  print(`${first.name} was elected leader, in term ${await getTerm(first)}.`);
  print("");

  const watcher = cluster.nodes.find((node) => node !== first) ?? first;
  print(`${watcher.name} watches the prefix "config/". Writing through each node:`);
  await watcher.request({ kind: "watch", prefix: "config/" });
  for (const [i, node] of cluster.nodes.entries()) {
    await node.request({
      kind: "put",
      key: `config/${["color", "limit", "mode"][i]}`,
      value: ["blue", "100", "safe"][i] ?? "",
    });
  }
  const won = await watcher.request({
    kind: "compareAndSwap",
    key: "config/limit",
    expected: "100",
    value: "200",
  });
  const lost = await watcher.request({
    kind: "compareAndSwap",
    key: "config/limit",
    expected: "100",
    value: "300",
  });
  await first.request({ kind: "delete", key: "config/mode" });
  await new Promise((resolve) => setTimeout(resolve, 100));
  print(
    "Two compare-and-swaps of config/limit from 100: " +
      `the first ${won ? "succeeded" : "failed"}, the second ${lost ? "also succeeded" : "was rejected"}.`,
  );
  print("");

  print("Now a client writes keys sequentially, round-robin across the nodes. Midway, the leader is killed (kill -9).");
  const writer = new Writer(cluster);
  await writer.waitForWrites(WRITES_PER_PHASE);
  const before = writer.acknowledged.size;
  const killed = first;
  const startedAt = performance.now();
  await killed.kill();
  print(`${killed.name} is dead, after ${before} acknowledged writes. The other two miss its heartbeats and hold an election:`);
  const next = await cluster.leader();
  const ms = performance.now() - startedAt;
  print(`${next.name} took over, in term ${await getTerm(next)}, ${formatSeconds(ms)} after the kill.`);
  await writer.waitForWrites(before + WRITES_PER_PHASE);
  print(`Writes continue; the longest gap between acknowledgments was ${formatSeconds(writer.longestMs)}.`);
  print("");

  print(`${killed.name} restarts from its data directory and catches up.`);
  await killed.start();
  await writer.waitForWrites(writer.acknowledged.size + WRITES_PER_PHASE);
  await writer.stop();

  let missing = 0;
  for (const node of cluster.nodes) missing += await countMissing(node, writer.acknowledged);
  const unknown = writer.unknown.size === 0 ? "" : ` (${writer.unknown.size} more had an unknown outcome because the node died)`;
  print(
    `${writer.acknowledged.size} writes were acknowledged${unknown}. Read back from each of the three nodes: ${missing === 0 ? "nothing is missing" : `${missing} ARE MISSING`}.`,
  );
  return missing === 0;
}
