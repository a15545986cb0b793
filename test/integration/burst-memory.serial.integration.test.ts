/** Checks what a burst of calls leaves in the application's heap. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { Scenario } from "./burst-process.ts";

async function run(scenario: Scenario, ...flags: string[]): Promise<Record<string, number>> {
  const program = fileURLToPath(new URL("burst-process.ts", import.meta.url));
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [...flags, program, scenario]);
  assert.equal(stderr, "");
  return JSON.parse(stdout) as Record<string, number>;
}

test("a pending call keeps neither its arguments nor its command alive", async (t) => {
  const { job, session } = await run("pending", "--expose-gc");
  t.diagnostic(`bytes per pending call: ${job} for a job, ${session} for a session`);
  assert.ok(job! < 900, `${job} bytes per job`);
  assert.ok(session! < 2_600, `${session} bytes per session`);
});

for (const thread of ["worker", "inline"] as const)
  test(`nothing prompts a collection of a small application's heap, with serve() and a node on the thread "${thread}"`, async () => {
    assert.deepEqual(await run(thread, "--max-old-space-size=128"), { hugeBuffers: 0, inspectors: 0 });
  });
