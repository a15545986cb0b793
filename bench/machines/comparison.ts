/**
 * Balances of 10,000 accounts in three processes, as a state machine and as keys, beside hashicorp/raft. Every side syncs each
 * write on a majority. The sides take turns, and a result is the median of the ratios within a turn. Our machine takes its
 * snapshots and compares its digests as it always does. For one caller, floor.ts runs too, with only our threads and sockets.
 *
 * hashicorp/raft serves callers only on its leader, so ours on a follower are compared with those.
 */
import { spawnSync } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { repoPath } from "../../test/support/paths.ts";
import type { BenchContext } from "../context.ts";
import { buildDelays, ZONE_DELAYS } from "../replicas/delays.ts";
import { median, round, summarize, table } from "../report.ts";
import type { MachineLoad, MachineReport } from "./load.ts";
import { startTrio, type Trio, type TrioMember } from "./trio.ts";

export type Shape = "zones" | "loopback";
type Side = "hashicorp" | "machine" | "keys" | "machine on a follower" | "keys on a follower" | "floor";
type Required = Partial<Readonly<Record<"machine" | "keys" | "machine relative to keys", number>>>;
type Workload = readonly [operation: MachineLoad["operation"], callers: number, required?: Required];

/** Across zones, a read is required relative to the round trip. Anything else is relative to hashicorp/raft. */
const WORKLOADS: Readonly<Record<Shape, readonly Workload[]>> = {
  zones: [
    ["write", 1, { machine: 1.4, keys: 1.45 }],
    ["write", 100, { machine: 2.25, keys: 2.44 }],
    ["write", 1_000, { machine: 2, keys: 2 }],
    ["linearizable", 1, { machine: 0.78, keys: 0.78 }],
    ["linearizable", 100, { machine: 0.7, keys: 0.7 }],
  ],
  loopback: [
    ["write", 1, { machine: 0.45, keys: 0.75, "machine relative to keys": 0.85 }],
    ["write", 100, { machine: 1.6, "machine relative to keys": 0.85 }],
    ["write", 1_000, { machine: 1.8, keys: 1.15 }],
    ["linearizable", 1],
    ["linearizable", 100, { keys: 1.1 }],
    ["linearizable", 1_000],
    ["eventual", 1, { machine: 0.25 }],
  ],
};
/** V8 optimizes a function after some thousands of calls, and a write calls most functions of a node once. */
const WARM_UP_MS = { loneWrites: 20_000, others: 3_000 };

const ourMember = (side: "machine" | "keys"): [string, ...string[]] => [
  process.execPath,
  repoPath("bench/machines/member.ts"),
  side,
];

const ratiosOf = (rates: readonly number[], others: readonly number[]): number[] =>
  rates.map((rate, turn) => rate / others[turn]!);

export async function measureMachines(context: BenchContext, shape: Shape): Promise<void> {
  const { directoryPrefix, print } = context;
  const program = `${directoryPrefix}hashicorp`;
  const cwd = repoPath("bench/machines/hashicorp");
  const delays = shape === "zones" ? buildDelays(directoryPrefix) : undefined;
  if (shape === "zones" && delays === undefined)
    return print("\nThree zones are skipped, because they need Linux and a C compiler.");
  if (spawnSync("go", ["build", "-o", program, "."], { cwd, stdio: "inherit" }).status !== 0)
    return print("\nThe comparison with hashicorp/raft is skipped, because Go could not build it.");
  const env = delays?.env;
  delays?.set(ZONE_DELAYS);
  await using hashicorp = await startTrio(directoryPrefix, [program], env && { ...env, LD_PRELOAD: "" });
  // One caller's writes are too few across zones to warm up our code in time.
  delays?.set({ roundTripMs: 0, syncMs: 0 });
  await using machine = await startTrio(directoryPrefix, ourMember("machine"), env);
  await using keys = await startTrio(directoryPrefix, ourMember("keys"), env);
  await using floor = await startTrio(directoryPrefix, [process.execPath, repoPath("bench/machines/floor.ts")], env);
  const onFollower = (trio: Trio) => (load: MachineLoad) => trio.members[1]!.request({ ...load, isForAnyRole: true });
  const sides = new Map<Side, Trio["request"]>([
    ["hashicorp", hashicorp.request],
    ["machine", machine.request],
    ["keys", keys.request],
    ["machine on a follower", onFollower(machine)],
    ["keys on a follower", onFollower(keys)],
    ["floor", floor.request],
  ]);
  const rows: string[][] = [];
  for (const workload of WORKLOADS[shape]) {
    const [operation, callers] = workload;
    const hasFloor = callers === 1 && operation !== "eventual";
    const running = new Map([...sides].filter(([side]) => side !== "floor" || hasFloor));
    delays?.set({ roundTripMs: 0, syncMs: 0 });
    await warmUp(context, running, workload);
    delays?.set(ZONE_DELAYS);
    rows.push(...report(context, shape, workload, await takeTurns(context, running, workload)));
  }
  print(`\nThree processes ${shape === "zones" ? "with round trips of 1 ms and syncs of 2 ms" : "on loopback"}`);
  print(table(["", ...sides.keys()], rows));
  await measureReadLatency(context, keys);
}

