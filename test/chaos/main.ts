/**
 * Entry point of `npm run chaos`. Runs one cluster after another until time is up or a guarantee is
 * violated.
 */
import { constants } from "node:os";
import { parseArgs } from "node:util";
import type { Operation } from "../simulation/checkers/history.ts";
import type { FaultRecord } from "./nemesis.ts";
import { namespacesUnavailableReason } from "./namespace-network.ts";
import type { Storage } from "./members.ts";
import type { NetworkKind } from "./network.ts";
import { runPairRounds } from "./pair/rounds.ts";
import { runChaos, RunFailure, type RunResult } from "./run.ts";

const USAGE = [
  "usage: npm run chaos -- [OPTIONS]",
  "",
  "Runs clusters of real processes, injects faults, and checks their guarantees.",
  "",
  "  --minutes M    total time to keep starting clusters (default 1)",
  "  --seed S       first seed (default: random); the next cluster uses S + 1. The seed",
  "                 determines the faults, their durations and their targets",
  "  --seconds N    duration of fault injection per cluster (default 30)",
  "  --megabytes N  size of the data, and thus of each snapshot (default 16)",
  "  --storage S    segments (default), sqlite, or mixed, in which members also swap",
  "                 their record stores and are killed while they do",
  "  --proxy        use the proxy even if network namespaces are available",
  "  --pair         test two replicas and a bucket instead; see --pair --help",
  "  --help         print this help",
  "",
  "Processes are killed and paused. Disks become slow, full or faulty, for the engine",
  "only. Members join, leave and lose their disks. Peer connections are cut, stalled",
  "and throttled. Each member gets its own network namespace on Linux with iproute2,",
  "if you are root or can create user namespaces. The host's network is not changed.",
  "Otherwise, peer connections go through a built-in proxy.",
  "",
  "Exit status:",
  "  0    all guarantees held",
  "  2    invalid option",
  "  129  a guarantee was violated; the directory with the data and logs is kept",
  "",
].join("\n");

interface Arguments {
  readonly minutes: number;
  readonly seed: number;
  readonly seconds: number;
  readonly megabytes: number;
  readonly storage: Storage;
  readonly forceProxy: boolean;
}

/** Returns undefined for --help. Throws a TypeError or RangeError with a user-facing message. */
function parseArguments(args: readonly string[]): Arguments | undefined {
  const { values } = parseArgs({
    args: [...args],
    options: {
      minutes: { type: "string", default: "1" },
      seed: { type: "string", default: String(Math.floor(Math.random() * 1e6)) },
      seconds: { type: "string", default: "30" },
      megabytes: { type: "string", default: "16" },
      storage: { type: "string", default: "segments" },
      proxy: { type: "boolean", default: false },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) return undefined;
  const parseNumber = (name: "minutes" | "seed" | "seconds" | "megabytes"): number => {
    const value = Number(values[name]);
    if (!(value >= 0) || values[name] === "") throw new RangeError(`--${name} must be a number, not "${values[name]}"`);
    return value;
  };
  const storage = (["segments", "sqlite", "mixed"] as const).find((each) => each === values.storage);
  if (storage === undefined) throw new RangeError(`--storage must be segments, sqlite or mixed, not "${values.storage}"`);
  return {
    storage,
    minutes: parseNumber("minutes"),
    seed: parseNumber("seed"),
    seconds: parseNumber("seconds"),
    megabytes: parseNumber("megabytes"),
    forceProxy: values.proxy,
  };
}

function formatRun(seed: number, { history, changes, faults, snapshots, moves, isCrossChecked }: RunResult): string {
  const { operations, watches } = history;
  const outcomes = (["ok", "rejected", "unknown"] satisfies Operation["outcome"][]).map(
    (outcome) => `${operations.filter((operation) => operation.outcome === outcome).length} ${outcome}`,
  );
  const batches = watches.reduce((sum, watch) => sum + watch.batches.length, 0);
  return [
    `seed ${seed}: all guarantees held`,
    `  ${operations.length} operations (${outcomes.join(", ")}), ${changes.length} revisions, ${batches} watch batches`,
    `  ${faults.length} faults, ${snapshots.begun} snapshot transfers (${snapshots.installed} installed)`,
    ...(moves.begun === 0 ? [] : [`  ${moves.done} swaps of a record store completed`]),
    ...(isCrossChecked ? [] : ["  the per-key linearizability check reached its step limit"]),
  ].join("\n");
}

/** Formats a table with one row per kind of fault. */
function formatFaults(faults: readonly FaultRecord[]): string {
  const line = (kind: string, cells: readonly (string | number)[]): string =>
    kind.padEnd(24) + cells.map((cell) => String(cell).padStart(18)).join("");
  const lines = [...new Set(faults.map(({ kind }) => kind))].toSorted().map((kind) => {
    const ofKind = faults.filter((fault) => fault.kind === kind);
    return line(kind, [
      ofKind.length,
      ofKind.filter((fault) => fault.overlappedChange).length,
      ofKind.filter((fault) => fault.overlappedSnapshot).length,
    ]);
  });
  return [line("fault", ["times", "during a change", "during a snapshot"]), ...lines].join("\n");
}

/** Selects the network implementation and prints the choice. */
async function chooseNetwork(forceProxy: boolean): Promise<NetworkKind> {
  const reason = forceProxy ? "--proxy was specified" : await namespacesUnavailableReason();
  process.stdout.write(reason === undefined ? "network: namespaces\n" : `network: proxy (no namespaces: ${reason})\n`);
  return reason === undefined ? "namespaces" : "proxy";
}

async function main(args: readonly string[]): Promise<number> {
  let options: Arguments | undefined;
  try {
    options = parseArguments(args);
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${USAGE}`);
    return 2;
  }
  if (options === undefined) {
    process.stdout.write(USAGE);
    return 0;
  }
  const { minutes, seed: first, seconds, megabytes, storage } = options;
  const network = await chooseNetwork(options.forceProxy);
  const faults: FaultRecord[] = [];
  const deadline = performance.now() + minutes * 60_000;
  for (let seed = first; seed === first || performance.now() < deadline; seed++) {
    try {
      const result = await runChaos({ seed, network, seconds, megabytes, storage });
      faults.push(...result.faults);
      process.stdout.write(`${formatRun(seed, result)}\n`);
    } catch (error) {
      if (!(error instanceof RunFailure)) throw error;
      process.stdout.write(`${error.message}\nverdict: a guarantee was violated\n`);
      return 129;
    }
  }
  process.stdout.write(`${formatFaults(faults)}\nverdict: all guarantees held\n`);
  return 0;
}

// On process exit, a run kills its members and removes its directory.
for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => process.exit(128 + constants.signals[signal]));
process.exitCode = await (process.argv.includes("--pair") ? runPairRounds : main)(process.argv.slice(2));
