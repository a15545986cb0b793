/**
 * Measures a burst of first-time authentications, as after a failover, and its effect on another
 * client's writes. Runs the same load against a real etcd if NEWEST_ETCD is set.
 */
import { availableParallelism } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { Servers } from "../src/server/test/servers.ts";
import { WireClient } from "../src/server/test/wire.ts";
import type { Setting } from "./interruptions.ts";
import { round, summarize } from "./report.ts";

const AUTH = "etcdserverpb.Auth";
const PASSWORD = "correct horse";
/** Number of connections that the authentications are spread over. */
const CONNECTIONS = 20;
const WRITE_PAUSE_MS = 2;
const PATIENT = { timeoutMs: 600_000 };

interface Size {
  readonly logins: number;
  readonly cost: number;
  readonly calmMs: number;
}

interface Storm {
  readonly seconds: number;
  readonly failures: number;
  /** p99 latency of the other client's writes, during and before the burst. */
  readonly p99Ms: number;
  readonly calmP99Ms: number;
}

export async function measureLogins({ directoryPrefix, quick, print, goals }: Setting): Promise<void> {
  const size: Size = quick ? { logins: 100, cost: 6, calmMs: 1_000 } : { logins: 1_000, cost: 10, calmMs: 5_000 };
  const etcd = process.env["NEWEST_ETCD"];
  print(`\n${round(size.logins)} concurrent first logins, bcrypt cost ${size.cost}, simple tokens, one durable server`);
  const ours = await storms("ours", directoryPrefix, size);
  const theirs = etcd === undefined ? undefined : await storms(etcd, directoryPrefix, size);
  if (theirs === undefined) print("  NEWEST_ETCD is not set; skipping the comparison");
  for (const [at, whose] of ["distinct users", "one user"].entries()) {
    const [own, other] = [ours[at]!, theirs?.[at]];
    for (const [product, storm] of [["d-engine", own] as const, ["etcd", other] as const]) {
      if (storm === undefined) continue;
      const writes = `concurrent write p99 ${round(storm.p99Ms)} ms, baseline ${round(storm.calmP99Ms)} ms`;
      print(`  ${whose}, ${product}: ${round(storm.seconds)} s, ${storm.failures} failed, ${writes}`);
    }
    if (own.failures > 0) throw new Error("some logins failed, so the measurement is invalid");
    const add = (name: string, ratio: number, required: number): void =>
      void goals.push(summarize(`first logins of ${whose}: ${name}`, [ratio], { unit: "x", required, bound: "most" }));
    add("concurrent write p99 vs. baseline", own.p99Ms / own.calmP99Ms, 1.3);
    if (other === undefined) continue;
    add("concurrent write p99 vs. etcd", own.p99Ms / other.p99Ms, 1.3);
    add("duration vs. etcd", own.seconds / other.seconds, 1);
  }
}

/** Starts a server and measures two authentication bursts: by many users, then by a single user. */
async function storms(program: string, directoryPrefix: string, size: Size): Promise<readonly Storm[]> {
  const endings: (() => unknown)[] = [];
  const context = { after: (end: () => unknown) => void endings.unshift(end) };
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
      writer!.call("etcdserverpb.KV", "Put", put, { ...PATIENT, headers: ["token", token] }).catch((error: unknown) => {
        // etcd fails some writes during the burst. Their latency still counts.
        if (program === "ours") throw error;
      });
    await p99During(sleep(size.calmMs), write); // Warm-up.
    const results: Storm[] = [];
    for (const names of [users, users.map(() => "shared")]) {
      const calmP99Ms = await p99During(sleep(size.calmMs), write);
      const began = performance.now();
      const logins = Promise.allSettled(
        names.map((name, i) => clients[i % CONNECTIONS]!.call(AUTH, "Authenticate", { name, password: PASSWORD }, PATIENT)),
      ).then((all) => ({
        seconds: (performance.now() - began) / 1_000,
        failures: all.filter(({ status }) => status === "rejected").length,
      }));
      results.push({ p99Ms: await p99During(logins, write), calmP99Ms, ...(await logins) });
    }
    return results;
  } finally {
    for (const end of endings) await end();
  }
}

/** Writes sequentially until `time` resolves. Returns the p99 latency in milliseconds. */
async function p99During(time: Promise<unknown>, write: () => Promise<unknown>): Promise<number> {
  let isOver = false;
  void time.then(() => (isOver = true));
  const times: number[] = [];
  do {
    const began = performance.now();
    await write();
    times.push(performance.now() - began);
    await sleep(WRITE_PAUSE_MS);
  } while (!isOver);
  return times.toSorted((a, b) => a - b)[Math.floor(times.length * 0.99)]!;
}
