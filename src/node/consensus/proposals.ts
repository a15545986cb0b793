/**
 * Drives local callers' writes through consensus. On the leader, it also accepts writes forwarded
 * by other members.
 *
 * A batch is proposed in one term at a time, and its entry carries that term. Since terms never
 * decrease along the log, once this node has applied an entry from a later term without seeing the
 * batch, the batch can never be applied. It is then reproposed in the new term, and the caller
 * never sees an ambiguous outcome. Forwarding preserves this rule: a leader accepts a batch only in
 * the term that the forwarder named, in ordinal order, and only once.
 *
 *   1. A forwards batch 7 to leader B in term 4. B crashes. C becomes leader in term 5 and commits
 *      its empty entry.
 *   2. A applies the term 5 entry. Had B's entry for batch 7 survived, A would already have applied
 *      it.
 *   3. A reproposes batch 7 to C in term 5. Even if B returns and appends it in term 4, that entry
 *      cannot commit.
 *
 * After a snapshot replaces the state, it is unknown whether the snapshot includes a batch.
 * Reproposing is still safe because its commands have session sequence numbers (node-session.ts):
 * members apply it if they have not yet, and otherwise return the original result.
 */
import { assert } from "../../core/assert.ts";
import { BATCH_PREFIX_BYTES, writeBatchHeader } from "../../core/batch.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { EngineError, overLimitError } from "../../errors.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/limits.ts";
import type { CallId } from "../../protocol/messages.ts";
import { expireDue, type PendingCalls, type PolledComponent } from "../context/node-component.ts";
import type { NodeSession, SequenceRange } from "./node-session.ts";
import { decodeForwardAck, encodeForward, encodeForwardAck, FRAME_FORWARD_PROBE } from "../frames/peer-frames.ts";
import { FORWARDED_BYTES_MAX, PROPOSAL_PENDING_BYTES_DEFAULT } from "../limits.ts";
import { ForwardedWrites, type ForwardedWritesOptions } from "./forwarded-writes.ts";
import { WriteBackpressure } from "./write-backpressure.ts";
import type { ResultDelivery } from "../context/replicated-state.ts";
import type { Call } from "../../protocol/call-table.ts";
import { TwoPriorityQueue } from "../../core/two-priority-queue.ts";

/**
 * Lease renewals may exceed the pending-bytes limit by this much, and auth changes by twice as
 * much, so that other writes can neither expire leases nor lock out an administrator.
 */
const PROPOSAL_RESERVED_BYTES = 4 << 20;
/**
 * Maximum time for which a leader accumulates writes while a replication round is in flight, since
 * a round costs about the same for many writes as for one. The cap lets distant members pipeline several rounds.
 */
const PROPOSAL_BATCH_DELAY_MS_MAX = 1;

/** A call that is waiting for its results. */
export interface PendingWrite {
  readonly call: CallId;
  readonly timeoutMs: number;
  /** On the node's clock. */
  readonly deadline: number;
}

interface Batch extends PendingWrite, ResultDelivery {
  readonly commands: number;
  /** Whether the commands are numbered in their caller's own session. */
  readonly inSessions?: boolean | undefined;
  readonly isUrgent: boolean;
  record: Uint8Array;
  /** The term in which the batch was proposed or forwarded, or 0 while queued. */
  term: number;
  /** Position among the batches forwarded in that term, or 0 if proposed locally. */
  ordinal: number;
  /** The index of its entry in that term. For a forwarded batch, the lowest that it can have. */
  minIndex: number;
  /** The commands' sequence numbers in this node's session. */
  sequenceRange: SequenceRange | undefined;
  /**
   * Whether the batch may already have been applied. If so, it keeps its sequence numbers, and a
   * failure reports the ambiguity to the caller.
   */
  mayHaveApplied: boolean;
}

