/** Forces the release of a lock at every phase of its keep-alives, with the shipped code and with mutants. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { simulate } from "../test/forced-release.ts";
import { unlessShort } from "../../../../test/support/depth.ts";

const MUTANTS: Readonly<Record<string, Edit>> = {
  "a forced release revokes the lease": {
    file: "client/internal-calls.ts",
    find: "batch.drainLease(lease, key, createRevision)",
    replace: "batch.revokeLease(lease)",
  },
  "a drained lease expires early": {
    file: "core/kv/state/lease-table.ts",
    find: "this.#kinds[slot] = LEASE_DRAINING;",
    replace: "this.#kinds[slot] = LEASE_DRAINING; this.#dueMs[slot] -= 2_000; this.#siftUp(this.#heapIndex[slot]);",
  },
};

/**
 * @guarantee forced-release
 *
 * A forced release never lets two holders overlap.
 *
 * After `admin.forceRelease()`, the next holder enters only when the previous one has released the lock or its
 * TTL has run out. Either way its signal has aborted first, under the assumptions of `locks`.
 *
 * Exceptions: everything else that is attached to the holder's lease is lost with it.
 */
test("after a forced release, the next holder never enters before a partitioned one has stopped", (context) => simulate(context));

for (const [name, edit] of unlessShort(Object.entries(MUTANTS)))
  /** @guarantee forced-release */
  test(`detects the mutant: ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>([edit], "src/features/locks/test/forced-release.ts");
    context.after(built.close);
    await assert.rejects(built.simulate(context), /the next holder entered before/);
  });
