// Runs the compiled tests of one or more tiers, in separate processes. The last line on
// standard output is "N passed, N failed". Decision 129 explains why `node --test` cannot do this.
import { spawn } from "node:child_process";
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { availableParallelism, constants, setPriority, tmpdir } from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { parseArgs } from "node:util";
import { onNpmExit, root } from "./prepare.mjs";
import { MARKER } from "./test-reporter.mjs";
import {
  TIERS,
  commandOf,
  groupByDirectory,
  installPeers,
  mergeCheckPeers,
  nightlyOnlyFiles,
  peerEnvironment,
  testFiles,
} from "./tiers.mjs";

const DEFAULT_DEPTH = 2;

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

const REPORTER = new URL("test-reporter.mjs", import.meta.url).href;
/** Some tests start several processes of a few hundred megabytes each. */
const FILES_IN_FLIGHT_MAX = 8;
/** A failed test often leaves a server open, which keeps its process alive. */
const SILENCE_AFTER_FAILURE_MS = 60_000;
/**
 * Size of each running file's port range, allocated from 10,000 up. etcd's own tests use ports from
 * 20,000.
 */
const PORTS_PER_FILE = 1_200;
/** At any depth. */
const FILE_MINUTES_MAX = 24 * 60;
const OUTPUT_CHARACTERS_MAX = 20_000;

