/**
 * The writes that other members have forwarded to this one while it leads. They wait here until
 * they can be proposed, each once and in the order of its ordinal.
 *
 * A member forwards no more than FORWARDED_BYTES_MAX at a time, so that is what this file keeps for
 * each member.
 */
import { BATCH_PREFIX_BYTES, readBatchHeader } from "../../core/batch.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { ENTRY_HEADER_BYTES } from "../../core/raft/entry.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { UrgentFirst } from "./urgent-first.ts";
import { decodeForward, encodeForwardAck, type ForwardFrame } from "../frames/peer-frames.ts";
import type { Quota } from "../stored/quota.ts";

/**
 * The most bytes of batches that one member has forwarded and that are not applied yet. The last
 * batch may exceed it.
 */
export const FORWARDED_BYTES_MAX: number = 8 << 20;
/** The leader remembers this many inflows of one member within a term. */
const INFLOWS_MAX = 128;
/**
 * The longest record that a leader accepts. A caller closes a batch after 256 KiB, and its last
 * command may have 16 MiB. The bound is the same on all members, whatever each allows its own
 * callers.
 */
const RECORD_BYTES_MAX = 18 << 20;

/**
 * Tracks what this member, as the leader of `term`, has received from one opening of another
 * member. Urgent batches have an inflow of their own. So they arrive while there is no room for
 * others.
 */
interface Inflow {
  readonly term: number;
  readonly bootId: number;
  readonly isApart: boolean;
  /** The ordinal of the next batch. */
  next: number;
  acked: number;
  ackedAt: number;
}

interface ForwardedBatch {
  readonly from: MemberId;
  readonly commands: number;
  readonly record: Uint8Array;
}

export interface ForwardedWritesOptions {
  readonly resendMs: number;
  /** Judges whether there is space for what is to be proposed. Default: there always is. */
  readonly space?: Pick<Quota, "shortOf" | "withoutGrowth" | "onProposed"> | undefined;
  send(to: MemberId, lane: "urgent" | "bulk", frame: readonly Uint8Array[]): boolean;
}

export class ForwardedWrites {
  readonly #options: ForwardedWritesOptions;
  /**
   * The inflows of each member, the oldest first. An earlier opening is remembered beside a later
   * one. If a batch of the earlier opening arrives once more, on a connection that is read late, it
   * must not be taken in again. Its caller may have heard long ago that it was applied.
   */
  readonly #inflows = new Map<MemberId, Inflow[]>();
  /** The batches that wait to be proposed. */
  waiting: UrgentFirst<ForwardedBatch> = new UrgentFirst();
  /** Their bytes, by member. */
  readonly #waitingBytes = new Map<MemberId, number>();
  /** The term in which they arrived. They can be proposed in no other. */
  #term = 0;

  constructor(options: ForwardedWritesOptions) {
    this.#options = options;
  }

  /** Nothing waits, and nobody has to be told what has arrived. */
  isIdle(): boolean {
    return this.#inflows.size === 0;
  }

  /** A batch arrives. Only the leader of the term that it names takes it in, in order and once. */
  take(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const forward = decodeForward(frame);
    if (forward === undefined || raft.role !== "leader" || forward.term !== raft.term) return;
    const { record } = forward;
    if (record.byteLength < BATCH_PREFIX_BYTES || record.byteLength > RECORD_BYTES_MAX) return;
    const header = readBatchHeader(record.subarray(ENTRY_HEADER_BYTES));
    if (header === undefined || header.origin !== from) return;
    if (this.#term !== raft.term) this.#begin(raft.term);
    const inflow = this.#inflow(from, forward, header.bootId);
    if (forward.ordinal !== inflow.next) {
      // The leader has seen this ordinal already, or an earlier one is missing. It tells the
      // forwarder which one it needs.
      inflow.acked = -1;
      return;
    }
    if (header.commands > 0) {
      const bytes = this.#waitingBytes.get(from) ?? 0;
      // The forwarder sends it again. Members keep the bound themselves, unless callers there have
      // given up what still waits here.
      if (bytes >= FORWARDED_BYTES_MAX && !forward.isUrgent) return;
      this.#waitingBytes.set(from, bytes + record.byteLength);
      this.waiting.add({ from, commands: header.commands, record }, forward.isUrgent);
    }
    inflow.next++;
  }

  /** Proposes the first of the waiting batches. Returns false if Raft accepts nothing more. */
  propose(raft: Raft): boolean {
    const { from, commands, record } = this.waiting.first!;
    const { space } = this.#options;
    // The refusal goes through the log. The forwarding member answers its caller from there, and
    // later batches keep their order.
    const isShort = space !== undefined && space.shortOf(record, commands) !== "none";
    const admitted = (isShort ? space.withoutGrowth(record, commands) : undefined) ?? record;
    const entry = raft.propose(admitted, "command");
    if (entry === undefined) return false;
    this.waiting.removeFirst();
    this.#waitingBytes.set(from, this.#waitingBytes.get(from)! - record.byteLength);
    space?.onProposed(entry.index, admitted, commands);
    raft.awaitCommit(from, entry.index);
    return true;
  }

  /** Forgets the batches of earlier terms, and tells the forwarders what has arrived. */
  poll(raft: Raft, now: number): void {
    if (raft.role !== "leader" || raft.term !== this.#term) {
      this.#begin(raft.term);
      return;
    }
    for (const [origin, inflows] of this.#inflows) {
      for (const inflow of inflows) {
        if (inflow.acked === inflow.next) continue;
        // The origin sees that its batches were taken in when it applies them. An acknowledgement
        // is only needed if that takes long, or if the origin asks again.
        if (inflow.acked !== -1 && now - inflow.ackedAt < this.#options.resendMs / 4) continue;
        inflow.acked = inflow.next;
        inflow.ackedAt = now;
        this.#options.send(origin, "urgent", encodeForwardAck(inflow));
      }
    }
  }

  #begin(term: number): void {
    this.#term = term;
    this.waiting = new UrgentFirst();
    this.#waitingBytes.clear();
    this.#inflows.clear();
  }

  #inflow(from: MemberId, { term, isApart }: ForwardFrame, bootId: number): Inflow {
    let inflows = this.#inflows.get(from);
    if (inflows === undefined) {
      inflows = [];
      this.#inflows.set(from, inflows);
    }
    let inflow = inflows.find((one) => one.bootId === bootId && one.isApart === isApart);
    if (inflow === undefined) {
      inflow = { term, bootId, isApart, next: 1, acked: 1, ackedAt: 0 };
      inflows.push(inflow);
      if (inflows.length > INFLOWS_MAX) inflows.shift();
    }
    return inflow;
  }
}
