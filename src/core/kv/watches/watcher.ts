/**
 * The state of one watcher: its request, its progress and its cohort. The logic is in the hub
 * (watches/hub.ts) and its cohorts (watches/cohort.ts).
 */
import type { Pin } from "../table/pins.ts";
import type { RangeReader } from "../reads/range-reader.ts";
import type { KeyInterval } from "../../bytes.ts";

export interface WatchRequest {
  /** Unique within the hub. */
  readonly id: number;
  /** The interval to watch. The hub retains it, so its bytes must not change. */
  readonly interval: KeyInterval;
  /**
   * The first revision to deliver, which may be in the future. Defaults to the next revision.
   * Ignored if `initial` is true.
   */
  readonly fromRevision: number | undefined;
  readonly prevKv: boolean;
  readonly only: "puts" | "deletes" | undefined;
  /** Whether the watch starts with a reset that contains the current key-value pairs. */
  readonly initial: boolean;
  readonly ifCompacted: "throw" | "reset";
}

/** Why a reset was sent. "restored" means that the cluster was bootstrapped from a backup. */
export type ResetReason = "initial" | "compacted" | "restored";

export interface WatchOutput {
  readonly id: number;
  /**
   * "events": all matching events at `revision`, or some of them if `more` is true. "progress":
   * nothing else has matched up to and including `revision`. "reset": the key-value pairs at
   * `revision`.
   */
  readonly kind: "events" | "progress" | "reset" | "ended";
  readonly revision: number;
  /**
   * The encoded events, or the encoded key-value pairs of a reset. Several outputs may share one
   * buffer, so it must not be modified and can be transferred only once.
   */
  readonly bytes: Uint8Array<ArrayBuffer>;
  readonly count: number;
  readonly reason: ResetReason | undefined;
  /** For "ended": the watcher needed history at or before this revision. */
  readonly compactRevision: number | undefined;
  /**
   * Whether the watcher's next output continues this one, at the same revision.
   *
   * This is used for a reset larger than RESET_BYTES_MAX. If the next output is a reset at a
   * different revision, the reset has restarted and the earlier parts must be discarded. It is also
   * used for a revision whose events exceed PART_LIMITS. No other output comes between those parts,
   * unless history is lost in the meantime, in which case a reset or the end of the watch follows.
   */
  readonly more: boolean;
}

/**
 * A subset of the current revision's events: the one at `position` plus those in `before`. Cohort
 * members that match exactly these events share the part, so it is encoded once.
 */
export interface RevisionPart {
  readonly before: RevisionPart | undefined;
  readonly position: number;
  readonly count: number;
  readonly packedBytes: number;
  /** This part extended by one event, if some member matched it. */
  extended: RevisionPart | undefined;
  members: number;
  packed: Uint8Array<ArrayBuffer> | undefined;
}

/** A watcher's interface to the cohort that it belongs to. `WatchCohort` documents the members. */
export interface CohortMembership {
  readonly members: ReadonlySet<Watcher>;
  leave(member: Watcher): void;
}

export class Watcher {
  readonly request: WatchRequest;
  /**
   * All events below this revision have been sent. In a cohort, the watcher may be further along:
   * see WatchCohort.nextOf().
   */
  nextRevision: number;
  /**
   * How many events of its next revision this watcher has passed. Nonzero only while a large revision
   * is being sent in parts. Not valid while in a cohort.
   */
  eventOffset = 0;
  creditBytes = 0;
  /** Bytes sent and not yet returned as credit. */
  outstandingBytes = 0;
  /** When output was last sent to the watcher, on the clock of pump()'s caller. */
  lastSentAt: number = Number.NEGATIVE_INFINITY;
  cohort: CohortMembership | undefined = undefined;
  /**
   * In a cohort, the history position before which the watcher needs no events, because it has
   * already received that part of the revision.
   */
  startPosition = 0;
  /** In a cohort, set if the revision in progress has events for this watcher. */
  part: RevisionPart | undefined = undefined;
  /** Whether the watcher needs events that have been discarded. */
  hasGap = false;
  /** Set during a reset: the reason, the pin, and the part being read. */
  reset: ResetReason | undefined = undefined;
  pin: Pin | undefined = undefined;
  reader: RangeReader | undefined = undefined;
  /** The key at which the reset's next part starts, or undefined for the start of the interval. */
  resetFrom: Uint8Array | undefined = undefined;
  /** The store's revision when progress was requested, or -1. */
  progressRevision = -1;

  constructor(request: WatchRequest, nextRevision: number) {
    this.request = request;
    this.nextRevision = nextRevision;
  }
}
