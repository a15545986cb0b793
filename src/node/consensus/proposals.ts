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
import { EngineError } from "../../errors.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/backoff.ts";
import type { CallId } from "../context/boundary.ts";
import type { PendingCalls, TurnPart } from "../context/node-part.ts";
import type { NodeSession, Stamp } from "./node-session.ts";
import type { Quota } from "../stored/quota.ts";
import { decodeForwardAck, encodeForward } from "../frames/peer-frames.ts";
import { FORWARDED_BYTES_MAX, ForwardedWrites } from "./forwarded-writes.ts";
import { UrgentFirst } from "./urgent-first.ts";
import { WideWrites } from "./wide-writes.ts";
import type { ResultDelivery } from "../context/replicated-state.ts";

interface Batch extends ResultDelivery {
  readonly call: CallId;
  readonly commands: number;
  readonly timeoutMs: number;
  /** Whether the commands are numbered in their caller's own session. */
  readonly inSessions?: boolean | undefined;
  readonly isUrgent: boolean;
  /** On the node's clock. */
  readonly deadline: number;
  record: Uint8Array;
  /** The term in which the batch was proposed or forwarded, or 0 while queued. */
  term: number;
  /** Position among the batches forwarded in that term, or 0 if proposed locally. */
  ordinal: number;
  /** The commands' sequence numbers in this node's session. */
  stamp: Stamp | undefined;
  /**
   * Whether the batch may already have been applied. If so, it keeps its sequence numbers, and a
   * failure reports the ambiguity to the caller.
   */
  isAgain: boolean;
}

export interface ProposalsOptions {
  /** Returns this member's ID, which is assigned late when it replaces a lost member. */
  readonly memberId: () => MemberId;
  readonly bootId: number;
  readonly resendMs: number;
  /**
   * Maximum bytes of queued and in-flight batches. Calls beyond it are rejected immediately.
   * Default: 256 MiB.
   */
  readonly pendingBytesMax?: number;
  /** Checks proposals against the available space. Default: unlimited. */
  readonly space?: Pick<Quota, "shortOf" | "error" | "withoutGrowth" | "onProposed">;
  /** Assigns sequence numbers to commands. Default: unnumbered. */
  readonly session?: NodeSession | undefined;
  /** Returns whether the state is holding back callers' writes (ReplicatedState.holdsCalls). */
  isHeld(): boolean;
  /**
   * Returns whether the on-disk copy of the state lags so far that a leader stops proposing.
   * Default: never.
   */
  isCopyBehind?(): boolean;
  /** Returns whether the thread of a call has too many unread results. Default: it never has. */
  isBehind?(call: CallId): boolean;
  /** Returns whether this node knows a leader. */
  isLed(): boolean;
  send(to: MemberId, lane: "urgent" | "bulk", frame: readonly Uint8Array[]): boolean;
  fail(call: CallId, error: EngineError): void;
}

/**
 * Batches forwarded to one term's leader. Urgent batches have their own lane, so that they need not
 * wait until the leader has capacity for large ones.
 */
interface Lane {
  readonly isUrgent: boolean;
  /** The ordinal of the next batch. */
  next: number;
  /** Batches not yet acknowledged by the leader, in ordinal order. */
  sent: { readonly sequence: number; readonly ordinal: number }[];
}

const PENDING_BYTES_MAX = 256 << 20;
/**
 * Lease renewals may exceed the pending-bytes limit by this much, and auth changes by twice as
 * much, so that other writes can neither expire leases nor lock out an administrator.
 */
const RESERVED_BYTES = 4 << 20;
/**
 * Maximum batching delay. While a replication round is in flight, the leader accumulates writes for
 * the next, because a group costs about as much as a single write. The cap lets geographically
 * distant members pipeline several rounds.
 */
const HELD_MS_MAX = 1;
const NOTHING = new UrgentFirst<never>();

