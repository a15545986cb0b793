/** Compares the session store with connect-redis, under three Express replicas whose requests leave their sessions unchanged. */
import { once } from "node:events";
import { connect } from "node:net";
import { ProcessCluster } from "../../test/support/process-cluster.ts";
import type { BenchContext } from "../context.ts";
import { keyIndex, runLoad, type LoadResult } from "../harness/load.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize } from "../report.ts";
import type { SessionCommand, SessionPorts } from "./session-member.ts";

const SESSIONS = 300;
const SIDES = ["ours", "redis", "no I/O"] as const;
/** The goal applies to the first. The second shows the latency of replicas that are nearly idle. */
const CONNECTIONS = [99, 1] as const;

export async function measureSessions({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  const version = redisVersion();
  if (version === undefined) return print("\nRedis is not installed; skipping the comparison of session stores");
  const redis = await startRedis(directoryPrefix, "none");
  const program = new URL("session-member.ts", import.meta.url);
  const cluster = await ProcessCluster.create<SessionCommand>({ isPlaintext: true, program, nodes: 3, directoryPrefix });
  try {
    await cluster.start();
    const ports = await Promise.all(
      cluster.nodes.map((node) => node.request<SessionPorts>({ kind: "listen", redisPort: redis.port })),
    );
    const cookies = { ours: await logIn(ports[0]!.ours), redis: await logIn(ports[0]!.redis) };
    const run = (side: keyof SessionPorts, connections: number, seconds: number): Promise<LoadResult> =>
      browse(
        ports.map((each) => each[side]),
        cookies[side === "redis" ? side : "ours"],
        connections,
        seconds,
      );
    for (const side of SIDES) await run(side, CONNECTIONS[0], quick ? 2 : 5);
    print(
      "\nExpress requests with an unchanged session, three replicas, " +
        `beside connect-redis on Redis ${version} without persistence`,
    );
    for (const connections of CONNECTIONS) {
      const hasGoal = connections === CONNECTIONS[0];
      const results = { ours: [] as LoadResult[], redis: [] as LoadResult[], "no I/O": [] as LoadResult[] };
      // Short turns keep a change in the machine's speed from favoring one side.
      for (let turn = 0; turn < (quick || !hasGoal ? 5 : 19); turn++)
        for (const side of SIDES) results[side].push(await run(side, connections, hasGoal ? 0.5 : 0.25));
      const rates = (side: keyof SessionPorts): number[] => results[side].map(({ operations, seconds }) => operations / seconds);
      series[`sessions, ${connections} at a time`] = {
        "d-engine": rates("ours"),
        Redis: rates("redis"),
        "no I/O": rates("no I/O"),
      };
      const describe = (side: keyof SessionPorts): string =>
        `${side} ${round(median(rates(side)))}/s, p50 ${round(median(results[side].map(({ p50Us }) => p50Us / 1_000)))} ms`;
      print(`  ${connections} at a time: ${SIDES.map(describe).join("; ")}`);
      const ratios = (side: keyof SessionPorts): number[] => rates(side).map((rate, turn) => rate / rates("redis")[turn]!);
      print(`    relative to Redis: ours ${round(median(ratios("ours")))}; no I/O ${round(median(ratios("no I/O")))}`);
      const goal = { unit: "x", required: 0.8, comparison: "atLeast" } as const;
      if (hasGoal) goals.push(summarize("Express requests with an unchanged session vs. connect-redis", ratios("ours"), goal));
    }
  } finally {
    await cluster.close();
    await redis.close();
  }
}

async function logIn(port: number): Promise<string[]> {
  const cookies: string[] = [];
  while (cookies.length < SESSIONS) {
    const response = await fetch(`http://127.0.0.1:${port}/login`);
    await response.text();
    cookies.push(response.headers.get("set-cookie")!.split(";")[0]!);
  }
  return cookies;
}

/** Uses raw sockets, because an HTTP client would take a large share of the CPU time, and hide the difference. */
async function browse(
  ports: readonly number[],
  cookies: readonly string[],
  clients: number,
  seconds: number,
): Promise<LoadResult> {
  const sockets = Array.from({ length: Math.max(clients, ports.length) }, (_, at) =>
    connect({ host: "127.0.0.1", port: ports[at % ports.length]!, noDelay: true }).setEncoding("latin1"),
  );
  await Promise.all(sockets.map((socket) => once(socket, "connect")));
  const result = await runLoad({ clients, seconds }, async (client, count) => {
    const socket = sockets[(client + count * clients) % sockets.length]!;
    socket.write(`GET / HTTP/1.1\r\nhost: bench\r\ncookie: ${cookies[keyIndex(client, count, SESSIONS)]}\r\n\r\n`);
    const response = await new Promise<string>((resolve) => {
      let text = "";
      socket.removeAllListeners("data").on("data", (chunk: string) => (text += chunk).endsWith("\r\n\r\nok") && resolve(text));
    });
    if (!response.startsWith("HTTP/1.1 200")) throw new Error(response);
  });
  for (const socket of sockets) socket.destroy();
  if (result.failures > 0) throw new Error(`${result.failures} requests failed, so the measurement is invalid`);
  return result;
}
