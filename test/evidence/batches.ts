/** Runs one batch with the test runner or the simulator's CLI. An interrupted batch has an outcome only if it has failed. */
import { execFile } from "node:child_process";
import { tmpdir } from "node:os";
import { pathToFileURL } from "node:url";
import { compiledPath, repoPath, ROOT } from "../support/paths.ts";
import { sumCounts, type Counts, type Outcome } from "./results.ts";

/** Only guards against a hang. */
const SEED_MS_MAX = 120_000;
const FAILURE_CHARACTERS_MAX = 400;

export interface BatchOptions {
  readonly slot: number;
  readonly deadlineMs: number;
}

type Environment = Readonly<Record<string, string | number>>;
/** See scripts/test-reporter.mjs. */
type TestEvent = Readonly<Record<"kind" | "name" | "text" | "reason", string>>;

const importScript = (name: string): Promise<unknown> => import(pathToFileURL(repoPath(`scripts/${name}.mjs`)).href);
const { testFiles, peerEnvironment } = (await importScript("tiers")) as {
  testFiles: (words: readonly string[]) => readonly object[];
  peerEnvironment: () => Environment;
};
const { runFile } = (await importScript("test")) as {
  runFile: (
    file: object,
    options: object,
  ) => Promise<{ isOutOfTime: boolean; failures: readonly { what: string; error: string }[] }>;
};

/** Returns the first line, without this machine's paths. */
const summarize = (text: string): string =>
  text.split("\n", 1)[0]!.replaceAll(ROOT, "").replaceAll(tmpdir(), "$TMPDIR").slice(0, FAILURE_CHARACTERS_MAX);

export interface TestBatch {
  /** Part of the path of exactly one test file. */
  readonly file: string;
  readonly environment?: Environment;
  /** The label under which passing tests are counted. */
  readonly passed?: string;
  /** Matches tests of the harness itself, which count only if they fail. */
  readonly controls?: RegExp;
}

/** A test reports its measurements as diagnostics in JSON, with `counts` and `faults`. */
export async function runTests(
  { file, environment, passed, controls }: TestBatch,
  options: BatchOptions,
): Promise<Outcome | undefined> {
  const files = testFiles([file]);
  if (files.length !== 1) throw new Error(`${files.length} test files match ${file}`);
  const reports: Partial<Outcome>[] = [];
  const skipped: string[] = [];
  const observe = ({ kind, name, text, reason }: TestEvent): void => {
    if (kind === "note" && text.startsWith('{"')) reports.push(JSON.parse(text) as Partial<Outcome>);
    else if (controls?.test(name) === true) return;
    else if (kind === "skipped") skipped.push(`${name}: ${reason}`);
    else if (kind === "passed" && passed !== undefined) reports.push({ counts: { [passed]: 1 } });
  };
  const result = await runFile(files[0]!, {
    ...options,
    environment: { ...peerEnvironment(), ...environment },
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

export async function runSeeds(from: number, seeds: number, { deadlineMs }: BatchOptions): Promise<Outcome | undefined> {
  const args = [compiledPath("test/simulation/cli.ts"), "--all", "--json", `--from=${from}`, `--seeds=${seeds}`];
  const remainingMs = Math.max(1, Math.ceil(deadlineMs - performance.now()));
  const timeout = Math.min(seeds * SEED_MS_MAX, remainingMs);
  const { stdout, stderr, isKilled } = await new Promise<{ stdout: string; stderr: string; isKilled: boolean }>((resolve) => {
    const kill = (): void => void child.kill();
    const child = execFile(process.execPath, args, { timeout, maxBuffer: 64 << 20 }, (error, output, errors) => {
      process.off("exit", kill);
      process.stderr.write(errors);
      resolve({ stdout: output, stderr: errors, isKilled: error?.killed === true });
    });
    process.on("exit", kill);
  });
  const json = /^\{.*\}$/m.exec(stdout)?.[0];
  if (json === undefined) {
    const failures = [...(stderr.match(/^seed \d+ failed/gm) ?? [])];
    if (!isKilled || timeout < remainingMs) failures.push(`the simulator ${isKilled ? "hung" : "crashed"}`);
    return failures.length === 0 ? undefined : { counts: {}, faults: {}, failures, skipped: ["the rest of the batch"] };
  }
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
