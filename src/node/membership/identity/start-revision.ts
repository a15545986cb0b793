/**
 * Chooses the revision at which a restored cluster starts: the time in microseconds since the Unix
 * epoch. Its sequence starts there too (bootstrap-state.ts). No cluster sustains a write per
 * microsecond, so both counters fall behind the clock, and a later restore starts above every fencing
 * token issued so far, whichever state it restores. That needs no state shared among restores.
 *
 * The members of one cluster restore at different times. Each therefore writes its own start
 * revision, and they agree on the highest when they bootstrap (bootstrap.ts).
 */
import { MachineRestorer } from "../../persistence/node-machine.ts";
import { assert } from "../../../core/assert.ts";
import { isStartRevision } from "../../../core/kv/snapshots/bootstrap-state.ts";
import { readRaisedSnapshot } from "../../../core/kv/snapshots/snapshot-serializer.ts";
import { SnapshotStreamWriter } from "../../../storage/snapshot-stream.ts";
import type { Identity, NodeContext } from "../../context/node-context.ts";
import { RECOVERY_REVISION_BUMP } from "../../limits.ts";

/** Above the highest sustained rate of writes. Start revisions stay below SEQUENCE_BUMPED_MAX until the year 2248. */
export const START_REVISIONS_PER_MS = 1_000;
/** The start revision of September 2001. An earlier clock has not been set. */
export const START_REVISION_MIN = 1e15;
/** Allows for 15,000 log entries per second, and keeps the index within the 47 bits that a lease ID has for it. */
const START_REVISIONS_PER_INDEX = 64;

/** Returns the start revision for a wall-clock time, or the lowest one if the clock is obviously wrong. */
export function revisionAtTime(wallMs: number): number {
  const revision = Math.floor(wallMs) * START_REVISIONS_PER_MS;
  return revision > START_REVISION_MIN && isStartRevision(revision) ? revision : START_REVISION_MIN;
}

/** Returns how far to advance a state's revision by default, with a warning if the clock cannot order this restore. */
export function chooseRevisionBump(
  { revision, unversioned }: { readonly revision: number; readonly unversioned: { readonly sequence: number } },
  wallMs: number,
  minBump = 0,
): { readonly bumpRevision: number; readonly warnings: readonly string[] } {
  const timeRevision = revisionAtTime(wallMs);
  const highest = Math.max(revision + minBump, unversioned.sequence);
  const startRevision = timeRevision > highest ? timeRevision : highest + RECOVERY_REVISION_BUMP;
  const warning =
    "this machine's clock is wrong, or the data's fencing tokens are ahead of it, " +
    "so another restore of the same data may issue the same tokens; check the clock";
  const isOrdered = timeRevision > Math.max(highest, START_REVISION_MIN);
  return { bumpRevision: startRevision - revision, warnings: isOrdered ? [] : [warning] };
}

/** Returns how far the log index advances with the revision. Two steps add up to the same as one. */
export function indexBump(fromRevision: number, toRevision: number): number {
  return Math.floor(toRevision / START_REVISIONS_PER_INDEX) - Math.floor(fromRevision / START_REVISIONS_PER_INDEX);
}

/** Returns the identity with a start revision that is at least each of `revisions`, if it has one at all. */
export function withStartRevision(identity: Identity, revisions: readonly (number | undefined)[]): Identity {
  const { restored } = identity;
  if (restored?.startRevision === undefined) return identity;
  const startRevision = Math.max(restored.startRevision, ...revisions.map((revision) => revision ?? 0));
  const index = restored.index + indexBump(restored.startRevision, startRevision);
  return { ...identity, restored: { ...restored, startRevision, index } };
}

/** Raises a new member's state, on disk and in memory, to the start revision that all members have agreed on. */
export async function raiseRestoredState(context: NodeContext, { restored, initialBase }: Identity): Promise<void> {
  const { state, storage, environment } = context;
  if (restored?.startRevision === undefined || restored.startRevision === state.revision) return;
  assert(restored.startRevision > state.revision, "a member's start revision never decreases");
  const reader = readRaisedSnapshot(state.kv, restored.startRevision);
  const restorer = new MachineRestorer(environment.random);
  const writer = new SnapshotStreamWriter(storage, initialBase!);
  const read = (maxBytes: number): Uint8Array | undefined => {
    const slice = reader.read(maxBytes);
    const problem = slice === undefined ? restorer.finish(initialBase!) : restorer.write(slice);
    assert(problem === undefined, `a raised state is valid: ${problem}`);
    return slice;
  };
  try {
    await writer.writeAll({ read }, () => new Promise((resolve) => environment.clock.defer(resolve)));
    await writer.commit({ resetLog: true });
  } finally {
    reader.cancel();
    await writer.abandon();
  }
  if (context.phase === "open") state.replace(restorer.machine);
}
