/**
 * Runs one batch with the test runner or one of the other test programs.
 * An interrupted batch has an outcome only if it has failed.
 */
import { execFile } from "node:child_process";
import { constants, setPriority, tmpdir } from "node:os";
import { CORE_TESTS, PROCESS_TESTS } from "../../scripts/platforms.ts";
import { runFile } from "../../scripts/test-file.ts";
import type { ReportedEvent } from "../../scripts/test-reporter.ts";
import { peerEnvironment, testFiles, type TestFile } from "../../scripts/tiers.ts";
import type { SoakResult } from "../chaos/soak/replica-soak.ts";
import { repoPath, ROOT } from "../support/paths.ts";
import { sumCounts, type Counts, type Outcome } from "./results.ts";

/** Only guards against a hang. */
const SEED_MS_MAX = 120_000;
const PROGRAM_MS_MAX = 150 * 60_000;
const MUTANT_TEST = /mutant|^rejected: |simulation detects|interleavings expose|Spin finds a violation/;
const FAILURE_CHARACTERS_MAX = 400;

export interface BatchOptions {
  readonly slot: number;
  readonly deadlineMs: number;
}

/** Listed once, because many parts look their files up. */
export const TEST_FILES: readonly TestFile[] = testFiles([]);

/** The files that `npm test -- --platforms` can run. */
export const PLATFORM_TESTS: readonly string[] = TEST_FILES.filter(
  ({ source, tier }) =>
    tier === "quick" || (tier === "integration" && [...CORE_TESTS, ...PROCESS_TESTS].some((word) => source.includes(word))),
).map(({ source }) => source);

/** Returns the first line, without this machine's paths. */
export const summarize = (text: string): string =>
  text.split("\n", 1)[0]!.replaceAll(ROOT, "").replaceAll(tmpdir(), "$TMPDIR").slice(0, FAILURE_CHARACTERS_MAX);

export interface TestBatch {
  /** Part of the path of exactly one test file. */
  readonly file: string;
  /** The next three are the options of `npm test` with these names. */
  readonly name?: string;
  readonly depth?: number;
  readonly seeds?: string | undefined;
  /** The label under which passing tests are counted, except for those that catch a mutant. */
  readonly passed?: string;
  /** Matches tests of the harness itself, which count only if they fail. */
  readonly controls?: RegExp;
}

/** A test reports its measurements as diagnostics in JSON, with `counts` and `faults`. */
export async function runTests(
  { file, passed, controls, ...selection }: TestBatch,
  options: BatchOptions,
): Promise<Outcome | undefined> {
  const files = TEST_FILES.filter(({ source }) => source.includes(file));
  if (files.length !== 1) throw new Error(`${files.length} test files match ${file}`);
  const reports: Partial<Outcome>[] = [];
  const skipped: string[] = [];
  const observe = (event: ReportedEvent): void => {
    if (event.kind === "note" && event.text.startsWith('{"')) reports.push(JSON.parse(event.text) as Partial<Outcome>);
    else if (!("name" in event) || controls?.test(event.name) === true) return;
    else if (event.kind === "skipped") skipped.push(`${event.name}: ${event.reason}`);
    else if (event.kind === "passed" && MUTANT_TEST.test(event.name)) reports.push({ counts: { "mutants caught": 1 } });
    else if (event.kind === "passed" && passed !== undefined) reports.push({ counts: { [passed]: 1 } });
  };
  const result = await runFile(files[0]!, {
    ...options,
    ...selection,
    environment: peerEnvironment(),
    observe,
    keepsFailures: true,
  });
  const failures = result.failures.map(({ what, error }) => summarize(`${what}: ${error}`));
  if (result.isOutOfTime && failures.length === 0) return undefined;
  if (result.isOutOfTime) skipped.push("the rest of the batch, because of the time limit");
  if (reports.length + skipped.length + failures.length === 0) failures.push(`${file} measured nothing`);
  const sum = (field: "counts" | "faults"): Counts => sumCounts(reports.map((report) => report[field] ?? {}));
  return { counts: sum("counts"), faults: sum("faults"), failures, skipped };
}

interface ProgramRun {
  readonly stdout: string;
  readonly stderr: string;
  /** The JSON object that is the last line of some programs. */
  readonly json: string | undefined;
  /** Set unless the campaign's deadline ended the program. */
  readonly problem: "hung" | "crashed" | undefined;
}

