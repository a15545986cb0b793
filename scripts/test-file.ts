// Runs one test file, or a group of them, in a process of its own.
import { spawn } from "node:child_process";
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { constants, setPriority, tmpdir } from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { root } from "./prepare.ts";
import { MARKER, type ReportedEvent } from "./test-reporter.ts";
import { TIERS, commandOf, type TestFile } from "./tiers.ts";

export interface FileOptions {
  readonly slot: number;
  readonly environment: NodeJS.ProcessEnv;
  /** Selects the top-level tests whose name contains it. */
  readonly name?: string | undefined;
  readonly depth?: number;
  readonly seeds?: string | undefined;
  readonly verbose?: boolean | undefined;
  readonly isMergeCheck?: boolean;
  readonly isBackground?: boolean;
  /** Keeps the temporary directory of a file that fails. */
  readonly keepsFailures?: boolean;
  /** On the clock of performance.now(). */
  readonly deadlineMs?: number;
  /** URLs of modules to import before the file. */
  readonly preloads?: readonly string[];
  readonly observe?: (event: ReportedEvent) => void;
}

export interface Counts {
  passed: number;
  /** The reason for each skipped test. */
  skipped: string[];
  readonly failures: { readonly what: string; readonly error: string; readonly rerun: string }[];
}

export interface FileResult extends Counts {
  readonly file: TestFile;
  isOutOfTime: boolean;
  hasCrashed: boolean;
  seconds: number;
}

export const DEFAULT_DEPTH = 2;
const REPORTER = import.meta.resolve("./test-reporter.ts");
const DECORATORS = import.meta.resolve("./decorators.ts");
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

export const secondsSince = (startedMs: number): number => (performance.now() - startedMs) / 1000;
const quote = (text: string): string =>
  process.platform === "win32" ? `"${text.replaceAll('"', '""')}"` : `'${text.replaceAll("'", `'\\''`)}'`;
const toStdout = (reporter: string): string[] => [`--test-reporter=${reporter}`, "--test-reporter-destination=stdout"];
export const countTests = ({ passed, skipped, failures }: Counts): number => passed + skipped.length + failures.length;
const usesNestJs = (source: string): boolean => /^import .* from "@nestjs\//m.test(readFileSync(path.join(root, source), "utf8"));
export const print = (text: string): boolean => process.stdout.write(`${text}\n`);

/** Removes a file's temporary directory. A process outside its group, such as a browser, may still be writing there. */
function removeDirectory(directory: string): void {
  try {
    rmSync(directory, { recursive: true, force: true });
  } catch (error) {
    print(`Could not remove ${directory}: ${(error as Error).message}`);
  }
}

/** Callbacks that kill the running files and remove their temporary directories. */
const cleanups = new Set<() => void>();
// The files run in their own process groups, which Ctrl-C does not reach.
process.on("exit", () => cleanups.forEach((cleanup) => cleanup()));

/** Node.js caches the code that it has stripped of types here, which saves a second in each process that loads src/. */
const COMPILE_CACHE = mkdtempSync(path.join(tmpdir(), "test-cache-"));
process.on("exit", () => removeDirectory(COMPILE_CACHE));

/** Lets a process run only when no other wants the CPU. */
function runInBackground(pid: number): void {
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
export async function runFile(file: TestFile, options: FileOptions): Promise<FileResult> {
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
  const result: FileResult = { file, passed: 0, skipped: [], failures: [], isOutOfTime: false, hasCrashed: false, seconds: 0 };
  const startedMs = performance.now();
  const directory = mkdtempSync(path.join(tmpdir(), "test-"));
  // Some tests run a program as another user.
  chmodSync(directory, 0o755);
  const pattern = name === undefined ? [] : [`--test-name-pattern=${RegExp.escape(name)}`];
  const firstPort = 10_000 + slot * PORTS_PER_FILE;
  const program =
    file.members === undefined ? [file.source] : ["scripts/test-group.ts", ...file.members.map(({ source }) => source)];
  const reporters = (verbose ? [REPORTER, "spec"] : [REPORTER]).flatMap(toStdout);
  const preloads = [...(options.preloads ?? []), ...(file.members === undefined && usesNestJs(file.source) ? [DECORATORS] : [])];
  const child = spawn(process.execPath, [...preloads.map((url) => `--import=${url}`), ...reporters, ...pattern, ...program], {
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
      NODE_COMPILE_CACHE: COMPILE_CACHE,
      TMPDIR: directory,
      TEMP: directory,
      XDG_STATE_HOME: directory,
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
  let silence: NodeJS.Timeout | undefined;
  let isFinished = false;
  const capture = (text: string): string => (output = (output + text).slice(-OUTPUT_CHARACTERS_MAX));
  const fail = (what: string, error: string, { topLevel, source = file.source }: Partial<ReportedEvent> = {}): void => {
    const rerun = [commandOf(file.tier), source];
    if (topLevel !== undefined) rerun.push("--name", quote(topLevel));
    if (isMergeCheck) rerun.push("--merge-check");
    if (depth !== (isMergeCheck ? 1 : DEFAULT_DEPTH)) rerun.push("--depth", String(depth));
    if (seeds !== undefined) rerun.push("--seeds", seeds);
    result.failures.push({ what: `${source}: ${what}`, error, rerun: rerun.join(" ") });
    print(`\nFAILED ${source}: ${what}\n${error.trimEnd()}\n`);
  };
  const onSkipped = (event: ReportedEvent & { readonly kind: "skipped" }): void => {
    if (event.reason.includes("does not match pattern")) return;
    if (isMergeCheck) fail(event.name, `The merge check must run this test, but it was skipped: ${event.reason}`, event);
    else result.skipped.push(event.reason);
  };
  const onEvent = (event: ReportedEvent): void => {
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
    else if (line.endsWith("}")) onEvent(JSON.parse(line.slice(at + 1)) as ReportedEvent);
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
  const status = await new Promise<number | string | null>((resolve) =>
    child.on("close", (code, signal) => resolve(code ?? signal)),
  );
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
