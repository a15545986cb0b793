/**
 * Tracks what the leader knows of one other member's log (Raft 5.3), and which messages to that
 * member are under way.
 *
 *   probe      one message at a time, until the place where the logs agree is found
 *   replicate  appends are pipelined: nextIndex runs ahead of matchIndex, within two bounds
 *   snapshot   no appends are sent until the snapshot was sent
 *
 *   0 <= matchIndex < nextIndex <= the leader's lastIndex + 1
 */
import type { MemberId } from "./configuration.ts";

/** How the leader sends to a member; see above. */
export type ProgressState = "probe" | "replicate" | "snapshot";

/** One element of what Raft.progress() returns, for status and tests. */
export interface MemberProgress {
  readonly id: MemberId;
  readonly matchIndex: number;
  readonly nextIndex: number;
  readonly state: ProgressState;
  /** It is true if the leader has heard from the member within the last election timeout. */
  readonly active: boolean;
}

/** The progress of one member, as the leader sees it. */
export class Progress {
  readonly id: MemberId;
  state: ProgressState = "probe";
  matchIndex = 0;
  nextIndex: number;
  /**
   * In state "probe": a message is under way, or the last attempt failed. Nothing more is sent
   * before the answer or the next heartbeat.
   */
  paused = false;
  /**
   * When the leader last heard from this member, and the latest round that the member has
   * confirmed.
   */
  heardAt: number;
  roundConfirmed = 0;
  /** The highest commit index that this member was told. */
  commitIndexSent = 0;
  /**
   * The time at which the member is told of a newer commit index, unless an append does so before.
   * It is Infinity if there is nothing to tell.
   */
  commitDue: number = Number.POSITIVE_INFINITY;
  /**
   * The member waits to hear that this index is committed, because one of its own callers does.
   */
  commitAwaited = 0;
  /** The time at which the member was last sent entries. */
  entriesSentAt: number = Number.NEGATIVE_INFINITY;
  /** It is true if those entries followed a pause. Then no further append is expected soon. */
  isAfterPause = false;
  /** The time at which the member gets the entries that were held back for it, or Infinity. */
  entriesDue: number = Number.POSITIVE_INFINITY;
  /** Until this time no entries are held back, because the member has callers of its own. */
  hurriedUntil: number = Number.NEGATIVE_INFINITY;
  /** The time at which matchIndex last grew or replication began. */
  advancedAt: number;
  /** The nextIndex of the entries that were asked from the disk, or 0 if none were. */
  logReadFrom = 0;
  /**
   * It is true while a snapshot is on its way, whatever `state` says. No second snapshot is sent
   * until the caller has reported how the first one ended.
   */
  snapshotUnderWay = false;
  readonly inflight: Inflight;

  constructor(options: { readonly id: MemberId; readonly nextIndex: number; readonly now: number; readonly inflight: Inflight }) {
    this.id = options.id;
    this.nextIndex = options.nextIndex;
    this.heardAt = options.now;
    this.advancedAt = options.now;
    this.inflight = options.inflight;
  }

  becomeProbe(nextIndex: number): void {
    this.state = "probe";
    this.nextIndex = Math.max(nextIndex, this.matchIndex + 1);
    this.paused = false;
    this.logReadFrom = 0;
    this.inflight.clear();
  }

  becomeReplicate(): void {
    this.state = "replicate";
    this.nextIndex = this.matchIndex + 1;
    this.paused = false;
    this.logReadFrom = 0;
    this.inflight.clear();
  }

  becomeSnapshot(): void {
    this.state = "snapshot";
    this.paused = false;
    this.logReadFrom = 0;
    this.inflight.clear();
  }
}

/**
 * The appends that are under way and not acknowledged: a ring of their last indexes and their
 * sizes.
 */
export class Inflight {
  readonly #bytesMax: number;
  readonly #lastIndexes: Float64Array;
  readonly #sizes: Float64Array;
  #first = 0;
  #messages = 0;
  #bytes = 0;

  constructor(limits: { readonly messagesMax: number; readonly bytesMax: number }) {
    this.#bytesMax = limits.bytesMax;
    this.#lastIndexes = new Float64Array(limits.messagesMax);
    this.#sizes = new Float64Array(limits.messagesMax);
  }

  get messages(): number {
    return this.#messages;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Tells whether no further append may be sent. The last message may exceed the bound in bytes,
   * because an entry larger than the bound could otherwise never be sent.
   */
  get full(): boolean {
    return this.#messages >= this.#lastIndexes.length || this.#bytes >= this.#bytesMax;
  }

  add(lastIndex: number, bytes: number): void {
    const place = (this.#first + this.#messages) % this.#lastIndexes.length;
    this.#lastIndexes[place] = lastIndex;
    this.#sizes[place] = bytes;
    this.#messages++;
    this.#bytes += bytes;
  }

  /** Notes that everything up to this index has arrived. */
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
