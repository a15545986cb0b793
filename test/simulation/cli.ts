/** The CLI behind `npm run sim`. It runs simulator seeds until one fails. See USAGE for its options. */
import { parseArgs } from "node:util";
import { CheckFailure } from "./checkers/history.ts";
import { PROFILES } from "./profiles.ts";
import { LivenessFailure, simulate, type SimulationResult } from "./simulation.ts";

const USAGE = `usage: npm run sim -- [OPTIONS]

Runs seeds of the simulator until one fails.

  --seeds N      runs this many seeds (default 100)
  --from S       begins with this seed (default 1)
  --minutes M    runs as many seeds as it can in this time
  --all          continues after a seed that fails
  --seed S       runs only this seed
  --trace        prints all events while they happen
  --messages     with --trace, also prints every message between members
  --profile P    concentrates on one kind of fault or load. P is one of
                 ${wrapWords(Object.keys(PROFILES))}
  --json         ends with the totals and failures as one line of JSON
  --help         prints this text

Exit codes:
  0    all seeds have passed
  2    an option is wrong
  127  the tested code has thrown an error
  128  the cluster did not recover after the faults
  129  a check has failed
`;

interface Arguments {
  readonly seeds: number;
  readonly from: number;
  readonly minutes: number;
  readonly profile: string | undefined;
  readonly continuesOnFailure: boolean;
  readonly isJson: boolean;
  readonly isTraced: boolean;
  readonly isMessageTraced: boolean;
}

/** One in this many seeds is run twice, to check determinism. */
const DETERMINISM_CHECK_EVERY = 10;
const REPORT_EVERY_MS = 10_000;

/** Wraps the text before column 100. */
function wrapWords(words: readonly string[]): string {
  const lines = [""];
  for (const word of words) {
    if (lines.at(-1)!.length + word.length > 80) lines.push("");
    lines.push(`${lines.pop()}${word} `);
  }
  return lines.map((line) => line.trimEnd()).join(`\n${" ".repeat(17)}`);
}

/** Returns undefined if help was requested. Throws a TypeError or RangeError with a message for the user. */
function parseArguments(args: readonly string[]): Arguments | undefined {
  const { values } = parseArgs({
    args: [...args],
    options: {
      seeds: { type: "string" },
      from: { type: "string" },
      minutes: { type: "string" },
      seed: { type: "string" },
      profile: { type: "string" },
      all: { type: "boolean", default: false },
      json: { type: "boolean", default: false },
      trace: { type: "boolean", default: false },
      messages: { type: "boolean", default: false },
      help: { type: "boolean", short: "h", default: false },
    },
  });
  if (values.help) return undefined;
  const parseCount = (name: "seeds" | "from" | "minutes" | "seed", fallback: number): number => {
    const text = values[name];
    if (text === undefined) return fallback;
    if (!/^\d+$/.test(text) || !Number.isSafeInteger(Number(text)))
      throw new RangeError(`--${name}: it must be a whole number, not ${JSON.stringify(text)}`);
    return Number(text);
  };
  const single = values.seed === undefined ? undefined : parseCount("seed", 0);
  const minutes = parseCount("minutes", 0);
  const { profile } = values;
  if (profile !== undefined && !Object.hasOwn(PROFILES, profile))
    throw new RangeError(`--profile: there is no profile ${JSON.stringify(profile)}`);
  return {
    seeds: single !== undefined ? 1 : parseCount("seeds", minutes > 0 ? Number.MAX_SAFE_INTEGER : 100),
    from: single ?? parseCount("from", 1),
    minutes: minutes > 0 ? minutes : Number.POSITIVE_INFINITY,
    profile,
    continuesOnFailure: values.all,
    isJson: values.json,
    isTraced: values.trace,
    isMessageTraced: values.messages,
  };
}

class Totals {
  seeds = 0;
  operations = 0;
  watched = 0;
  revisions = 0;
  events = 0;
  simulatedMs = 0;
  inconclusive = 0;
  readonly faults: Record<string, number> = {};
  readonly failures: string[] = [];
  readonly startedAt: number = performance.now();

  add(result: SimulationResult): void {
    this.seeds++;
    this.operations += result.operations.calls;
    this.watched += result.operations.watched;
    this.revisions += result.revisions;
    this.events += result.events;
    this.simulatedMs += result.simulatedMs;
    if (!result.isCrossChecked) this.inconclusive++;
    for (const [kind, count] of Object.entries(result.faults)) this.faults[kind] = (this.faults[kind] ?? 0) + count;
  }

  report(): string {
    const seconds = (performance.now() - this.startedAt) / 1000;
    const faults = Object.entries(this.faults).filter(([, count]) => count > 0);
    return [
      `${this.seeds} seeds in ${seconds.toFixed(1)} s (${(this.seeds / seconds).toFixed(2)} per s): ` +
        `${(this.simulatedMs / 3_600_000).toFixed(2)} simulated hours`,
      `(${(this.simulatedMs / 1000 / seconds).toFixed(0)} s per s), ${this.operations} operations, ` +
        `${this.revisions} revisions, ${this.watched} watch batches, ${this.events} events.`,
      `Faults: ${faults.map(([kind, count]) => `${kind} ${count}`).join(", ") || "none"}.`,
      ...(this.inconclusive > 0
        ? [`The per-key linearizability check reached its step limit in ${this.inconclusive} seeds.`]
        : []),
    ].join("\n");
  }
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
  return run(options);
}

async function run({
  seeds,
  from,
  minutes,
  profile,
  continuesOnFailure,
  isJson,
  isTraced,
  isMessageTraced,
}: Arguments): Promise<number> {
  const totals = new Totals();
  const deadline = totals.startedAt + minutes * 60_000;
  let reportAt = totals.startedAt + REPORT_EVERY_MS;
  const options = {
    ...(profile === undefined ? {} : { profile: PROFILES[profile] ?? {} }),
    isMessageTraced,
    ...(isTraced ? { trace: (text: string) => console.log(text) } : {}),
  };
  let exitCode = 0;
  for (let seed = from; seed < from + seeds && performance.now() < deadline; seed++) {
    try {
      const result = await simulate({ seed, ...options });
      if (seed % DETERMINISM_CHECK_EVERY === 0) {
        const replay = await simulate({ seed, ...options });
        if (replay.traceHash !== result.traceHash)
          throw new Error(`seed ${seed} is not deterministic: a second run produced a different trace`);
      }
      totals.add(result);
    } catch (error) {
      totals.failures.push(`seed ${seed}: ${String(error).split("\n", 1)[0]}`);
      console.error(error);
      console.error(
        `\nseed ${seed} failed. To trace its events, run: ` +
          `npm run sim -- --seed ${seed} --trace${profile === undefined ? "" : ` --profile ${profile}`}`,
      );
      exitCode = error instanceof CheckFailure ? 129 : error instanceof LivenessFailure ? 128 : 127;
      if (!continuesOnFailure) break;
    }
    if (performance.now() > reportAt) {
      reportAt = performance.now() + REPORT_EVERY_MS;
      console.log(totals.report());
    }
  }
  console.log(isJson ? JSON.stringify(totals) : totals.report());
  return exitCode;
}

process.exitCode = await main(process.argv.slice(2));
