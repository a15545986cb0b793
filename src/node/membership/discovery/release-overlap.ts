/** Recognizes that a deployment is in progress. */
import { assert } from "../../../core/assert.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";

/**
 * If the platform names no releases, a newcomer counts as a new one for this many election timeouts, plus the time by which it is
 * younger than the oldest replica. The maximum covers a minute of overlap and half a minute of grace.
 */
const RELEASE_OVERLAP_TIMEOUTS_MIN = 20;
const RELEASE_OVERLAP_TIMEOUTS_MAX = 120;
/** Replicas that have started within this fraction of that difference belong to the newcomer's release. */
const RELEASE_START_SPREAD = 0.1;

export interface ReleaseMember {
  readonly id: MemberId;
  /** As the hosting platform names it. */
  readonly release: string | undefined;
  readonly startedAt: number;
  /** Whether its start may be that of a new release, rather than a restart or the replacement of a lost voter. */
  readonly isNewcomer: boolean;
  /** Whether it has been one of three or more voters. Its own start then no longer suggests a deployment. */
  readonly isEstablished: boolean;
}

export interface Overlap {
  readonly older: readonly MemberId[];
  readonly newer: readonly MemberId[];
}

/** Returns the members of the oldest and of the newest release, or undefined if there is only one. */
export function findOverlap(members: readonly ReleaseMember[], now: number, electionTimeoutMs: number): Overlap | undefined {
  const byAge = members.toSorted((a, b) => a.startedAt - b.startedAt);
  const select = (predicate: (member: ReleaseMember) => boolean): MemberId[] => byAge.filter(predicate).map(({ id }) => id);
  const releases = [...new Set(byAge.map(({ release }) => release))];
  if (releases.length > 1)
    return {
      older: select(({ release }) => release === releases[0]),
      newer: select(({ release }) => release === releases.at(-1)),
    };
  const newest = withoutFirstGroup(byAge, electionTimeoutMs).findLast(
    ({ isNewcomer, isEstablished }) => isNewcomer && !isEstablished,
  );
  if (releases[0] !== undefined || newest === undefined) return undefined;
  // The longer the others have run without the newcomer, the less likely it is that they were all started together.
  const gapMs = newest.startedAt - byAge[0]!.startedAt;
  const overlapMs = Math.min(
    RELEASE_OVERLAP_TIMEOUTS_MIN * electionTimeoutMs + gapMs,
    RELEASE_OVERLAP_TIMEOUTS_MAX * electionTimeoutMs,
  );
  if (now >= newest.startedAt + overlapMs) return undefined;
  const since = newest.startedAt - Math.min(RELEASE_START_SPREAD * gapMs, overlapMs);
  const newer = select(({ startedAt, isNewcomer }) => startedAt >= since && isNewcomer);
  assert(newer.includes(newest.id), "the newest replica belongs to the newer release");
  return { older: select(({ id }) => !newer.includes(id)), newer };
}

/** Leaves out the replicas that were started together with the oldest, each less than `gapMs` after the previous one. */
function withoutFirstGroup(byAge: readonly ReleaseMember[], gapMs: number): readonly ReleaseMember[] {
  const end = byAge.findIndex(({ startedAt }, at) => at > 0 && startedAt >= byAge[at - 1]!.startedAt + gapMs);
  return end === -1 ? [] : byAge.slice(end);
}
