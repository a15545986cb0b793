/**
 * The writes of this node's callers on their way through consensus. While this node leads, it also
 * takes in the writes that other members forward to it.
 *
 * A batch is proposed in one term at a time, and its entry carries that term. In the log, entries
 * of a term lie before those of later terms. So once this node has applied an entry of a later term
 * without having met the batch, the batch can never be applied. Then it is proposed again, in the
 * new term, and no caller is told that the write may have happened. Forwarding keeps this rule: a
 * leader takes a batch only in the term that the forwarder named, in the order of its ordinals, and
 * only once.
 *
 *   1. A forwards batch 7 to leader B in term 4. B crashes. C leads in term 5 and commits its empty
 *      entry.
 *   2. A applies the entry of term 5. If B's entry with batch 7 had survived, A would have applied
 *      it before.
 *   3. A proposes batch 7 again, to C, in term 5. If B returns and still appends it in term 4, it
 *      cannot be committed.
 *
 * When a snapshot replaces the state, nobody can tell whether a batch is in it. But the commands
 * have numbers in a session (node-session.ts). So the batch is proposed again. The members apply it
 * if they have not done so, and otherwise repeat their first answer.
 */
import { MEMBERS_LEVEL } from "../../core/levels.ts";
import { BATCH_PREFIX_BYTES, writeBatchHeader } from "../../core/batch.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { EngineError } from "../../errors.ts";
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
  /** The commands have numbers in a session of their caller. */
  readonly inSessions?: boolean | undefined;
  readonly isUrgent: boolean;
  /** In the node's clock. */
  readonly deadline: number;
  record: Uint8Array;
  /** The term in which the batch was proposed or forwarded. 0 while it waits. */
  term: number;
  /**
   * The place of the batch among those that were forwarded in that term. 0 if it was proposed here.
   */
  ordinal: number;
  /** The batch was forwarded on the lane of urgent batches. */
  isApart: boolean;
  /** The numbers of the commands in this node's session. */
  stamp: Stamp | undefined;
  /**
   * The batch may have been applied before. Its caller is told so if it fails, and the batch keeps
   * its numbers.
   */
  isAgain: boolean;
}

export interface ProposalsOptions {
  /** Returns the id of this member. A member that replaces a lost one gets it late. */
  readonly memberId: () => MemberId;
  readonly bootId: number;
  readonly resendMs: number;
  /**
   * The most bytes of batches that wait or are under way. A call beyond them is refused at once.
   * Default: 256 MiB.
   */
  readonly pendingBytesMax?: number;
  /** Judges whether there is space for what is to be proposed. Default: there always is. */
  readonly space?: Pick<Quota, "shortOf" | "error" | "withoutGrowth" | "onProposed">;
  /** Numbers the commands. Default: they have no numbers. */
  readonly session?: NodeSession | undefined;
  /** Tells whether the state holds back what callers write (ReplicatedState.holdsCalls). */
  isHeld(): boolean;
  /**
   * Tells whether the copy of the state on this node's disk lacks so much that a leader proposes
   * nothing. Default: it never does.
   */
  isCopyBehind?(): boolean;
  /** Returns whether the thread of a call has too many unread results. Default: it never has. */
  isBehind?(call: CallId): boolean;
  /** Tells whether this node knows a leader. */
  isLed(): boolean;
  send(to: MemberId, lane: "urgent" | "bulk", frame: readonly Uint8Array[]): boolean;
  fail(call: CallId, error: EngineError): void;
}

/**
 * The batches that were forwarded to the leader of one term. Urgent batches have a lane of their
 * own. So they need not wait until the leader has room for long ones.
 */
interface Lane {
  readonly isApart: boolean;
  /** The ordinal of the next batch. */
  next: number;
  /** Lists the batches that the leader has not acknowledged, in the order of the ordinals. */
  sent: { readonly sequence: number; readonly ordinal: number }[];
}

