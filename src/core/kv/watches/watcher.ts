/**
 * One watcher of a hub: what it asked for, how far it has got, and where it is. This file has only
 * the state. The rules are in the hub (watches/hub.ts) and its cohorts (watches/cohort.ts).
 */
import type { RevisionPart, WatchCohort } from "./cohort.ts";
import type { Pin } from "../table/pins.ts";
import type { RangeReading } from "../reads/range.ts";
import type { KeyInterval } from "../../bytes.ts";

/** A watcher asks for events with this request. */
export interface WatchRequest {
  /** A number that no other watcher of the hub has. */
  readonly id: number;
  /** The interval to watch. The hub keeps it, so its bytes must not change. */
  readonly interval: KeyInterval;
  /**
   * The first revision that is wanted, which may be a future one. undefined means the next one. It
   * is ignored if `initial` is true.
   */
  readonly fromRevision: number | undefined;
  readonly prevKv: boolean;
  readonly only: "puts" | "deletes" | undefined;
  /** It is true if the watch begins with a reset, which contains the present key-values. */
  readonly initial: boolean;
  readonly onGap: "throw" | "reset";
}

/** Why a reset was sent. "restored" is for a cluster that was founded from a backup. */
export type ResetReason = "initial" | "compacted" | "restored";

/** An output for one watcher. */
export interface WatchOutput {
  readonly id: number;
  /**
   * "events": all events that match at `revision`, or some of them if `more` is true. "progress":
   * nothing more has matched up to and including `revision`. "reset": the key-values at
   * `revision`.
   */
  readonly kind: "events" | "progress" | "reset" | "ended";
  readonly revision: number;
  /**
   * The packed events, or the packed key-values of a reset. Several outputs may share one buffer.
   * It must not be changed, and it can be transferred only once.
   */
  readonly bytes: Uint8Array<ArrayBuffer>;
  readonly count: number;
  readonly reason: ResetReason | undefined;
  /** For "ended": the watcher needed history at or before this revision. */
  readonly compactRevision: number | undefined;
  /**
   * It is true if the watcher's next output continues this one, at the same revision.
   *
   * A reset above RESET_BYTES_MAX is sent in this way. If the next output is a reset of another
   * revision, the reset began anew, and the parts before it are void. The events of a revision
   * above the PART_BOUNDS are sent in this way too. No other output comes between their parts,
   * unless history was lost meanwhile: then a reset or the end follows.
   */
  readonly more: boolean;
}

/** The state of one watcher. */
export class Watcher {
  readonly request: WatchRequest;
  /**
   * All events below this revision were sent. In a cohort, the watcher may be further: see
   * WatchCohort.nextOf().
   */
  next: number;
  /**
   * How many events of revision `next` this watcher has passed. It is above 0 only while a large
   * revision is sent in parts. It is not valid inside a cohort.
   */
  skip = 0;
  creditBytes = 0;
  /** Counts the bytes that were sent and have not come back as credit. */
  owedBytes = 0;
  /** When something was last sent to the watcher, on the clock of the caller of pump(). */
  toldAt: number = Number.NEGATIVE_INFINITY;
  cohort: WatchCohort | undefined = undefined;
  /**
   * Set in a cohort: the watcher needs no event before this position in history. It has received
   * the part of a revision that lies before it.
   */
  from = 0;
  /** Set in a cohort if the revision under way has events for the watcher. */
  part: RevisionPart | undefined = undefined;
  /** It is true if the watcher needs events that are gone. */
  gap = false;
  /**
   * Set while the watcher is being reset: the reason, the pin, and the part that is being read.
   */
  reset: ResetReason | undefined = undefined;
  pin: Pin | undefined = undefined;
  reading: RangeReading | undefined = undefined;
  /**
   * The key at which the next part of the reset begins. undefined means the start of the interval.
   */
  resetFrom: Uint8Array | undefined = undefined;
  /** The revision of the data when progress was asked for, or -1. */
  progressAt = -1;

  constructor(request: WatchRequest, next: number) {
    this.request = request;
    this.next = next;
  }
}
