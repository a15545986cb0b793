/**
 * Measures a burst of first-time authentications, as after a failover, and its effect on another
 * client's writes. Runs the same load against a real etcd if NEWEST_ETCD is set.
 */
import { availableParallelism } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { Servers } from "../../src/server/test/servers.ts";
import { WireClient } from "../../src/server/test/wire.ts";
import type { BenchContext } from "../context.ts";
import { round, summarize } from "../report.ts";

const AUTH = "etcdserverpb.Auth";
const PASSWORD = "correct horse";
/** Number of connections that the authentications are spread over. */
const CONNECTIONS = 20;
const WRITE_PAUSE_MS = 2;
const LONG_TIMEOUT = { timeoutMs: 600_000 };

interface Size {
  readonly logins: number;
  readonly cost: number;
  readonly baselineMs: number;
}

interface Burst {
  readonly seconds: number;
  readonly failures: number;
  /** p99 latency of the other client's writes, during and before the burst. */
  readonly p99Ms: number;
  readonly baselineP99Ms: number;
}

export async function measureAuthentication({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  const size: Size = quick ? { logins: 100, cost: 6, baselineMs: 1_000 } : { logins: 1_000, cost: 10, baselineMs: 5_000 };
  const etcd = process.env["NEWEST_ETCD"];
  print(`\n${round(size.logins)} concurrent first logins, bcrypt cost ${size.cost}, simple tokens, one durable server`);
  const ours = await measureBursts("ours", directoryPrefix, size);
  const theirs = etcd === undefined ? undefined : await measureBursts(etcd, directoryPrefix, size);
  if (theirs === undefined) print("  NEWEST_ETCD is not set; skipping the comparison");
  for (const [index, population] of ["distinct users", "one user"].entries()) {
    const [own, other] = [ours[index]!, theirs?.[index]];
    for (const [product, burst] of [["d-engine", own] as const, ["etcd", other] as const]) {
      if (burst === undefined) continue;
      const writes = `concurrent write p99 ${round(burst.p99Ms)} ms, baseline ${round(burst.baselineP99Ms)} ms`;
      print(`  ${population}, ${product}: ${round(burst.seconds)} s, ${burst.failures} failed, ${writes}`);
    }
    if (own.failures > 0) throw new Error("some logins failed, so the measurement is invalid");
    const add = (name: string, ratio: number, required: number): void =>
      void goals.push(
        summarize(`first logins of ${population}: ${name}`, [ratio], { unit: "x", required, comparison: "atMost" }),
      );
    add("concurrent write p99 vs. baseline", own.p99Ms / own.baselineP99Ms, 1.3);
    if (other === undefined) continue;
    series[`logins of ${population}`] = { this: [own.seconds], etcd: [other.seconds] };
    series[`writes during logins of ${population}`] = { this: [own.p99Ms], etcd: [other.p99Ms] };
    add("concurrent write p99 vs. etcd", own.p99Ms / other.p99Ms, 1.3);
    add("duration vs. etcd", own.seconds / other.seconds, 1);
  }
}

/** Starts a server and measures two authentication bursts: by many users, then by a single user. */
async function measureBursts(program: string, directoryPrefix: string, size: Size): Promise<readonly Burst[]> {
  const cleanups: (() => unknown)[] = [];
  const context = { after: (cleanup: () => unknown) => void cleanups.unshift(cleanup) };
  try {
    const flags = () => ["--bcrypt-cost", String(size.cost), "--auth-token-ttl", "3600"];
    const { addresses } = await Servers.start(context, program, 1, { directoryPrefix, flags });
    const [writer, ...clients] = Array.from({ length: CONNECTIONS + 1 }, () => new WireClient(context, addresses[0]!));
    const users = Array.from({ length: size.logins }, (_, i) => `user-${i}`);
    const missing = ["root", "shared", ...users].values();
    const addUsers = async (): Promise<void> => {
      for (const name of missing) await writer!.call(AUTH, "UserAdd", { name, password: PASSWORD });
    };
    await Promise.all(Array.from({ length: availableParallelism() }, addUsers));
    await writer!.call(AUTH, "UserGrantRole", { user: "root", role: "root" });
    await writer!.call(AUTH, "AuthEnable", {});
    const { token } = await writer!.call(AUTH, "Authenticate", { name: "root", password: PASSWORD });
    await Promise.all(clients.map((client) => client.call(AUTH, "AuthStatus", {})));
    const put = { key: Buffer.from("key"), value: Buffer.alloc(256) };
    const write = () =>
      writer!.call("etcdserverpb.KV", "Put", put, { ...LONG_TIMEOUT, headers: ["token", token] }).catch((error: unknown) => {
        // etcd fails some writes during the burst. Their latency still counts.
        if (program === "ours") throw error;
      });
    await p99During(sleep(size.baselineMs), write); // Warm-up.
    const results: Burst[] = [];
    for (const names of [users, users.map(() => "shared")]) {
      const baselineP99Ms = await p99During(sleep(size.baselineMs), write);
      const startedAt = performance.now();
      const logins = Promise.allSettled(
        names.map((name, i) => clients[i % CONNECTIONS]!.call(AUTH, "Authenticate", { name, password: PASSWORD }, LONG_TIMEOUT)),
      ).then((outcomes) => ({
        seconds: (performance.now() - startedAt) / 1_000,
        failures: outcomes.filter(({ status }) => status === "rejected").length,
      }));
      results.push({ p99Ms: await p99During(logins, write), baselineP99Ms, ...(await logins) });
    }
    return results;
  } finally {
    for (const cleanup of cleanups) await cleanup();
  }
}

/** Writes sequentially until `period` resolves. Returns the p99 latency in milliseconds. */
async function p99During(period: Promise<unknown>, write: () => Promise<unknown>): Promise<number> {
  let isDone = false;
  void period.then(() => (isDone = true));
  const latencies: number[] = [];
  do {
    const startedAt = performance.now();
    await write();
    latencies.push(performance.now() - startedAt);
    await sleep(WRITE_PAUSE_MS);
  } while (!isDone);
  return latencies.toSorted((a, b) => a - b)[Math.floor(latencies.length * 0.99)]!;
}
