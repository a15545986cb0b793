/**
 * Tests that hostile clients can crash neither the server nor its application.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { buildEdited } from "../simulation/mutants/mutant-bundle.ts";
import { repoPath } from "../support/paths.ts";
import { firstSeed, scaled } from "../support/depth.ts";

const rounds = scaled(8);

/** Runs the application under attack. If it fails, its output ends with the seed and the error. */
async function runUnderAttack(program: string): Promise<{ readonly code: number | null; readonly output: string }> {
  const child = spawn(process.execPath, [program, String(firstSeed()), String(rounds)], { stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (bytes: Buffer) => (output += String(bytes)));
  const code = await new Promise<number | null>((resolve) => child.once("close", resolve));
  return { code, output };
}

/** @guarantee hostile-input */
test("no client crashes the serving application or leaks a watch", { timeout: 300_000 }, async () => {
  const { code, output } = await runUnderAttack(repoPath("src/server/test/attacked-application.ts"));
  assert.equal(code, 0, output);
});

for (const { name, file, find, replace, error } of [
  {
    name: "a rejection without a handler",
    file: "server/services/lease.ts",
    find: "renewal.catch(() => {});",
    replace: "",
    error: /too many requests|server stopped/,
  },
  {
    name: "a watch that outlives its call",
    file: "features/locks/server/call-watches.ts",
    find: "if (this.#abortReason !== undefined) return Promise.reject(this.#abortReason);",
    replace: "",
    error: /watches are left/,
  },
]) {
  test(`hostile clients detect the mutant: ${name}`, { timeout: 300_000 }, async () => {
    const { file: program, close } = await buildEdited([{ file, find, replace }], "src/server/test/attacked-application.ts");
    try {
      const { code, output } = await runUnderAttack(program);
      assert.notEqual(code, 0, "the clients must detect the mutant");
      assert.match(output, error);
    } finally {
      await close();
    }
  });
}
