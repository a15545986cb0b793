/** Clusters that use only queues, so that their revision never changes, and the mutants that the checks must detect. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator } from "./mutants/mutant-bundle.ts";
import { BACKED_UP_QUEUES, QUEUES } from "./profiles.ts";
import { SCENARIOS } from "./queue-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";
import { simulate } from "./simulation.ts";
import { firstIfShort, unlessShort } from "../support/depth.ts";

const SEEDS = firstIfShort([1, 2, 3]);
const TERM = "backup/upload/upload-term.ts";
const PLAN = "backup/restore/restore-plan.ts";
const BOOTSTRAP = "core/kv/snapshots/bootstrap-state.ts";

/** @guarantee continuous-backup */
test("no acknowledged job is lost and no token repeats under faults, although the revision never changes", async () => {
  for (const profile of [QUEUES, BACKED_UP_QUEUES])
    for (const seed of SEEDS) assert.equal((await simulate({ seed, profile })).revisions, 1);
});

for (const [name, profile, violation, file, find, replace] of unlessShort([
  [
    "an unchanged revision means idle",
    // A log that is discarded often would force new bases.
    { ...BACKED_UP_QUEUES, minSnapshotLogBytes: 8 << 20 },
    /the last job is restorable/,
    TERM,
    "!hasSameData(position, cursor)",
    "position.revision !== cursor.revision",
  ],
  [
    "a store batch skips deletions",
    { ...QUEUES, store: "segments", faults: { crash: 1, kill: 1 } },
    /does not contain a valid state|replicas equal|is back/,
    "node/persistence/unversioned-batch.ts",
    "else writeKey(parts, tags, parts.beginDelete(NUMBER_KEY_BYTES), sequence);",
    "",
  ],
  [
    "a snapshot omits the records",
    QUEUES,
    /a snapshot rebuilds|was lost|diverged|replicas equal|job tokens/,
    "core/kv/snapshots/snapshot-serializer.ts",
    "recordsOf(unversioned)",
    "[]",
  ],
  [
    "a list keeps the size of its removed records",
    { ...QUEUES, faults: {} },
    /a snapshot rebuilds/,
    "core/kv/unversioned/unversioned-store.ts",
    "totals[LISTS_PER_PREFIX + list - id]! += sign * (bytes + extraBytes);",
    "totals[LISTS_PER_PREFIX + list - id]! += sign > 0 ? 1 : 0;",
  ],
] as const)) {
  test(`the queue checks detect the mutant: ${name}`, async (context) => {
    const mutant = await buildSimulator([{ file, find, replace }]);
    context.after(() => mutant.close());
    await assert.rejects(async () => {
      for (const seed of SEEDS) await mutant.simulate({ seed, profile });
    }, violation);
  });
}

testScenarios(SCENARIOS);

testMutants("test/simulation/queue-scenarios.ts", [
  [
    "a recovery keeps the sequence",
    "a recovery loses",
    /issued twice/,
    [BOOTSTRAP, "const keepsSequence = ", "const keepsSequence = true || "],
  ],
  [
    "a wake advances the sequence",
    "jobs survive",
    /a wake skipped/,
    [BOOTSTRAP, "const keepsSequence = ", "const keepsSequence = false && "],
  ],
  [
    "the retention period ends at the last revision",
    "a busy queue",
    /nothing was pruned/,
    [TERM, "Math.min(this.#position.timeMs, clock", "Math.min(this.#timeline.bases(codec.keyId)[0]?.timeMs ?? 0, clock"],
  ],
  ["only keys lag", "the lag is", /a false claim/, ["node/persistence/backup-feed.ts", "Math.min(keysMs, recordsMs)", "keysMs"]],
  [
    "an increment has the time of its revision",
    "a time restores",
    /stale time/,
    ["node/persistence/backup-feed.ts", "kv.lastWriteAtMs ??", "kv.timeOf(revision) ??"],
  ],
  [
    "a revision stands for its last base",
    "a time restores",
    /wrong jobs/,
    [PLAN, "revision < toRevision", "revision <= toRevision"],
  ],
  [
    "a gap within a revision is ignored",
    "a time restores",
    /a gap was skipped/,
    [PLAN, '&& tip.sequence >= newestOf(timeline, "sequence")', ""],
  ],
  [
    "jobs are not later writes",
    "a time at which",
    /a job was skipped/,
    ["backup/restore/later-writes.ts", "!hasRecordWrites &&", ""],
  ],
  [
    "only leases age at zero",
    "the time at zero",
    /stood still/,
    ["discovery/startup/predecessor-reader.ts", "|| kv.unversioned.bytes > 0", ""],
  ],
]);
