/**
 * Compares channels with the pub/sub of a Redis without persistence, and the Socket.IO adapter with Redis'. Three replicas
 * run as processes, messages are 200 bytes, and the two sides take turns.
 */
import { once } from "node:events";
import { WebSocket } from "ws";
import { ProcessCluster, type NodeProcess } from "../../test/support/process-cluster.ts";
import type { ChannelRequest, Side } from "./channel-member.ts";
import type { BenchContext } from "../context.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize, type Goal } from "../report.ts";

type Replica = NodeProcess<ChannelRequest>;

/** Each replica emits this many events at a time, and has two such bursts in flight. */
const EMIT_BURST = 250;

export async function measureChannels(context: BenchContext): Promise<void> {
  const { directoryPrefix, print, quick } = context;
  const version = redisVersion();
  if (version === undefined) return print("\nRedis is not installed; skipping the comparison of channels");
  const redis = await startRedis(directoryPrefix, "none");
  const program = new URL("channel-member.ts", import.meta.url);
  const cluster = await ProcessCluster.create<ChannelRequest>({ isPlaintext: true, directoryPrefix, nodes: 3, program });
  try {
    await cluster.start();
    const { nodes } = cluster;
    const ports = await Promise.all(
      nodes.map((node) => node.request<Record<Side, number>>({ kind: "start", redisPort: redis.port })),
    );
    print(`\nChannels, three replicas, against Redis ${version}`);
    const count = quick ? 20_000 : 40_000;
    await compare(context, "messages delivered per second", { required: 1, comparison: "atLeast" }, async (side) => {
      const startedAt = performance.now();
      await Promise.all(nodes.map((node) => node.request({ kind: "flood", side, count, publishers: nodes.length })));
      return (count * nodes.length ** 2) / ((performance.now() - startedAt) / 1_000);
    });
    await compare(
      context,
      "p50 latency at 1,000 messages per second, in us",
      { required: 2, comparison: "atMost" },
      async (side) => {
        await nodes[0]!.request({ kind: "pace", side, count: quick ? 500 : 1_000 });
        return nodes[1]!.request<number>({ kind: "latency" });
      },
    );
    await compare(context, "Socket.IO broadcasts per second", { required: 0.9, comparison: "atLeast" }, (side) =>
      measureBroadcasts(
        nodes,
        side,
        ports.map((port) => port[side]),
        quick ? 10 : 20,
      ),
    );
  } finally {
    await cluster.close();
    await redis.close();
  }
}

/** The first two turns warm up the JIT compiler and are discarded. */
async function compare(
  { quick, print, goals, series }: BenchContext,
  name: string,
  goal: Pick<Goal, "required" | "comparison">,
  measure: (side: Side) => Promise<number>,
): Promise<void> {
  const turns: (readonly [ours: number, theirs: number])[] = [];
  for (let turn = 0; turn < (quick ? 5 : 7); turn++) turns.push([await measure("d-engine"), await measure("Redis")]);
  turns.splice(0, 2);
  series[name] = { "d-engine": turns.map(([ours]) => ours), Redis: turns.map(([, theirs]) => theirs) };
  const [ours, theirs] = [0, 1].map((side) => round(median(turns.map((turn) => turn[side]!))));
  print(`  ${name}: ${ours}; Redis: ${theirs}`);
  goals.push(
    summarize(
      `${name} vs. Redis`,
      turns.map(([a, b]) => a / b),
      { unit: "x", ...goal },
    ),
  );
}

/**
 * Every replica broadcasts to one client on each replica, so that the adapters do most of the work. The clients only count
 * frames, because socket.io-client would take more CPU time than the servers.
 */
async function measureBroadcasts(
  nodes: readonly Replica[],
  side: Side,
  ports: readonly number[],
  bursts: number,
): Promise<number> {
  const sockets = ports.map((port) => new WebSocket(`ws://127.0.0.1:${port}/socket.io/?EIO=4&transport=websocket`));
  await Promise.all(
    sockets.map(async (socket) => {
      await once(socket, "message");
      socket.send("40");
      await once(socket, "message");
    }),
  );
  let received = 0;
  let awaited = { count: 0, resolve: () => {} };
  for (const socket of sockets) socket.on("message", () => ++received === awaited.count && awaited.resolve());
  const untilDelivered = (burstCount: number): Promise<void> => {
    const count = burstCount * EMIT_BURST * nodes.length * sockets.length;
    return received >= count ? Promise.resolve() : new Promise((resolve) => (awaited = { count, resolve }));
  };
  const startedAt = performance.now();
  for (let burst = 0; burst < bursts; burst++) {
    await untilDelivered(burst - 1);
    await Promise.all(nodes.map((node) => node.request({ kind: "emit", side, count: EMIT_BURST })));
  }
  await untilDelivered(bursts);
  const seconds = (performance.now() - startedAt) / 1_000;
  for (const socket of sockets) socket.terminate();
  return (bursts * EMIT_BURST * nodes.length) / seconds;
}
