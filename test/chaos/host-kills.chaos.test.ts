/**
 * Kills the process that runs the node of a shared data directory, again and again, and the mutants that the checks must detect.
 */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { copyPackage } from "../support/edited-package.ts";
import { disconnectPausedHolder, killHosts } from "../support/sharing.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

/**
 * @guarantee shared-directories
 *
 * Processes that share a data directory survive its host.
 *
 * - An attached engine has the guarantees above. When the host stops or dies, a pending write is applied exactly
 *   once, watches resume, and locks are kept if the takeover finishes within their TTL. For up to two minutes, a
 *   takeover does not count toward a default timeout.
 * - A process's locks are released before their TTL only if it gives them up, or if the operating system
 *   confirms that it has exited.
 * - Only the data's owner and root can attach, and only with the same identity and security options. What root
 *   creates belongs to that owner.
 * - A takeover keeps the quota as far as the memory allows
 *   (docs/processes.md#processes-with-different-amounts-of-memory). A process that cannot hold the data
 *   does not take over.
 * - The processes of one project find the same default directory.
 * - An attached engine is not ready while its host is suspended, and fails rather than continue on other data.
 * - A build step runs no tasks or jobs and contacts no cluster.
 *
 * Exceptions:
 *
 * - A result that is not cached does not survive the loss of its response: one of more than 4 MiB without its
 *   large values, or one whose values have left the history. The write is still applied exactly once.
 * - If the cluster's session table is full, a write that is in flight during a takeover rejects with
 *   `mayHaveApplied`.
 * - A rollback of the files within the same directory goes unnoticed if the engine had heard of none of the lost
 *   revisions. It asks once a second.
 * - Each death revokes an unrelated lease with probability 2^-39 per lease.
 */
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
  /** @guarantee shared-directories */
  test(`the sharing checks detect the mutant: ${name}`, { timeout: 900_000 }, async (t) => {
    const mutant = temporaryDirectory();
    copyPackage(mutant, [edit]);
    const program = pathToFileURL(`${mutant}/test/support/sharing-process.ts`);
    await assert.rejects(check(t, temporaryDirectory(), { program }), violation);
  });
}
