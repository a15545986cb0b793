/**
 * Measures locks on three nodes: throughput compared with npm's etcd3 on a real etcd, and handover
 * latency.
 */
import { spawnSync } from "node:child_process";
import { ProcessCluster, type NodeProcess } from "../../test/support/process-cluster.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { Etcd3 } from "etcd3";
import type { BenchContext } from "../context.ts";
import { runLoad, type LoadResult } from "../harness/load.ts";
import type { LockHold, LockRequest } from "./lock-member.ts";
import { median, round, summarize } from "../report.ts";

type LockMember = NodeProcess<LockRequest>;

const CALLERS = 100;
/** The same variable that the tests use to select an etcd newer than the system's. */
const ETCD = process.env["NEWEST_ETCD"] ?? "etcd";

export async function measureLocks(context: BenchContext): Promise<void> {
  const program = new URL("lock-member.ts", import.meta.url);
  const cluster = await ProcessCluster.create<LockRequest>({
    isPlaintext: true,
    directoryPrefix: context.directoryPrefix,
    nodes: 3,
    program,
  });
  try {
    await cluster.start();
    const leader = await cluster.leader();
    const followers = cluster.nodes.filter((node) => node !== leader);
    context.print("\nLocks, three nodes, durable");
    await measureUncontended(context, leader);
    await measureHandoffs(context, "leader and follower", [leader, followers[0]!]);
    await measureHandoffs(context, "two followers", followers);
  } finally {
    await cluster.close();
  }
}

/** The two sides alternate, each calling its own leader. The first two rounds are discarded. */
async function measureUncontended({ quick, print, goals, directoryPrefix }: BenchContext, leader: LockMember): Promise<void> {
  const load = { clients: CALLERS, seconds: quick ? 1 : 3 };
  const throughputOf = ({ operations, failures, seconds }: LoadResult): number => (operations - failures) / seconds;
  const cleanups: (() => unknown)[] = [];
  try {
    const etcd = await startEtcd(directoryPrefix, cleanups);
    const ours: number[] = [];
    const theirs: number[] = [];
    for (let trial = 0; trial < (quick ? 5 : 7); trial++) {
      ours.push(throughputOf(await leader.request<LoadResult>({ kind: "ownLocks", ...load })));
      if (etcd !== undefined)
        theirs.push(throughputOf(await runLoad(load, async (index) => (await etcd.lock(`own-${index}`).acquire()).release())));
    }
    print(`  ${CALLERS} callers with a lock each, acquire and release: ${round(median(ours.slice(2)))} per second`);
    if (etcd === undefined) return print("  etcd is not installed; skipping the comparison");
    const name = `etcd3 on etcd ${(await etcd.maintenance.status()).version}`;
    print(`  the same through ${name}: ${round(median(theirs.slice(2)))} per second`);
    const ratios = ours.map((throughput, index) => throughput / theirs[index]!).slice(2);
    goals.push(summarize(`locks with ${CALLERS} callers vs. ${name}`, ratios, { unit: "x", required: 3, comparison: "atLeast" }));
  } finally {
    for (const cleanup of cleanups.toReversed()) await cleanup();
  }
}

/** Starts a three-member etcd with default settings and returns a client for its leader. */
async function startEtcd(directoryPrefix: string, cleanups: (() => unknown)[]): Promise<Etcd3 | undefined> {
  if (spawnSync(ETCD, ["--version"]).error !== undefined) return undefined;
  const servers = await Servers.start({ after: (cleanup) => cleanups.push(cleanup) }, ETCD, 3, {
    directoryPrefix,
    flags: () => [],
  });
  for (const hosts of servers.addresses) {
    const client = new Etcd3({ hosts });
    cleanups.push(() => client.close());
    const { leader, header } = await client.maintenance.status();
    if (leader === header.member_id) return client;
  }
  throw new Error("etcd has no leader");
}

/** Handover latency runs from the release() call in one process until lock() resolves in the other. */
async function measureHandoffs({ quick, print, goals }: BenchContext, name: string, pair: readonly LockMember[]): Promise<void> {
  const rounds: { readonly handoffMs: number; readonly writeMs: number }[] = [];
  for (let trial = 0; trial <= (quick ? 3 : 5); trial++) {
    const holdsByMember = await Promise.all(
      pair.map((member) => member.request<LockHold[]>({ kind: "takeTurns", turns: quick ? 30 : 100 })),
    );
    const holds = holdsByMember.flat().toSorted((a, b) => a.acquiredAtMs - b.acquiredAtMs);
    const handoffs = holds.slice(1).map((to, index) => ({ from: holds[index]!, to }));
    // The two directions are asymmetric, so take the median of each and average them.
    const directions = holdsByMember.map(([own]) =>
      handoffs.filter(({ from, to }) => from.pid === own!.pid && to.pid !== from.pid),
    );
    const handoffMs = median(directions.map((list) => median(list.map(({ from, to }) => to.acquiredAtMs - from.releasedAtMs))));
    if (trial > 0)
      rounds.push({ handoffMs, writeMs: median(holdsByMember.map((list) => median(list.map(({ writeMs }) => writeMs)))) });
  }
  const [handoff, write] = (["handoffMs", "writeMs"] as const).map((metric) =>
    round(median(rounds.map((sample) => sample[metric]))),
  );
  print(`  handoff between ${name}: ${handoff} ms; put from the same processes: ${write} ms`);
  const ratios = rounds.map(({ handoffMs, writeMs }) => handoffMs / writeMs);
  goals.push(summarize(`lock handoff between ${name} vs. a write`, ratios, { unit: "x", required: 2, comparison: "atMost" }));
}
