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
import { ANY_STALENESS, type CallId, type Consistency } from "../context/boundary.ts";
import type { PendingCalls, TurnPart } from "../context/node-part.ts";
import { EngineError } from "../../errors.ts";
import type { Raft } from "../../core/raft/raft.ts";

/** One call, or a batch of calls that share a response. */
export interface PendingRead {
  readonly call: CallId;
  readonly consistency: Consistency;
  readonly minRevision: number;
  /** Maximum staleness of the response. Only for "eventual". */
  readonly stalenessMsMax?: number | undefined;
  readonly timeoutMs: number;
  /** On the node's clock. */
  readonly deadline: number;
  /** Computes the response from the current state and sends it. */
  serve(): void;
}

export interface ReadsOptions {
  /** Returns the applied index and revision. */
  applied(): { readonly index: number; readonly revision: number };
  fail(call: CallId, error: EngineError): void;
  /** Returns whether the state is holding back all but eventual reads (ReplicatedState.holdsCalls). */
  isHeld(): boolean;
  /** A clock that keeps running while the machine is suspended. */
  wallNow(): number;
}

interface Group {
  readonly reads: readonly PendingRead[];
  readonly at: number;
  readonly wallAt: number;
}

interface Fresh {
  readonly at: number;
  readonly wallAt: number;
  readonly index: number;
}

export const NOT_CAUGHT_UP =
  "This member has not caught up since it started. To read its local state anyway, set stalenessMsMax: Infinity";

/** Request ID of the startup read index. */
const START_REQUEST = 1;

export class Reads implements TurnPart, PendingCalls {
  readonly #options: ReadsOptions;
  /** New reads, and reads to retry. */
  #arrived: PendingRead[] = [];
  /** Reads waiting for their read index, by request ID. */
  readonly #asked = new Map<number, Group>();
  /** Reads waiting for this node to apply an index or revision. */
  #applying: { readonly read: PendingRead; readonly index: number }[] = [];
  readonly #cancelled = new Set<CallId>();
  #nextRequest = START_REQUEST + 1;
  /**
   * Everything committed by time `at` is at or below `index`. Both timestamps are from when the
   * read index was requested.
   */
  #fresh: Fresh = { at: Number.NEGATIVE_INFINITY, wallAt: Number.NEGATIVE_INFINITY, index: 0 };
  /** The first read index since startup. No earlier process has applied more. */
  #startIndex: number | undefined;
  #isStartRequested = false;
  #askAt = 0;
  /**
   * Whether the state is holding back the reads in #arrived. Releasing them schedules an iteration
   * automatically.
   */
  #isHeld = false;
  readonly #retryMs: number;
  #pending = 0;

  constructor(options: ReadsOptions & { readonly retryMs: number }) {
    this.#options = options;
    this.#retryMs = options.retryMs;
  }

  /** Whether the state is at least as new as any that this member served before it started. */
  get hasCaughtUp(): boolean {
    return this.#startIndex !== undefined && this.#options.applied().index >= this.#startIndex;
  }

  isIdle(raft: Raft): boolean {
    return this.#arrived.length === 0 && !this.#needsStartIndex(raft);
  }

  /** The next time to retry reads that found no leader. */
  deadline(raft: Raft): number {
    return (this.#arrived.length > 0 && !this.#isHeld) || this.#needsStartIndex(raft) ? this.#askAt : Number.POSITIVE_INFINITY;
  }

  #needsStartIndex(raft: Raft): boolean {
    return this.#startIndex === undefined && !this.#isStartRequested && raft.leader !== undefined;
  }

  add(read: PendingRead): void {
    this.#pending++;
    this.#arrived.push(read);
  }

