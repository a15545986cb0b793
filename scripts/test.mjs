// Runs the compiled tests of one or more tiers, in separate processes. The last line on
// standard output is "N passed, N failed". Decision 129 explains why `node --test` cannot do this.
import { spawn, spawnSync } from "node:child_process";
import { chmodSync, mkdtempSync, rmSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { parseArgs } from "node:util";
import { onNpmExit, root } from "./prepare.mjs";
import { hangSecondsOf, recordDuration } from "./test-durations.mjs";
import { MARKER } from "./test-reporter.mjs";
import { TIERS, groupByDirectory, peerEnvironment, testFiles } from "./tiers.mjs";

const USAGE = `usage: npm test -- [--tier TIER] [WORD...] [OPTIONS]

  --tier TIER      quick (the default), integration, simulation, interop, a comma-separated list, or all. It comes first.
  WORD             Runs only the files whose path contains one of the words, in the order of the words.
  --name TEXT      Runs only the top-level tests whose name contains the text.
  --verbose        Prints every test, with its duration and diagnostics.
  --serial         Runs one file at a time.
  --seconds N      Stops after this time, including the build. A file fails as hung if it reports nothing for three times
                   the recorded duration of its longest test, and starts only if that much time is left. Files that have
                   not started, or are still making progress, are listed and do not fail.
  --record         Records those durations for the simulation and interop files that pass, in .ci/durations.json.
  --no-install     Runs the interop tests with the peers that are already installed.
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
const OUTPUT_CHARACTERS_MAX = 20_000;

const secondsSince = (startedMs) => (performance.now() - startedMs) / 1000;
const quote = (text) => (process.platform === "win32" ? `"${text.replaceAll('"', '""')}"` : `'${text.replaceAll("'", `'\\''`)}'`);
const toStdout = (reporter) => [`--test-reporter=${reporter}`, "--test-reporter-destination=stdout"];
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

/**
 * Runs one file or group. Resolves to its counts and failures. It fails as hung after a silence of `hangSeconds`,
 * unless `deadlineMs` stops it first, which sets `isOutOfTime`.
 * Each file gets its own process group and temporary directory, so that its leftovers cannot affect
 * other files. Concurrent files need different slots, which determine their ports.
 */
export async function runFile(file, { name, verbose, deadlineMs, hangSeconds, environment, slot, observe, keepsFailures }) {
  const result = { file, passed: 0, skipped: [], failures: [], isOutOfTime: false, seconds: 0, longestSilenceMs: 0 };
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
      TMPDIR: directory,
      TEMP: directory,
      NODE_TEST_CONTEXT: undefined,
    },
  });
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
    if (keepsFailures && result.failures.length > 0) print(`The files of ${file.source} are in ${directory}`);
    else removeDirectory(directory);
  };
  cleanups.add(cleanup);

  let output = "";
  let running = "none";
  let silence;
  let isFinished = false;
  const capture = (text) => (output = (output + text).slice(-OUTPUT_CHARACTERS_MAX));
  const fail = (what, error, { topLevel, source = file.source } = {}) => {
    const only = topLevel === undefined ? "" : ` --name ${quote(topLevel)}`;
    result.failures.push({
      what: `${source}: ${what}`,
      error,
      rerun: `${TIERS[file.tier].command}${file.tier === "quick" ? " --" : ""} ${source}${only}`,
    });
    print(`\nFAILED ${source}: ${what}\n${error.trimEnd()}\n`);
  };
  const failAsHung = (what, advice = "") => {
    fail(`hung: ${what}`, `The last test that started: ${running}${advice}`);
    kill();
  };
  const onSilent = () =>
    failAsHung(`no progress for ${hangSeconds} s`, "\nIf a test has only become longer, run it with --record.");
  const watchdog = hangSeconds === undefined ? undefined : setTimeout(onSilent, hangSeconds * 1000);
  let progressMs = startedMs;
  const onProgress = () => {
    result.longestSilenceMs = Math.max(result.longestSilenceMs, performance.now() - progressMs);
    progressMs = performance.now();
    watchdog?.refresh();
  };
  const onEvent = (event) => {
    onProgress();
    observe?.(event);
    if (event.kind === "started") running = event.name;
    else if (event.kind === "finished") isFinished = true;
    else if (event.kind === "passed") result.passed += 1;
    else if (event.kind === "failed") fail(event.name, event.error, event);
    else if (event.kind === "skipped" && !event.reason.includes("does not match pattern")) result.skipped.push(event.reason);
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

  const { maxFileMinutes } = TIERS[file.tier];
  const timeout = setTimeout(
    () => {
      result.isOutOfTime = deadlineMs < startedMs + maxFileMinutes * 60_000;
      if (result.isOutOfTime) kill();
      else failAsHung(`not finished after ${maxFileMinutes} minutes`);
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
  onProgress();
  clearTimeout(watchdog);
  clearTimeout(timeout);
  if (result.failures.length > 0 && output !== "") print(`Output of ${file.source}:\n${output.trimEnd()}\n`);
  if (result.failures.length === 0 && !result.isOutOfTime && (status !== 0 || !isFinished)) {
    result.hasCrashed = true;
    const how = status === 0 ? "without finishing its tests" : `with ${status}`;
    fail(`the process exited ${how}`, `The last test that started: ${running}\n${output}`);
  }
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

/**
 * Runs a tier's concurrent files, then its serial ones, and prints the result of each. With a deadline, a file starts only if there
 * is time to find out whether it hangs.
 */
async function runTier(tier, files, options) {
  const startedMs = performance.now();
  const results = [];
  print(`Running ${files.length} ${tier} test ${files.length === 1 ? "file" : "files"} on Node.js ${process.versions.node}`);
  const drain = async (queue, slot = 0) => {
    while (queue.length > 0) {
      const file = queue.shift();
      const hangSeconds = Number.isFinite(options.deadlineMs) ? hangSecondsOf(file) : undefined;
      if (performance.now() + (hangSeconds ?? Number.POSITIVE_INFINITY) * 1000 > options.deadlineMs) continue;
      const result = await runFile(file, { ...options, hangSeconds, slot });
      results.push(result);
      if (result.isOutOfTime) continue;
      print(`${result.seconds.toFixed(1).padStart(7)} s  ${file.source} (${countsOf([result])})`);
      if (options.record === true) recordDuration(result);
      if (!result.hasCrashed || result.file.members === undefined) continue;
      // The group has failed in any case. Its files run again alone, to show which one is at fault.
      Object.assign(result, { passed: 0, skipped: [] });
      queue.push(...result.file.members);
    }
  };
  // A name selects top-level tests, which a group would nest.
  const concurrent =
    tier === "quick" && options.name === undefined ? groupByDirectory(files) : files.filter(({ isSerial }) => !isSerial);
  const inFlight = options.serial
    ? 1
    : Math.min(FILES_IN_FLIGHT_MAX, Math.floor(availableParallelism() * TIERS[tier].filesPerCore));
  await Promise.all(Array.from({ length: inFlight }, (_, slot) => drain(concurrent, slot)));
  await drain(files.filter(({ isSerial }) => isSerial));

  for (const { file, skipped } of results)
    if (skipped.length > 0) print(`Skipped ${skipped.length} in ${file.source}: ${[...new Set(skipped)].join("; ")}`);
  const finished = results.filter(({ isOutOfTime }) => !isOutOfTime).flatMap(({ file }) => file.members ?? file);
  const unfinished = files.filter((file) => !finished.includes(file));
  const count = files.length - unfinished.length;
  if (unfinished.length > 0) print("Out of time for:");
  for (const file of unfinished) {
    const passed = results.find((result) => result.file === file)?.passed;
    const unstarted = hangSecondsOf(file) === undefined ? "no recorded duration" : "not started";
    print(`  ${file.source} (${passed === undefined ? unstarted : `still making progress, after ${passed} passed`})`);
  }
  print(`Finished ${count} ${tier} test ${count === 1 ? "file" : "files"} in ${secondsSince(startedMs).toFixed(0)} s`);
  return results;
}

/** Returns the parsed arguments, or undefined after printing the usage. */
function parse(args) {
  try {
    const [text, flag] = [{ type: "string" }, { type: "boolean" }];
    const options = { help: flag, name: text, verbose: flag, serial: flag, seconds: text, record: flag, "no-install": flag };
    const { values, positionals } = parseArgs({ args, options, allowPositionals: true });
    const seconds = Number(values.seconds ?? Number.POSITIVE_INFINITY);
    if (Number.isNaN(seconds)) throw new Error(`--seconds must be a number, got "${String(values.seconds)}"`);
    if (values.record && values.name !== undefined) throw new Error("--record measures whole files, so omit --name");
    // performance.now() counts from the start of the process, so the deadline includes the installation and the build.
    return { ...values, words: positionals, deadlineMs: seconds * 1000 };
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
  const matching = testFiles(options.words);
  const results = [];
  const failOutsideTests = (what, rerun) => results.push({ passed: 0, skipped: [], failures: [{ what, rerun }] });
  for (const tier of tiers) {
    const files = matching.filter((file) => file.tier === tier);
    if (files.length === 0) continue;
    if (tier === "interop" && options["no-install"] !== true) {
      const installed = spawnSync("bash", ["scripts/install-peers.sh"], { cwd: root, stdio: "inherit" });
      if (installed.status !== 0) failOutsideTests("a peer could not be installed", "scripts/install-peers.sh");
    }
    results.push(...(await runTier(tier, files, { ...options, environment: tier === "interop" ? peerEnvironment() : {} })));
  }
  const isEmpty = results.every(({ passed, skipped, failures }) => passed + skipped.length + failures.length === 0);
  const isOutOfTime = Number.isFinite(options.deadlineMs) && matching.some(({ tier }) => tiers.includes(tier));
  if (isEmpty && !isOutOfTime) {
    const others = new Set(matching.filter(({ tier }) => !tiers.includes(tier)).map(({ tier }) => TIERS[tier].command));
    print(`No test matches.${others.size === 0 ? "" : ` Other tiers have matching files: ${[...others].join(", ")}`}`);
    return 1;
  }
  const failures = results.flatMap((result) => result.failures);
  for (const { what, rerun } of failures) print(`\nFailed: ${what}\n  Run: ${rerun}`);
  print(countsOf(results));
  return failures.length === 0 ? 0 : 1;
}
