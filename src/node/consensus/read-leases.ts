/**
 * Read leases let every member serve *leased records*, such as web sessions, without the network.
 *
 * A read lease is a read index that stays usable for READ_LEASE_MS after it was requested. In return, the response to a write of
 * such a record waits until no lease can serve the state before that write:
 *
 *   1. A *holder* sends "request". The leader records it, performs a read, and responds with "grant".
 *   2. A member applies a caller's write at index N, holds the response, and sends "publish" to the leader.
 *   3. The leader sends "invalidate" to each other holder, which then serves nothing until it has applied N: "invalidated".
 *   4. The leader responds with "published" once every holder has done so or its lease has ended. It does not know the holders
 *      of earlier leaders, but their leases end within READ_LEASE_MS of its election.
 *
 * A lease that is requested after a commit covers it, so a response never waits longer than READ_LEASE_MS. Nothing is resent.
 *
 * A holder also speaks for its clients (data/client-leases.ts). So that a slow client delays only the writes to what it holds,
 * steps 2 to 4 list the entries that still wait for one, and are followed by another message once those are covered too.
 * A slow holder is treated like a slow client: once it has made writes wait, its requests are ignored for a while, and its reads
 * ask the leader.
 */
import { assert } from "../../core/assert.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { EngineError, toWire } from "../../errors.ts";
import type { CallId, ReadCall } from "../../protocol/messages.ts";
import { expireDue, type PendingCalls, type PolledComponent } from "../context/node-component.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { Coverage, ReadLease } from "../context/replicated-state.ts";
import { HOLDER_PROBATION, LeaseProbation } from "./lease-probation.ts";
import { decodeReadLeaseFrame, encodeReadLeaseFrame, type ReadLeaseMessage } from "../frames/read-lease-frames.ts";
import { coversAll, exceedsCoverage, intersectCoverage, NO_COVERAGE } from "./lease-coverage.ts";
import { READ_LEASE_RENEWAL_MS } from "../limits.ts";

/** How long other members assume that a lease lasts, and thus how long a dead holder delays a write. The same on all members. */
export const READ_LEASE_MS = 500;
/** How long the holder of a lease uses it. The difference from READ_LEASE_MS allows for clock drift. */
const READ_LEASE_USABLE_MS = 450;
/** A member stops renewing this long after its last read, so that an unused lease costs nothing. */
const READ_LEASE_IDLE_MS = 30_000;
/** A holder counts as slow if it takes longer than this to confirm an invalidation. A distant, healthy one takes less. */
const SLOW_INVALIDATION_MS = 100;
/** The call ID of the reads with which the leader grants leases. No caller has it, so their failures are dropped. */
const GRANT_CALL = Number.MIN_SAFE_INTEGER;

/** What the leader knows about a member that holds a lease or publishes writes. */
interface Participant {
  leaseUntil: number;
  /** The last index sent to it in "invalidate", and the entries that its reads are known to cover. */
  invalidating: number;
  invalidated: Coverage;
  /** The oldest "invalidate" to which it has not responded. */
  unconfirmed?: { readonly index: number; readonly sentAt: number } | undefined;
  /** The last index that it asked to publish, and what was last confirmed to it. */
  publishing: number;
  published: Coverage;
}

interface HeldResponse {
  readonly index: number;
  /** The sequence number of the unversioned records at that index. */
  readonly sequence: number;
  readonly results: Uint8Array;
  /** The time by which all leases that could serve the state before this write have expired. */
  readonly safeAt: number;
  readonly deadline: number;
  readonly timeoutMs: number;
}

export class ReadLeases implements PolledComponent, PendingCalls {
  readonly #context: NodeContext;
  readonly #read: (call: ReadCall, now: number, serve: () => void) => void;
  #lease: ReadLease = { index: 0, until: 0, wallUntil: 0 };
  #request: { readonly id: number; readonly at: number; readonly wallAt: number } | undefined;
  #requestedAt = Number.NEGATIVE_INFINITY;
  /** Starts at a random number, so that a grant from before a restart matches no request. */
  #nextRequestId: number;
  #usedAt = Number.NEGATIVE_INFINITY;
  /** In the order of their indexes. Bounded by the limit on callers' pending calls. */
  readonly #held = new Map<CallId, HeldResponse>();
  #heldIndex = 0;
  #publishingIndex = 0;
  /** Set until this member has confirmed all entries up to `index` to a leader. */
  #owed: { readonly to: MemberId; readonly index: number; sent: Coverage } | undefined;
  /** Whether a publication waits for this leader's own clients. */
  #awaitsClients = false;
  /** Empty unless this member is the leader of #term. */
  readonly #participants = new Map<MemberId, Participant>();
  readonly #probations = new Map<MemberId, LeaseProbation>();
  #term = 0;
  /** When a pending publication may next advance without a message. */
  #publishAt = Number.POSITIVE_INFINITY;

