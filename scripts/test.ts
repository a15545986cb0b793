// Runs the tests of one or more tiers. The last line on standard output is "N passed, N failed".
// `node --test` cannot give each file its own process group, ports and temporary directory, or schedule the tiers.
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { onNpmExit } from "./prepare.ts";
import {
  DEFAULT_DEPTH,
  countTests,
  print,
  runFile,
  secondsSince,
  type Counts,
  type FileOptions,
  type FileResult,
} from "./test-file.ts";
import {
  TIERS,
  groupByDirectory,
  installPeers,
  mergeCheckPeers,
  nightlyOnlyFiles,
  peerEnvironment,
  testFiles,
  type TestFile,
  type Tier,
} from "./tiers.ts";

export interface RunOptions extends Omit<FileOptions, "slot" | "environment"> {
  /** Runs one file at a time. */
  readonly serial?: boolean | undefined;
  readonly onResult?: (result: FileResult) => void;
}

const USAGE = `usage: npm test -- [--tier TIER] [WORD...] [OPTIONS]

  --tier TIER      ${Object.keys(TIERS).join(", ")}, a comma-separated list, or all. It comes first.
  WORD             Runs only the files whose path contains one of the words, in the order of the words.
  --name TEXT      Runs only the top-level tests whose name contains the text.
  --depth N        Runs N times as many seeds, rounds and steps as the short form, which is 1. Default: ${DEFAULT_DEPTH}.
  --seeds A[-B]    Runs these seeds instead of a test's own, to repeat a failure or to try fresh ones.
  --merge-check    Runs the short form of all files but those in .ci/nightly-only, and fails if a test is skipped.
  --verbose        Prints every test, with its duration and diagnostics.
  --serial         Runs one file at a time.
  --no-install     Uses only the peers that are already installed.
`;

/** Some tests start several processes of a few hundred megabytes each. */
const FILES_IN_FLIGHT_MAX = 8;

function countsOf(results: readonly Counts[]): string {
  const sum = (count: (result: Counts) => number): number => results.reduce((total, result) => total + count(result), 0);
  return `${sum(({ passed }) => passed)} passed, ${sum(({ failures }) => failures.length)} failed`;
}

/** Runs the files of a queue, `inFlight` at a time, and prints the result of each. */
async function drain(queue: TestFile[], inFlight: number, options: RunOptions): Promise<FileResult[]> {
  const results: FileResult[] = [];
  const work = async (slot: number): Promise<void> => {
    while (queue.length > 0) {
      const file = queue.shift()!;
      const environment = file.tier === "quick" ? {} : peerEnvironment(options.isMergeCheck ? mergeCheckPeers() : undefined);
      const result = await runFile(file, { ...options, environment, slot });
      results.push(result);
      options.onResult?.(result);
      print(`${result.seconds.toFixed(1).padStart(7)} s  ${file.source} (${countsOf([result])})`);
      if (!result.hasCrashed || file.members === undefined) continue;
      // The group has failed in any case. Its files run again alone, to show which one is at fault.
      Object.assign(result, { passed: 0, skipped: [] });
      queue.push(...file.members);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, (_, slot) => work(slot)));
  return results;
}

/**
 * Runs the tiers that use real time one after another, and then their serial files. The chaos tier and the serial files
 * mostly wait, so the tiers that only compute run beside them, at the lowest priority. Those use no ports.
 */
export async function runFiles(files: readonly TestFile[], options: RunOptions): Promise<FileResult[]> {
  const startedMs = performance.now();
  const describe = (count: number): string => `${count} test ${count === 1 ? "file" : "files"}`;
  const inFlightOf = (filesPerCore: number): number =>
    options.serial ? 1 : Math.min(FILES_IN_FLIGHT_MAX, Math.floor(availableParallelism() * filesPerCore));
  print(`Running ${describe(files.length)} on Node.js ${process.versions.node}`);

  const results: FileResult[] = [];
  // drain() empties its queue.
  const run = async (queue: readonly TestFile[], inFlight: number, more?: RunOptions): Promise<unknown> =>
    results.push(...(await drain([...queue], inFlight, { ...options, ...more })));
  const concurrentOf = (tier: Tier): readonly TestFile[] => files.filter((file) => file.tier === tier && !file.isSerial);
  const runTier = (tier: Tier, queue = concurrentOf(tier)): Promise<unknown> => run(queue, inFlightOf(TIERS[tier].filesPerCore));

  // A name selects top-level tests, which a group would nest.
  await runTier("quick", options.name === undefined ? groupByDirectory(concurrentOf("quick")) : undefined);
  await runTier("integration");
  await runTier("interop");

  const serial = files.filter(({ tier, isSerial }) => TIERS[tier].isRealTime && isSerial);
  const waiting = runTier("chaos").then(() => run(serial, 1));
  if (options.serial) await waiting;
  const computing = files.filter(({ tier }) => !TIERS[tier].isRealTime);
  const isBackground = serial.length + concurrentOf("chaos").length > 0;
  await Promise.all([waiting, run(computing, inFlightOf(1), { isBackground })]);

  for (const { file, skipped } of results)
    if (skipped.length > 0) print(`Skipped ${skipped.length} in ${file.source}: ${[...new Set(skipped)].join("; ")}`);
  print(`Finished ${describe(files.length)} in ${secondsSince(startedMs).toFixed(0)} s`);
  return results;
}

