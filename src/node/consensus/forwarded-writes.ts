/**
 * The leader's queue of writes forwarded by other members. Each is proposed once, in ordinal order.
 *
 * A member has at most FORWARDED_BYTES_MAX in flight, which bounds what is buffered per member.
 */
import { assert } from "../../core/assert.ts";
import { BATCH_PREFIX_BYTES, readBatchHeader } from "../../core/batch.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { ENTRY_HEADER_BYTES } from "../../core/raft/entry.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { COMMAND_BYTES_MAX } from "../../core/kv/limits.ts";
import { UrgentFirst } from "./urgent-first.ts";
import { decodeForward, encodeForwardAck, type ForwardFrame } from "../frames/peer-frames.ts";
import type { Quota } from "../stored/quota.ts";

/** Maximum bytes of forwarded but unapplied batches per member. The last batch may overshoot. */
export const FORWARDED_BYTES_MAX: number = 8 << 20;
/** Maximum number of inflows that the leader remembers per member and term. */
const INFLOWS_MAX = 128;
/**
 * Largest record that a leader accepts. A caller seals a batch after 256 KiB, and the last command
 * may be 16 MiB. The limit is the same on all members, regardless of what each allows its own
 * callers.
 */
const RECORD_BYTES_MAX = COMMAND_BYTES_MAX + (2 << 20);

/**
 * What the leader of `term` has received from one boot of another member. Urgent batches have a
 * separate inflow, so that they get through while other batches are under backpressure.
 */
interface Inflow {
  readonly term: number;
  readonly bootId: number;
  readonly isUrgent: boolean;
  /** The next expected ordinal. */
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
  /** Checks proposals against the available space. Default: unlimited. */
  readonly space?: Pick<Quota, "shortOf" | "withoutGrowth" | "onProposed"> | undefined;
  send(to: MemberId, lane: "urgent" | "bulk", frame: readonly Uint8Array[]): boolean;
}

export class ForwardedWrites {
  readonly #options: ForwardedWritesOptions;
  /**
   * Each member's inflows, oldest first. Earlier boots are retained for deduplication: a duplicate
   * batch from one may arrive on a connection that is read late, long after its caller learned that
   * it was applied, and must not be accepted again.
   */
  readonly #inflows = new Map<MemberId, Inflow[]>();
  /** Batches waiting to be proposed. */
  waiting: UrgentFirst<ForwardedBatch> = new UrgentFirst();
  /** Their total size, by member. */
  readonly #waitingBytes = new Map<MemberId, number>();
  /** The term in which they arrived, and the only one in which they may be proposed. */
  #term = 0;

  constructor(options: ForwardedWritesOptions) {
    this.#options = options;
  }

  /** Returns whether there is nothing to propose or acknowledge. */
  isIdle(): boolean {
    return this.#inflows.size === 0;
  }

  /** Handles a forwarded batch. Only the leader of the batch's term accepts it, once and in order. */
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
      // The ordinal is a duplicate or follows a gap. Tell the forwarder which one is expected.
      inflow.acked = -1;
      return;
    }
    if (header.commands > 0) {
      const bytes = this.#waitingBytes.get(from) ?? 0;
      // The forwarder will resend it. Members enforce this limit themselves, unless their callers
      // have abandoned batches that are still queued here.
      if (bytes >= FORWARDED_BYTES_MAX && !forward.isUrgent) return;
      this.#waitingBytes.set(from, bytes + record.byteLength);
      this.waiting.add({ from, commands: header.commands, record }, forward.isUrgent);
    }
    inflow.next++;
  }

  /** Proposes the first queued batch. Returns false if Raft accepts no more. */
  propose(raft: Raft): boolean {
    assert(raft.term === this.#term, "a forwarded batch is proposed only in the term in which it arrived");
    const { from, commands, record } = this.waiting.first!;
    const { space } = this.#options;
    // The rejection goes through the log, so that the forwarder responds to its caller from there
    // and later batches stay in order.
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

  /** Drops batches from earlier terms and sends acknowledgments to the forwarders. */
  poll(raft: Raft, now: number): void {
    if (raft.role !== "leader" || raft.term !== this.#term) {
      this.#begin(raft.term);
      return;
    }
    for (const [origin, inflows] of this.#inflows) {
      for (const inflow of inflows) {
        if (inflow.acked === inflow.next) continue;
        // The origin learns that its batches were accepted when it applies them, so an
        // acknowledgment is needed only if that is slow or the origin resends.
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

  #inflow(from: MemberId, { term, isUrgent }: ForwardFrame, bootId: number): Inflow {
    let inflows = this.#inflows.get(from);
    if (inflows === undefined) {
      inflows = [];
      this.#inflows.set(from, inflows);
    }
    let inflow = inflows.find((one) => one.bootId === bootId && one.isUrgent === isUrgent);
    if (inflow === undefined) {
      inflow = { term, bootId, isUrgent, next: 1, acked: 1, ackedAt: 0 };
      inflows.push(inflow);
      if (inflows.length > INFLOWS_MAX) inflows.shift();
    }
    return inflow;
  }
}
