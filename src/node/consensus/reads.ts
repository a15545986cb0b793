/**
 * The reads of this node's callers. All linearizable reads of one turn share one read index (thesis
 * 6.4). Reads that need no round are answered in the turn in which they arrive. Each answer is
 * computed when this node has applied everything that the answer must contain.
 *
 * A node that starts may be behind what it served before: its store lags, and entries are applied
 * before they are synced locally. Recording the applied index would cost reads a sync. Instead the
 * node requests one read index at startup, and eventual reads wait until that is applied.
 */
import { ANY_STALENESS, type CallId, type Consistency } from "../context/boundary.ts";
import type { PendingCalls, TurnPart } from "../context/node-part.ts";
import { EngineError } from "../../errors.ts";
import type { Raft } from "../../core/raft/raft.ts";

/** One call, or a batch of calls that are answered together. */
export interface PendingRead {
  readonly call: CallId;
  readonly consistency: Consistency;
  readonly minRevision: number;
  /** Only with "eventual": how old the answer may be. */
  readonly stalenessMsMax?: number | undefined;
  readonly timeoutMs: number;
  /** In the node's clock. */
  readonly deadline: number;
  /** Computes the answer from the present state, and sends it. */
  serve(): void;
}

export interface ReadsOptions {
  /** Returns how far the state has come. */
  applied(): { readonly index: number; readonly revision: number };
  fail(call: CallId, error: EngineError): void;
  /**
   * Tells whether the state holds back all reads but eventual ones (ReplicatedState.holdsCalls).
   */
  isHeld(): boolean;
  /** A clock that goes on while the machine is suspended. */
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

/** The id of the request for the first read index. */
const START_REQUEST = 1;

export class Reads implements TurnPart, PendingCalls {
  readonly #options: ReadsOptions;
  /** Reads that have arrived, or that must be asked for again. */
  #arrived: PendingRead[] = [];
  /** Reads that wait for their read index, by the id of the request. */
  readonly #asked = new Map<number, Group>();
  /** Reads that wait until this node has applied an index or a revision. */
  #applying: { readonly read: PendingRead; readonly index: number }[] = [];
  readonly #cancelled = new Set<CallId>();
  #nextRequest = START_REQUEST + 1;
  /**
   * Everything that was committed at the time `at` lies at or below `index`. Both clocks are from
   * when the read index was requested.
   */
  #fresh: Fresh = { at: Number.NEGATIVE_INFINITY, wallAt: Number.NEGATIVE_INFINITY, index: 0 };
  /** The first read index since startup. No earlier process has applied more. */
  #startIndex: number | undefined;
  #isStartRequested = false;
  #askAt = 0;
  /**
   * The reads in #arrived wait until the state no longer holds them back. That brings a turn by
   * itself.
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

  /** When the reads have to be asked for again that found no leader. */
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
   * Asks for a read index for all reads that arrived in this turn. `now` was read after the last of
   * them arrived.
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
      // The lease is valid now, so the answer must contain everything that is committed now.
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
      // There was no leader that could tell. The reads are asked for again until their deadlines.
      this.#arrived = this.#arrived.concat(group.reads);
      this.#askAt = now + this.#retryMs;
      return;
    }
    if (group.at > this.#fresh.at) this.#fresh = { at: group.at, wallAt: group.wallAt, index: state.index };
    for (const read of group.reads) this.#await(read, state.index);
  }

  /**
   * Tells whether the state of this node is young enough for an eventual read. A heartbeat proves
   * nothing, because it may have waited in a socket for any time. A read index proves that
   * everything committed before its request is known here. One read index serves all reads until it
   * is too old. A read that finds none asks for one, as a linearizable read does.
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
    if (stalenessMsMax === undefined) return this.#startIndex!;
    return stalenessMsMax === ANY_STALENESS ? 0 : this.#fresh.index;
  }

  #await(read: PendingRead, index: number): void {
    const applied = this.#options.applied();
    if (applied.index >= index && applied.revision >= read.minRevision) this.#serve(read);
    else this.#applying.push({ read, index });
  }

  /** The state has changed. */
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
    // All cancelled reads that were still waiting are gone now. The ids that are left belong to
    // reads that were answered before they were cancelled.
    this.#cancelled.clear();
    if (this.#arrived.length > 0) next = Math.min(next, Math.max(now + 1, this.#askAt));
    return next;
  }

  /** `waitedFor` is "queue" if this node has not applied what the answer must contain. */
  #timedOut(
    { minRevision, timeoutMs, consistency, stalenessMsMax }: PendingRead,
    waitedFor: "leader" | "quorum" | "queue",
  ): EngineError {
    const { index, revision } = this.#options.applied();
    const message =
      waitedFor === "leader"
        ? `no leader answered within ${timeoutMs} ms`
        : waitedFor === "quorum"
          ? `no majority answered within ${timeoutMs} ms`
          : revision < minRevision
            ? `this node has not come to revision ${minRevision} (minRevision) within ${timeoutMs} ms: it is at revision ${revision}`
            : `this node has not applied what the answer must reflect within ${timeoutMs} ms: it is at index ${index} of the log`;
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
