/**
 * Balances of 10,000 accounts in three processes, as a state machine or as keys, beside hashicorp/raft. Both sides sync each
 * write on a majority, and have their callers in the leader's process. They take turns, and the result is the median of the
 * ratios. Our machine takes its snapshots and compares its digests as it always does. A stripped-down version runs beside
 * each: for the machine a plain log on keys, and for one caller's keys floor.ts, which has only our threads and sockets.
 */
import { spawn, spawnSync, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { repoUrl, repoPath } from "../../test/support/paths.ts";
import type { BenchContext } from "../context.ts";
import { median, round, summarize, table } from "../report.ts";
import type { MachineLoad, MachineReport } from "./load.ts";

type Workload = readonly [operation: MachineLoad["operation"], callers: number, required?: number];

const WORKLOADS: Readonly<Record<"machine" | "keys", readonly Workload[]>> = {
  machine: [
    ["write", 1, 0.45],
    ["write", 100, 1.6],
    ["write", 1_000, 1.8],
    ["eventual", 1, 0.25],
    ["linearizable", 1],
    ["linearizable", 100],
  ],
  keys: [
    ["write", 1, 0.75],
    ["write", 100],
    ["write", 1_000, 1.15],
    ["linearizable", 1, 0.3],
    ["linearizable", 100, 1.1],
    ["linearizable", 1_000],
  ],
};
/** V8 optimizes a function after some thousands of calls, and a write calls most functions of a node once. */
const WARM_UP_MS = { loneWrites: 20_000, others: 3_000 };

interface Trio extends AsyncDisposable {
  /** Resolves with the leader's response. */
  request(load: MachineLoad): Promise<MachineReport>;
  /** The leader comes first, as of the last request. */
  readonly members: readonly TrioMember[];
}

interface TrioMember {
  readonly child: ChildProcess;
  request(load: MachineLoad): Promise<MachineReport>;
}

async function reserveAddress(): Promise<string> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await server[Symbol.asyncDispose]();
  return `127.0.0.1:${port}`;
}

async function startTrio({ directoryPrefix }: BenchContext, program: string, ...leading: readonly string[]): Promise<Trio> {
  const directory = mkdtempSync(directoryPrefix);
  const addresses = await Promise.all([0, 1, 2].map(reserveAddress));
  const members = addresses.map((address, at) => {
    const parameters = [...leading, path.join(directory, String(at)), address, addresses.join()];
    const child = spawn(program, parameters, { stdio: ["pipe", "pipe", "inherit"] });
    const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    const readReport = async (): Promise<MachineReport> => {
      const line = await lines.next();
      if (line.done === true) throw new Error(`${program} has exited`);
      return JSON.parse(line.value) as MachineReport;
    };
    const request = (load: MachineLoad): Promise<MachineReport> => {
      child.stdin.write(`${JSON.stringify(load)}\n`);
      return readReport();
    };
    return { child, exited: once(child, "exit"), ready: readReport(), request };
  });
  await Promise.all(members.map(({ ready }) => ready));
  return {
    members,
    async request(load) {
      const reports = await Promise.all(members.map(({ request }) => request(load)));
      const at = reports.findIndex(({ perSecond, footprint }) => perSecond > 0 || footprint !== undefined);
      if (at < 0) throw new Error(`no member of ${program} is the leader`);
      members.unshift(...members.splice(at, 1));
      return reports[at]!;
    },
    async [Symbol.asyncDispose]() {
      for (const { child } of members) child.kill("SIGKILL");
      await Promise.all(members.map(({ exited }) => exited));
    },
  };
}

function startOurs(context: BenchContext, side: "machine" | "keys" | "log"): Promise<Trio> {
  return startTrio(context, process.execPath, fileURLToPath(repoUrl("bench/machines/member.ts")), side);
}

export async function measureMachines(context: BenchContext, side: "machine" | "keys"): Promise<void> {
  const { directoryPrefix, quick, print, goals, series } = context;
  const program = `${directoryPrefix}hashicorp`;
  const cwd = repoPath("bench/machines/hashicorp");
  if (spawnSync("go", ["build", "-o", program, "."], { cwd, stdio: "inherit" }).status !== 0)
    return print("\nThe comparison with hashicorp/raft is skipped, because Go could not build it.");
  await using theirs = await startTrio(context, program);
  await using ours = await startOurs(context, side);
  const floorFile = fileURLToPath(repoUrl("bench/machines/floor.ts"));
  await using stripped = await (side === "machine" ? startOurs(context, "log") : startTrio(context, process.execPath, floorFile));
  const [turns, durationMs] = quick ? [6, 300] : [20, 400];
  const rows: string[][] = [];
  for (const [operation, callers, required] of WORKLOADS[side]) {
    const trios = (side === "machine" ? operation === "write" : callers === 1) ? [theirs, ours, stripped] : [theirs, ours];
    const rates = trios.map((): number[] => []);
    const warmUpMs = operation === "write" && callers === 1 && !quick ? WARM_UP_MS.loneWrites : WARM_UP_MS.others;
    for (const trio of trios) await trio.request({ operation, callers, durationMs: trio === theirs ? durationMs : warmUpMs });
    // A side leaves the next one its dirty pages and its lagging followers, so the order alternates.
    for (let turn = 0; turn < turns; turn++) {
      for (const trio of turn % 2 === 0 ? trios : [theirs, ...trios.slice(1).toReversed()])
        rates[trios.indexOf(trio)]!.push((await trio.request({ operation, callers, durationMs })).perSecond);
    }
    const calls = operation === "write" ? "writes" : `${operation} reads`;
    const name = `${calls}, ${round(callers)} ${callers === 1 ? "caller" : "callers"}`;
    const [hashicorp, own] = rates as [number[], number[]];
    const [, ratios, strippedRatios] = rates.map((each) => each.map((rate, turn) => rate / hashicorp[turn]!));
    series[`${side}: ${name}`] = { ours: own, hashicorp };
    rows.push([name, ...[own, hashicorp, ratios, strippedRatios].map((values) => (values ? round(median(values)) : ""))]);
    if (required !== undefined)
      goals.push(summarize(`${side}: ${name}, vs. hashicorp/raft`, ratios!, { unit: "x", required, comparison: "atLeast" }));
  }
  print(`\n${side === "machine" ? "A state machine" : "Keys"} in three processes, per second`);
  print(table(["", "d-engine", "hashicorp/raft", "ratio", "ratio, stripped down"], rows));
  await measureReadLatency(context, ours);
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
  await using trio = await startOurs(context, "machine");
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
