/** Checks what replicas that run discovery-process.ts have printed. */
import assert from "node:assert/strict";
import type { CliProcess } from "../../src/cli/test/processes.ts";

export interface ReplicaProcess {
  readonly program: CliProcess;
}

export const linesOf = (replicas: readonly ReplicaProcess[], kind: string): readonly string[] =>
  replicas.flatMap(({ program }) => [...program.stdout.matchAll(new RegExp(`^${kind} (.*)\n`, "gm"))].map(([, line]) => line!));

/** Resolves to the cluster's ID once each replica has found the `expected` writes, and has written and locked itself. */
export async function expectServing(replicas: readonly ReplicaProcess[], expected: readonly string[]): Promise<string> {
  for (const replica of replicas) {
    for (const pattern of [/^ready .*\n/m, /^put /m, /^token /m]) await replica.program.waitForOutput(pattern);
    const found = new Set(linesOf([replica], "found"));
    assert.deepEqual(
      expected.filter((write) => !found.has(write)),
      [],
      "acknowledged writes were lost",
    );
  }
  const clusters = new Set(linesOf(replicas, "ready").map((line) => line.split(" ")[0]!));
  assert.equal(clusters.size, 1);
  return [...clusters][0]!;
}

export async function stop(replicas: readonly ReplicaProcess[]): Promise<void> {
  for (const { program } of replicas) program.child.kill("SIGTERM");
  for (const { program } of replicas) {
    assert.equal(await program.exited, 0, program.stderr);
    assert.doesNotMatch(program.stderr, /failed to leave|failed to seal|without a sealed backup/);
  }
}
