/**
 * Serves local callers' reads. All linearizable reads in one iteration share one read index (thesis
 * 6.4). Reads that need no round trip are served in the iteration in which they arrive. Each
 * response is computed once this node has applied everything that it must reflect.
 *
 * A restarted node may be behind what it served before: its store lags, and entries are applied
 * before they are synced locally. Recording the applied index would cost reads a sync. Instead the
 * node requests one read index at startup, and eventual reads wait until that is applied.
 */
import { assert } from "../../core/assert.ts";
import { type ReadCall, ANY_STALENESS, type CallId } from "../../protocol/messages.ts";
import type { PendingCalls, PolledComponent } from "../context/node-component.ts";
import { EngineError } from "../../errors.ts";
import type { Raft } from "../../core/raft/raft.ts";

/** One call, or a batch of calls that share a response. */
export interface PendingRead extends ReadCall {
  /** On the node's clock. */
  readonly deadline: number;
  /** Computes the response from the current state and sends it. */
  serve(): void;
}

export interface ReadsOptions {
  readonly retryMs: number;
  applied(): { readonly index: number; readonly revision: number };
  fail(call: CallId, error: EngineError): void;
  /** Returns whether the state is holding back all but eventual reads (ReplicatedState.holdsCalls). */
  isHeld(): boolean;
  /** A clock that keeps running while the machine is suspended. */
  wallNow(): number;
  /** Called when a leader is asked for a read's index, and when the index is known. */
  onIndexRequested?(call: CallId): void;
  onIndexKnown?(call: CallId): void;
}

interface ReadBatch {
  readonly reads: readonly PendingRead[];
  readonly at: number;
  readonly wallAt: number;
}

interface Freshness {
  readonly at: number;
  readonly wallAt: number;
  readonly index: number;
}

export const NOT_CAUGHT_UP =
  "This member has not caught up since it started. To read its local state anyway, set maxStalenessMs: Infinity";

const STARTUP_REQUEST_ID = 1;
/** For the requests of membership/liveness/leader-probe.ts. */
export const PROBE_REQUEST_ID = 0;

export class Reads implements PolledComponent, PendingCalls {
  readonly #options: ReadsOptions;
  /** New reads, and reads to retry. */
  #arrived: PendingRead[] = [];
  /** Reads waiting for their read index, by request ID. */
  readonly #awaitingIndex = new Map<number, ReadBatch>();
  /** Reads waiting for this node to apply an index or revision. */
  #awaitingApply: { readonly read: PendingRead; readonly index: number }[] = [];
  readonly #cancelled = new Set<CallId>();
  #nextRequestId = STARTUP_REQUEST_ID + 1;
  /**
   * Everything committed by time `at` is at or below `index`. Both timestamps are from when the
   * read index was requested.
   */
  #freshness: Freshness = { at: Number.NEGATIVE_INFINITY, wallAt: Number.NEGATIVE_INFINITY, index: 0 };
  /** The first read index since startup. No earlier process has applied more. */
  #startupIndex: number | undefined;
  #isStartupIndexRequested = false;
  #retryAt = 0;
  /**
   * Whether the state is holding back the reads in #arrived. Releasing them schedules an iteration
   * automatically.
   */
  #isHeld = false;
  #pendingCount = 0;

  constructor(options: ReadsOptions) {
    this.#options = options;
  }

  /** Whether the state is at least as new as any that this member served before it started. */
  get hasCaughtUp(): boolean {
    return this.#startupIndex !== undefined && this.#options.applied().index >= this.#startupIndex;
  }

  isIdle(raft: Raft): boolean {
    return this.#arrived.length === 0 && !this.#needsStartupIndex(raft);
  }

  /** The next time to retry reads that found no leader. */
  deadline(raft: Raft): number {
    return (this.#arrived.length > 0 && !this.#isHeld) || this.#needsStartupIndex(raft)
      ? this.#retryAt
      : Number.POSITIVE_INFINITY;
  }

  #needsStartupIndex(raft: Raft): boolean {
    return this.#startupIndex === undefined && !this.#isStartupIndexRequested && raft.leader !== undefined;
  }

