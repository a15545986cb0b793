/**
 * Benchmarks on running clusters. h2load sends every side the same pre-encoded request for one key
 * with a 256-byte value. With three members, the load goes to the leader. Every side is first
 * warmed up with puts, so that V8 has compiled the code.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { RpcClient } from "../../src/rpc/index.ts";
import { inTurns, median, type Comparison, type Heading } from "./comparison.ts";
import { getRequest, keyVersionOf, PUT, putRequest, RANGE, VALUE, WATCH, watchRequest } from "./etcd-messages.ts";
import { Peer } from "./etcd-peer.ts";
import { runH2load, type Load, type LoadAnswer } from "./h2load.ts";

const KEY = "bench/key";
const WATCHERS = 1_000;
/** etcd's own client grows its windows to 16 MiB. With small windows, the client would be the bottleneck. */
const WIDE_WINDOWS = { streamWindowBytes: 1 << 24, connectionWindowBytes: 1 << 24 };

type Calls = Omit<Load, "port" | "seconds">;

const PUTS: Calls = { method: PUT.path, message: putRequest(KEY, VALUE), connections: 10, streams: 100 };
const LONE_PUTS: Calls = { ...PUTS, connections: 1, streams: 1 };
const GETS: Calls = { ...PUTS, method: RANGE.path, message: getRequest(KEY, false) };

/** Short row names, by cluster size. */
const ROWS = { 1: ["put1", "paced", "gets", "watchers", "more"], 3: ["put3", "puts", "more"] };

export async function measureLoads(comparison: Comparison, members: 1 | 3): Promise<void> {
  if (!ROWS[members].some((row) => comparison.wants(row))) return;
  const peers: Peer[] = [];
  try {
    for (const side of comparison.sides) peers.push(await Peer.start(side, { members, directory: comparison.directory }));
    await measureRows(comparison, members, peers);
  } finally {
    await Promise.all(peers.map((peer) => peer.stop()));
  }
}

async function measureRows(
  { directory, quick, wants, report }: Comparison,
  members: 1 | 3,
  peers: readonly Peer[],
): Promise<void> {
  const [seconds, count] = quick ? [0.75, 3] : [3, 5];
  const of = members === 1 ? "one member" : "three members";
  const row = async (heading: Heading, measure: (peer: Peer) => Promise<number>, rounds = count): Promise<void> =>
    report({ ...heading, against: "etcd" }, await inTurns(peers, rounds, measure));
  const rate = (calls: Calls) => async (peer: Peer) =>
    (await load(directory, peer, { ...calls, onlyRate: true }, seconds)).perSecond;
  const paced = (peer: Peer): Promise<number> => pacedPutUs(peer, 2 * seconds);

  if (members === 1 && wants("paced")) await row({ name: "CPU us per put at 100 per second, on a new server" }, paced);
  await inTurns(peers, 1, async (peer) => {
    await load(directory, peer, PUTS, 2 * seconds * members);
    return (await load(directory, peer, LONE_PUTS, 3 * seconds)).calls;
  });
  if (wants(`put${members}`)) {
    const p50 = async (peer: Peer): Promise<number> => (await load(directory, peer, LONE_PUTS, seconds * 0.6)).p50Us;
    await row({ name: `one put at a time, ${of}, p50 us`, most: members === 1 ? 0.85 : 0.75 }, p50, 2 * count + 1);
  }
  if (members === 1 && wants("paced")) await row({ name: "CPU us per put at 100 per second, warm", most: 0.8 }, paced);
  if (wants(members === 3 ? "puts" : "more"))
    await row({ name: `puts per second, ${of}, 10 by 100`, least: members === 3 ? 5 : 3 }, rate(PUTS));
  if (wants(members === 1 ? "gets" : "more")) {
    await inTurns(peers, 1, rate(GETS));
    await row({ name: `linearizable gets per second, ${of}, 10 by 100`, least: 5 }, rate(GETS));
  }
  if (members === 1 && wants("watchers"))
    await row({ name: "events per second to 1,000 watchers of one key", least: 5 }, (peer) => watchEvents(peer, 2 * seconds));
  if (!wants("more")) return;
  await row({ name: `puts per second, ${of}, 10 by 10` }, rate({ ...PUTS, streams: 10 }));
  await row({ name: `serializable gets per second, ${of}, 10 by 100` }, rate({ ...GETS, message: getRequest(KEY, true) }));
  const offeredPerSecond = Math.min(...Object.values(await inTurns(peers, 1, rate(PUTS))).map((rates) => median(rates))) / 2;
  await row(
    { name: `puts at half of the slowest server's throughput, ${of}, p99 us` },
    async (peer) => (await load(directory, peer, { ...PUTS, offeredPerSecond }, seconds)).p99Us,
  );
}

const version = (peer: Peer): Promise<number> =>
  peer.withClient(async (client) => keyVersionOf(await client.unary(RANGE, getRequest(KEY, false))));

/**
 * A failed gRPC call is still an HTTP success, so check that the key's version reflects all puts
 * and that the key exists before it is read.
 */
async function load(directory: string, peer: Peer, calls: Calls, seconds: number): Promise<LoadAnswer> {
  const before = await version(peer);
  const answer = await runH2load(directory, { ...calls, port: await peer.leaderPort(), seconds });
  const written = (await version(peer)) - before;
  if (calls.method === PUT.path ? written < answer.calls : before === 0)
    throw new Error(`${peer.side.name}: ${answer.calls} calls, ${written} puts applied`);
  return answer;
}

/** Sends a put every 10 ms. Returns the server's CPU time per put, including its idle work. */
function pacedPutUs(peer: Peer, seconds: number): Promise<number> {
  return peer.withClient(async (client) => {
    await client.unary(PUT, PUTS.message);
    const puts = Math.round(seconds * 100);
    const before = { cpuMs: peer.cpuMs(), atMs: performance.now() };
    for (let put = 1; put <= puts; put += 1) {
      await client.unary(PUT, PUTS.message);
      await sleep(Math.max(0, before.atMs + put * 10 - performance.now()));
    }
    return ((peer.cpuMs() - before.cpuMs) * 1000) / puts;
  });
}

/**
 * Measures the events per second delivered to 1,000 watchers of one key, which 10 closed-loop
 * writers update. The writers warm up for a third of the measured time.
 */
async function watchEvents(peer: Peer, seconds: number): Promise<number> {
  const port = await peer.leaderPort();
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
    let isOver = false;
    const writer = async (client: RpcClient): Promise<void> => {
      while (!isOver) await client.unary(PUT, putRequest(KEY, VALUE));
    };
    const writers = clients.map(writer);
    await sleep((seconds * 1000) / 3);
    const before = { events, atMs: performance.now() };
    await sleep(seconds * 1000);
    const perSecond = ((events - before.events) * 1000) / (performance.now() - before.atMs);
    isOver = true;
    await Promise.all(writers);
    return perSecond;
  } finally {
    // Closing the clients fails the watch calls.
    await Promise.all(clients.map((client) => client.close()));
  }
}