  constructor(context: NodeContext, read: (call: ReadCall, now: number, serve: () => void) => void) {
    this.#context = context;
    this.#read = read;
    this.#nextRequestId = context.bootId * 2 ** 20;
  }

  /**
   * Returns the index that a read must wait for, or undefined if there is no lease. In both cases, this member then requests and
   * renews a lease until it has been idle for READ_LEASE_IDLE_MS.
   */
  use(now: number): number | undefined {
    const { index, until, wallUntil } = this.#lease;
    this.#usedAt = now;
    // The monotonic clock stops while the machine is suspended.
    return now < until && this.#context.environment.clock.wallNow() < wallUntil ? index : undefined;
  }

  /** Holds the response to a write of leased records, which this node has just applied. */
  hold(call: CallId, results: Uint8Array, { deadline, timeoutMs }: Pick<HeldResponse, "deadline" | "timeoutMs">): void {
    const { state, environment } = this.#context;
    assert(state.appliedIndex >= this.#heldIndex, "responses are held in the order of the log");
    const index = state.appliedIndex;
    this.#heldIndex = index;
    const sequence = state.kv.unversioned.sequence;
    this.#held.set(call, { index, sequence, results, safeAt: environment.clock.now() + READ_LEASE_MS, deadline, timeoutMs });
  }

  isIdle(): boolean {
    if (this.#owed !== undefined || this.#awaitsClients) return false;
    return this.#held.size === 0 && this.#usedAt === Number.NEGATIVE_INFINITY && this.#publishAt === Number.POSITIVE_INFINITY;
  }

  poll(raft: Raft, now: number): void {
    if (now >= this.#usedAt + READ_LEASE_IDLE_MS || this.#context.phase !== "open") this.#usedAt = Number.NEGATIVE_INFINITY;
    if (now >= this.#renewAt(raft, READ_LEASE_RENEWAL_MS.min)) {
      this.#requestedAt = now;
      this.#request = { id: this.#nextRequestId++, at: now, wallAt: raft.wallNow };
      const { id } = this.#request;
      this.#send(raft.leader!, { step: "request", id, index: 0 }, raft, now);
    }
    if (this.#heldIndex > this.#publishingIndex && raft.leader !== undefined) {
      const sent = this.#coverage(this.#heldIndex, now);
      if (sent.index > this.#publishingIndex) {
        this.#publishingIndex = sent.index;
        if (sent.except.length > 0 && raft.leader !== raft.id) this.#owe(raft.leader, sent.index, sent);
        this.#send(raft.leader, { step: "publish", id: 0, index: sent.index, except: sent.except }, raft, now);
      }
    }
    this.#confirm(raft, now);
    if (this.#awaitsClients || now >= this.#publishAt) this.#publish(raft, now);
    if (this.#held.size > 0) this.#release(NO_COVERAGE, now);
  }

  deadline(raft: Raft): number {
    const safeAt = this.#held.values().next().value?.safeAt ?? Number.POSITIVE_INFINITY;
    const isUnpublished = this.#held.size > 0 && this.#heldIndex > this.#publishingIndex && raft.leader !== undefined;
    const clients =
      isUnpublished || this.#awaitsClients || this.#owed !== undefined ? this.#context.state.leaseClients : undefined;
    return Math.min(safeAt, this.#publishAt, this.#renewAt(raft, READ_LEASE_RENEWAL_MS.max), clients?.coverageGrowsAt ?? safeAt);
  }

  /** This member must have applied `through`, or have raised the index of its lease to it. */
  #coverage(through: number, now: number): Coverage {
    const { leaseClients } = this.#context.state;
    return intersectCoverage(through, leaseClients === undefined ? [] : [leaseClients.coverage(now)]);
  }

  #owe(to: MemberId, index: number, sent: Coverage): void {
    this.#owed = { to, index: Math.max(index, this.#owed?.index ?? 0), sent };
  }

  #confirm(raft: Raft, now: number): void {
    const owed = this.#owed;
    if (owed === undefined) return;
    const coverage = this.#coverage(owed.index, now);
    if (coversAll(coverage, owed.index)) this.#owed = undefined;
    if (!exceedsCoverage(coverage, owed.sent)) return;
    owed.sent = coverage;
    this.#send(owed.to, { step: "invalidated", id: 0, index: coverage.index, except: coverage.except }, raft, now);
  }

  #renewAt(raft: Raft, intervalMs: number): number {
    if (this.#usedAt === Number.NEGATIVE_INFINITY || raft.leader === undefined) return Number.POSITIVE_INFINITY;
    return this.#requestedAt + (this.#request === undefined ? intervalMs : READ_LEASE_USABLE_MS);
  }

  onFrame(from: MemberId, bytes: Uint8Array, raft: Raft, now: number): void {
    const message = decodeReadLeaseFrame(bytes);
    if (message !== undefined) this.#receive(from, message, raft, now);
  }

  #send(to: MemberId, message: ReadLeaseMessage, raft: Raft, now: number): void {
    if (to === raft.id) this.#receive(to, message, raft, now);
    else this.#context.send(to, "urgent", encodeReadLeaseFrame(message));
  }

  /** A statement about a committed index never becomes false, so a message is valid however late it arrives, and in any term. */
  #receive(from: MemberId, { step, id, index, except = [] }: ReadLeaseMessage, raft: Raft, now: number): void {
    if (step === "grant") return this.#onGrant(id, index);
    if (step === "published") return this.#release({ index, except }, now);
    if (step === "invalidate") {
      this.#setLease({ ...this.#lease, index: Math.max(this.#lease.index, index) });
      this.#owe(from, index, this.#owed?.to === from ? this.#owed.sent : NO_COVERAGE);
      return this.#confirm(raft, now);
    }
    if (!this.#isLeader(raft)) return;
    let participant = this.#participants.get(from);
    participant ??= { leaseUntil: 0, invalidating: 0, invalidated: NO_COVERAGE, publishing: 0, published: NO_COVERAGE };
    this.#participants.set(from, participant);
    const isOnProbation = this.#chargeForWaiting(from, participant, now);
    if (step === "request") {
      if (isOnProbation) return;
      // No write waits any longer for a lease that has ended.
      if (now >= participant.leaseUntil) participant.unconfirmed = undefined;
      participant.leaseUntil = now + READ_LEASE_MS;
      return this.#grant(from, id, raft, now);
    }
    if (index >= (participant.unconfirmed?.index ?? 0))
      participant.unconfirmed = index < participant.invalidating ? { index: participant.invalidating, sentAt: now } : undefined;
    // A member that publishes an index has applied it.
    if (exceedsCoverage({ index, except }, participant.invalidated)) participant.invalidated = { index, except };
    if (step === "publish") participant.publishing = Math.max(participant.publishing, index);
    this.#publish(raft, now);
  }

  /** Records for how long writes have been waiting for this holder. Returns whether it must go without a lease. */
  #chargeForWaiting(id: MemberId, { unconfirmed, leaseUntil }: Participant, now: number): boolean {
    const until = Math.min(now, leaseUntil);
    if (unconfirmed !== undefined && until > unconfirmed.sentAt + SLOW_INVALIDATION_MS) {
      if (!this.#probations.has(id)) this.#probations.set(id, new LeaseProbation(HOLDER_PROBATION));
      this.#probations.get(id)!.charge(Math.max(unconfirmed.sentAt, until - READ_LEASE_MS), until);
    }
    return this.#probations.get(id)?.isActive(now) === true;
  }

  #onGrant(id: number, index: number): void {
    const request = this.#request;
    if (request?.id !== id) return;
    this.#request = undefined;
    const until = request.at + READ_LEASE_USABLE_MS;
    const wallUntil = request.wallAt + READ_LEASE_USABLE_MS;
    this.#setLease({ index: Math.max(this.#lease.index, index), until, wallUntil });
  }

  #setLease(lease: ReadLease): void {
    this.#lease = lease;
    this.#context.state.publishReadLease(lease);
  }