/** Returns the parsed arguments, or undefined after printing the usage. */
function parse(args: string[]) {
  try {
    if (args.some((arg) => /^--tier\b/.test(arg))) throw new Error("--tier must come first, as in `--tier property WORD`");
    const [text, flag] = [{ type: "string" }, { type: "boolean" }] as const;
    const options = {
      help: flag,
      name: text,
      depth: text,
      seeds: text,
      "merge-check": flag,
      verbose: flag,
      serial: flag,
      "no-install": flag,
    };
    const { values, positionals } = parseArgs({ args, options, allowPositionals: true });
    const isMergeCheck = values["merge-check"] === true;
    const { depth = isMergeCheck ? "1" : String(DEFAULT_DEPTH), seeds } = values;
    if (!/^[1-9]\d{0,3}$/.test(depth)) throw new Error(`--depth must be an integer from 1 to 9999, got "${String(depth)}"`);
    const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(seeds ?? "1") ?? [];
    if (!(Number(first) <= Number(last)))
      throw new Error(`--seeds must be a number or a range such as 1-20, got "${String(seeds)}"`);
    return { ...values, words: positionals, depth: Number(depth), isMergeCheck };
  } catch (error) {
    process.stderr.write(`${(error as Error).message.split(". ")[0]}\n\n${USAGE}`);
    return undefined;
  }
}

/** Runs the tests of these tiers. Resolves to the exit status. */
export async function test(tiers: readonly Tier[], args: string[], preloads: readonly string[] = []): Promise<number> {
  const options = parse(args);
  if (options === undefined) return 2;
  if (options.help === true) {
    process.stdout.write(USAGE);
    return 0;
  }
  const interrupt = () => {
    process.stdout.write("\nInterrupted\n");
    process.exit(130);
  };
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, interrupt);
  onNpmExit(interrupt);

  const omitted = options.isMergeCheck ? nightlyOnlyFiles() : [];
  const matching = testFiles(options.words);
  const files = matching.filter(({ tier, source }) => tiers.includes(tier) && !omitted.includes(source));
  const results: Counts[] = [];
  // The merge check installs its own peers, which are far fewer.
  const installsPeers = options["no-install"] !== true && !options.isMergeCheck;
  for (const [tier, { peers }] of Object.entries(TIERS)) {
    if (!installsPeers || peers === undefined || !files.some((file) => file.tier === tier) || installPeers(peers)) continue;
    const failure = { what: "a peer could not be installed", error: "", rerun: ["scripts/install-peers.sh", ...peers].join(" ") };
    results.push({ passed: 0, skipped: [], failures: [failure] });
  }
  if (files.length > 0) results.push(...(await runFiles(files, { ...options, preloads })));

  if (results.every((result) => countTests(result) === 0)) {
    const others = new Set(matching.filter(({ tier }) => !tiers.includes(tier)).map(({ tier }) => tier));
    print(`No test matches.${others.size === 0 ? "" : ` These tiers have matching files: ${[...others].join(", ")}`}`);
    for (const { source } of matching) if (omitted.includes(source)) print(`.ci/nightly-only lists ${source}`);
    return 1;
  }
  const failures = results.flatMap((result) => result.failures);
  for (const { what, rerun } of failures) print(`\nFailed: ${what}\n  Run: ${rerun}`);
  print(countsOf(results));
  return failures.length === 0 ? 0 : 1;
}
