/**
 * A short soak test. The full one, bench/rpc/soak.ts, makes a million calls over 10,000 connections.
 * `--depth 50` runs it here.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { repoPath } from "../../test/support/paths.ts";
import { scaled } from "../../test/support/depth.ts";

test("memory is flat after many calls and connections", async () => {
  const size = [scaled(20_000), Math.min(scaled(500), 10_000)].map(String);
  const program = repoPath("bench/rpc/soak.ts");
  const { output, code } = await new Promise<{ output: string; code: unknown }>((resolve) => {
    execFile(process.execPath, ["--expose-gc", program, ...size], (error, stdout, stderr) =>
      resolve({ output: stdout + stderr, code: error?.code ?? 0 }),
    );
  });
  assert.equal(code, 0, output);
});
