/**
 * The leader's view of one peer's log (Raft 5.3) and of the messages in flight to it.
 *
 *   probe      one message at a time, until the point where the logs match is found
 *   replicate  appends are pipelined: nextIndex runs ahead of matchIndex, within two limits
 *   snapshot   no appends until the snapshot has been sent
 *
 *   0 <= matchIndex < nextIndex <= the leader's lastIndex + 1
 */
import type { MemberId } from "./configuration.ts";

/** The leader's replication mode for a member. See above. */
export type ProgressState = "probe" | "replicate" | "snapshot";

/** One element of the result of Raft.progress(), for status reports and tests. */
export interface MemberProgress {
  readonly id: MemberId;
  readonly matchIndex: number;
  readonly nextIndex: number;
  readonly state: ProgressState;
  /** Whether the leader has heard from the member within the last election timeout. */
  readonly active: boolean;
}

export class Progress {
  readonly id: MemberId;
  state: ProgressState = "probe";
  matchIndex = 0;
  nextIndex: number;
  /**
   * In state "probe", set while a message is in flight or after a failed attempt. Nothing more is
   * sent until the response or the next heartbeat.
   */
  paused = false;
  /**
   * When the leader last heard from this member, and the latest round that the member has
   * confirmed.
   */
  heardAt: number;
  roundConfirmed = 0;
  /** The latest round that the member has confirmed before a quorum had. */
  promptRound = 0;
  /** The highest commit index sent to this member. */
  commitIndexSent = 0;
  /** When an append last carried the leader's commit index. */
  commitAppendedAt: number = Number.NEGATIVE_INFINITY;
  /**
   * When to send the member a newer commit index, unless an append carries it first. Infinity if
   * there is nothing to send.
   */
  commitDue: number = Number.POSITIVE_INFINITY;
  /** The index whose commit the member is waiting for on behalf of one of its own callers. */
  commitAwaited = 0;
  /** The highest durable index announced to this member (follower-commit.ts). */
  durableIndexSent = 0;
  /** The durable index whose acknowledgment is being timed, or 0, and until when the member is too slow for announcements. */
  timedIndex = 0;
  timedSince = 0;
  slowUntil: number = Number.NEGATIVE_INFINITY;
  /** The time at which the member was last sent entries. */
  entriesSentAt: number = Number.NEGATIVE_INFINITY;
  /** Whether those entries followed an idle period, in which case no further append is expected soon. */
  isAfterIdle = false;
  /** When to send the entries that were held back for this member, or Infinity. */
  entriesDue: number = Number.POSITIVE_INFINITY;
  /** Until this time no entries are held back, because the member has callers of its own. */
  expeditedUntil: number = Number.NEGATIVE_INFINITY;
  /** When matchIndex last advanced or replication started. */
  advancedAt: number;
  /** The nextIndex of the pending log read from disk, or 0 if there is none. */
  logReadFrom = 0;
  /**
   * Whether a snapshot is in flight, regardless of `state`. No second snapshot is sent until the
   * caller reports the outcome of the first.
   */
  snapshotInFlight = false;
  readonly inflight: Inflight;

  constructor(options: { readonly id: MemberId; readonly nextIndex: number; readonly now: number; readonly inflight: Inflight }) {
    this.id = options.id;
    this.nextIndex = options.nextIndex;
    this.heardAt = options.now;
    this.advancedAt = options.now;
    this.inflight = options.inflight;
  }

  becomeProbe(nextIndex: number): void {
    this.#enter("probe");
    this.nextIndex = Math.max(nextIndex, this.matchIndex + 1);
  }

  becomeReplicate(): void {
    this.#enter("replicate");
    this.nextIndex = this.matchIndex + 1;
  }

  becomeSnapshot(): void {
    this.#enter("snapshot");
  }

  #enter(state: ProgressState): void {
    this.state = state;
    this.paused = false;
    this.logReadFrom = 0;
    this.inflight.clear();
  }
}

/** Unacknowledged appends, as a ring buffer of their last indexes and sizes. */
export class Inflight {
  readonly #maxBytes: number;
  readonly #lastIndexes: Float64Array;
  readonly #sizes: Float64Array;
  #first = 0;
  #messages = 0;
  #bytes = 0;

  constructor(limits: { readonly maxMessages: number; readonly maxBytes: number }) {
    this.#maxBytes = limits.maxBytes;
    this.#lastIndexes = new Float64Array(limits.maxMessages);
    this.#sizes = new Float64Array(limits.maxMessages);
  }

  get messages(): number {
    return this.#messages;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Whether the window is full. The last message may exceed the byte limit, since an entry larger
   * than the limit could otherwise never be sent.
   */
  get full(): boolean {
    return this.#messages >= this.#lastIndexes.length || this.#bytes >= this.#maxBytes;
  }

  add(lastIndex: number, bytes: number): void {
    const slot = (this.#first + this.#messages) % this.#lastIndexes.length;
    this.#lastIndexes[slot] = lastIndex;
    this.#sizes[slot] = bytes;
    this.#messages++;
    this.#bytes += bytes;
  }

  /** Frees the appends acknowledged through this index. */
  acknowledge(index: number): void {
    while (this.#messages > 0 && (this.#lastIndexes[this.#first] as number) <= index) {
      this.#bytes -= this.#sizes[this.#first] as number;
      this.#messages--;
      this.#first = (this.#first + 1) % this.#lastIndexes.length;
    }
  }

  clear(): void {
    this.#messages = 0;
    this.#bytes = 0;
  }
}