const secondsSince = (startedMs) => (performance.now() - startedMs) / 1000;
const quote = (text) => (process.platform === "win32" ? `"${text.replaceAll('"', '""')}"` : `'${text.replaceAll("'", `'\\''`)}'`);
const toStdout = (reporter) => [`--test-reporter=${reporter}`, "--test-reporter-destination=stdout"];
const countTests = ({ passed, skipped, failures }) => passed + skipped.length + failures.length;
const print = (text) => process.stdout.write(`${text}\n`);

/** Removes a file's temporary directory. A process outside its group, such as a browser, may still be writing there. */
function removeDirectory(directory) {
  try {
    rmSync(directory, { recursive: true, force: true });
  } catch (error) {
    print(`Could not remove ${directory}: ${error.message}`);
  }
}

/** Callbacks that kill the running files and remove their temporary directories. */
const cleanups = new Set();
// The files run in their own process groups, which Ctrl-C does not reach.
process.on("exit", () => cleanups.forEach((cleanup) => cleanup()));

/** Lets a process run only when no other wants the CPU. */
function runInBackground(pid) {
  try {
    setPriority(pid, constants.priority.PRIORITY_LOW);
    // Linux shares the CPU between sessions before it considers their processes, and each file has its own session.
    writeFileSync(`/proc/${pid}/autogroup`, String(constants.priority.PRIORITY_LOW));
  } catch {
    // The process has exited, or the system has no such groups.
  }
}

/**
 * Runs one file or group. Resolves to its counts and failures. If `deadlineMs` stops it, `isOutOfTime` is set.
 * Each file gets its own process group and temporary directory, so that its leftovers cannot affect
 * other files. Concurrent files need different slots, which determine their ports.
 */
export async function runFile(file, options) {
  const {
    name,
    depth = DEFAULT_DEPTH,
    seeds,
    verbose,
    isMergeCheck,
    deadlineMs = Infinity,
    environment,
    slot,
    observe,
  } = options;
  const result = { file, passed: 0, skipped: [], failures: [], isOutOfTime: false, seconds: 0 };
  const startedMs = performance.now();
  const directory = mkdtempSync(path.join(tmpdir(), "test-"));
  // Some tests run a program as another user.
  chmodSync(directory, 0o755);
  const pattern = name === undefined ? [] : [`--test-name-pattern=${name.replaceAll(/[$()*+./?[\\\]^{|}]/g, "\\$&")}`];
  const firstPort = 10_000 + slot * PORTS_PER_FILE;
  const program =
    file.members === undefined ? [file.compiled] : ["scripts/test-group.mjs", ...file.members.map(({ source }) => source)];
  const reporters = (verbose ? [REPORTER, "spec"] : [REPORTER]).flatMap(toStdout);
  const child = spawn(process.execPath, [...reporters, ...pattern, ...program], {
    cwd: root,
    detached: process.platform !== "win32",
    stdio: ["ignore", "pipe", "pipe"],
    // Under another test runner, NODE_TEST_CONTEXT would override the reporter.
    env: {
      ...process.env,
      ...environment,
      D_ENGINE_TEST_PORTS: `${firstPort}-${firstPort + PORTS_PER_FILE}`,
      D_ENGINE_TEST_DEPTH: String(depth),
      D_ENGINE_TEST_SEEDS: seeds,
      TMPDIR: directory,
      TEMP: directory,
      NODE_TEST_CONTEXT: undefined,
    },
  });
  if (options.isBackground && child.pid !== undefined) runInBackground(child.pid);
  const kill = () => {
    try {
      // Windows ends a process's children with it, and soon reuses its PID.
      if (process.platform === "win32") child.kill();
      else if (child.pid !== undefined) process.kill(-child.pid, "SIGKILL");
    } catch {
      // The process group is already gone.
    }
  };
  const cleanup = () => {
    kill();
    if (options.keepsFailures && result.failures.length > 0) print(`The files of ${file.source} are in ${directory}`);
    else removeDirectory(directory);
  };
  cleanups.add(cleanup);

  let output = "";
  let running = "none";
  let silence;
  let isFinished = false;
  const capture = (text) => (output = (output + text).slice(-OUTPUT_CHARACTERS_MAX));
  const fail = (what, error, { topLevel, source = file.source } = {}) => {
    const rerun = [commandOf(file.tier), source];
    if (topLevel !== undefined) rerun.push("--name", quote(topLevel));
    if (isMergeCheck) rerun.push("--merge-check");
    if (depth !== (isMergeCheck ? 1 : DEFAULT_DEPTH)) rerun.push("--depth", depth);
    if (seeds !== undefined) rerun.push("--seeds", seeds);
    result.failures.push({ what: `${source}: ${what}`, error, rerun: rerun.join(" ") });
    print(`\nFAILED ${source}: ${what}\n${error.trimEnd()}\n`);
  };
  const onSkipped = (event) => {
    if (event.reason.includes("does not match pattern")) return;
    if (isMergeCheck) fail(event.name, `The merge check must run this test, but it was skipped: ${event.reason}`, event);
    else result.skipped.push(event.reason);
  };
  const onEvent = (event) => {
    observe?.(event);
    if (event.kind === "started") running = event.name;
    else if (event.kind === "finished") isFinished = true;
    else if (event.kind === "passed") result.passed += 1;
    else if (event.kind === "failed") fail(event.name, event.error, event);
    else if (event.kind === "skipped") onSkipped(event);
    // node:test reports an uncaught exception after the end of a test only as a diagnostic.
    else if (event.kind === "note") capture(`${event.text}\n`);
    clearTimeout(silence);
    if (result.failures.length > 0) silence = setTimeout(kill, SILENCE_AFTER_FAILURE_MS);
  };
  child.stderr.on("data", capture);
  createInterface({ input: child.stdout }).on("line", (line) => {
    const at = line.indexOf(`${MARKER}{`);
    if (at === -1 && verbose) print(`${file.source}: ${line}`);
    else if (at === -1) capture(`${line}\n`);
    // Skip a line truncated by kill().
    else if (line.endsWith("}")) onEvent(JSON.parse(line.slice(at + 1)));
  });

  const maxFileMinutes = Math.min(TIERS[file.tier].maxFileMinutes * Math.ceil(depth / DEFAULT_DEPTH), FILE_MINUTES_MAX);
  const timeout = setTimeout(
    () => {
      result.isOutOfTime = deadlineMs < startedMs + maxFileMinutes * 60_000;
      if (!result.isOutOfTime)
        fail(`hung: not finished after ${maxFileMinutes} minutes`, `The last test that started: ${running}`);
      kill();
    },
    Math.min(maxFileMinutes * 60_000, deadlineMs - startedMs),
  );
  // An orphan outside the group may hold the pipes open, so "close" alone could take forever.
  child.on("exit", () => {
    kill();
    setTimeout(() => [child.stdout, child.stderr].forEach((stream) => stream.destroy()), 5_000).unref();
  });
  child.on("error", (error) => capture(String(error)));
  const status = await new Promise((resolve) => child.on("close", (code, signal) => resolve(code ?? signal)));
  clearTimeout(timeout);
  if (result.failures.length > 0 && output !== "") print(`Output of ${file.source}:\n${output.trimEnd()}\n`);
  if (result.failures.length === 0 && !result.isOutOfTime && (status !== 0 || !isFinished)) {
    result.hasCrashed = true;
    const how = status === 0 ? "without finishing its tests" : `with ${status}`;
    fail(`the process exited ${how}`, `The last test that started: ${running}\n${output}`);
  }
  if (name === undefined && !result.isOutOfTime && countTests(result) === 0) fail("no test ran", "The file has no test.");
  clearTimeout(silence);
  cleanups.delete(cleanup);
  cleanup();
  result.seconds = secondsSince(startedMs);
  return result;
}

function countsOf(results) {
  const sum = (count) => results.reduce((total, result) => total + count(result), 0);
  return `${sum(({ passed }) => passed)} passed, ${sum(({ failures }) => failures.length)} failed`;
}

/** Runs the files of a queue, `inFlight` at a time, and prints the result of each. */
async function drain(queue, inFlight, options) {
  const results = [];
  const work = async (slot) => {
    while (queue.length > 0) {
      const file = queue.shift();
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
export async function runFiles(files, options) {
  const startedMs = performance.now();
  const describe = (count) => `${count} test ${count === 1 ? "file" : "files"}`;
  const inFlightOf = (filesPerCore) =>
    options.serial ? 1 : Math.min(FILES_IN_FLIGHT_MAX, Math.floor(availableParallelism() * filesPerCore));
  print(`Running ${describe(files.length)} on Node.js ${process.versions.node}`);

  const results = [];
  // drain() empties its queue.
  const run = async (queue, inFlight, more) => results.push(...(await drain([...queue], inFlight, { ...options, ...more })));
  const concurrentOf = (tier) => files.filter((file) => file.tier === tier && !file.isSerial);
  const runTier = (tier, queue = concurrentOf(tier)) => run(queue, inFlightOf(TIERS[tier].filesPerCore));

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
function parse(args) {
  try {
    if (args.some((arg) => /^--tier\b/.test(arg))) throw new Error("--tier must come first, as in `--tier property WORD`");
    const [text, flag] = [{ type: "string" }, { type: "boolean" }];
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
    process.stderr.write(`${error.message.split(". ")[0]}\n\n${USAGE}`);
    return undefined;
  }
}

/** Runs the tests of these tiers. Resolves to the exit status. */
export async function test(tiers, args) {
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
  const results = [];
  // The merge check installs its own peers, which are far fewer.
  const installsPeers = options["no-install"] !== true && !options.isMergeCheck;
  for (const [tier, { peers }] of Object.entries(TIERS)) {
    if (!installsPeers || peers === undefined || !files.some((file) => file.tier === tier) || installPeers(peers)) continue;
    const failure = { what: "a peer could not be installed", rerun: ["scripts/install-peers.sh", ...peers].join(" ") };
    results.push({ passed: 0, skipped: [], failures: [failure] });
  }
  if (files.length > 0) results.push(...(await runFiles(files, options)));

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
