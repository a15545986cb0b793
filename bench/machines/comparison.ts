/**
 * Balances of 10,000 accounts in three processes, as a state machine or as keys, beside hashicorp/raft. Both sides sync each
 * write on a majority, and have their callers in the leader's process. They take turns, and the result is the median of the
 * ratios. Our machine takes its snapshots and compares its digests as it always does.
 */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import path from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { compiledUrl, repoPath } from "../../test/support/paths.ts";
import type { BenchContext } from "../context.ts";
import { median, round, summarize, table } from "../report.ts";
import type { MachineLoad, MachineReport } from "./member.ts";

type Workload = readonly [operation: MachineLoad["operation"], callers: number, required?: number];

const WORKLOADS: Readonly<Record<"machine" | "keys", readonly Workload[]>> = {
  machine: [
    ["write", 1_000, 1.8],
    ["write", 100, 1.6],
    ["write", 1, 0.45],
    ["eventual", 1, 0.25],
    ["linearizable", 100],
    ["linearizable", 1],
  ],
  keys: (["write", "linearizable"] as const).flatMap((operation) =>
    [1_000, 100, 1].map((callers) => [operation, callers] as const),
  ),
};

interface Trio extends AsyncDisposable {
  /** Resolves with the leader's response. */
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
    return { child, exited: once(child, "exit"), lines: createInterface({ input: child.stdout })[Symbol.asyncIterator]() };
  });
  const readReports = (): Promise<MachineReport[]> =>
    Promise.all(
      members.map(async ({ lines }) => {
        const line = await lines.next();
        if (line.done === true) throw new Error(`${program} has exited`);
        return JSON.parse(line.value) as MachineReport;
      }),
    );
  await readReports();
  return {
    async request(load) {
      for (const { child } of members) child.stdin.write(`${JSON.stringify(load)}\n`);
      const report = (await readReports()).find(({ perSecond, footprint }) => perSecond > 0 || footprint !== undefined);
      if (report === undefined) throw new Error(`no member of ${program} is the leader`);
      return report;
    },
    async [Symbol.asyncDispose]() {
      for (const { child } of members) child.kill("SIGKILL");
      await Promise.all(members.map(({ exited }) => exited));
    },
  };
}

function startOurs(context: BenchContext, side: "machine" | "keys"): Promise<Trio> {
  return startTrio(context, process.execPath, fileURLToPath(compiledUrl("bench/machines/member.ts")), side);
}

export async function measureMachines(context: BenchContext, side: "machine" | "keys"): Promise<void> {
  const { directoryPrefix, quick, print, goals, series } = context;
  const program = `${directoryPrefix}hashicorp`;
  const cwd = repoPath("bench/machines/hashicorp");
  if (spawnSync("go", ["build", "-o", program, "."], { cwd, stdio: "inherit" }).status !== 0)
    return print("\nThe comparison with hashicorp/raft is skipped, because Go could not build it.");
  await using theirs = await startTrio(context, program);
  await using ours = await startOurs(context, side);
  const [turns, durationMs] = quick ? [3, 500] : [5, 1_000];
  const rows: string[][] = [];
  for (const [operation, callers, required] of WORKLOADS[side]) {
    const rates = { ours: [] as number[], hashicorp: [] as number[] };
    // The first two turns are a warm-up.
    for (let turn = -2; turn < turns; turn++) {
      for (const [trio, seen] of [
        [theirs, rates.hashicorp],
        [ours, rates.ours],
      ] as const) {
        const { perSecond } = await trio.request({ operation, callers, durationMs });
        if (turn >= 0) seen.push(perSecond);
      }
    }
    const calls = operation === "write" ? "writes" : `${operation} reads`;
    const name = `${calls}, ${round(callers)} ${callers === 1 ? "caller" : "callers"}`;
    const ratios = rates.ours.map((rate, turn) => rate / rates.hashicorp[turn]!);
    series[`${side}: ${name}`] = rates;
    rows.push([name, ...[rates.ours, rates.hashicorp, ratios].map((values) => round(median(values)))]);
    if (required !== undefined)
      goals.push(summarize(`${side}: ${name}, vs. hashicorp/raft`, ratios, { unit: "x", required, comparison: "atLeast" }));
  }
  print(`\n${side === "machine" ? "A state machine" : "Keys"} in three processes, per second`);
  print(table(["", "d-engine", "hashicorp/raft", "ratio"], rows));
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