export class Proposals implements TurnPart, PendingCalls {
  readonly #options: ProposalsOptions;
  /** Sequence numbers of the batches waiting to be proposed or forwarded. */
  readonly #waiting = new UrgentFirst<number>();
  readonly #wide = new WideWrites();
  readonly #batches = new Map<number, Batch>();
  readonly #calls = new Map<CallId, number>();
  /** Writes forwarded by other members while this node is leader. */
  readonly #others: ForwardedWrites;
  /** Alternates between local and forwarded writes. */
  #isOthersTurn = false;
  /** The batches forwarded in #forwardTerm. */
  readonly #lanes: readonly [urgent: Lane, other: Lane] = [
    { isUrgent: true, next: 1, sent: [] },
    { isUrgent: false, next: 1, sent: [] },
  ];
  #forwardTerm = 0;
  #forwardTo: MemberId | undefined;
  /** Bytes forwarded in that term and not yet applied. */
  #forwardBytes = 0;
  #resendAt = Number.POSITIVE_INFINITY;
  #proposedAt = Number.NEGATIVE_INFINITY;
  #heldUntil = Number.POSITIVE_INFINITY;
  #nextSequence = 1;
  #pendingBytes = 0;
  /**
   * Set when a local caller writes. Internal writes need no session, because applying them twice is
   * harmless.
   */
  #wantsSession = false;
  /**
   * Nothing is forwarded until this node first catches up. Before that it has no session, so a
   * snapshot would hide the outcome of its writes.
   */
  #hasCaughtUp = false;

  constructor(options: ProposalsOptions) {
    this.#options = options;
    this.#others = new ForwardedWrites(options);
  }

  get pending(): number {
    return this.#batches.size;
  }

  /** The number of writes that failed without a result from the log. The node adds those that it rejects without a quorum. */
  failed = 0;

  /** Returns whether nothing is queued, awaiting resend, or accepted on behalf of other members. */
  isIdle(): boolean {
    return this.#batches.size === 0 && this.#waiting.length === 0 && !this.#awaitsAck() && this.#others.isIdle();
  }

  /** Returns whether any forwarded batch is still unacknowledged. */
  #awaitsAck(): boolean {
    return this.#lanes[0].sent.length > 0 || this.#lanes[1].sent.length > 0;
  }

  #laneOf({ isUrgent }: { readonly isUrgent: boolean }): Lane {
    return this.#lanes[isUrgent ? 0 : 1];
  }

  /** The next time to resend an unacknowledged batch or release a delayed one. */
  deadline(): number {
    return this.#wide.mayAdmit && this.#wide.hasHeldBack ? 0 : Math.min(this.#resendAt, this.#heldUntil);
  }

  add(
    call: {
      readonly call: CallId;
      readonly record: Uint8Array;
      readonly commands: number;
      readonly timeoutMs: number;
      readonly inSessions?: boolean | undefined;
      readonly isUrgent?: boolean | undefined;
      readonly isOfAccounts?: boolean | undefined;
      readonly isWide?: boolean | undefined;
      readonly isRelayed?: boolean | undefined;
    },
    now: number,
  ): void {
    const { pendingBytesMax = PENDING_BYTES_MAX } = this.#options;
    const reservedBytes = call.isOfAccounts === true ? 2 * RESERVED_BYTES : call.isUrgent === true ? RESERVED_BYTES : 0;
    // Internal writes are exempt, because they are small and few.
    if (call.call >= 0 && this.#pendingBytes + call.record.byteLength > pendingBytesMax + reservedBytes) {
      this.#options.fail(
        call.call,
        new EngineError("OVERLOADED", `pending writes exceed ${pendingBytesMax} bytes`, {
          limit: "pendingBytes",
          max: pendingBytesMax,
          retryAfterMs: RETRY_AFTER_QUEUE_MS,
        }),
      );
      return;
    }
    if (call.call >= 0 && call.inSessions !== true) this.#wantsSession = true;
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
      stamp: undefined,
      isAgain: false,
      isUrgent: call.isUrgent === true,
      isWide: call.isWide === true,
      isRelayed: call.isRelayed === true,
    });
    this.#calls.set(call.call, sequence);
    const isHeldBack =
      call.call >= 0 && call.isUrgent !== true && this.#wide.holdsBack(call.call, sequence, call.isWide === true);
    if (!isHeldBack) this.#waiting.add(sequence, call.isUrgent === true);
  }

  /** Some batches wait until earlier wide ones have been applied. */
  get hasHeldBack(): boolean {
    return this.#wide.hasHeldBack;
  }

  deliveryOf(header: { readonly sequence: number }): ResultDelivery | undefined {
    const batch = this.#batches.get(header.sequence);
    if (batch?.isWide !== true || this.#wide.isGuaranteed(batch.call, header.sequence)) return batch;
    return { isWide: false, isRelayed: batch.isRelayed };
  }

  cancel(call: CallId): void {
    const sequence = this.#calls.get(call);
    if (sequence !== undefined) this.#forget(sequence);
  }

  /** Returns the call waiting for this batch's results, if any. */
  callOf(header: { readonly origin: MemberId; readonly bootId: number; readonly sequence: number }): CallId | undefined {
    if (header.origin !== this.#options.memberId() || header.bootId !== this.#options.bootId) return undefined;
    return this.#batches.get(header.sequence)?.call;
  }

  /**
   * Handles an applied batch. Returns true if it had no effect because its session had expired, in
   * which case it is retried without a session while its caller keeps waiting.
   */
  onApplied(header: { readonly sequence: number }, results: Uint8Array): boolean {
    const batch = this.#batches.get(header.sequence);
    // If the batch was forwarded twice in this term, the applied copy may be the first, which
    // implies nothing about the batches between the two.
    if (batch !== undefined && batch.ordinal > 0 && batch.term === this.#forwardTerm && !batch.isAgain)
      this.#release(this.#laneOf(batch), batch.ordinal);
    const { session } = this.#options;
    const isGone = batch?.stamp !== undefined && session!.isGone(batch.stamp, results);
    if (isGone && !batch.isAgain) {
      this.#unplace(batch);
      batch.record = batch.record.slice();
      session!.unstamp(batch.record, batch.stamp!);
      batch.stamp = undefined;
      this.#waiting.addAgain([header.sequence]);
      return true;
    }
    if (batch?.isWide === true) this.#wide.onResult(batch.call, results.length);
    this.#forget(header.sequence);
    return false;
  }

  /** Marks the batch as queued again, and no longer in any log. */
  #unplace(batch: Batch): void {
    if (batch.ordinal > 0 && batch.term === this.#forwardTerm) this.#forwardBytes -= batch.record.byteLength;
    assert(this.#forwardBytes >= 0, "a forwarded batch is released once");
    batch.term = 0;
    batch.ordinal = 0;
  }

  /** Records that the leader has received the lane's batches through this ordinal. */
  #release({ sent }: Lane, ordinal: number): void {
    let taken = 0;
    while (taken < sent.length && sent[taken]!.ordinal <= ordinal) taken++;
    if (taken > 0) sent.splice(0, taken);
    if (!this.#awaitsAck()) this.#resendAt = Number.POSITIVE_INFINITY;
  }

  /**
   * Called when an entry from this term has been applied. Batches from earlier terms that have not
   * been seen can never be applied, so they are reproposed.
   */
  onTermApplied(term: number): void {
    const again: number[] = [];
    for (const [sequence, batch] of this.#batches) {
      if (batch.term === 0 || batch.term >= term) continue;
      this.#unplace(batch);
      // Copy, because a socket or a pending disk write may still reference the old bytes.
      batch.record = batch.record.slice();
      again.push(sequence);
    }
    this.#waiting.addAgain(again);
    if (this.#forwardTerm < term) this.#resetForwarding(0, undefined);
  }

  /**
   * Called when a snapshot has replaced the state, which may or may not include the batches already
   * proposed. Numbered batches are reproposed. The rest fail as possibly applied.
   */
  onStateReplaced(): void {
    const again: number[] = [];
    for (const [sequence, batch] of this.#batches) {
      if (batch.term === 0) continue;
      if (batch.stamp !== undefined || batch.inSessions === true) {
        this.#unplace(batch);
        batch.record = batch.record.slice();
        batch.isAgain = true;
        again.push(sequence);
        continue;
      }
      this.#fail(
        sequence,
        new EngineError(
          "UNAVAILABLE",
          "this node installed a snapshot while the write was in flight",
          { reason: "noLeader" },
          { mayHaveApplied: true },
        ),
      );
    }
    this.#waiting.addAgain(again);
  }

  /** Submits queued batches to Raft if this node is leader, and otherwise forwards them. */
  poll(raft: Raft, now: number): void {
    if (this.#wide.hasHeldBack)
      for (const sequence of this.#wide.admit((call) => this.#options.isBehind?.(call) === true))
        this.#waiting.add(sequence, false);
    const isHeld = this.#options.isHeld();
    this.#heldUntil = Number.POSITIVE_INFINITY;
    if (!isHeld && this.#waiting.length > 0 && this.#wantsSession && raft.leader !== undefined) {
      this.#wantsSession = false;
      this.#options.session?.prepare(now);
    }
    if (!this.#others.isIdle()) this.#others.poll(raft, now);
    if (raft.role === "leader") this.#proposeAll(raft, now, isHeld);
    else if (!isHeld && raft.leader !== undefined) this.#forwardAll(raft, raft.leader, now);
    if (!isHeld && now >= this.#resendAt) this.#resend(raft, now);
  }

  /**
   * Proposes as much as Raft and the disk accept. Urgent batches go first and, being small, do not
   * wait for the disk. Local and forwarded writes then alternate, so that neither starves the
   * other.
   */
  #proposeAll(raft: Raft, now: number, isHeld: boolean): void {
    assert(raft.role === "leader", "only a leader proposes");
    const others = this.#others.waiting;
    const own = isHeld || this.#isGathering(raft, now) ? NOTHING : this.#waiting;
    while (own.length + others.length > 0 && raft.proposalRefusal() === undefined) {
      const isUrgent = own.hasUrgent || others.hasUrgent;
      if (!isUrgent && this.#options.isCopyBehind?.() === true) break;
      const isOthers = isUrgent ? !own.hasUrgent : own.length === 0 || (this.#isOthersTurn && others.length > 0);
      if (!(isOthers ? this.#others.propose(raft) : this.#propose(own.first!, raft, now))) break;
      if (!isOthers) own.removeFirst();
      this.#isOthersTurn = !isOthers;
    }
  }

  /** Returns whether local writes are being held for the next round. */
  #isGathering(raft: Raft, now: number): boolean {
    if (this.#waiting.length === 0) return false;
    if (raft.lastIndex > raft.commitIndex && now < this.#proposedAt + HELD_MS_MAX) {
      this.#heldUntil = this.#proposedAt + HELD_MS_MAX;
      return true;
    }
    this.#proposedAt = now;
    return false;
  }

  /** Returns false if Raft accepts no more. The quota may also propose entries to free space. */
  #propose(sequence: number, raft: Raft, now: number): boolean {
    const batch = this.#batches.get(sequence);
    if (batch === undefined || !this.#hasRoom(batch, sequence)) return true;
    this.#writeHeader(batch, sequence, now);
    const entry = raft.propose(batch.record, "command");
    if (entry === undefined) return false;
    this.#options.space?.onProposed(entry.index, batch.record, batch.commands);
    batch.term = entry.term;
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
      if (batch === undefined || !this.#hasRoom(batch, sequence)) continue;
      this.#writeHeader(batch, sequence, now);
      batch.term = raft.term;
      const lane = this.#laneOf(batch);
      batch.ordinal = lane.next++;
      lane.sent.push({ sequence, ordinal: batch.ordinal });
      this.#forwardBytes += batch.record.byteLength;
      this.#options.send(leader, "bulk", encodeForward(batch));
      if (this.#resendAt === Number.POSITIVE_INFINITY) this.#resendAt = now + this.#options.resendMs;
    }
  }

  /**
   * Rejects what does not fit: either the whole batch, or some commands while the rest proceed. The
   * batch was never proposed in a term that could still commit it, so the rejection truly has no
   * effect.
   */
  #hasRoom(batch: Batch, sequence: number): boolean {
    const { space } = this.#options;
    const short = space?.shortOf(batch.record, batch.commands) ?? "none";
    if (short === "none") return true;
    // A batch that may already have been applied is rejected through the log, the only place where
    // its original result is known.
    const record = short === "some" || batch.isAgain ? space!.withoutGrowth(batch.record, batch.commands) : undefined;
    if (record === undefined) {
      this.#fail(sequence, space!.error());
      return false;
    }
    this.#pendingBytes += record.byteLength - batch.record.byteLength;
    batch.record = record;
    return true;
  }

  #writeHeader(batch: Batch, sequence: number, now: number): void {
    const { memberId, bootId, session } = this.#options;
    if (session !== undefined) this.#number(batch, session, now);
    writeBatchHeader(batch.record, { origin: memberId(), bootId, sequence, commands: batch.commands });
  }

  #number(batch: Batch, session: NodeSession, now: number): void {
    const { stamp } = batch;
    // The session has expired and the batch was never applied, so renumber it.
    if (stamp !== undefined && !batch.isAgain && !session.holds(stamp)) {
      session.unstamp(batch.record, stamp);
      batch.stamp = undefined;
    }
    if (batch.inSessions !== true) batch.stamp ??= session.stamp(batch.record, batch.commands, now);
  }

  /** Resends all unacknowledged batches in order. The leader ignores duplicates. */
  #resend(raft: Raft, now: number): void {
    this.#resendAt = this.#awaitsAck() ? now + this.#options.resendMs : Number.POSITIVE_INFINITY;
    const term = this.#forwardTerm;
    const leader = this.#forwardTo;
    if (term !== raft.term || raft.leader !== leader || leader === undefined) return;
    for (const { isUrgent, sent } of this.#lanes) {
      for (const { sequence, ordinal } of sent) {
        // An abandoned batch keeps its ordinal, because the leader would accept nothing after a
        // gap.
        const record = this.#batches.get(sequence)?.record ?? this.#emptyRecord(sequence);
        if (!this.#options.send(leader, "bulk", encodeForward({ term, ordinal, record, isUrgent }))) return;
      }
    }
  }

  #emptyRecord(sequence: number): Uint8Array {
    const record = new Uint8Array(BATCH_PREFIX_BYTES);
    const { memberId, bootId } = this.#options;
    writeBatchHeader(record, { origin: memberId(), bootId, sequence, commands: 0 });
    return record;
  }

  /** Called when a peer connection is reestablished. Frames sent to the leader on the old one may be lost. */
  onLinkUp(peer: MemberId, now: number): void {
    if (peer === this.#forwardTo && this.#awaitsAck()) this.#resendAt = now;
  }

  onForwardAck(frame: Uint8Array): void {
    const ack = decodeForwardAck(frame);
    if (ack === undefined || ack.term !== this.#forwardTerm || ack.bootId !== this.#options.bootId) return;
    this.#release(this.#laneOf(ack), ack.next - 1);
  }

  /** Handles a batch forwarded by another member. */
  onForward(from: MemberId, frame: Uint8Array, raft: Raft): void {
    this.#others.take(from, frame, raft);
  }

  expire(now: number): number {
    let next = Number.POSITIVE_INFINITY;
    for (const [sequence, batch] of this.#batches) {
      if (batch.deadline <= now) {
        const proposed = batch.term !== 0 || batch.isAgain;
        const waitedFor = proposed ? "quorum" : this.#options.isLed() ? "queue" : "leader";
        this.#fail(
          sequence,
          new EngineError(
            "TIMEOUT",
            proposed
              ? `no response from a quorum within ${batch.timeoutMs} ms: the write may have been applied; read before retrying`
              : `no leader accepted the write within ${batch.timeoutMs} ms: nothing was changed`,
            { timeoutMs: batch.timeoutMs, waitedFor },
            { mayHaveApplied: proposed },
          ),
        );
      } else if (batch.deadline < next) next = batch.deadline;
    }
    // Without a leader this queue is never drained, so abandoned batches would accumulate.
    if (this.#waiting.length > 2 * this.#batches.size + 1_000) this.#waiting.filter((sequence) => this.#batches.has(sequence));
    return next;
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    for (const [sequence, batch] of this.#batches) this.#fail(sequence, make(batch.term !== 0 || batch.isAgain));
  }

  #fail(sequence: number, error: EngineError): void {
    const batch = this.#batches.get(sequence);
    assert(batch !== undefined, "a write fails at most once");
    this.#forget(sequence);
    this.failed += batch.commands;
    this.#options.fail(batch.call, error);
  }

  #forget(sequence: number): void {
    const batch = this.#batches.get(sequence);
    if (batch === undefined) return;
    this.#unplace(batch);
    this.#batches.delete(sequence);
    this.#calls.delete(batch.call);
    this.#wide.forget(batch.call, sequence);
    this.#pendingBytes -= batch.record.byteLength;
    assert(this.#pendingBytes >= 0, "a batch releases no more bytes than it reserved");
    if (batch.stamp !== undefined) this.#options.session!.settle(batch.stamp);
  }

  #resetForwarding(term: number, to: MemberId | undefined): void {
    this.#forwardTerm = term;
    this.#forwardTo = to;
    for (const lane of this.#lanes) {
      lane.next = 1;
      lane.sent = [];
    }
    this.#forwardBytes = 0;
    this.#resendAt = Number.POSITIVE_INFINITY;
  }
}
