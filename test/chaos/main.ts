/**
 * Entry point of `npm run chaos`. Runs one cluster after another until time is up or a guarantee is
 * violated.
 */
import { constants } from "node:os";
import { parseArgs } from "node:util";
import type { FaultRecord } from "./faults.ts";
import { whyNoNamespaces } from "./namespace-network.ts";
import type { NetworkKind } from "./network.ts";
import { runChaos, RunFailure, type RunResult } from "./run.ts";

const USAGE = `usage: npm run chaos -- [OPTIONS]

Runs clusters of real processes, breaks them, and checks what they promise.

  --minutes M    runs one cluster after another for so long (default 1)
  --seed S       the first seed (default: random). The next cluster has S + 1. The
                 seed decides which faults come, how long they last and whom they hit
  --seconds N    how long each cluster has faults (default 30)
  --megabytes N  how large the data are, and so each snapshot (default 16)
  --proxy        uses the proxy even if the machine allows network namespaces
  --help         prints this text

Processes are killed and paused. Disks are slow, full or failing for the engine
alone. Members join and leave, and lose their disks. Links are cut, held and slowed
down. For that each member gets a network namespace, if this is Linux with iproute2
and you are root or may make user namespaces. The machine's own network is not
changed. Elsewhere the links go through a proxy in this program.

Exit codes:
  0    all promises were kept
  2    an option is wrong
  129  a promise was broken. The directory with the data and the logs is kept
`;

interface Arguments {
  readonly minutes: number;
  readonly seed: number;
  readonly seconds: number;
  readonly megabytes: number;
  readonly wantsProxy: boolean;
}

/** Returns undefined for --help. Throws a TypeError or RangeError with a user-facing message. */
function parseArguments(words: readonly string[]): Arguments | undefined {
  const { values } = parseArgs({
    args: [...words],
    options: {
      minutes: { type: "string", default: "1" },
      seed: { type: "string", default: String(Math.floor(Math.random() * 1e6)) },
      seconds: { type: "string", default: "30" },
      megabytes: { type: "string", default: "16" },
      proxy: { type: "boolean", default: false },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) return undefined;
  const number = (name: "minutes" | "seed" | "seconds" | "megabytes"): number => {
    const value = Number(values[name]);
    if (!(value >= 0) || values[name] === "") throw new RangeError(`--${name} must be a number, not "${values[name]}"`);
    return value;
  };
  return {
    minutes: number("minutes"),
    seed: number("seed"),
    seconds: number("seconds"),
    megabytes: number("megabytes"),
    wantsProxy: values.proxy,
  };
}

function describe(seed: number, { history, changes, faults, snapshots }: RunResult): string {
  const { operations, watches } = history;
  const outcomes = ["ok", "refused", "unknown"].map(
    (outcome) => `${operations.filter((each) => each.outcome === outcome).length} ${outcome}`,
  );
  const batches = watches.reduce((sum, watch) => sum + watch.batches.length, 0);
  return [
    `seed ${seed}: all promises were kept`,
    `  ${operations.length} operations (${outcomes.join(", ")}), ${changes.length} revisions, ${batches} watch batches`,
    `  ${faults.length} faults, ${snapshots.begun} snapshot transfers (${snapshots.installed} installed)`,
  ].join("\n");
}

/** Formats a table with one row per kind of fault. */
function describeFaults(faults: readonly FaultRecord[]): string {
  const line = (kind: string, cells: readonly (string | number)[]): string =>
    kind.padEnd(24) + cells.map((cell) => String(cell).padStart(18)).join("");
  const lines = [...new Set(faults.map(({ kind }) => kind))].toSorted().map((kind) => {
    const own = faults.filter((fault) => fault.kind === kind);
    return line(kind, [
      own.length,
      own.filter((fault) => fault.metChange).length,
      own.filter((fault) => fault.metSnapshot).length,
    ]);
  });
  return [line("fault", ["times", "with a change", "with a snapshot"]), ...lines].join("\n");
}

/** Selects the network implementation and prints the choice. */
async function chooseNetwork(wantsProxy: boolean): Promise<NetworkKind> {
  const obstacle = wantsProxy ? "--proxy is given" : await whyNoNamespaces();
  process.stdout.write(obstacle === undefined ? "network: namespaces\n" : `network: proxy (no namespaces: ${obstacle})\n`);
  return obstacle === undefined ? "namespaces" : "proxy";
}

async function main(words: readonly string[]): Promise<number> {
  let wanted: Arguments | undefined;
  try {
    wanted = parseArguments(words);
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${USAGE}`);
    return 2;
  }
  if (wanted === undefined) {
    process.stdout.write(USAGE);
    return 0;
  }
  const { minutes, seed: first, seconds, megabytes } = wanted;
  const network = await chooseNetwork(wanted.wantsProxy);
  const faults: FaultRecord[] = [];
  const until = performance.now() + minutes * 60_000;
  for (let seed = first; seed === first || performance.now() < until; seed++) {
    try {
      const result = await runChaos({ seed, network, seconds, megabytes });
      faults.push(...result.faults);
      process.stdout.write(`${describe(seed, result)}\n`);
    } catch (error) {
      if (!(error instanceof RunFailure)) throw error;
      process.stdout.write(`${error.message}\nverdict: a promise was broken\n`);
      return 129;
    }
  }
  process.stdout.write(`${describeFaults(faults)}\nverdict: all promises were kept\n`);
  return 0;
}

// On process exit, a run kills its members and removes its directory.
for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => process.exit(128 + constants.signals[signal]));
process.exitCode = await main(process.argv.slice(2));
