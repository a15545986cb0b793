/** `npm run chaos -- --pair`. Runs rounds in parallel, and prints a summary. */
import { parseArgs } from "node:util";
import { quantile } from "../soak/soak-checks.ts";
import { EXCEPTIONS, type Exception } from "./oracle.ts";
import { runRound, type RoundResult } from "./round.ts";
import { describeStep, drawSchedule, FAULT_KINDS, faultsOf, faultKindsOf, type RoundKind, type Step } from "./schedule.ts";
import { WITHOUT_POSTGRES } from "../../support/postgres.ts";

const USAGE = `usage: npm run chaos -- --pair [OPTIONS]

Runs two replicas with discovery and default settings, each behind proxies for
its peer and its bucket. Injects up to three faults per round, and checks
acknowledged writes, reads, fencing tokens, readiness and the return to service.

  --rounds N    number of rounds (default 8), each about 20 seconds long
  --parallel N  rounds at a time (default 4)
  --seed S      first seed (default: random); the next round uses S + 1. The seed
                determines the faults, their durations and their targets
  --fault KIND  skip the seeds that lack this fault
  --postgres    use a real PostgreSQL server, and promote a standby in each round.
                Requires scripts/install-peers.sh postgres
  --young       keep the cluster in its first minute, and end each round with the
                loss of both replicas
  --lone        end each round with the loss of one replica after the other
  --help        print this help

Faults:
  ${FAULT_KINDS.join("\n  ")}
  promotion (only with --postgres, which lacks the regional faults)
  failedStart, pauseAll (only with --young)
  inTurn (only with --lone)

Exit status:
  0    all guarantees held
  2    invalid option
  129  a guarantee was violated; that round's data and log are kept
`;

const print = (text: string): void => void process.stdout.write(`${text}\n`);
const seconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`;
const hasFault = (steps: readonly Step[], kind: string): boolean => faultsOf(steps).some((fault) => fault.kind === kind);

/** Returns undefined for --help. Throws a TypeError or RangeError with a user-facing message. */
function parseArguments(
  args: readonly string[],
): { readonly seeds: readonly number[]; readonly parallel: number; readonly kind: RoundKind } | undefined {
  const { values } = parseArgs({
    args: [...args],
    options: {
      pair: { type: "boolean" },
      postgres: { type: "boolean", default: false },
      lone: { type: "boolean", default: false },
      young: { type: "boolean", default: false },
      rounds: { type: "string", default: "8" },
      parallel: { type: "string", default: "4" },
      seed: { type: "string", default: String(1 + Math.floor(Math.random() * 1e6)) },
      fault: { type: "string" },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) return undefined;
  const [rounds, parallel, first] = (["rounds", "parallel", "seed"] as const).map((name) => {
    if (!/^[1-9]\d{0,8}$/.test(values[name])) throw new RangeError(`--${name} must be a positive integer, not "${values[name]}"`);
    return Number(values[name]);
  }) as [number, number, number];
  const { fault } = values;
  const kind = {
    store: values.postgres ? "postgres" : "s3",
    age: values.young ? "young" : values.lone ? "lone" : "old",
  } as const;
  if (values.postgres && WITHOUT_POSTGRES !== false) throw new RangeError(WITHOUT_POSTGRES);
  if (fault !== undefined && !faultKindsOf(kind).some((each) => each === fault))
    throw new RangeError(`there is no fault "${fault}" with these options`);
  const seeds: number[] = [];
  for (let seed = first; seeds.length < rounds; seed++)
    if (fault === undefined || hasFault(drawSchedule(seed, kind), fault)) seeds.push(seed);
  return { seeds, parallel, kind };
}

export function formatRound({
  seed,
  store,
  age,
  steps,
  violations,
  directory,
  exceptions,
  operations,
  durationMs,
}: RoundResult): string {
  if (violations.length === 0) {
    const faults = steps.map((step) =>
      faultsOf([step])
        .map(({ kind }) => kind)
        .join(" + "),
    );
    const notes = exceptions.map((exception) => `; needed an operator: ${EXCEPTIONS[exception]}`);
    return `seed ${seed}: ${faults.join(", ")}: ${operations} operations in ${seconds(durationMs)}${notes.join("")}`;
  }
  const flags = (store === "postgres" ? " --postgres" : "") + (age === "old" ? "" : ` --${age}`);
  return [
    `seed ${seed}: a guarantee was violated`,
    ...steps.map((step, i) => `  step ${i + 1}: ${describeStep(step)}`),
    ...violations.map((violation) => `  ${violation}`),
    `  The disks, round.log and facts.json are in ${directory}`,
    `  To repeat it: npm run chaos -- --pair${flags} --rounds 1 --seed ${seed}`,
  ].join("\n");
}

/** A round counts in the row of each of its faults. */
function formatSummary(results: readonly RoundResult[]): string {
  const line = (label: string, cells: readonly (string | number)[]): string =>
    label.padEnd(18) + cells.map((cell) => String(cell).padStart(12)).join("");
  const sum = (rounds: readonly RoundResult[], count: (round: RoundResult) => number | boolean): number =>
    rounds.reduce((total, round) => total + Number(count(round)), 0);
  const row = (label: string, rounds: readonly RoundResult[]): string => {
    const times = rounds.flatMap(({ serviceMs }) => serviceMs);
    return line(label, [
      rounds.length,
      sum(rounds, ({ operations }) => operations),
      sum(rounds, ({ holds }) => holds),
      sum(rounds, ({ violations }) => violations.length > 0),
      sum(rounds, ({ exceptions }) => exceptions.length > 0),
      sum(rounds, ({ restarts }) => restarts),
      ...[0.5, 1].map((fraction) => (times.length === 0 ? "-" : seconds(quantile(times, fraction)))),
    ]);
  };
  return [
    line("", ["", "", "", "", "needed an", "supervisor", "return to", "service"]),
    line("fault", ["rounds", "operations", "lock holds", "violations", "operator", "restarts", "median", "max"]),
    ...faultKindsOf(results[0]!).map((kind) =>
      row(
        kind,
        results.filter(({ steps }) => hasFault(steps, kind)),
      ),
    ),
    row("all", results),
    "rounds that needed an operator:",
    ...Object.entries(EXCEPTIONS).map(
      ([exception, text]) =>
        `${String(sum(results, ({ exceptions }) => exceptions.includes(exception as Exception))).padStart(5)}  ${text}`,
    ),
  ].join("\n");
}

/** Returns the exit status. */
export async function runPairRounds(args: readonly string[]): Promise<number> {
  let options: ReturnType<typeof parseArguments>;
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
  // Each round has an exit handler, and so has each of its database servers.
  process.setMaxListeners(process.getMaxListeners() + 3 * options.parallel);
  const seeds = options.seeds.values();
  const results: RoundResult[] = [];
  const work = async (): Promise<void> => {
    for (const seed of seeds) {
      const result = await runRound(seed, options.kind);
      results.push(result);
      print(formatRound(result));
    }
  };
  await Promise.all(Array.from({ length: options.parallel }, work));
  const failed = results.filter(({ violations }) => violations.length > 0).map(({ seed }) => seed);
  print(formatSummary(results));
  print(
    failed.length === 0 ? "verdict: all guarantees held" : `verdict: a guarantee was violated, with seeds ${failed.join(", ")}`,
  );
  return failed.length === 0 ? 0 : 129;
}
