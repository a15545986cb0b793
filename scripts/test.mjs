// Runs the compiled tests, and counts them. The last line on standard output is "N passed, N
// failed".
import { fork } from "node:child_process";
import { once } from "node:events";
import { constants, setPriority } from "node:os";
import { run } from "node:test";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { root, testFiles } from "./prepare.mjs";

const FILE_MINUTES_MAX = 10;
/** Simulations get only the processor time that the other tests leave. */
const SIMULATION_MINUTES_MAX = 25;
const THIS_FILE = fileURLToPath(import.meta.url);

const noTotals = () => ({ passed: 0, failed: 0, skipped: 0, failures: [] });

/** Returns the text of the test's own error, without the error that the runner wraps around it. */
function describe(error) {
  const inner = error?.code === "ERR_TEST_FAILURE" && error.cause !== undefined ? error.cause : error;
  return String(inner?.stack ?? inner);
}

/**
 * Runs test files with node:test. Prints each failure at once, and a line for each file at its end.
 */
async function runFiles(files, concurrency, totals, minutesMax = FILE_MINUTES_MAX) {
  if (files.length === 0) return;
  const perFile = new Map();
  const of = (file) => {
    let counts = perFile.get(file);
    if (counts === undefined) perFile.set(file, (counts = { passed: 0, failed: 0, skipped: 0, ms: 0, last: performance.now() }));
    return counts;
  };
  const name = (file) => path.relative(path.join(root, "dist"), file ?? "").replace(/\.test\.js$/, "");
  const stream = run({ files, concurrency, timeout: minutesMax * 60_000 });
  const onResult = (data, outcome) => {
    const isFile = files.includes(path.resolve(root, data.name));
    const isSuite = data.details?.type === "suite";
    const file = isFile ? path.resolve(root, data.name) : data.file;
    const counts = of(file);
    if (data.nesting === 0 && !isFile) counts.ms += data.details?.duration_ms ?? 0;
    if (outcome === "failed") {
      // If a test fails, the tests and the file around it fail, too. Only the inner failure is
      // printed.
      if (data.details?.error?.failureType === "subtestsFailed" || (isFile && counts.failed > 0)) return;
      process.stdout.write(
        `\nFAILED ${name(file)}: ${isFile ? "(the file itself)" : data.name}\n${describe(data.details?.error)}\n\n`,
      );
      totals.failures.push(`${name(file)}: ${isFile ? "(the file itself)" : data.name}`);
    } else if (isFile || isSuite) return;
    if (outcome === "passed" && (data.skip !== undefined || data.todo !== undefined)) {
      counts.skipped += 1;
      totals.skipped += 1;
      if (typeof data.skip === "string") process.stdout.write(`skipped ${name(file)}: ${data.name}: ${data.skip}\n`);
      return;
    }
    counts[outcome] += 1;
    totals[outcome] += 1;
  };
  let current;
  const finish = () => {
    if (current === undefined) return;
    const { passed, failed, skipped, ms } = of(current);
    const skips = skipped === 0 ? "" : `, ${skipped} skipped`;
    process.stdout.write(
      `${failed === 0 ? "ok  " : "FAIL"} ${name(current)}: ${passed} passed${failed === 0 ? "" : `, ${failed} failed`}${skips} (${(ms / 1000).toFixed(1)} s)\n`,
    );
  };
  for await (const { type, data } of stream) {
    if (type === "test:stderr" || type === "test:stdout") {
      process.stderr.write(data.message);
      continue;
    }
    if (type === "test:diagnostic" && data.file !== undefined) process.stdout.write(`${name(data.file)}: ${data.message}\n`);
    if (type !== "test:pass" && type !== "test:fail") continue;
    const file = files.includes(path.resolve(root, data.name)) ? path.resolve(root, data.name) : data.file;
    if (file !== current) {
      finish();
      current = file;
    }
    onResult(data, type === "test:pass" ? "passed" : "failed");
  }
  finish();
}

/**
 * Runs files in a process with the lowest priority. Most other tests wait for timers and sockets
 * half of their time, and these files use that time.
 */
async function runInBackground(files, totals) {
  if (files.length === 0) return;
  let theirs = { ...noTotals(), failed: 1, failures: ["the simulations ended without a count"] };
  // Each planted bug is a new program for V8. Without inlining, the simulations take a fifth less processor time.
  const child = fork(THIS_FILE, files, { execArgv: [...process.execArgv, "--no-turbo-inlining"] }).on(
    "message",
    (message) => (theirs = message),
  );
  await once(child, "close");
  for (const outcome of ["passed", "failed", "skipped"]) totals[outcome] += theirs[outcome];
  totals.failures.push(...theirs.failures);
}

export async function test(filters, { concurrency }) {
  // Another test runner may have set this. With it, node:test would do nothing.
  delete process.env.NODE_TEST_CONTEXT;
  const files = testFiles(filters);
  const totals = noTotals();
  process.stdout.write(`Node ${process.version}, ${Object.values(files).flat().length} test files\n`);
  const simulating = runInBackground(files.simulated, totals);
  await runFiles(files.ordinary, concurrency, totals);
  await runFiles(files.process, 1, totals);
  await simulating;
  if (totals.passed + totals.failed === 0) {
    process.stdout.write("no test was found\n");
    totals.failed += 1;
  }
  if (totals.failures.length > 0)
    process.stdout.write(`\nfailed:\n${totals.failures.map((failure) => `  ${String(failure)}\n`).join("")}`);
  if (totals.skipped > 0) process.stdout.write(`${totals.skipped} skipped\n`);
  process.stdout.write(`${totals.passed} passed, ${totals.failed} failed\n`);
  return totals.failed === 0 ? 0 : 1;
}

// This is the process of runInBackground().
if (process.argv[1] === THIS_FILE) {
  setPriority(constants.priority.PRIORITY_LOW);
  const totals = noTotals();
  await runFiles(process.argv.slice(2), 1, totals, SIMULATION_MINUTES_MAX);
  process.send(totals);
}