const PENDING_BYTES_MAX = 256 << 20;
/**
 * Renewals of leases may exceed the bound on pending bytes by this much, and changes of accounts by
 * twice as much. So other writes cannot end leases, and nobody can keep an administrator out.
 */
const RESERVED_BYTES = 4 << 20;
/**
 * While a round is under way, the leader gathers writes for the next one, because a group of writes
 * costs about as much as a single one. It gathers for no longer than this. So members that are far
 * apart can have several rounds under way.
 */
const HELD_MS_MAX = 1;
const NOTHING = new UrgentFirst<never>();

export class Proposals implements TurnPart, PendingCalls {
  readonly #options: ProposalsOptions;
  /** The sequences of the batches that wait to be proposed or forwarded. */
  readonly #waiting = new UrgentFirst<number>();
  readonly #wide = new WideWrites();
  readonly #batches = new Map<number, Batch>();
  readonly #calls = new Map<CallId, number>();
  /** Holds the writes that other members have forwarded, while this node leads. */
  readonly #others: ForwardedWrites;
  /** This node's own writes and those of the others take turns. */
  #isOthersTurn = false;
  /** The lanes hold what was forwarded in #forwardTerm. */
  readonly #lanes: readonly [urgent: Lane, other: Lane] = [
    { isApart: true, next: 1, sent: [] },
    { isApart: false, next: 1, sent: [] },
  ];
  #forwardTerm = 0;
  #forwardTo: MemberId | undefined;
  /** The bytes of the batches that were forwarded in that term and are not applied yet. */
  #forwardBytes = 0;
  #resendAt = Number.POSITIVE_INFINITY;
  #proposedAt = Number.NEGATIVE_INFINITY;
  #heldUntil = Number.POSITIVE_INFINITY;
  #nextSequence = 1;
  #pendingBytes = 0;
  /**
   * A caller of this node has written something. The node's own writes need no session: they do no
   * harm if they are applied twice.
   */
  #wantsSession = false;
  /**
   * Nothing is forwarded until this node has caught up once. It has no session before that, so a
   * snapshot would hide what has become of its writes.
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

  /** Nothing waits, nothing has to be sent again, and nothing was taken in for other members. */
  isIdle(): boolean {
    return this.#batches.size === 0 && this.#waiting.length === 0 && !this.#awaitsAck() && this.#others.isIdle();
  }

  /** The leader has not acknowledged everything that was forwarded. */
  #awaitsAck(): boolean {
    return this.#lanes[0].sent.length > 0 || this.#lanes[1].sent.length > 0;
  }

  #laneOf({ isApart }: { readonly isApart: boolean }): Lane {
    return this.#lanes[isApart ? 0 : 1];
  }

  /**
   * When a batch must be sent again that the leader has not acknowledged, or when a batch leaves
   * that was held back.
   */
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
    // What the node itself writes is short, and there are few such writes at a time.
    if (call.call >= 0 && this.#pendingBytes + call.record.byteLength > pendingBytesMax + reservedBytes) {
      this.#options.fail(
        call.call,
        new EngineError("OVERLOADED", `more than ${pendingBytesMax} bytes of writes are waiting`, {
          limit: "pendingBytes",
          max: pendingBytesMax,
          retryAfterMs: 100,
        }),
      );
      return;
    }
    if (call.call >= 0 && call.inSessions !== true) this.#wantsSession = true;
    const sequence = this.#nextSequence++;
    this.#pendingBytes += call.record.byteLength;
    this.#batches.set(sequence, {
      // The fields are named one by one, because calls come with fields in several orders. A copy
      // of such an object takes V8 some ten microseconds.
      call: call.call,
      commands: call.commands,
      timeoutMs: call.timeoutMs,
      inSessions: call.inSessions,
      deadline: now + call.timeoutMs,
      record: call.record,
      term: 0,
      ordinal: 0,
      isApart: false,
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
    return this.#batches.get(header.sequence);
  }

  cancel(call: CallId): void {
    const sequence = this.#calls.get(call);
    if (sequence !== undefined) this.#forget(sequence);
  }

  /** Returns the call that waits for the results of this batch, or undefined. */
  callOf(header: { readonly origin: MemberId; readonly bootId: number; readonly sequence: number }): CallId | undefined {
    if (header.origin !== this.#options.memberId() || header.bootId !== this.#options.bootId) return undefined;
    return this.#batches.get(header.sequence)?.call;
  }

  /**
   * The batch was applied. Returns true if its session had ended, so that the members have not
   * applied it. Then it goes on without a session, and its caller waits on.
   */
  onApplied(header: { readonly sequence: number }, results: Uint8Array): boolean {
    const batch = this.#batches.get(header.sequence);
    // If the batch was forwarded twice in this term, the first one may have been applied. That says
    // nothing about the batches between the two.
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
    this.#forget(header.sequence);
    return false;
  }

  /** The batch waits again, and has no place in any log. */
  #unplace(batch: Batch): void {
    if (batch.ordinal > 0 && batch.term === this.#forwardTerm) this.#forwardBytes -= batch.record.byteLength;
    batch.term = 0;
    batch.ordinal = 0;
  }

  /** The leader has received all batches of the lane up to and including this ordinal. */
  #release({ sent }: Lane, ordinal: number): void {
    let taken = 0;
    while (taken < sent.length && sent[taken]!.ordinal <= ordinal) taken++;
    if (taken > 0) sent.splice(0, taken);
    if (!this.#awaitsAck()) this.#resendAt = Number.POSITIVE_INFINITY;
  }

  /**
   * An entry of this term was applied. All batches that were proposed in earlier terms and not met
   * can never be applied. They are proposed again.
   */
  onTermApplied(term: number): void {
    const again: number[] = [];
    for (const [sequence, batch] of this.#batches) {
      if (batch.term === 0 || batch.term >= term) continue;
      this.#unplace(batch);
      // The old bytes may still lie in a socket, or be on their way to the disk.
      batch.record = batch.record.slice();
      again.push(sequence);
    }
    this.#waiting.addAgain(again);
    if (this.#forwardTerm < term) this.#resetForwarding(0, undefined);
  }

  /**
   * A snapshot has replaced the state. Nobody can tell whether it contains the batches that were
   * proposed before. Those with numbers are proposed again. The others fail, and their callers hear
   * that they may have been applied.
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
          "this node took over a snapshot while the write was under way",
          { reason: "noLeader" },
          { mayHaveApplied: true },
        ),
      );
    }
    this.#waiting.addAgain(again);
  }

  /** Passes on what waits: to Raft if this node leads, and otherwise to the leader. */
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
   * Proposes as much as Raft and the disk accept. Urgent batches are short, so they do not wait for
   * the disk. Then this node's writes and those of the other members take turns, so that none of
   * them waits for all of the others'.
   */
  #proposeAll(raft: Raft, now: number, isHeld: boolean): void {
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

  /** Tells whether the writes of this node are held back for the next round. */
  #isGathering(raft: Raft, now: number): boolean {
    if (this.#waiting.length === 0) return false;
    if (raft.lastIndex > raft.commitIndex && now < this.#proposedAt + HELD_MS_MAX) {
      this.#heldUntil = this.#proposedAt + HELD_MS_MAX;
      return true;
    }
    this.#proposedAt = now;
    return false;
  }

  /**
   * Returns false if Raft accepts nothing more. To make room, the quota may propose something,
   * too.
   */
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
      // A leader of level 1 knows only one lane. Nobody like it leads once the level is committed.
      batch.isApart = batch.isUrgent && raft.configurationAt(raft.commitIndex).featureLevel >= MEMBERS_LEVEL;
      const lane = this.#laneOf(batch);
      batch.ordinal = lane.next++;
      lane.sent.push({ sequence, ordinal: batch.ordinal });
      this.#forwardBytes += batch.record.byteLength;
      this.#options.send(leader, "bulk", encodeForward(batch));
      if (this.#resendAt === Number.POSITIVE_INFINITY) this.#resendAt = now + this.#options.resendMs;
    }
  }

  /**
   * Refuses what finds no space. That is the whole batch, or only some of its commands; then the
   * others go on. The batch was never proposed in a term that could still commit it. So it is true
   * that nothing was changed.
   */
  #hasRoom(batch: Batch, sequence: number): boolean {
    const { space } = this.#options;
    const short = space?.shortOf(batch.record, batch.commands) ?? "none";
    if (short === "none") return true;
    // A batch that may have been applied before is refused in the log, because only there its first
    // answer is known.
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
    // The session of these numbers has ended, and the batch was never applied. So it gets new
    // numbers.
    if (stamp !== undefined && !batch.isAgain && !session.holds(stamp)) {
      session.unstamp(batch.record, stamp);
      batch.stamp = undefined;
    }
    if (batch.inSessions !== true) batch.stamp ??= session.stamp(batch.record, batch.commands, now);
  }

  /**
   * Sends everything again, in order, that the leader has not acknowledged. The leader ignores what
   * it has already.
   */
  #resend(raft: Raft, now: number): void {
    this.#resendAt = this.#awaitsAck() ? now + this.#options.resendMs : Number.POSITIVE_INFINITY;
    const term = this.#forwardTerm;
    const leader = this.#forwardTo;
    if (term !== raft.term || raft.leader !== leader || leader === undefined) return;
    for (const { isApart, sent } of this.#lanes) {
      for (const { sequence, ordinal } of sent) {
        // A batch keeps its place even if nobody waits for it any more. Without it, the leader
        // would accept none of the later ones.
        const { record, isUrgent } = this.#batches.get(sequence) ?? { record: this.#emptyRecord(sequence), isUrgent: isApart };
        if (!this.#options.send(leader, "bulk", encodeForward({ term, ordinal, record, isUrgent, isApart }))) return;
      }
    }
  }

  #emptyRecord(sequence: number): Uint8Array {
    const record = new Uint8Array(BATCH_PREFIX_BYTES);
    const { memberId, bootId } = this.#options;
    writeBatchHeader(record, { origin: memberId(), bootId, sequence, commands: 0 });
    return record;
  }

  /** The link to the leader is up again. Frames on the old link may be lost. */
  onLinkUp(peer: MemberId, now: number): void {
    if (peer === this.#forwardTo && this.#awaitsAck()) this.#resendAt = now;
  }

  onForwardAck(frame: Uint8Array): void {
    const ack = decodeForwardAck(frame);
    if (ack === undefined || ack.term !== this.#forwardTerm || ack.bootId !== this.#options.bootId) return;
    this.#release(this.#laneOf(ack), ack.next - 1);
  }

  /** Another member forwards a batch to this one. */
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
              ? `no majority answered within ${batch.timeoutMs} ms: the write may have been applied; read before you write again`
              : `no leader took the write within ${batch.timeoutMs} ms: nothing was changed`,
            { timeoutMs: batch.timeoutMs, waitedFor },
            { mayHaveApplied: proposed },
          ),
        );
      } else if (batch.deadline < next) next = batch.deadline;
    }
    // Without a leader nothing is taken from this list, and batches that were given up would pile
    // up in it.
    if (this.#waiting.length > 2 * this.#batches.size + 1_000) this.#waiting.filter((sequence) => this.#batches.has(sequence));
    return next;
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    for (const [sequence, batch] of this.#batches) this.#fail(sequence, make(batch.term !== 0 || batch.isAgain));
  }

  #fail(sequence: number, error: EngineError): void {
    const batch = this.#batches.get(sequence)!;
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
