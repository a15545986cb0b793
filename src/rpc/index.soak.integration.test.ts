/**
 * A short soak test. The full one, bench/rpc/soak.ts, makes a million calls over 10,000 connections.
 * RPC_SOAK=1 runs it here.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { compiledPath } from "../../test/support/paths.ts";

test("memory is flat after many calls and connections", async () => {
  const size = process.env["RPC_SOAK"] === "1" ? ["1000000", "10000"] : ["40000", "1000"];
  const program = compiledPath("bench/rpc/soak.ts");
  const { output, code } = await new Promise<{ output: string; code: unknown }>((resolve) => {
    execFile(process.execPath, ["--expose-gc", program, ...size], (error, stdout, stderr) =>
      resolve({ output: stdout + stderr, code: error?.code ?? 0 }),
    );
  });
  assert.equal(code, 0, output);
});