  /** `index` is the read's index, if a read lease provides it. */
  add(read: PendingRead, index?: number): void {
    this.#pendingCount++;
    if (index === undefined) this.#arrived.push(read);
    else this.#serveWhenApplied(read, index);
  }

  cancel(call: CallId): void {
    if (this.#pendingCount > 0) this.#cancelled.add(call);
  }

  /**
   * Requests one read index for all reads in this iteration. `now` was sampled after the last one
   * arrived.
   */
  poll(raft: Raft, now: number): void {
    if (this.#needsStartupIndex(raft) && now >= this.#retryAt) {
      this.#isStartupIndexRequested = true;
      raft.requestRead(STARTUP_REQUEST_ID);
    }
    const isHeld = this.#options.isHeld();
    this.#isHeld = isHeld;
    const linearizable: PendingRead[] = [];
    const arrived = this.#arrived;
    this.#arrived = [];
    for (const read of arrived) {
      if (read.consistency === "eventual" && this.#isFresh(read, raft, now)) this.#serveWhenApplied(read, this.#freshIndex(read));
      else if (isHeld) this.#arrived.push(read);
      // The leader lease is valid, so the response must reflect everything committed as of now.
      else if (read.consistency === "lease" && knowsAllCommits(raft, now)) this.#serveWhenApplied(read, raft.commitIndex);
      else linearizable.push(read);
    }
    if (linearizable.length === 0) return;
    if (now < this.#retryAt) {
      this.#arrived = linearizable;
      return;
    }
    const isLease = (read: PendingRead): boolean => read.consistency === "lease";
    if (!linearizable.some(isLease)) return this.#requestIndex(raft, linearizable, false, now);
    this.#requestIndex(raft, linearizable.filter(isLease), true, now);
    const others = linearizable.filter((read) => !isLease(read));
    if (others.length > 0) this.#requestIndex(raft, others, false, now);
  }

  #requestIndex(raft: Raft, reads: readonly PendingRead[], allowsLease: boolean, now: number): void {
    const id = this.#nextRequestId++;
    this.#awaitingIndex.set(id, { reads, at: now, wallAt: this.#options.wallNow() });
    raft.requestRead(id, allowsLease);
    if (raft.leader !== undefined) for (const { call } of reads) this.#options.onIndexRequested?.(call);
  }

  onReadState(state: { readonly requestId: number; readonly index: number | undefined }, now: number): void {
    this.#startupIndex ??= state.index;
    if (state.requestId === STARTUP_REQUEST_ID) {
      this.#isStartupIndexRequested = false;
      if (state.index === undefined) this.#retryAt = now + this.#options.retryMs;
    }
    const batch = this.#awaitingIndex.get(state.requestId);
    if (batch === undefined) return;
    this.#awaitingIndex.delete(state.requestId);
    if (state.index === undefined) {
      // No leader could provide a read index. Retry the reads until their deadlines.
      this.#arrived = this.#arrived.concat(batch.reads);
      this.#retryAt = now + this.#options.retryMs;
      return;
    }
    if (batch.at > this.#freshness.at) this.#freshness = { at: batch.at, wallAt: batch.wallAt, index: state.index };
    for (const read of batch.reads) this.#serveWhenApplied(read, state.index);
  }

  /**
   * Returns whether the local state is fresh enough for an eventual read. A heartbeat proves
   * nothing, because it may have sat in a socket indefinitely. A read index proves that everything
   * committed before its request is known here, and serves all reads until it is too old. A read
   * that finds none requests one, like a linearizable read.
   */
  #isFresh({ maxStalenessMs }: PendingRead, raft: Raft, now: number): boolean {
    if (maxStalenessMs === undefined) return this.#startupIndex !== undefined;
    if (maxStalenessMs === ANY_STALENESS) return true;
    if (knowsAllCommits(raft, now)) {
      this.#freshness = { at: now, wallAt: this.#options.wallNow(), index: raft.commitIndex };
      return true;
    }
    return now - this.#freshness.at <= maxStalenessMs && this.#options.wallNow() - this.#freshness.wallAt <= maxStalenessMs;
  }

  #freshIndex({ maxStalenessMs }: PendingRead): number {
    if (maxStalenessMs !== undefined) return maxStalenessMs === ANY_STALENESS ? 0 : this.#freshness.index;
    assert(this.#startupIndex !== undefined, "an eventual read waits for the startup read index");
    return this.#startupIndex;
  }

  #serveWhenApplied(read: PendingRead, index: number): void {
    this.#options.onIndexKnown?.(read.call);
    const applied = this.#options.applied();
    if (applied.index >= index && applied.revision >= read.minRevision) this.#serve(read);
    else this.#awaitingApply.push({ read, index });
  }

