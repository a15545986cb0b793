// Installs the dependencies and compiles the sources, if that is necessary.
import { spawn, spawnSync } from "node:child_process";
import { existsSync, readFileSync, readdirSync, rmSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { bundle } from "./bundle.mjs";

export const root = path.dirname(path.dirname(fileURLToPath(import.meta.url)));

/** The directories of each project: its sources, and its compiled output. */
const outputs = [
  { sources: "src", output: "dist" },
  { sources: "examples", output: "examples/dist" },
  { sources: "bench", output: "bench/dist" },
];

const say = (text) => process.stderr.write(`${text}\n`);

function readJson(file) {
  try {
    return JSON.parse(readFileSync(file, "utf8"));
  } catch {
    return undefined;
  }
}

/**
 * Returns true if everything in package-lock.json is installed. npm keeps its own list of what it
 * has installed. Packages for other platforms are optional, so they may be missing, but must not
 * have another version.
 */
function isInstalled() {
  const wanted = readJson(path.join(root, "package-lock.json"))?.packages;
  const present = readJson(path.join(root, "node_modules/.package-lock.json"))?.packages;
  if (wanted === undefined || present === undefined) return false;
  for (const [place, { version, optional }] of Object.entries(wanted)) {
    if (place === "") continue;
    if (present[place] === undefined ? !optional : present[place].version !== version) return false;
  }
  return Object.keys(present).every((place) => wanted[place] !== undefined);
}

export function install() {
  if (isInstalled()) return;
  say("installing the development dependencies of package-lock.json (npm ci --ignore-scripts)");
  const npm = process.env.npm_execpath;
  const [command, args] = npm === undefined ? ["npm", []] : [process.execPath, [npm]];
  // After Ctrl-C, npm takes seconds to remove what it has installed. This process must wait for that.
  // Otherwise the next command would install while the old npm still removes files.
  const keepWaiting = () => {};
  process.on("SIGINT", keepWaiting);
  const { status } = spawnSync(command, [...args, "ci", "--ignore-scripts", "--no-audit", "--no-fund"], {
    cwd: root,
    stdio: ["ignore", "ignore", "inherit"],
    shell: npm === undefined && process.platform === "win32",
  });
  process.off("SIGINT", keepWaiting);
  if (status !== 0) {
    say("npm ci has not finished. Try again. If there is no network, put npm's cache in place first.");
    process.exit(1);
  }
}

function* filesUnder(directory) {
  if (!existsSync(directory)) return;
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const full = path.join(directory, entry.name);
    if (entry.isDirectory()) yield* filesUnder(full);
    else yield full;
  }
}

/**
 * Removes the output of sources that were deleted, so that no old test runs and no old module is
 * found. If output is missing, the compiler's record of its work is removed, too. Otherwise the
 * compiler would not write the output again.
 */
function removeStale() {
  for (const { sources, output } of outputs) {
    const isMissing = [...filesUnder(path.join(root, sources))].some((file) => {
      const relative = path.relative(path.join(root, sources), file);
      if (!file.endsWith(".ts") || file.endsWith(".d.ts") || relative.startsWith("dist")) return false;
      return !existsSync(path.join(root, output, `${relative.slice(0, -3)}.js`));
    });
    if (isMissing) {
      for (const file of filesUnder(path.join(root, output))) if (file.endsWith(".tsbuildinfo")) rmSync(file, { force: true });
    }
    for (const file of filesUnder(path.join(root, output))) {
      const relative = path.relative(path.join(root, output), file);
      // The build writes these files, and a server keeps its cache there.
      if (relative.startsWith(`serve${path.sep}`)) continue;
      const [, stem, kind] = /^(.*?)(?:\.d)?\.([cm]?)[jt]s(?:\.map)?$/.exec(relative) ?? [];
      if (stem !== undefined && !existsSync(path.join(root, sources, `${stem}.${kind}ts`))) rmSync(file, { force: true });
    }
  }
}

/** The projects that are compiled. */
const projects = ["tsconfig.json", "examples/tsconfig.json", "bench/tsconfig.json"];

/** Compiles and bundles. Returns a text with what is wrong, or undefined. */
export function compile() {
  const { status, stdout, stderr, error } = spawnSync(
    process.execPath,
    [path.join(root, "node_modules/typescript/bin/tsc"), "-b", ...projects],
    {
      cwd: root,
      encoding: "utf8",
      maxBuffer: 64 << 20,
    },
  );
  return status === 0 ? bundle(root) : `${stdout}${stderr}${error ?? ""}`;
}

/** Returns true if everything has compiled. The compiler's messages go to standard error. */
export function build() {
  removeStale();
  const started = performance.now();
  const problem = compile();
  if (problem !== undefined) process.stderr.write(problem);
  say(`${problem === undefined ? "compiled" : "does not compile"} (${((performance.now() - started) / 1000).toFixed(1)} s)`);
  return problem === undefined;
}

/** These tests run processes, but have no tight time limits. So they need not run alone. */
const PATIENT = [
  "cli/commands/certs",
  "cli/commands/recover",
  "cli/commands/serve.process",
  "cli/config/",
  "client/certificates/",
  "end-to-end/bundlers",
  "end-to-end/chaos/chaos",
  "end-to-end/cluster",
  "end-to-end/toolchains",
  "end-to-end/upgrade",
].map((start) => path.join(root, "dist", start));

/**
 * Returns the compiled tests in three groups. Most tests with real processes measure times, so
 * nothing may take the processors from them. Simulations run in virtual time, so it does not matter
 * how slowly they run.
 */
export function testFiles(filters) {
  const files = [...filesUnder(path.join(root, "dist"))]
    .filter((file) => file.endsWith(".test.js"))
    .filter((file) => filters.length === 0 || filters.some((filter) => file.includes(filter)))
    .toSorted((a, b) => (a < b ? -1 : 1));
  const groups = { ordinary: [], process: [], simulated: [] };
  for (const file of files) {
    const isSimulated = path.basename(file).startsWith("simulation.");
    const runsAlone = file.endsWith(".process.test.js") && !PATIENT.some((start) => file.startsWith(start));
    groups[runsAlone ? "process" : isSimulated ? "simulated" : "ordinary"].push(file);
  }
  return groups;
}

/** npm passes SIGTERM only to the shell of a script. Debian's shell then ends, and passes nothing on. */
function onParentGone(stop) {
  const parent = process.ppid;
  const timer = setInterval(() => {
    if (process.ppid === parent) return;
    clearInterval(timer);
    stop();
  }, 200).unref();
}

/**
 * Runs a program in this terminal. Passes on the signals that ask it to stop. Resolves with its
 * exit code.
 */
export function runNode(file, args) {
  const child = spawn(process.execPath, [file, ...args], { cwd: root, stdio: "inherit" });
  // A terminal sends SIGINT to every process of the group. If it were passed on, the program would
  // get it twice.
  process.on("SIGINT", () => process.stdin.isTTY || child.kill("SIGINT"));
  for (const signal of ["SIGTERM", "SIGHUP"]) process.on(signal, () => child.kill(signal));
  if (process.env.npm_lifecycle_event !== undefined) onParentGone(() => child.kill("SIGTERM"));
  return new Promise((resolve) => {
    child.on("error", (error) => {
      say(String(error));
      resolve(1);
    });
    child.on("exit", (code, signal) => resolve(code ?? (signal === null ? 1 : 130)));
  });
}