  cancel(call: CallId): void {
    if (this.#pending > 0) this.#cancelled.add(call);
  }

  /**
   * Requests one read index for all reads in this iteration. `now` was sampled after the last one
   * arrived.
   */
  poll(raft: Raft, now: number): void {
    if (this.#needsStartIndex(raft) && now >= this.#askAt) {
      this.#isStartRequested = true;
      raft.requestRead(START_REQUEST);
    }
    const held = this.#options.isHeld();
    this.#isHeld = held;
    const linearizable: PendingRead[] = [];
    const arrived = this.#arrived;
    this.#arrived = [];
    for (const read of arrived) {
      if (read.consistency === "eventual" && this.#isFresh(read, raft, now)) this.#await(read, this.#freshIndex(read));
      else if (held) this.#arrived.push(read);
      // The leader lease is valid, so the response must reflect everything committed as of now.
      else if (read.consistency === "lease" && raft.leaseUntil() > now) this.#await(read, raft.commitIndex);
      else linearizable.push(read);
    }
    if (linearizable.length === 0) return;
    if (now < this.#askAt) {
      this.#arrived = linearizable;
      return;
    }
    const id = this.#nextRequest++;
    this.#asked.set(id, { reads: linearizable, at: now, wallAt: this.#options.wallNow() });
    raft.requestRead(id);
  }

  onReadState(state: { readonly requestId: number; readonly index: number | undefined }, now: number): void {
    this.#startIndex ??= state.index;
    if (state.requestId === START_REQUEST) {
      this.#isStartRequested = false;
      if (state.index === undefined) this.#askAt = now + this.#retryMs;
    }
    const group = this.#asked.get(state.requestId);
    if (group === undefined) return;
    this.#asked.delete(state.requestId);
    if (state.index === undefined) {
      // No leader could provide a read index. Retry the reads until their deadlines.
      this.#arrived = this.#arrived.concat(group.reads);
      this.#askAt = now + this.#retryMs;
      return;
    }
    if (group.at > this.#fresh.at) this.#fresh = { at: group.at, wallAt: group.wallAt, index: state.index };
    for (const read of group.reads) this.#await(read, state.index);
  }

  /**
   * Returns whether the local state is fresh enough for an eventual read. A heartbeat proves
   * nothing, because it may have sat in a socket indefinitely. A read index proves that everything
   * committed before its request is known here, and serves all reads until it is too old. A read
   * that finds none requests one, like a linearizable read.
   */
  #isFresh({ stalenessMsMax }: PendingRead, raft: Raft, now: number): boolean {
    if (stalenessMsMax === undefined) return this.#startIndex !== undefined;
    if (stalenessMsMax === ANY_STALENESS) return true;
    if (raft.leaseUntil() > now) {
      this.#fresh = { at: now, wallAt: this.#options.wallNow(), index: raft.commitIndex };
      return true;
    }
    return now - this.#fresh.at <= stalenessMsMax && this.#options.wallNow() - this.#fresh.wallAt <= stalenessMsMax;
  }

  #freshIndex({ stalenessMsMax }: PendingRead): number {
    if (stalenessMsMax !== undefined) return stalenessMsMax === ANY_STALENESS ? 0 : this.#fresh.index;
    assert(this.#startIndex !== undefined, "an eventual read waits for the startup read index");
    return this.#startIndex;
  }

  #await(read: PendingRead, index: number): void {
    const applied = this.#options.applied();
    if (applied.index >= index && applied.revision >= read.minRevision) this.#serve(read);
    else this.#applying.push({ read, index });
  }

  /** Called when the state has changed. */
  onApplied(): void {
    if (this.#applying.length === 0) return;
    const applied = this.#options.applied();
    const waiting = this.#applying;
    this.#applying = [];
    for (const each of waiting) {
      if (applied.index >= each.index && applied.revision >= each.read.minRevision) this.#serve(each.read);
      else this.#applying.push(each);
    }
  }

  #serve(read: PendingRead): void {
    this.#pending--;
    if (this.#cancelled.delete(read.call)) return;
    read.serve();
  }

  expire(now: number): number {
    let next = Number.POSITIVE_INFINITY;
    if (this.#pending === 0) {
      this.#cancelled.clear();
      return next;
    }
    const keep = (read: PendingRead, waitedFor: "leader" | "quorum" | "queue"): boolean => {
      if (read.deadline > now && !this.#cancelled.has(read.call)) {
        next = Math.min(next, read.deadline);
        return true;
      }
      this.#pending--;
      if (!this.#cancelled.delete(read.call)) this.#options.fail(read.call, this.#timedOut(read, waitedFor));
      return false;
    };
    this.#arrived = this.#arrived.filter((read) => keep(read, "leader"));
    for (const [id, group] of this.#asked) {
      const reads = group.reads.filter((read) => keep(read, "quorum"));
      if (reads.length === 0) this.#asked.delete(id);
      else if (reads.length < group.reads.length) this.#asked.set(id, { ...group, reads });
    }
    this.#applying = this.#applying.filter(({ read }) => keep(read, "queue"));
    // All canceled reads that were still pending are now gone. The remaining IDs belong to reads
    // that were served before being canceled.
    this.#cancelled.clear();
    if (this.#arrived.length > 0) next = Math.min(next, Math.max(now + 1, this.#askAt));
    return next;
  }

  /** `waitedFor` is "queue" if this node has not applied what the response must reflect. */
  #timedOut(
    { minRevision, timeoutMs, consistency, stalenessMsMax }: PendingRead,
    waitedFor: "leader" | "quorum" | "queue",
  ): EngineError {
    const { index, revision } = this.#options.applied();
    const message =
      waitedFor === "leader"
        ? `no response from a leader within ${timeoutMs} ms`
        : waitedFor === "quorum"
          ? `no response from a quorum within ${timeoutMs} ms`
          : revision < minRevision
            ? `this node did not reach revision ${minRevision} (minRevision) within ${timeoutMs} ms: it is at revision ${revision}`
            : `this node did not apply the read index within ${timeoutMs} ms: its applied index is ${index}`;
    const isEarly = consistency === "eventual" && stalenessMsMax === undefined && !this.hasCaughtUp;
    return new EngineError("TIMEOUT", isEarly ? `${message}. ${NOT_CAUGHT_UP}` : message, { timeoutMs, waitedFor });
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    const reads = [
      ...this.#arrived,
      ...[...this.#asked.values()].flatMap((group) => group.reads),
      ...this.#applying.map(({ read }) => read),
    ];
    this.#arrived = [];
    this.#asked.clear();
    this.#applying = [];
    this.#pending = 0;
    for (const read of reads) if (!this.#cancelled.has(read.call)) this.#options.fail(read.call, make(false));
    this.#cancelled.clear();
  }
}