export interface ProposalsOptions extends ForwardedWritesOptions {
  /** Returns this member's ID, which is assigned late when it replaces a lost member. */
  readonly memberId: () => MemberId;
  readonly bootId: number;
  /**
   * Maximum bytes of queued and in-flight batches. Calls beyond it are rejected immediately.
   * Default: 256 MiB.
   */
  readonly maxPendingBytes?: number;
  /** Assigns sequence numbers to commands. Default: unnumbered. */
  readonly session?: NodeSession | undefined;
  /** Returns whether the state is holding back callers' writes (ReplicatedState.holdsCalls). */
  isHeld(): boolean;
  /** Returns whether the checkpoint is so far behind that a leader must stop proposing. Default: always false. */
  isCheckpointLagging?(): boolean;
  /** Returns whether the calling thread has too many unread results. Default: always false. */
  isCallerBehind?(call: CallId): boolean;
  hasLeader(): boolean;
  /** Returns whether the entry is committed, but not yet applied on this node. Default: always false. */
  isAwaitingApply?(index: number): boolean;
  /** Called when a batch is proposed at `index`, or with 0 when it is forwarded. */
  onSubmitted?(call: CallId, index: number): void;
  fail(call: CallId, error: EngineError): void;
}

/**
 * Batches forwarded to one term's leader. Urgent batches have their own lane, so that they need not
 * wait until the leader has capacity for large ones.
 */
interface Lane {
  readonly isUrgent: boolean;
  nextOrdinal: number;
  /** Batches not yet acknowledged by the leader, in ordinal order. */
  sent: { readonly sequence: number; readonly ordinal: number }[];
  /** The tag of probes sent since the last retransmission (ForwardAckFrame.attempt). */
  attempt: number;
}

const EMPTY_QUEUE = new TwoPriorityQueue<never>();

