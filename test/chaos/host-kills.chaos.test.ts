/**
 * Kills the process that runs the node of a shared data directory, again and again, and the mutants that the checks must detect.
 */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { copyPackage } from "../support/edited-package.ts";
import { disconnectPausedHolder, killHosts } from "../support/sharing.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test("the survivors of 100 kills of the host lose no call, watch event or lock", { timeout: 900_000 }, (t) =>
  killHosts(t, temporaryDirectory(), 100),
);

/** A kill hits a call in flight only by chance, but the check ends at the first violation. */
const killUnderLoad = (t: TestContext, dataDir: string, build: { readonly program: URL }): Promise<void> =>
  killHosts(t, dataDir, 100, build);

for (const [name, check, violation, edit] of [
  [
    "a write is applied again after a takeover",
    killUnderLoad,
    /an increment of \d+ returned|the watch reported/,
    ["return outcomes[at] === 0 ? 0 : 1;", "return 0;"],
  ],
  [
    "a watch resumes at the current revision",
    killUnderLoad,
    /the watch reported \d+ after/,
    ["fromRevision: this.#nextRevision,", "fromRevision: undefined,"],
  ],
  [
    "a closed connection counts as proof that a process has exited",
    disconnectPausedHolder,
    /of a live process was released/,
    [
      "let state = checkProcess(record);",
      'let state = this.#isFirstSweep && pid !== process.pid ? "exited" : checkProcess(record);',
    ],
  ],
] as const) {
  test(`the sharing checks detect the mutant: ${name}`, { timeout: 900_000 }, async (t) => {
    const mutant = temporaryDirectory();
    copyPackage(mutant, [edit]);
    const program = pathToFileURL(`${mutant}/test/support/sharing-process.ts`);
    await assert.rejects(check(t, temporaryDirectory(), { program }), violation);
  });
}
