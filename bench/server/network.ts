/**
 * Compares failover and slow links with a real etcd. Both sides run with default settings, get the
 * same gRPC calls, and are measured alternately. Requires Linux.
 */
import { randomBytes } from "node:crypto";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { decodeProto, encodeProto } from "../../src/wire/codec/message-codec.ts";
import { ROOT } from "../../test/support/paths.ts";
import type { BenchContext } from "../context.ts";
import { median, round, summarize } from "../report.ts";
import { createBuildSide, findEtcd, getSideVersion } from "./bench-cluster.ts";
import { MEMBER_ADD, MEMBER_REMOVE, PUT, putRequest, VALUE } from "./etcd-messages.ts";
import { NetworkCluster, type NetworkMember } from "./network-cluster.ts";

const ROUND_TRIP_MS = 150;
const CALL_TIMEOUT_MS = 15_000;

const put = ({ client }: NetworkMember, key: string, value = VALUE): Promise<unknown> =>
  client!.unary(PUT, putRequest(key, value), { timeoutMs: CALL_TIMEOUT_MS });

interface Scenario<Sample> {
  readonly title: string;
  readonly members: number;
  readonly isShaped: boolean;
  readonly rounds: number;
  prepare?(cluster: NetworkCluster): Promise<void>;
  measure(cluster: NetworkCluster): Promise<Sample>;
}

/** Returns the samples of both sides, or undefined if there is no etcd to compare with. */
async function compare<Sample>(
  { directoryPrefix, print }: BenchContext,
  scenario: Scenario<Sample>,
): Promise<{ readonly etcd: readonly Sample[]; readonly ours: readonly Sample[] } | undefined> {
  const etcd = process.platform === "linux" ? findEtcd(path.dirname(directoryPrefix)) : undefined;
  print(
    `\n${scenario.title}: ${etcd === undefined ? "skipped: requires Linux, and Go or etcd" : `etcd ${getSideVersion(etcd)}`}`,
  );
  if (etcd === undefined) return undefined;
  const cleanups: (() => unknown)[] = [];
  const scope = { after: (cleanup: () => unknown) => void cleanups.push(cleanup) };
  const sides = [etcd, createBuildSide("this", ROOT)].map((side) => ({
    cluster: new NetworkCluster(scope, side, { directoryPrefix, isShaped: scenario.isShaped }),
    samples: [] as Sample[],
  }));
  try {
    for (const { cluster } of sides) {
      await cluster.bootstrap(scenario.members);
      await scenario.prepare?.(cluster);
    }
    for (let i = 0; i < scenario.rounds; i++)
      for (const { cluster, samples } of sides) samples.push(await scenario.measure(cluster));
  } finally {
    await Promise.all(cleanups.map((cleanup) => cleanup()));
  }
  return { etcd: sides[0]!.samples, ours: sides[1]!.samples };
}

const describe = (values: readonly number[], unit: string): string =>
  `${round(median(values))} ${unit} (${round(Math.min(...values))} - ${round(Math.max(...values))})`;

/** Prints the durations of both sides, and records our share of etcd's median as a goal. */
function reportDurations(
  { print, goals, series }: BenchContext,
  name: string,
  { etcd, ours }: { readonly etcd: readonly number[]; readonly ours: readonly number[] },
  required: number,
): void {
  print(`  etcd ${describe(etcd, "ms")}, d-engine ${describe(ours, "ms")}`);
  series[name] = { this: ours, etcd };
  const ratios = ours.map((ms) => ms / median(etcd));
  goals.push(summarize(`${name} vs. etcd`, ratios, { unit: "x", required, comparison: "atMost" }));
}

async function followersOf(cluster: NetworkCluster): Promise<readonly NetworkMember[]> {
  const leader = await cluster.leader();
  return cluster.members.filter((member) => member !== leader);
}

export async function compareFailover(context: BenchContext): Promise<void> {
  const samples = await sampleFailovers(context, context.quick ? 5 : 21);
  if (samples !== undefined) reportDurations(context, "failover after kill -9", samples, 0.33);
}

/** Kills the leader of three members, and measures the time until a survivor acknowledges a write. */
export function sampleFailovers(context: BenchContext, rounds: number): ReturnType<typeof compare<number>> {
  const title = "From kill -9 of the leader to the next acknowledged write";
  const measure = async (cluster: NetworkCluster): Promise<number> => {
    // Lets a restarted member settle, and varies the time since the last heartbeat.
    await sleep(1_500 + 100 * Math.random());
    const leader = await cluster.leader();
    const survivors = cluster.members.filter((member) => member !== leader);
    await Promise.all(survivors.map((member) => put(member, "before")));
    const killedAt = performance.now();
    await cluster.kill(leader);
    // etcd drops a write that it has forwarded to a dead leader, so keep sending new ones.
    const acknowledgedAt: number[] = [];
    for (let i = 0; acknowledgedAt.length === 0; i++) {
      if (performance.now() > killedAt + CALL_TIMEOUT_MS) throw new Error("no write was acknowledged after the kill");
      put(survivors[i % 2]!, "after").then(
        () => acknowledgedAt.push(performance.now()),
        () => {},
      );
      await sleep(10);
    }
    await cluster.start(leader);
    return acknowledgedAt[0]! - killedAt;
  };
  return compare(context, { title, members: 3, isShaped: false, rounds, measure });
}