export class Proposals implements PolledComponent, PendingCalls {
  /** Writes forwarded by other members while this node is leader. */
  readonly forwarded: ForwardedWrites;
  readonly #options: ProposalsOptions;
  /** Sequence numbers of the batches waiting to be proposed or forwarded. */
  readonly #waiting = new TwoPriorityQueue<number>();
  readonly #writeBackpressure = new WriteBackpressure();
  readonly #batches = new Map<number, Batch>();
  readonly #sequenceByCall = new Map<CallId, number>();
  /** Alternates between local and forwarded writes. */
  #isForwardedNext = false;
  /** The batches forwarded in #forwardTerm. */
  readonly #lanes: readonly [urgent: Lane, other: Lane] = [
    { isUrgent: true, nextOrdinal: 1, sent: [], attempt: 1 },
    { isUrgent: false, nextOrdinal: 1, sent: [], attempt: 1 },
  ];
  #forwardTerm = 0;
  #forwardTo: MemberId | undefined;
  /** Bytes forwarded in that term and not yet applied. */
  #forwardBytes = 0;
  #resendAt = Number.POSITIVE_INFINITY;
  #lastProposedAt = Number.NEGATIVE_INFINITY;
  #heldUntil = Number.POSITIVE_INFINITY;
  #nextSequence = 1;
  #pendingBytes = 0;
  /**
   * Set when a local caller writes. Internal writes need no session, because applying them twice is
   * harmless.
   */
  #needsSession = false;
  /**
   * Nothing is forwarded until this node first catches up. Before that it has no session, so a
   * snapshot would hide the outcome of its writes.
   */
  #hasCaughtUp = false;

  constructor(options: ProposalsOptions) {
    this.#options = options;
    this.forwarded = new ForwardedWrites(options);
  }

  get pending(): number {
    return this.#batches.size;
  }

  /**
   * Number of writes that failed without a result from the log, including those that the node
   * rejects for lack of a quorum.
   */
  failedCount = 0;

  /** Returns whether nothing is queued, awaiting resend, or accepted on behalf of other members. */
  isIdle(): boolean {
    return this.#batches.size === 0 && this.#waiting.length === 0 && !this.#hasUnacked() && this.forwarded.isIdle();
  }

  #hasUnacked(): boolean {
    return this.#lanes[0].sent.length > 0 || this.#lanes[1].sent.length > 0;
  }

  #getLane({ isUrgent }: { readonly isUrgent: boolean }): Lane {
    return this.#lanes[isUrgent ? 0 : 1];
  }

  /** The next time to check for lost batches or release a delayed one. */
  deadline(): number {
    return this.#writeBackpressure.mayAdmit && this.#writeBackpressure.hasHeldBack
      ? 0
      : Math.min(this.#resendAt, this.#heldUntil);
  }

  add(call: Omit<Call<"write">, "kind">, now: number): void {
    const { maxPendingBytes = PROPOSAL_PENDING_BYTES_DEFAULT } = this.#options;
    const reservedBytes =
      call.isAuthChange === true ? 2 * PROPOSAL_RESERVED_BYTES : call.isUrgent === true ? PROPOSAL_RESERVED_BYTES : 0;
    // Internal writes are exempt, because they are small and few.
    if (call.call >= 0 && this.#pendingBytes + call.record.byteLength > maxPendingBytes + reservedBytes) {
      const message = `pending writes exceed ${maxPendingBytes} bytes`;
      return this.#options.fail(call.call, overLimitError(message, "pendingBytes", maxPendingBytes, RETRY_AFTER_QUEUE_MS));
    }
    if (call.call >= 0 && call.inSessions !== true) this.#needsSession = true;
    const sequence = this.#nextSequence++;
    this.#pendingBytes += call.record.byteLength;
    this.#batches.set(sequence, {
      // List the fields explicitly. Calls arrive with their fields in varying order, and V8 takes
      // about ten microseconds to copy such an object.
      call: call.call,
      commands: call.commands,
      timeoutMs: call.timeoutMs,
      inSessions: call.inSessions,
      deadline: now + call.timeoutMs,
      record: call.record,
      term: 0,
      ordinal: 0,
      minIndex: 0,
      sequenceRange: undefined,
      mayHaveApplied: false,
      isUrgent: call.isUrgent === true,
      isWide: call.isWide === true,
      isRelayed: call.isRelayed === true,
    });
    this.#sequenceByCall.set(call.call, sequence);
    const isHeldBack =
      call.call >= 0 && call.isUrgent !== true && this.#writeBackpressure.holdIfNeeded(call.call, sequence, call.isWide === true);
    if (!isHeldBack) this.#waiting.add(sequence, call.isUrgent === true);
  }

  /** Whether any batch is waiting for earlier wide writes to be applied. */
  get hasHeldBack(): boolean {
    return this.#writeBackpressure.hasHeldBack;
  }

  getDelivery(header: { readonly sequence: number }): ResultDelivery | undefined {
    const batch = this.#batches.get(header.sequence);
    if (batch?.isWide !== true || this.#writeBackpressure.isGuaranteed(batch.call, header.sequence)) return batch;
    return { isWide: false, isRelayed: batch.isRelayed };
  }

  cancel(call: CallId): void {
    const sequence = this.#sequenceByCall.get(call);
    if (sequence !== undefined) this.#remove(sequence);
  }

  /** Returns the call waiting for this batch's results, if any. */
  findCall(header: { readonly origin: MemberId; readonly bootId: number; readonly sequence: number }): PendingWrite | undefined {
    if (header.origin !== this.#options.memberId() || header.bootId !== this.#options.bootId) return undefined;
    return this.#batches.get(header.sequence);
  }

  /**
   * Handles an applied batch. Returns true if it had no effect because its session had expired, in
   * which case it is retried without a session while its caller keeps waiting.
   */
  onApplied(header: { readonly sequence: number }, results: Uint8Array): boolean {
    const batch = this.#batches.get(header.sequence);
    // If the batch was forwarded twice in this term, the applied copy may be the first, in which case the batches sent between
    // the two copies may not have reached the leader.
    if (batch !== undefined && batch.ordinal > 0 && batch.term === this.#forwardTerm && !batch.mayHaveApplied)
      this.#acknowledge(this.#getLane(batch), batch.ordinal);
    const { session } = this.#options;
    const isSessionExpired = batch?.sequenceRange !== undefined && session!.isExpired(batch.sequenceRange, results);
    if (isSessionExpired && !batch.mayHaveApplied) {
      this.#prepareRetry(batch);
      session!.unassign(batch.record, batch.sequenceRange!);
      batch.sequenceRange = undefined;
      this.#waiting.requeue([header.sequence]);
      return true;
    }
    if (batch?.isWide === true) this.#writeBackpressure.onResult(batch.call, results.length);
    this.#remove(header.sequence);
    return false;
  }

  #prepareRetry(batch: Batch): void {
    this.#markQueued(batch);
    // Copy, because a socket or a pending disk write may still reference the old bytes.
    batch.record = batch.record.slice();
  }

  /** Marks the batch as queued again, and no longer in any log. */
  #markQueued(batch: Batch): void {
    if (batch.ordinal > 0 && batch.term === this.#forwardTerm) this.#forwardBytes -= batch.record.byteLength;
    assert(this.#forwardBytes >= 0, "a forwarded batch is released once");
    batch.term = 0;
    batch.ordinal = 0;
  }

  /** Records that the leader has received the lane's batches through this ordinal. */
  #acknowledge({ sent }: Lane, ordinal: number): void {
    let ackedCount = 0;
    while (ackedCount < sent.length && sent[ackedCount]!.ordinal <= ordinal) ackedCount++;
    if (ackedCount > 0) sent.splice(0, ackedCount);
    if (!this.#hasUnacked()) this.#resendAt = Number.POSITIVE_INFINITY;
  }

  /**
   * Called when an entry from this term has been applied. Batches from earlier terms that have not
   * been seen can never be applied, so they are reproposed.
   */
  onTermApplied(term: number): void {
    const retries: number[] = [];
    for (const [sequence, batch] of this.#batches) {
      if (batch.term === 0 || batch.term >= term) continue;
      this.#prepareRetry(batch);
      retries.push(sequence);
    }
    this.#waiting.requeue(retries);
    if (this.#forwardTerm < term) this.#resetForwarding(0, undefined);
  }

  /**
   * Called when a snapshot has replaced the state, which may or may not include the batches already
   * proposed. Numbered batches are reproposed. The rest fail as possibly applied.
   */
  onStateReplaced(): void {
    const retries: number[] = [];
    for (const [sequence, batch] of this.#batches) {
      if (batch.term === 0) continue;
      if (batch.sequenceRange !== undefined || batch.inSessions === true) {
        this.#prepareRetry(batch);
        batch.mayHaveApplied = true;
        retries.push(sequence);
        continue;
      }
      const message = "this node installed a snapshot while the write was in flight";
      this.#fail(sequence, new EngineError("UNAVAILABLE", message, { reason: "noLeader" }, { mayHaveApplied: true }));
    }
    this.#waiting.requeue(retries);
  }

  /** Submits queued batches to Raft if this node is leader, and otherwise forwards them. */
  poll(raft: Raft, now: number): void {
    if (this.#writeBackpressure.hasHeldBack)
      for (const sequence of this.#writeBackpressure.admit((call) => this.#options.isCallerBehind?.(call) === true))
        this.#waiting.add(sequence, false);
    const isHeld = this.#options.isHeld();
    this.#heldUntil = Number.POSITIVE_INFINITY;
    if (!isHeld && this.#waiting.length > 0 && this.#needsSession && raft.leader !== undefined) {
      this.#needsSession = false;
      this.#options.session?.prepare(now);
    }
    if (!this.forwarded.isIdle()) this.forwarded.poll(raft, now);
    if (raft.role === "leader") this.#proposeAll(raft, now, isHeld);
    else if (!isHeld && raft.leader !== undefined) this.#forwardAll(raft, raft.leader, now);
    if (!isHeld && now >= this.#resendAt) this.#probe(raft, now);
  }

  /**
   * Proposes as much as Raft and the disk accept. Urgent batches go first and, being small, do not
   * wait for the disk. Local and forwarded writes then alternate, so that neither starves the
   * other.
   */
  #proposeAll(raft: Raft, now: number, isHeld: boolean): void {
    assert(raft.role === "leader", "only a leader proposes");
    const forwarded = this.forwarded.waiting;
    const local = isHeld || this.#isBatching(raft, now) ? EMPTY_QUEUE : this.#waiting;
    while (local.length + forwarded.length > 0 && raft.proposalRejection() === undefined) {
      const isUrgent = local.hasUrgent || forwarded.hasUrgent;
      if (!isUrgent && this.#options.isCheckpointLagging?.() === true) break;
      const isForwarded = isUrgent ? !local.hasUrgent : local.length === 0 || (this.#isForwardedNext && forwarded.length > 0);
      if (!(isForwarded ? this.forwarded.propose(raft) : this.#propose(local.first!, raft, now))) break;
      if (!isForwarded) local.removeFirst();
      this.#isForwardedNext = !isForwarded;
    }
  }

  /** Returns whether local writes are being held for the next round. */
  #isBatching(raft: Raft, now: number): boolean {
    if (this.#waiting.length === 0) return false;
    if (raft.lastIndex > raft.commitIndex && now < this.#lastProposedAt + PROPOSAL_BATCH_DELAY_MS_MAX) {
      this.#heldUntil = this.#lastProposedAt + PROPOSAL_BATCH_DELAY_MS_MAX;
      return true;
    }
    this.#lastProposedAt = now;
    return false;
  }

  /** Returns false if Raft accepts no more. The quota may also propose entries to free space. */
  #propose(sequence: number, raft: Raft, now: number): boolean {
    const batch = this.#batches.get(sequence);
    if (batch === undefined || !this.#admit(batch, sequence)) return true;
    this.#writeHeader(batch, sequence, now);
    const entry = raft.propose(batch.record, "command", this.#options.isObserved?.(batch.record, batch.commands));
    if (entry === undefined) return false;
    this.#options.quota?.onProposed(entry.index, batch.record, batch.commands);
    batch.term = entry.term;
    batch.minIndex = entry.index;
    this.#options.onSubmitted?.(batch.call, entry.index);
    return true;
  }

  #forwardAll(raft: Raft, leader: MemberId, now: number): void {
    this.#hasCaughtUp ||= raft.hasCaughtUp;
    if (this.#waiting.length === 0 || !this.#hasCaughtUp) return;
    if (this.#forwardTerm !== raft.term) this.#resetForwarding(raft.term, leader);
    while (this.#waiting.length > 0 && (this.#waiting.hasUrgent || this.#forwardBytes < FORWARDED_BYTES_MAX)) {
      const sequence = this.#waiting.first!;
      this.#waiting.removeFirst();
      const batch = this.#batches.get(sequence);
      if (batch === undefined || !this.#admit(batch, sequence)) continue;
      this.#writeHeader(batch, sequence, now);
      batch.term = raft.term;
      batch.minIndex = raft.commitIndex + 1;
      const lane = this.#getLane(batch);
      batch.ordinal = lane.nextOrdinal++;
      lane.sent.push({ sequence, ordinal: batch.ordinal });
      this.#forwardBytes += batch.record.byteLength;
      this.#options.send(leader, "bulk", encodeForward(batch));
      this.#options.onSubmitted?.(batch.call, 0);
      if (this.#resendAt === Number.POSITIVE_INFINITY) this.#resendAt = now + this.#options.resendMs;
    }
  }

  /**
   * Rejects what does not fit: either the whole batch, or some commands while the rest proceed. The
   * batch was never proposed in a term that could still commit it, so the rejection truly has no
   * effect.
   */
  #admit(batch: Batch, sequence: number): boolean {
    const { quota } = this.#options;
    const excess = quota?.checkSpace(batch.record, batch.commands) ?? "none";
    if (excess === "none") return true;
    // A batch that may already have been applied is rejected through the log, the only place where
    // its original result is known.
    const record = excess === "some" || batch.mayHaveApplied ? quota!.withoutGrowth(batch.record, batch.commands) : undefined;
    if (record === undefined) {
      this.#fail(sequence, quota!.error());
      return false;
    }
    this.#pendingBytes += record.byteLength - batch.record.byteLength;
    batch.record = record;
    return true;
  }

  #writeHeader(batch: Batch, sequence: number, now: number): void {
    const { memberId, bootId, session } = this.#options;
    if (session !== undefined) this.#assignSequences(batch, session, now);
    writeBatchHeader(batch.record, { origin: memberId(), bootId, sequence, commands: batch.commands });
  }

  #assignSequences(batch: Batch, session: NodeSession, now: number): void {
    const { sequenceRange } = batch;
    // The session has expired and the batch was never applied, so renumber it.
    if (sequenceRange !== undefined && !batch.mayHaveApplied && !session.isCurrent(sequenceRange)) {
      session.unassign(batch.record, sequenceRange);
      batch.sequenceRange = undefined;
    }
    if (batch.inSessions !== true) batch.sequenceRange ??= session.assign(batch.record, batch.commands, now);
  }

  /**
   * Asks the leader whether unacknowledged batches are lost. On a slow link they are more likely
   * still in transit, and a second copy would only delay them further.
   */
  #probe(raft: Raft, now: number): void {
    this.#resendAt = this.#hasUnacked() ? now + this.#options.resendMs : Number.POSITIVE_INFINITY;
    const term = this.#forwardTerm;
    const leader = this.#forwardTo;
    if (term !== raft.term || raft.leader !== leader || leader === undefined) return;
    const { bootId } = this.#options;
    for (const lane of this.#lanes) {
      if (lane.sent.length === 0) continue;
      this.#options.send(leader, "bulk", encodeForwardAck({ ...lane, term, bootId }, FRAME_FORWARD_PROBE));
    }
  }

  /** Resends a lane's unacknowledged batches in order. The leader ignores duplicates. */
  #resend(lane: Lane, leader: MemberId): void {
    const { isUrgent, sent } = lane;
    // Responses to the probes that are still in flight say nothing about these copies.
    lane.attempt = (lane.attempt % 255) + 1;
    for (const { sequence, ordinal } of sent) {
      // An abandoned batch keeps its ordinal, because the leader would accept nothing after a gap.
      const record = this.#batches.get(sequence)?.record ?? this.#emptyRecord(sequence);
      if (!this.#options.send(leader, "bulk", encodeForward({ term: this.#forwardTerm, ordinal, record, isUrgent }))) return;
    }
  }

  #emptyRecord(sequence: number): Uint8Array {
    const record = new Uint8Array(BATCH_PREFIX_BYTES);
    const { memberId, bootId } = this.#options;
    writeBatchHeader(record, { origin: memberId(), bootId, sequence, commands: 0 });
    return record;
  }

  /** Called when a peer connection is reestablished. Frames sent to the leader on the old one may be lost. */
  onPeerConnected(peer: MemberId, now: number): void {
    if (peer === this.#forwardTo && this.#hasUnacked()) this.#resendAt = now;
  }

  onForwardAck(frame: Uint8Array): void {
    const ack = decodeForwardAck(frame);
    if (ack === undefined || ack.term !== this.#forwardTerm || ack.bootId !== this.#options.bootId) return;
    const lane = this.#getLane(ack);
    this.#acknowledge(lane, ack.nextOrdinal - 1);
    if (ack.attempt === lane.attempt && this.#forwardTo !== undefined) this.#resend(lane, this.#forwardTo);
  }

  expire(now: number): number {
    const nextDeadline = expireDue(this.#batches, now, (sequence, batch) => this.#fail(sequence, this.#timeoutError(batch)));
    // Without a leader this queue is never drained, so abandoned batches would accumulate.
    if (this.#waiting.length > 2 * this.#batches.size + 1_000) this.#waiting.filter((sequence) => this.#batches.has(sequence));
    return nextDeadline;
  }

  #timeoutError({ term, minIndex, mayHaveApplied, timeoutMs }: Batch): EngineError {
    if (term === 0 && !mayHaveApplied) {
      const message = `no leader accepted the write within ${timeoutMs} ms: nothing was changed`;
      return new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: this.#options.hasLeader() ? "queue" : "leader" });
    }
    const waitedFor = this.#options.isAwaitingApply?.(minIndex) === true ? "queue" : "quorum";
    const cause = waitedFor === "queue" ? "this node did not apply the committed entries" : "no response from a quorum";
    const message = `${cause} within ${timeoutMs} ms: the write may have been applied; read before retrying`;
    return new EngineError("TIMEOUT", message, { timeoutMs, waitedFor }, { mayHaveApplied: true });
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const [sequence, batch] of this.#batches) this.#fail(sequence, createError(batch.term !== 0 || batch.mayHaveApplied));
  }

  #fail(sequence: number, error: EngineError): void {
    const batch = this.#batches.get(sequence);
    assert(batch !== undefined, "a write fails at most once");
    this.#remove(sequence);
    this.failedCount += batch.commands;
    this.#options.fail(batch.call, error);
  }

  #remove(sequence: number): void {
    const batch = this.#batches.get(sequence);
    if (batch === undefined) return;
    this.#markQueued(batch);
    this.#batches.delete(sequence);
    this.#sequenceByCall.delete(batch.call);
    this.#writeBackpressure.remove(batch.call, sequence);
    this.#pendingBytes -= batch.record.byteLength;
    assert(this.#pendingBytes >= 0, "a batch releases no more bytes than it reserved");
    if (batch.sequenceRange !== undefined) this.#options.session!.settle(batch.sequenceRange);
  }

  #resetForwarding(term: number, to: MemberId | undefined): void {
    this.#forwardTerm = term;
    this.#forwardTo = to;
    for (const lane of this.#lanes) {
      lane.nextOrdinal = 1;
      lane.sent = [];
    }
    this.#forwardBytes = 0;
    this.#resendAt = Number.POSITIVE_INFINITY;
  }
}
