/**
 * Measures locks on three nodes: throughput compared with npm's etcd3 on a real etcd, and handover
 * latency.
 */
import { spawnSync } from "node:child_process";
import { ProcessCluster, type NodeProcess } from "../test/support/process-cluster.ts";
import { Servers } from "../src/server/test/servers.ts";
import { Etcd3 } from "etcd3";
import type { Setting } from "./interruptions.ts";
import { runLoad, type LoadResult } from "./load.ts";
import type { Holding, LockOrder } from "./lock-member.ts";
import { median, round, summarize } from "./report.ts";

type LockMember = NodeProcess<LockOrder>;

const CALLERS = 100;
/** The same variable that the tests use to select an etcd newer than the system's. */
const ETCD = process.env["NEWEST_ETCD"] ?? "etcd";

export async function measureLocks(setting: Setting): Promise<void> {
  const program = new URL("lock-member.js", import.meta.url);
  const cluster = await ProcessCluster.create<LockOrder>({ directoryPrefix: setting.directoryPrefix, nodes: 3, program });
  try {
    await cluster.start();
    const leader = await cluster.leader();
    const followers = cluster.nodes.filter((node) => node !== leader);
    setting.print("\nLocks, three nodes, durable");
    await ownLocks(setting, leader);
    await handovers(setting, "leader and follower", [leader, followers[0]!]);
    await handovers(setting, "two followers", followers);
  } finally {
    await cluster.close();
  }
}

/** The two sides alternate, each calling its own leader. The first two rounds are discarded. */
async function ownLocks({ quick, print, goals, directoryPrefix }: Setting, leader: LockMember): Promise<void> {
  const load = { clients: CALLERS, seconds: quick ? 1 : 3 };
  const rateOf = ({ operations, failures, seconds }: LoadResult): number => (operations - failures) / seconds;
  const ends: (() => unknown)[] = [];
  try {
    const etcd = await startEtcd(directoryPrefix, ends);
    const ours: number[] = [];
    const theirs: number[] = [];
    for (let turn = 0; turn < (quick ? 5 : 7); turn++) {
      ours.push(rateOf(await leader.ask<LoadResult>({ kind: "ownLocks", ...load })));
      if (etcd !== undefined)
        theirs.push(rateOf(await runLoad(load, async (at) => (await etcd.lock(`own-${at}`).acquire()).release())));
    }
    print(`  ${CALLERS} callers with a lock each, acquire and release: ${round(median(ours.slice(2)))} per second`);
    if (etcd === undefined) return print("  etcd is not installed; skipping the comparison");
    const name = `etcd3 on etcd ${(await etcd.maintenance.status()).version}`;
    print(`  the same through ${name}: ${round(median(theirs.slice(2)))} per second`);
    const ratios = ours.map((rate, at) => rate / theirs[at]!).slice(2);
    goals.push(summarize(`locks with ${CALLERS} callers vs. ${name}`, ratios, { unit: "x", required: 3, bound: "least" }));
  } finally {
    for (const end of ends.toReversed()) await end();
  }
}

/** Starts a three-member etcd with default settings and returns a client for its leader. */
async function startEtcd(directoryPrefix: string, ends: (() => unknown)[]): Promise<Etcd3 | undefined> {
  if (spawnSync(ETCD, ["--version"]).error !== undefined) return undefined;
  const servers = await Servers.start({ after: (end) => ends.push(end) }, ETCD, 3, { directoryPrefix, flags: () => [] });
  for (const hosts of servers.addresses) {
    const client = new Etcd3({ hosts });
    ends.push(() => client.close());
    const { leader, header } = await client.maintenance.status();
    if (leader === header.member_id) return client;
  }
  throw new Error("etcd has no leader");
}

/** Handover latency runs from the release() call in one process until lock() resolves in the other. */
async function handovers({ quick, print, goals }: Setting, name: string, pair: readonly LockMember[]): Promise<void> {
  const rounds: { readonly handoverMs: number; readonly writeMs: number }[] = [];
  for (let turn = 0; turn <= (quick ? 3 : 5); turn++) {
    const each = await Promise.all(pair.map((member) => member.ask<Holding[]>({ kind: "takeTurns", turns: quick ? 30 : 100 })));
    const all = each.flat().toSorted((a, b) => a.acquiredAtMs - b.acquiredAtMs);
    const passed = all.slice(1).map((to, at) => ({ from: all[at]!, to }));
    // The two directions are asymmetric, so take the median of each and average them.
    const directions = each.map(([own]) => passed.filter(({ from, to }) => from.pid === own!.pid && to.pid !== from.pid));
    const handoverMs = median(directions.map((list) => median(list.map(({ from, to }) => to.acquiredAtMs - from.releasedAtMs))));
    if (turn > 0) rounds.push({ handoverMs, writeMs: median(each.map((list) => median(list.map(({ writeMs }) => writeMs)))) });
  }
  const [handover, write] = (["handoverMs", "writeMs"] as const).map((what) => round(median(rounds.map((one) => one[what]))));
  print(`  handoff between ${name}: ${handover} ms; put from the same processes: ${write} ms`);
  const ratios = rounds.map(({ handoverMs, writeMs }) => handoverMs / writeMs);
  goals.push(summarize(`lock handoff between ${name} vs. a write`, ratios, { unit: "x", required: 2, bound: "most" }));
}
