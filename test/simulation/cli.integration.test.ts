import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { PROFILES } from "./profiles.ts";

const program = fileURLToPath(new URL("cli.ts", import.meta.url));

function run(...args: readonly string[]): { readonly status: number | null; readonly stdout: string; readonly stderr: string } {
  return spawnSync(process.execPath, [program, ...args], { encoding: "utf8", timeout: 60_000 });
}

test("--help prints the options and profiles, and runs nothing", () => {
  const { status, stdout, stderr } = run("--seeds", "1", "--help");
  assert.deepEqual([status, stderr], [0, ""]);
  assert.match(stdout, /^usage: npm run sim/);
  for (const name of Object.keys(PROFILES)) assert.match(stdout, new RegExp(`\\b${name}\\b`));
  assert.doesNotMatch(stdout, /seeds in/);
});

test("unknown options and invalid values are rejected before any seed runs", () => {
  for (const [args, message] of [
    [["--sedes", "5"], /'--sedes'/],
    [["5"], /'5'/],
    [["--seeds"], /--seeds/],
    [["--seeds", "many"], /^--seeds: it must be a whole number, not "many"/],
    [["--seed", ""], /^--seed: it must be a whole number/],
    [["--profile", "toString"], /^--profile: there is no profile "toString"/],
  ] as const) {
    const { status, stdout, stderr } = run(...args);
    assert.deepEqual([status, stdout], [2, ""], args.join(" "));
    assert.match(stderr, message);
  }
});

test("a single seed runs with its profile and is reported", () => {
  const { status, stdout } = run("--seed", "1", "--profile", "calm", "--trace");
  assert.equal(status, 0);
  assert.match(stdout, /n1 starts\n/);
  assert.match(stdout, /^1 seeds in /m);
});
