// Installs dependencies and compiles the sources when necessary.
import { spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";

export const root = path.dirname(path.dirname(fileURLToPath(import.meta.url)));

/** The compiler mirrors these directories into build/. */
export const SOURCE_DIRECTORIES = ["src", "test", "bench", "examples"];

const say = (text) => process.stderr.write(`${text}\n`);

function readJson(file) {
  try {
    return JSON.parse(readFileSync(file, "utf8"));
  } catch {
    return undefined;
  }
}

/**
 * Returns whether npm's record of installed packages matches package-lock.json. Optional packages
 * for other platforms may be missing, but must not have a different version.
 */
function isInstalled(directory) {
  const wanted = readJson(path.join(directory, "package-lock.json"))?.packages;
  const present = readJson(path.join(directory, "node_modules/.package-lock.json"))?.packages;
  if (wanted === undefined || present === undefined) return false;
  for (const [place, { version, optional }] of Object.entries(wanted)) {
    if (place === "") continue;
    if (present[place] === undefined ? !optional : present[place].version !== version) return false;
  }
  return Object.keys(present).every((place) => wanted[place] !== undefined);
}

/**
 * Runs one preparation step, showing its elapsed time on stderr. `work` resolves to an error
 * message, or undefined on success.
 */
async function step(label, work) {
  const started = performance.now();
  const seconds = () => (performance.now() - started) / 1000;
  const redraw = (text) => process.stderr.write(`\r\u001B[K${text}`);
  const { isTTY } = process.stderr;
  if (isTTY) redraw(`${label}...`);
  else say(`${label}...`);
  const ticker = isTTY ? setInterval(() => redraw(`${label}... ${seconds().toFixed(0)} s`), 1_000) : undefined;
  const problem = await work();
  clearInterval(ticker);
  if (isTTY) redraw("");
  if (problem !== undefined) process.stderr.write(problem);
  say(`${label}: ${problem === undefined ? "done" : "failed"} (${seconds().toFixed(1)} s)`);
  return problem === undefined;
}

/** Runs a command in the repository root. Resolves to its output on failure and to undefined on success. */
function runCommand(command, args, options = {}) {
  const child = spawn(command, args, { cwd: root, stdio: ["ignore", "pipe", "pipe"], ...options });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (bytes) => (output += bytes));
  return new Promise((resolve) => {
    child.on("error", (error) => resolve(`${error}\n`));
    child.on("close", (status) => resolve(status === 0 ? undefined : output));
  });
}

export async function install(directory = root) {
  if (isInstalled(directory)) return;
  const npm = process.env.npm_execpath;
  // On Windows, npm is a batch file.
  const npmOnPath = process.platform === "win32" ? ["cmd.exe", "/d", "/c", "npm"] : ["npm"];
  const [command, ...args] = npm === undefined ? npmOnPath : [process.execPath, npm];
  // After Ctrl-C, npm takes seconds to roll back. Wait for it, or the next command could start
  // installing while the old npm is still removing files.
  const keepWaiting = () => {};
  process.on("SIGINT", keepWaiting);
  const isDone = await step("Installing dependencies", () =>
    runCommand(command, [...args, "ci", "--include=dev", "--dry-run=false", "--ignore-scripts", "--no-audit", "--no-fund"], {
      cwd: directory,
    }),
  );
  process.off("SIGINT", keepWaiting);
  if (!isDone) {
    say("npm ci did not finish. Check that npm can reach its registry, and try again.");
    process.exit(1);
  }
}

export function* filesUnder(directory) {
  if (!existsSync(directory)) return;
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const full = path.join(directory, entry.name);
    if (entry.isDirectory()) yield* filesUnder(full);
    else yield full;
  }
}

/**
 * Removes the output of deleted sources, so that stale tests and modules are not picked up. If any
 * output is missing, also removes the build info to force the compiler to emit it again.
 */
function removeStale({ endedMs = Infinity }) {
  const outputOf = (source) => path.join(root, "build", path.relative(root, source).replace(/tsx?$/, "js"));
  // A source that was created after the last build has no output yet, and needs no full build.
  const hasLostOutput = (file) => !existsSync(outputOf(file)) && statSync(file).birthtimeMs <= endedMs;
  if (sourceFiles().some((file) => /\.c?tsx?$/.test(file) && hasLostOutput(file))) removeBuildInfo();
  for (const file of filesUnder(path.join(root, "build"))) {
    const [, stem, kind] = /^(.*?)(?:\.d)?\.(c?)[jt]s(?:\.map)?$/.exec(path.relative(path.join(root, "build"), file)) ?? [];
    if (stem !== undefined && ![`${kind}ts`, "tsx"].some((extension) => existsSync(path.join(root, `${stem}.${extension}`))))
      rmSync(file, { force: true });
  }
}

function removeBuildInfo() {
  for (const file of filesUnder(path.join(root, "build"))) if (file.endsWith(".tsbuildinfo")) rmSync(file, { force: true });
}

const sourceFiles = () => SOURCE_DIRECTORIES.flatMap((name) => [...filesUnder(path.join(root, name))]);

const STAMP_FILE = path.join(root, "node_modules/.cache/d-engine-build-stamp");