function runProgram(
  args: readonly string[],
  { deadlineMs, maxMs = PROGRAM_MS_MAX, isBackground = false }: BatchOptions & { maxMs?: number; isBackground?: boolean },
): Promise<ProgramRun> {
  const remainingMs = Math.max(1, Math.ceil(deadlineMs - performance.now()));
  const timeout = Math.min(maxMs, remainingMs);
  return new Promise((resolve) => {
    const kill = (): void => void child.kill();
    const child = execFile(process.execPath, args, { cwd: ROOT, timeout, maxBuffer: 64 << 20 }, (error, stdout, stderr) => {
      process.off("exit", kill);
      const problem = error?.killed !== true ? "crashed" : timeout < remainingMs ? "hung" : undefined;
      resolve({ stdout, stderr, json: /^\{.*\}$/m.exec(stdout)?.[0], problem });
    });
    child.stderr!.pipe(process.stderr, { end: false });
    if (isBackground) setPriority(child.pid!, constants.priority.PRIORITY_LOW);
    process.on("exit", kill);
  });
}

const unfinished = (failures: readonly string[]): Outcome | undefined =>
  failures.length === 0 ? undefined : { counts: {}, faults: {}, failures, skipped: ["the rest of the batch"] };

/** Runs a command of scripts/run.mjs that ends with "N passed, N failed". */
export async function runTestCommand(
  args: readonly string[],
  label: string,
  options: BatchOptions,
): Promise<Outcome | undefined> {
  const { stdout, problem } = await runProgram(["scripts/run.mjs", ...args], options);
  const [, passed, failed] = /^(\d+) passed, (\d+) failed\n$/m.exec(stdout) ?? [];
  if (passed === undefined) return unfinished(problem === undefined ? [] : [`the tests ${problem}`]);
  if (failed !== "0") process.stderr.write(stdout);
  const failures = Array.from(stdout.matchAll(/^(?:\[\w+\] )?Failed: (.*)/gm), ([, what]) => summarize(what!));
  if (failed !== "0" && failures.length === 0) failures.push(`${label}: the tests did not finish`);
  // Each of these tests needs something that its platform lacks, so the run is still complete.
  const skipped = Array.from(stdout.matchAll(/^(?:\[\w+\] )?Skipped (\d+) in .*?: (.*)/gm), ([, count, reasons]) => ({
    [`${label}, skipped (${summarize(reasons!)})`]: Number(count),
  }));
  return { counts: sumCounts([{ [`${label}, passed`]: Number(passed) }, ...skipped]), faults: {}, failures, skipped: [] };
}

export async function runSoak(minutes: number, options: BatchOptions): Promise<Outcome | undefined> {
  const { json, stderr, problem } = await runProgram([repoPath("test/chaos/soak/main.ts"), `--minutes=${minutes}`], options);
  if (json !== undefined) return { ...(JSON.parse(json) as SoakResult), skipped: [] };
  return unfinished(
    problem === undefined ? [] : [summarize(/^(?:\w*Error|npm run soak):.*/m.exec(stderr)?.[0] ?? `the soak ${problem}`)],
  );
}

/** Virtual time does not mind waiting, so the simulator yields to the batches that run in real time. */
export async function runSeeds(
  { seed, count, profile }: { readonly seed: number; readonly count: number; readonly profile?: string },
  options: BatchOptions,
): Promise<Outcome | undefined> {
  const args = [
    "--all",
    "--json",
    `--from=${seed}`,
    `--seeds=${count}`,
    ...(profile === undefined ? [] : [`--profile=${profile}`]),
  ];
  const { json, stderr, problem } = await runProgram([repoPath("test/simulation/cli.ts"), ...args], {
    ...options,
    maxMs: count * SEED_MS_MAX,
    isBackground: true,
  });
  if (json === undefined)
    return unfinished([
      ...(stderr.match(/^seed \d+ failed/gm) ?? []),
      ...(problem === undefined ? [] : [`the simulator ${problem}`]),
    ]);
  const totals = JSON.parse(json) as Pick<Outcome, "faults" | "failures"> &
    Record<"seeds" | "inconclusive" | "operations" | "simulatedMs", number>;
  const counts = {
    "seeds passed": totals.seeds,
    "of those, inconclusive in the per-key check": totals.inconclusive,
    operations: totals.operations,
    "simulated seconds": Math.round(totals.simulatedMs / 1_000),
  };
  return { counts, faults: totals.faults, failures: totals.failures.map(summarize), skipped: [] };
}
