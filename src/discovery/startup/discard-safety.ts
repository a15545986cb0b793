/**
 * The last check before a data directory is discarded. It shares no code with next-action.ts, and ignores the reason given
 * there, so that one mistake cannot both make the decision and approve it.
 */
import { assert } from "../../core/assert.ts";
import type { Identity } from "../../node/context/node-context.ts";
import type { Generation } from "../ledger/ledger.ts";

/** What the caller has read, with the same meaning as in next-action.ts. Whatever is missing counts against the discard. */
export interface DiscardEvidence {
  readonly newest?: Generation | undefined;
  readonly hasExpectedCluster?: boolean;
  readonly olderGeneration?: "sealed" | "unsealed" | "none";
  readonly isBackupComplete?: boolean;
  readonly hasSealed?: boolean;
  /** Whether the member, while it was ready, was a learner that had given up its vote for good. */
  readonly hasResigned?: boolean;
}

/** Throws InvariantError if the directory may have the only copy of an acknowledged write. */
export function assertSafeToDiscard(identity: Identity, evidence: DiscardEvidence): void {
  const { newest } = evidence;
  const isOfNewest = identity.clusterId === newest?.clusterId;
  const hasLeft = identity.removedFrom !== undefined || evidence.hasResigned === true;
  const isSameLedger = evidence.hasExpectedCluster !== false;
  if (isOfNewest && isSameLedger && !hasLeft)
    assert(newest.sealedIndex !== undefined, "a member of the current cluster keeps its directory until it has left");
  // Only an active member votes or stores entries.
  if (identity.phase !== "active") return;
  assert(identity.superseded === undefined, "a superseded member's files are archived, because it may have writes of its own");
  if (hasLeft) return;
  if (isOfNewest) {
    const hasOtherCopy = evidence.isBackupComplete === true || evidence.hasSealed === false;
    assert(hasOtherCopy, "the member that sealed a cluster keeps its directory until the backup has been replayed");
  } else {
    const wasSucceeded = newest !== undefined && evidence.olderGeneration === "sealed";
    assert(wasSucceeded, "a member of another cluster is discarded only if that was sealed, and has a successor");
  }
}