async function warmUp(
  { quick }: BenchContext,
  sides: ReadonlyMap<Side, Trio["request"]>,
  [operation, callers]: Workload,
): Promise<void> {
  for (const [side, request] of sides) {
    const isLong = operation === "write" && callers === 1 && !quick && (side === "machine" || side === "keys");
    await request({ operation, callers, durationMs: side === "hashicorp" ? 400 : WARM_UP_MS[isLong ? "loneWrites" : "others"] });
  }
}

async function takeTurns(
  { quick }: BenchContext,
  sides: ReadonlyMap<Side, Trio["request"]>,
  [operation, callers]: Workload,
): Promise<Map<Side, number[]>> {
  const [turns, durationMs] = quick ? [6, 300] : [14, 400];
  const rates = new Map(sides.keys().map((side) => [side, [] as number[]]));
  // A side leaves the next one its dirty pages and its lagging followers, so the order alternates.
  for (let turn = 0; turn < turns; turn++) {
    for (const [side, request] of turn % 2 === 0 ? sides : [...sides].toReversed())
      rates.get(side)!.push((await request({ operation, callers, durationMs })).perSecond);
  }
  return rates;
}

/** Records the series and the goals, and returns the rows of the table. */
function report(
  { goals, series }: BenchContext,
  shape: Shape,
  [operation, callers, required = {}]: Workload,
  rates: ReadonlyMap<Side, number[]>,
): string[][] {
  const name = `${operation === "write" ? "writes" : `${operation} reads`}, ${round(callers)} ${callers === 1 ? "caller" : "callers"}`;
  const hashicorp = rates.get("hashicorp")!;
  // VerifyLeader also counts the replies to heartbeats that were sent before it, so it can take less than a round trip.
  const isPerRoundTrip = shape === "zones" && operation !== "write";
  const base = isPerRoundTrip ? hashicorp.map(() => (1_000 * callers) / ZONE_DELAYS.roundTripMs) : hashicorp;
  const unit = isPerRoundTrip ? "per round trip and caller" : "vs. hashicorp/raft";
  const addGoal = (subject: string, ratios: number[], minimum: number | undefined): void => {
    if (minimum !== undefined)
      goals.push(summarize(`${shape}, ${subject}`, ratios, { unit: "x", required: minimum, comparison: "atLeast" }));
  };
  for (const side of ["machine", "keys"] as const) {
    const [ours, follower] = [rates.get(side)!, rates.get(`${side} on a follower`)!];
    series[`${shape === "zones" ? "zones, " : ""}${side}: ${name}`] = { ours, follower, hashicorp };
    addGoal(`${side}: ${name}, ${unit}`, ratiosOf(ours, base), required[side]);
  }
  addGoal(
    `machine: ${name}, vs. keys`,
    ratiosOf(rates.get("machine")!, rates.get("keys")!),
    required["machine relative to keys"],
  );
  return [
    [`${name} (1/s)`, ...rates.values().map((each) => round(median(each)))],
    [`  ${unit}`, ...rates.values().map((each) => round(median(ratiosOf(each, base))))],
  ];
}

/** A leader asks only one follower to confirm a read, so it must turn to the other when that one stops. */
async function measureReadLatency({ print }: BenchContext, { members }: Trio): Promise<void> {
  const load = { operation: "linearizable", callers: 1, durationMs: 1_000, isForAnyRole: true, isTimed: true } as const;
  const [leader, ...followers] = members as [TrioMember, ...TrioMember[]];
  const rows: string[][] = [];
  const addRow = (name: string, { latencyMs }: MachineReport): void =>
    void rows.push([name, ...Object.values(latencyMs!).map((ms) => round(1_000 * ms))]);
  addRow("on the leader", await leader.request(load));
  await followers[0]!.request({ ...load, durationMs: WARM_UP_MS.others });
  addRow("on a follower", await followers[0]!.request(load));
  if (process.platform !== "win32") {
    const report = leader.request({ ...load, durationMs: 2_000 });
    for (let pause = 0; pause < 10; pause++) {
      const { child } = followers[pause % 2]!;
      child.kill("SIGSTOP");
      await sleep(150);
      child.kill("SIGCONT");
      await sleep(50);
    }
    addRow("on the leader, while each follower is paused in turn", await report);
  }
  print(table(["one caller's linearizable read, µs", "p50", "p99", "max"], rows));
}

/** Ten million commands on a state of constant size, with the default options. */
export async function measureMachineEndurance(context: BenchContext): Promise<void> {
  await using trio = await startTrio(context.directoryPrefix, ourMember("machine"));
  const maxCalls = context.quick ? 100_000 : 1_000_000;
  const rows: string[][] = [];
  for (let step = 1; step <= 10; step++) {
    const { perSecond } = await trio.request({ operation: "write", callers: 1_000, durationMs: 600_000, maxCalls });
    const { rssBytes, heapBytes, storeBytes, openMs } = (await trio.request({ operation: "inspect", callers: 0, durationMs: 0 }))
      .footprint!;
    const sizes = [rssBytes, heapBytes, storeBytes].map((bytes) => bytes / 2 ** 20);
    rows.push([step * maxCalls, perSecond, ...sizes, openMs].map(round));
  }
  context.print("\nA state machine of 10,000 accounts, in the leader's process");
  context.print(table(["commands", "per second", "RSS MiB", "heap MiB", "store with history MiB", "open ms"], rows));
}