  #release(published: Coverage, now: number): void {
    const except = published.except.length === 0 ? undefined : new Set(published.except);
    for (const [call, { index, sequence, safeAt, results }] of this.#held) {
      if (index > published.index && now < safeAt) return;
      if (except?.has(index) === true && now < safeAt) continue;
      this.#held.delete(call);
      if (now >= safeAt || coversAll(published, index)) this.#context.state.onPublished(sequence);
      this.#context.post({ kind: "written", call, results });
    }
  }

  /** Returns whether this member leads, and forgets the participants of its earlier terms. */
  #isLeader(raft: Raft): boolean {
    if (raft.role === "leader" && raft.term === this.#term) return true;
    this.#participants.clear();
    this.#probations.clear();
    this.#awaitsClients = false;
    this.#publishAt = Number.POSITIVE_INFINITY;
    this.#term = raft.term;
    return raft.role === "leader";
  }

  #grant(holder: MemberId, id: number, raft: Raft, now: number): void {
    const { term } = raft;
    this.#read({ call: GRANT_CALL, consistency: "lease", minRevision: 0, timeoutMs: READ_LEASE_USABLE_MS }, now, () => {
      const index = this.#context.state.appliedIndex;
      // Only this term's leader has recorded the holder.
      if (raft.role !== "leader" || raft.term !== term) return;
      raft.awaitCommit(holder, index);
      this.#send(holder, { step: "grant", id, index }, raft, now);
    });
  }

  /** Sends "invalidate" to the holders that lack a pending write, and "published" for the writes that every live lease covers. */
  #publish(raft: Raft, now: number): void {
    if (!this.#isLeader(raft)) return;
    const participants = this.#participants;
    let target = 0;
    for (const { publishing } of participants.values()) target = Math.max(target, publishing);
    const inheritedUntil = raft.electedAt + READ_LEASE_MS;
    const safeIndex = now < inheritedUntil ? 0 : target;
    this.#publishAt = safeIndex < target ? inheritedUntil : Number.POSITIVE_INFINITY;
    if (target > this.#lease.index) this.#setLease({ ...this.#lease, index: target });
    const coverages = [this.#coverage(target, now)];
    this.#awaitsClients = !coversAll(coverages[0]!, target);
    for (const [id, holder] of participants) {
      if (id === raft.id || now >= holder.leaseUntil || coversAll(holder.invalidated, target)) continue;
      coverages.push(holder.invalidated);
      this.#publishAt = Math.min(this.#publishAt, holder.leaseUntil);
      if (Math.max(holder.invalidating, holder.invalidated.index) >= target) continue;
      holder.invalidating = target;
      holder.unconfirmed ??= { index: target, sentAt: now };
      raft.awaitCommit(id, target);
      this.#send(id, { step: "invalidate", id: 0, index: target }, raft, now);
    }
    for (const [id, origin] of participants) {
      const published = intersectCoverage(Math.min(safeIndex, origin.publishing), coverages);
      if (coversAll(published, origin.publishing) && now >= origin.leaseUntil) this.#participants.delete(id);
      if (!exceedsCoverage(published, origin.published)) continue;
      origin.published = published;
      this.#send(id, { step: "published", id: 0, index: published.index, except: published.except }, raft, now);
    }
  }

  cancel(call: CallId): void {
    const bytes = this.#held.get(call)?.results.length;
    // The results count as unread, but the caller will never receive them.
    if (bytes !== undefined) this.#context.state.handlers.consumed?.({ kind: "consumed", reader: call, bytes }, 0);
    this.#held.delete(call);
  }

  expire(now: number): number {
    return expireDue(this.#held, now, (call, { timeoutMs }) => {
      const message = `the write was applied, but not every replica could be notified within ${timeoutMs} ms`;
      this.#fail(call, new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "quorum" }, { mayHaveApplied: true }));
    });
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const call of this.#held.keys()) this.#fail(call, createError(true));
  }

  #fail(call: CallId, error: EngineError): void {
    this.cancel(call);
    this.#context.post({ kind: "failed", call, error: toWire(error) });
  }
}
