// Installs dependencies and builds the package when necessary.
import { spawn, type SpawnOptions } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, readdirSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";

export const root: string = path.dirname(import.meta.dirname);

const say = (text: string): boolean => process.stderr.write(`${text}\n`);

type LockedPackages = Readonly<Record<string, { readonly version: string; readonly optional?: boolean }>>;

function readLockfile(file: string): LockedPackages | undefined {
  try {
    return (JSON.parse(readFileSync(file, "utf8")) as { readonly packages?: LockedPackages }).packages;
  } catch {
    return undefined;
  }
}

/**
 * Returns whether npm's record of installed packages matches package-lock.json. Optional packages
 * for other platforms may be missing, but must not have a different version.
 */
function isInstalled(directory: string): boolean {
  const wanted = readLockfile(path.join(directory, "package-lock.json"));
  const present = readLockfile(path.join(directory, "node_modules/.package-lock.json"));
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
async function step(label: string, work: () => Promise<string | undefined>): Promise<boolean> {
  const started = performance.now();
  const seconds = () => (performance.now() - started) / 1000;
  const redraw = (text: string) => process.stderr.write(`\r\u001B[K${text}`);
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
function runCommand(command: string, args: readonly string[], cwd = root): Promise<string | undefined> {
  const child = spawn(command, args, { cwd, stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (bytes) => (output += bytes));
  return new Promise((resolve) => {
    child.on("error", (error) => resolve(`${error}\n`));
    child.on("close", (status) => resolve(status === 0 ? undefined : output));
  });
}

export async function install(directory: string = root): Promise<void> {
  if (isInstalled(directory)) return;
  const npm = process.env["npm_execpath"];
  // On Windows, npm is a batch file.
  const npmOnPath = process.platform === "win32" ? ["cmd.exe", "/d", "/c", "npm"] : ["npm"];
  const [command, ...args] = npm === undefined ? npmOnPath : [process.execPath, npm];
  // After Ctrl-C, npm takes seconds to roll back. Wait for it, or the next command could start
  // installing while the old npm is still removing files.
  const keepWaiting = () => {};
  process.on("SIGINT", keepWaiting);
  const isDone = await step("Installing dependencies", () =>
    runCommand(
      command!,
      [...args, "ci", "--include=dev", "--dry-run=false", "--ignore-scripts", "--no-audit", "--no-fund"],
      directory,
    ),
  );
  process.off("SIGINT", keepWaiting);
  if (!isDone) {
    say("npm ci did not finish. Check that npm can reach its registry, and try again.");
    process.exit(1);
  }
}

export function* filesUnder(directory: string): Generator<string> {
  if (!existsSync(directory)) return;
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const full = path.join(directory, entry.name);
    if (entry.isDirectory()) yield* filesUnder(full);
    else yield full;
  }
}

const STAMP_FILE = path.join(root, "node_modules/.cache/d-engine-build-stamp");

/** Returns a hash that changes whenever one of the files does. */
function stampOf(files: readonly string[]): string {
  const hash = createHash("sha256");
  for (const file of files) {
    const { size, mtimeMs } = statSync(file, { throwIfNoEntry: false }) ?? {};
    hash.update(`${file} ${size} ${mtimeMs}\n`);
  }
  return hash.digest("hex");
}

const isGenerated = (file: string): boolean => /\.generated\.ts$|dashboard-assets\.cjs$/.test(file);

function inputStamp(): string {
  const files = ["src", "scripts"].flatMap((name) => [...filesUnder(path.join(root, name))]);
  const settings = ["package.json", "package-lock.json", "rolldown.config.ts"].map((name) => path.join(root, name));
  return stampOf([...files.filter((file) => !file.endsWith(".test.ts") && !isGenerated(file)), ...settings]);
}

const outputStamp = (): string =>
  stampOf([...filesUnder(path.join(root, "dist")), ...filesUnder(path.join(root, "src")).filter(isGenerated)]);

/** Resolves to the script's output on failure. */
export const runScript = (name: string, ...args: readonly string[]): Promise<string | undefined> =>
  runCommand(process.execPath, [`scripts/${name}.ts`, ...args]);

/** Generates the codecs and bundles the package into dist/, unless nothing has changed. Errors go to stderr. */
export async function build(): Promise<boolean> {
  // Taken first, so that a file that is saved during the build causes another.
  const inputs = inputStamp();
  if (existsSync(STAMP_FILE) && readFileSync(STAMP_FILE, "utf8") === inputs + outputStamp()) return true;
  const isBuilt = await step(
    "Building",
    async () => (await runScript("schema")) ?? (await runScript("codecs")) ?? runScript("bundle"),
  );
  mkdirSync(path.dirname(STAMP_FILE), { recursive: true });
  writeFileSync(STAMP_FILE, isBuilt ? inputs + outputStamp() : "");
  return isBuilt;
}

/** npm forwards SIGTERM only to the script's shell, and Debian's shell exits without forwarding it. */
export function onNpmExit(stop: () => void): void {
  if (process.env["npm_lifecycle_event"] === undefined) return;
  const parent = process.ppid;
  const timer = setInterval(() => {
    if (process.ppid === parent) return;
    clearInterval(timer);
    stop();
  }, 200).unref();
}

/** Runs a program attached to this terminal, forwarding termination signals. Resolves to its exit status. */
export function runNode(file: string, args: readonly string[], options: SpawnOptions = {}): Promise<number> {
  const child = spawn(process.execPath, [file, ...args], { cwd: root, stdio: "inherit", ...options });
  // A terminal sends SIGINT to the whole process group, so forwarding it would deliver it twice.
  process.on("SIGINT", () => process.stdin.isTTY || child.kill("SIGINT"));
  for (const signal of ["SIGTERM", "SIGHUP"] as const) process.on(signal, () => child.kill(signal));
  onNpmExit(() => child.kill("SIGTERM"));
  return new Promise((resolve) => {
    child.on("error", (error) => {
      say(String(error));
      resolve(1);
    });
    child.on("exit", (code, signal) => resolve(code ?? (signal === null ? 1 : 130)));
  });
}