/** Measures 16 callers that write 64 KiB values through a follower, with every link at 4 Mbit/s. */
export async function compareThinLinks(context: BenchContext): Promise<void> {
  const title = "16 callers write 64 KiB values through a follower, links of 4 Mbit/s";
  const [callers, durationMs] = [16, context.quick ? 6_000 : 25_000];
  const value = randomBytes(64 << 10);
  const measure = async (cluster: NetworkCluster): Promise<{ readonly perSecond: number; readonly failures: number }> => {
    cluster.shape = () => ({ roundTripMs: 0, megabitsPerSecond: 4 });
    const [follower] = await followersOf(cluster);
    const startedAt = performance.now();
    let [acknowledged, failures] = [0, 0];
    const write = async (_: unknown, caller: number): Promise<void> => {
      while (performance.now() < startedAt + durationMs) {
        await put(follower!, `key${caller}`, value).then(
          () => acknowledged++,
          () => sleep(100, failures++),
        );
      }
    };
    await Promise.all(Array.from({ length: callers }, write));
    return { perSecond: (1_000 * acknowledged) / (performance.now() - startedAt), failures };
  };
  const samples = await compare(context, { title, members: 3, isShaped: true, rounds: context.quick ? 1 : 3, measure });
  if (samples === undefined) return;
  const { etcd, ours } = samples;
  const countFailures = (side: typeof ours): number => side.reduce((sum, { failures }) => sum + failures, 0);
  const format = (side: typeof ours): string =>
    `${describe(
      side.map(({ perSecond }) => perSecond),
      "writes/s",
    )}, ${countFailures(side)} failed`;
  context.print(`  etcd ${format(etcd)}; d-engine ${format(ours)}; the link carries ${round(500_000 / value.length)}`);
  context.series["thin links"] = { this: ours.map(({ perSecond }) => perSecond), etcd: etcd.map(({ perSecond }) => perSecond) };
  const ratios = ours.map(({ perSecond }, i) => perSecond / etcd[i]!.perSecond);
  context.goals.push(
    summarize("4 Mbit/s links: acknowledged writes vs. etcd", ratios, { unit: "x", required: 1, comparison: "atLeast" }),
    summarize("4 Mbit/s links: failed calls", [countFailures(ours)], { unit: "", required: 0, comparison: "atMost" }),
  );
}

/** Measures sequential puts on a follower that is far from the other two members. */
export async function compareDistantMember(context: BenchContext): Promise<void> {
  const title = `Put latency on a member that is ${ROUND_TRIP_MS} ms away from the other two`;
  const measure = async (cluster: NetworkCluster): Promise<number> => {
    const [distant] = await followersOf(cluster);
    cluster.shape = (a, b) => ({ roundTripMs: a === distant || b === distant ? ROUND_TRIP_MS : 0 });
    const latencies: number[] = [];
    for (let i = 0; i < 11; i++) {
      // Without a pause, the puts could fall into step with the heartbeats.
      await sleep(30 * Math.random());
      const startedAt = performance.now();
      await put(distant!, "key");
      latencies.push((performance.now() - startedAt) / ROUND_TRIP_MS);
    }
    return median(latencies);
  };
  const prepare = async (cluster: NetworkCluster): Promise<void> => {
    const [follower] = await followersOf(cluster);
    for (let i = 0; i < 500; i++) await put(follower!, "warm-up");
  };
  const samples = await compare(context, { title, members: 3, isShaped: true, rounds: context.quick ? 1 : 5, prepare, measure });
  if (samples === undefined) return;
  context.print(`  etcd ${describe(samples.etcd, "round trips")}, d-engine ${describe(samples.ours, "round trips")}`);
  context.series["distant member"] = { this: samples.ours, etcd: samples.etcd };
  const goal = { unit: "round trips", required: 1.1, comparison: "atMost" } as const;
  context.goals.push(summarize(`put latency ${ROUND_TRIP_MS} ms away`, samples.ours, goal));
}

/**
 * Measures the time from the start of a new learner's process until it has applied the data:
 * until d-engine is ready, or etcd has applied its snapshot. Readiness would be unfair to etcd,
 * whose first proposal may be lost while it installs one.
 */
export async function compareDistantJoin(context: BenchContext): Promise<void> {
  const title = `A new member fetches 100 MB at a round-trip time of ${ROUND_TRIP_MS} ms`;
  // Enough separate writes for etcd to truncate its log and send a snapshot.
  const [keys, valueBytes] = [25_000, 4_000];
  const prepare = async (cluster: NetworkCluster): Promise<void> => {
    const leader = await cluster.leader();
    let next = 0;
    const write = async (): Promise<void> => {
      while (next < keys) await put(leader, `key${next++}`, randomBytes(valueBytes));
    };
    await Promise.all(Array.from({ length: 100 }, write));
    cluster.shape = () => ({ roundTripMs: ROUND_TRIP_MS });
  };
  const measure = async (cluster: NetworkCluster): Promise<number> => {
    const leader = (await cluster.leader()).client!;
    const options = { timeoutMs: CALL_TIMEOUT_MS };
    const member = await cluster.createMember();
    const request = encodeProto("etcdserverpb.MemberAddRequest", { peerURLs: [member.peerUrl], isLearner: true });
    const added = decodeProto("etcdserverpb.MemberAddResponse", await leader.unary(MEMBER_ADD, request, options));
    const startedAt = performance.now();
    // Both are timed until the snapshot is their state. Becoming ready takes either of them at least one more round trip.
    await cluster.launch(member, "existing").waitForOutput(/"(?:applied|installed) snapshot"/);
    const durationMs = performance.now() - startedAt;
    await cluster.kill(cluster.members.pop()!);
    await leader.unary(MEMBER_REMOVE, encodeProto("etcdserverpb.MemberRemoveRequest", { ID: added.member!.ID }), options);
    return durationMs;
  };
  const samples = await compare(context, { title, members: 1, isShaped: true, rounds: context.quick ? 1 : 5, prepare, measure });
  if (samples !== undefined) reportDurations(context, `fetching 100 MB ${ROUND_TRIP_MS} ms away`, samples, 1.3);
}