/** Returns a hash that changes whenever an input or an output of the build does. */
function buildStamp() {
  const hash = createHash("sha256");
  const files = [...SOURCE_DIRECTORIES, "scripts", "build", "dist"].flatMap((name) => [...filesUnder(path.join(root, name))]);
  const settings = ["package.json", "package-lock.json", "rolldown.config.mjs", "tsconfig.base.json"];
  for (const file of [...files, ...settings.map((name) => path.join(root, name))]) {
    // The campaign rewrites its record between batches, and a rebuild would delete dist/ under the running tests.
    if (path.basename(file) === "evidence.json") continue;
    const { size, mtimeMs } = statSync(file, { throwIfNoEntry: false }) ?? {};
    hash.update(`${file} ${size} ${mtimeMs}\n`);
  }
  return hash.digest("hex");
}

/**
 * tsc skips sources older than its last build, which misses a file that was saved during that build
 * or moved into place afterwards.
 */
function hasBackdatedSource({ startedMs, endedMs }) {
  return sourceFiles().some((file) => {
    const { ctimeMs, mtimeMs } = statSync(file);
    return ctimeMs > startedMs && mtimeMs <= endedMs;
  });
}

const generate = (script) => runCommand(process.execPath, [`scripts/${script}.mjs`]);
const generateCodecs = () => step("Generating codecs", async () => (await generate("schema")) ?? generate("codecs"));
const tsc = (...args) => runCommand(process.execPath, [path.join(root, "node_modules/typescript/bin/tsc"), ...args]);
const bundle = () => step("Bundling", () => runCommand(process.execPath, ["scripts/bundle.mjs"]));

/**
 * Creates dist/ from only the sources that ship, and checks their types, unless the last build is current. Returns whether
 * that succeeded. See docs/decisions/189-keep-the-install-small.md.
 */
export async function buildPackage() {
  if (readJson(STAMP_FILE)?.stamp === buildStamp()) return true;
  const { ENTRY_POINTS } = await import("../rolldown.config.mjs");
  const project = path.join(root, "build/tsconfig.package.json");
  const config = {
    // This project has the options for JSX.
    extends: "../src/dashboard/ui/tsconfig.json",
    compilerOptions: { composite: false, incremental: false, tsBuildInfoFile: null, sourceMap: false },
    files: Object.values(ENTRY_POINTS).flatMap((group) => Object.values(group).map((source) => `../${source}`)),
    include: [],
  };
  // The next full build must not mistake this output for its own.
  removeBuildInfo();
  mkdirSync(path.dirname(project), { recursive: true });
  writeFileSync(project, JSON.stringify(config));
  return (await generateCodecs()) && (await step("Compiling the package", () => tsc("-p", project))) && (await bundle());
}

/**
 * Compiles and bundles, unless nothing has changed. Returns whether the build succeeded. Errors go
 * to stderr. `instrument` may change the compiler's output before it is bundled.
 */
export async function build(instrument) {
  const last = readJson(STAMP_FILE) ?? {};
  if (hasBackdatedSource(last)) removeBuildInfo();
  else if (instrument === undefined && last.stamp === buildStamp()) return true;
  // They precede the start, or their output would count as a source that was saved during the build.
  const isGenerated = await generateCodecs();
  const startedMs = Date.now();
  removeStale(last);
  // Whatever imports the package by name is compiled last, against the declarations that ship.
  const isBuilt =
    isGenerated &&
    (await step("Compiling", () => tsc("-b", "src", "src/dashboard/ui"))) &&
    (instrument === undefined || (await step("Instrumenting", instrument))) &&
    (await bundle()) &&
    (await step("Compiling tests and examples", () => tsc("-p", "test")));
  mkdirSync(path.dirname(STAMP_FILE), { recursive: true });
  writeFileSync(STAMP_FILE, JSON.stringify({ stamp: isBuilt ? buildStamp() : undefined, startedMs, endedMs: Date.now() }));
  return isBuilt;
}

/** npm forwards SIGTERM only to the script's shell, and Debian's shell exits without forwarding it. */
export function onNpmExit(stop) {
  if (process.env.npm_lifecycle_event === undefined) return;
  const parent = process.ppid;
  const timer = setInterval(() => {
    if (process.ppid === parent) return;
    clearInterval(timer);
    stop();
  }, 200).unref();
}

/** Runs a program attached to this terminal, forwarding termination signals. Resolves to its exit status. */
export function runNode(file, args, { node = process.execPath, ...options } = {}) {
  const child = spawn(node, [file, ...args], { cwd: root, stdio: "inherit", ...options });
  // A terminal sends SIGINT to the whole process group, so forwarding it would deliver it twice.
  process.on("SIGINT", () => process.stdin.isTTY || child.kill("SIGINT"));
  for (const signal of ["SIGTERM", "SIGHUP"]) process.on(signal, () => child.kill(signal));
  onNpmExit(() => child.kill("SIGTERM"));
  return new Promise((resolve) => {
    child.on("error", (error) => {
      say(String(error));
      resolve(1);
    });
    child.on("exit", (code, signal) => resolve(code ?? (signal === null ? 1 : 130)));
  });
}
