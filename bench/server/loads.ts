/**
 * Benchmarks on running clusters. h2load sends every side the same pre-encoded request for one key
 * with a 256-byte value. With three members, the load goes to the leader. Every side is first
 * warmed up with puts, so that V8 has compiled the code.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { RpcClient } from "../../src/rpc/index.ts";
import { measureInterleaved, median, type Comparison, type RowHeading } from "./comparison.ts";
import { getRequest, parseKeyVersion, PUT, putRequest, RANGE, VALUE, WATCH, watchRequest } from "./etcd-messages.ts";
import { BenchCluster } from "./bench-cluster.ts";
import { runH2load, type Load, type H2loadResult } from "./h2load.ts";

const KEY = "bench/key";
const WATCHERS = 1_000;
/** etcd's own client grows its windows to 16 MiB. With small windows, the client would be the bottleneck. */
const WIDE_WINDOWS = { streamWindowBytes: 1 << 24, connectionWindowBytes: 1 << 24 };

type Workload = Omit<Load, "port" | "seconds">;

const PUTS: Workload = { method: PUT.path, message: putRequest(KEY, VALUE), connections: 10, streams: 100 };
const SEQUENTIAL_PUTS: Workload = { ...PUTS, connections: 1, streams: 1 };
const GETS: Workload = { ...PUTS, method: RANGE.path, message: getRequest(KEY, false) };

/** Short row names, by cluster size. */
const ROWS = { 1: ["put1", "paced", "gets", "watchers", "more"], 3: ["put3", "puts", "more"] };

export async function measureLoads(comparison: Comparison, members: 1 | 3): Promise<void> {
  if (!ROWS[members].some((row) => comparison.isSelected(row))) return;
  const clusters: BenchCluster[] = [];
  try {
    for (const side of comparison.sides)
      clusters.push(await BenchCluster.start(side, { members, directory: comparison.directory }));
    await measureRows(comparison, members, clusters);
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.stop()));
  }
}

async function measureRows(
  { directory, quick, isSelected, report }: Comparison,
  members: 1 | 3,
  clusters: readonly BenchCluster[],
): Promise<void> {
  const [seconds, count] = quick ? [0.75, 3] : [3, 5];
  const sizeLabel = members === 1 ? "one member" : "three members";
  const measureRow = async (
    heading: RowHeading,
    measure: (cluster: BenchCluster) => Promise<number>,
    rounds = count,
  ): Promise<void> => report({ ...heading, against: "etcd" }, await measureInterleaved(clusters, rounds, measure));
  const throughput = (workload: Workload) => async (cluster: BenchCluster) =>
    (await runLoad(directory, cluster, { ...workload, throughputOnly: true }, seconds)).perSecond;
  const paced = (cluster: BenchCluster): Promise<number> => pacedPutUs(cluster, 2 * seconds);

  if (members === 1 && isSelected("paced"))
    await measureRow({ name: "CPU us per put at 100 per second, on a new server" }, paced);
  await measureInterleaved(clusters, 1, async (cluster) => {
    await runLoad(directory, cluster, PUTS, 2 * seconds * members);
    return (await runLoad(directory, cluster, SEQUENTIAL_PUTS, 3 * seconds)).calls;
  });
  if (isSelected(`put${members}`)) {
    const p50 = async (cluster: BenchCluster): Promise<number> =>
      (await runLoad(directory, cluster, SEQUENTIAL_PUTS, seconds * 0.6)).p50Us;
    await measureRow({ name: `one put at a time, ${sizeLabel}, p50 us`, max: members === 1 ? 0.85 : 0.75 }, p50, 2 * count + 1);
  }
  if (members === 1 && isSelected("paced")) await measureRow({ name: "CPU us per put at 100 per second, warm", max: 0.8 }, paced);
  if (isSelected(members === 3 ? "puts" : "more"))
    await measureRow({ name: `puts per second, ${sizeLabel}, 10 by 100`, min: members === 3 ? 5 : 3 }, throughput(PUTS));
  if (isSelected(members === 1 ? "gets" : "more")) {
    await measureInterleaved(clusters, 1, throughput(GETS));
    await measureRow({ name: `linearizable gets per second, ${sizeLabel}, 10 by 100`, min: 5 }, throughput(GETS));
  }
  if (members === 1 && isSelected("watchers"))
    await measureRow({ name: "events per second to 1,000 watchers of one key", min: 5 }, (cluster) =>
      measureWatchThroughput(cluster, 2 * seconds),
    );
  if (!isSelected("more")) return;
  await measureRow({ name: `puts per second, ${sizeLabel}, 10 by 10` }, throughput({ ...PUTS, streams: 10 }));
  await measureRow(
    { name: `serializable gets per second, ${sizeLabel}, 10 by 100` },
    throughput({ ...GETS, message: getRequest(KEY, true) }),
  );
  const offeredPerSecond =
    Math.min(...Object.values(await measureInterleaved(clusters, 1, throughput(PUTS))).map((rates) => median(rates))) / 2;
  await measureRow(
    { name: `puts at half of the slowest server's throughput, ${sizeLabel}, p99 us` },
    async (cluster) => (await runLoad(directory, cluster, { ...PUTS, offeredPerSecond }, seconds)).p99Us,
  );
}

