/**
 * This node's deduplication session. It assigns sequence numbers to its callers' writes, so that a
 * batch with an unknown outcome can be reproposed and still be applied only once
 * (core/kv/state/session-table.ts).
 *
 * The session is opened on the first write, and again after a long idle period. A write that
 * arrives before the session is open, or while its window is full, is unnumbered and is reproposed
 * only if it cannot have been applied.
 */
import { assert } from "../../core/assert.ts";
import { writeBatchSession } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { REJECTION_CODES } from "../../core/kv/rejections.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import type { InternalWrite } from "../../protocol/internal-write.ts";
import { TwoPriorityQueue } from "../../core/two-priority-queue.ts";
import { NODE_SESSION_RETRY_MS } from "../limits.ts";

/** Maximum number of outstanding numbered writes per node. The cluster has capacity for 256 such sessions. */
export const NODE_SESSION_WINDOW = 16_384;
/**
 * How long the cluster retains the session of a stopped node. The node itself relies on an idle
 * session for only half as long.
 */
export const NODE_SESSION_TTL_MS = 120_000;
const NODE_SESSION_OPEN_TIMEOUT_MS = 10_000;
const SESSION_EXPIRED_CODE: number = REJECTION_CODES.indexOf("sessionNotFound") + 1;

/** The sequence numbers of a batch's commands. */
export interface SequenceRange {
  readonly session: { readonly high: number; readonly low: number };
  readonly first: number;
  readonly count: number;
  readonly sentAt: number;
  isSettled: boolean;
}

export interface NodeSessionOptions {
  now(): number;
  write(write: InternalWrite): void;
  /** Returns whether the applied state has the session. */
  exists(session: SequenceRange["session"]): boolean;
}

export class NodeSession {
  readonly #options: NodeSessionOptions;
  #session: SequenceRange["session"] | undefined;
  #nextSequence = 1;
  #ackedSequence = 0;
  /** The unacknowledged ranges, in sequence order. */
  #ranges = new TwoPriorityQueue<SequenceRange>();
  /** The session is guaranteed to exist until this time. If idle any longer, it may have expired. */
  #validUntil = 0;
  #isOpening = false;
  #retryAt = Number.NEGATIVE_INFINITY;

  constructor(options: NodeSessionOptions) {
    this.#options = options;
  }

  /** Called before proposing a write. Opens a session, for this write or later ones, if there is none. */
  prepare(now: number): void {
    if (this.#session !== undefined && now >= this.#validUntil) this.#reset();
    if (this.#session !== undefined || this.#isOpening || now < this.#retryAt) return;
    this.#isOpening = true;
    const batch = new CommandBatch(64);
    batch.openSession({ window: NODE_SESSION_WINDOW, lifeMs: NODE_SESSION_TTL_MS });
    this.#options.write({
      record: batch.finish(),
      commands: 1,
      timeoutMs: NODE_SESSION_OPEN_TIMEOUT_MS,
      done: (results) => this.#onOpened(now, results),
      failed: () => this.#onFailed(),
    });
  }

  /**
   * Assigns the next sequence numbers to the batch's commands. Returns undefined if they must go
   * unnumbered.
   */
  assign(record: Uint8Array, commands: number, now: number): SequenceRange | undefined {
    const session = this.#session;
    if (session === undefined || this.#nextSequence + commands - 1 > this.#ackedSequence + NODE_SESSION_WINDOW) return undefined;
    const first = this.#nextSequence;
    assert(first > this.#ackedSequence, "an acknowledged sequence number is never reused");
    writeBatchSession(record, { high: session.high, low: session.low, sequence: first, acked: this.#ackedSequence });
    this.#nextSequence += commands;
    const range = { session, first, count: commands, sentAt: now, isSettled: false };
    this.#ranges.add(range);
    return range;
  }

  /** Returns whether the range's session still exists, as far as this node knows. */
  isCurrent(range: SequenceRange): boolean {
    return range.session === this.#session;
  }

  /** Removes the sequence numbers from the record. */
  unassign(record: Uint8Array, range: SequenceRange): void {
    writeBatchSession(record, undefined);
    this.settle(range);
  }

  /** Marks the range's results as no longer needed. */
  settle(range: SequenceRange): void {
    range.isSettled = true;
    if (range.session !== this.#session) return;
    while (this.#ranges.first?.isSettled === true) {
      const { first, count } = this.#ranges.first;
      this.#ranges.removeFirst();
      assert(first === this.#ackedSequence + 1, "sequence numbers are acknowledged in order, without gaps");
      this.#ackedSequence = first + count - 1;
    }
  }

  /**
   * Handles a batch's results. Returns whether they only report that its session has expired, in
   * which case a batch that was proposed just once was not applied.
   */
  isExpired(range: SequenceRange, results: Uint8Array): boolean {
    // A command that closes another session can be rejected with the same code.
    if (results.length > 4 && results[4] === SESSION_EXPIRED_CODE && !this.#options.exists(range.session)) {
      if (this.isCurrent(range)) this.#reset();
      return true;
    }
    if (this.isCurrent(range)) this.#validUntil = Math.max(this.#validUntil, range.sentAt + NODE_SESSION_TTL_MS / 2);
    return false;
  }

  #onOpened(sentAt: number, results: Uint8Array): void {
    assert(this.#session === undefined, "a node has one session at a time");
    this.#isOpening = false;
    const reader = new ResultReader(results);
    const session = reader.next() ? reader.session : undefined;
    if (session === undefined) return this.#onFailed();
    this.#session = session;
    this.#validUntil = sentAt + NODE_SESSION_TTL_MS / 2;
  }

  #onFailed(): void {
    this.#isOpening = false;
    this.#retryAt = this.#options.now() + NODE_SESSION_RETRY_MS;
  }

  #reset(): void {
    this.#session = undefined;
    this.#nextSequence = 1;
    this.#ackedSequence = 0;
    this.#ranges = new TwoPriorityQueue();
  }
}