  onApplied(): void {
    if (this.#awaitingApply.length === 0) return;
    const applied = this.#options.applied();
    const waiting = this.#awaitingApply;
    this.#awaitingApply = [];
    for (const waiter of waiting) {
      if (applied.index >= waiter.index && applied.revision >= waiter.read.minRevision) this.#serve(waiter.read);
      else this.#awaitingApply.push(waiter);
    }
  }

  #serve(read: PendingRead): void {
    this.#pendingCount--;
    if (this.#cancelled.delete(read.call)) return;
    read.serve();
  }

  expire(now: number): number {
    let nextDeadline = Number.POSITIVE_INFINITY;
    if (this.#pendingCount === 0) {
      this.#cancelled.clear();
      return nextDeadline;
    }
    const keepOrExpire = (read: PendingRead, waitedFor: "leader" | "quorum" | "queue"): boolean => {
      if (read.deadline > now && !this.#cancelled.has(read.call)) {
        nextDeadline = Math.min(nextDeadline, read.deadline);
        return true;
      }
      this.#pendingCount--;
      if (!this.#cancelled.delete(read.call)) this.#options.fail(read.call, this.#timeoutError(read, waitedFor));
      return false;
    };
    this.#arrived = this.#arrived.filter((read) => keepOrExpire(read, "leader"));
    for (const [id, batch] of this.#awaitingIndex) {
      const reads = batch.reads.filter((read) => keepOrExpire(read, "quorum"));
      if (reads.length === 0) this.#awaitingIndex.delete(id);
      else if (reads.length < batch.reads.length) this.#awaitingIndex.set(id, { ...batch, reads });
    }
    this.#awaitingApply = this.#awaitingApply.filter(({ read }) => keepOrExpire(read, "queue"));
    // All canceled reads that were still pending are now gone. The remaining IDs belong to reads
    // that were served before being canceled.
    this.#cancelled.clear();
    if (this.#arrived.length > 0) nextDeadline = Math.min(nextDeadline, Math.max(now + 1, this.#retryAt));
    return nextDeadline;
  }

  /** `waitedFor` is "queue" if this node has not applied what the response must reflect. */
  #timeoutError(
    { minRevision, timeoutMs, consistency, maxStalenessMs }: PendingRead,
    waitedFor: "leader" | "quorum" | "queue",
  ): EngineError {
    const { index, revision } = this.#options.applied();
    let message: string;
    if (waitedFor !== "queue") message = `no response from a ${waitedFor} within ${timeoutMs} ms`;
    else if (revision < minRevision)
      message =
        `this node did not reach revision ${minRevision} (minRevision) within ${timeoutMs} ms: ` +
        `it is at revision ${revision}`;
    else message = `this node did not apply the read index within ${timeoutMs} ms: its applied index is ${index}`;
    const isCatchingUp = consistency === "eventual" && maxStalenessMs === undefined && !this.hasCaughtUp;
    return new EngineError("TIMEOUT", isCatchingUp ? `${message}. ${NOT_CAUGHT_UP}` : message, { timeoutMs, waitedFor });
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    const reads = [
      ...this.#arrived,
      ...[...this.#awaitingIndex.values()].flatMap((batch) => batch.reads),
      ...this.#awaitingApply.map(({ read }) => read),
    ];
    this.#arrived = [];
    this.#awaitingIndex.clear();
    this.#awaitingApply = [];
    this.#pendingCount = 0;
    for (const read of reads) if (!this.#cancelled.has(read.call)) this.#options.fail(read.call, createError(false));
    this.#cancelled.clear();
  }
}

/** Returns whether this member holds the leader lease, and no follower can be ahead of its commit index. */
function knowsAllCommits(raft: Raft, now: number): boolean {
  return raft.leaseUntil() > now && raft.readIndex === raft.commitIndex;
}