const getKeyVersion = (cluster: BenchCluster): Promise<number> =>
  cluster.withClient(async (client) => parseKeyVersion(await client.unary(RANGE, getRequest(KEY, false))));

/**
 * A failed gRPC call is still an HTTP success, so check that the key's version reflects all puts
 * and that the key exists before it is read.
 */
async function runLoad(directory: string, cluster: BenchCluster, workload: Workload, seconds: number): Promise<H2loadResult> {
  const before = await getKeyVersion(cluster);
  const result = await runH2load(directory, { ...workload, port: await cluster.leaderPort(), seconds });
  const written = (await getKeyVersion(cluster)) - before;
  if (workload.method === PUT.path ? written < result.calls : before === 0)
    throw new Error(`${cluster.side.name}: ${result.calls} calls, ${written} puts applied`);
  return result;
}

/** Sends a put every 10 ms. Returns the server's CPU time per put, including its idle work. */
function pacedPutUs(cluster: BenchCluster, seconds: number): Promise<number> {
  return cluster.withClient(async (client) => {
    await client.unary(PUT, PUTS.message);
    const puts = Math.round(seconds * 100);
    const before = { cpuMs: cluster.cpuMs(), atMs: performance.now() };
    for (let put = 1; put <= puts; put += 1) {
      await client.unary(PUT, PUTS.message);
      await sleep(Math.max(0, before.atMs + put * 10 - performance.now()));
    }
    return ((cluster.cpuMs() - before.cpuMs) * 1000) / puts;
  });
}

/**
 * Measures the events per second delivered to 1,000 watchers of one key, which 10 closed-loop
 * writers update. The writers warm up for a third of the measured time.
 */
async function measureWatchThroughput(cluster: BenchCluster, seconds: number): Promise<number> {
  const port = await cluster.leaderPort();
  const clients = Array.from({ length: 10 }, () => new RpcClient({ endpoints: [`127.0.0.1:${port}`], limits: WIDE_WINDOWS }));
  try {
    let events = 0;
    let created = 0;
    await new Promise<void>((resolve, reject) => {
      for (const client of clients) {
        const call = client.stream(WATCH);
        for (let i = 0; i < WATCHERS / clients.length; i += 1) call.send(watchRequest(KEY));
        void (async () => {
          for await (const count of call) {
            events += count;
            if (count === 0 && ++created === WATCHERS) resolve();
          }
        })().catch((error: unknown) => reject(error instanceof Error ? error : new Error(String(error))));
      }
    });
    let isStopped = false;
    const writer = async (client: RpcClient): Promise<void> => {
      while (!isStopped) await client.unary(PUT, putRequest(KEY, VALUE));
    };
    const writers = clients.map(writer);
    await sleep((seconds * 1000) / 3);
    const before = { events, atMs: performance.now() };
    await sleep(seconds * 1000);
    const perSecond = ((events - before.events) * 1000) / (performance.now() - before.atMs);
    isStopped = true;
    await Promise.all(writers);
    return perSecond;
  } finally {
    // Closing the clients fails the watch calls.
    await Promise.all(clients.map((client) => client.close()));
  }
}
