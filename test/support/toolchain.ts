/**
 * Helpers for toolchain tests: creates directories where npm installs this package and the tools,
 * and runs programs in them.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { ROOT } from "./paths.ts";
import { temporaryDirectory } from "./temporary-directory.ts";

interface ExitResult {
  readonly status: number | null;
  readonly output: string;
}

export function run(
  directory: string,
  command: string,
  args: readonly string[],
  env: Readonly<Record<string, string>> = {},
): ExitResult {
  const { status, stdout, stderr, error } = spawnSync(command, args, {
    cwd: directory,
    env: { ...process.env, ...env },
    encoding: "utf8",
    timeout: 400_000,
  });
  return { status, output: `${stdout}${stderr}${error === undefined ? "" : String(error)}` };
}

/** Runs a program installed in the directory and asserts that it succeeds. */
export function runNode(directory: string, ...args: readonly string[]): string {
  const { status, output } = run(directory, process.execPath, args);
  assert.equal(status, 0, `node ${args.join(" ")}\n${output.slice(-4_000)}`);
  return output;
}

export function write(directory: string, files: Readonly<Record<string, string>>): void {
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(path.dirname(path.join(directory, name)), { recursive: true });
    writeFileSync(path.join(directory, name), text);
  }
}

const UNREACHABLE = /ENOTFOUND|EAI_AGAIN|ECONNREFUSED|ECONNRESET|ETIMEDOUT|ENETUNREACH|EHOSTUNREACH|ERR_SOCKET_TIMEOUT/;

/**
 * Creates a directory with the tools and this package as it would be published. Returns undefined
 * if the npm registry is unreachable.
 */
export function install(tools: readonly string[]): string | undefined {
  const directory = temporaryDirectory();
  write(directory, { "package.json": JSON.stringify({ name: "application", private: true }) });
  const packed = run(ROOT, "npm", ["pack", "--ignore-scripts", "--pack-destination", directory]);
  assert.equal(packed.status, 0, packed.output);
  const [tarball = ""] = readdirSync(directory).filter((name) => name.endsWith(".tgz"));
  const retryFlags = ["--fetch-retries=2", "--fetch-retry-mintimeout=1000", "--fetch-retry-maxtimeout=5000"];
  const { status, output } = run(directory, "npm", [
    ...["install", "--ignore-scripts", "--no-audit", "--no-fund", ...retryFlags, `./${tarball}`],
    ...tools,
  ]);
  if (status !== 0 && UNREACHABLE.test(output)) return undefined;
  assert.equal(status, 0, output);
  return directory;
}
