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
import { decodeForward, decodeForwardAck, encodeForwardAck, type ForwardFrame } from "../frames/peer-frames.ts";
import type { Quota } from "../persistence/quota.ts";
import { FORWARDED_BYTES_MAX } from "../limits.ts";
import { COMMAND_BYTES_MAX } from "../../core/limits.ts";
import { TwoPriorityQueue } from "../../core/two-priority-queue.ts";

/**
 * Maximum number of forwarding streams that the leader remembers per member and term. Streams of
 * earlier boots are retained to deduplicate late batches.
 */
const FORWARD_STREAMS_MAX = 128;
/**
 * Largest forwarded record that a leader accepts: a batch is sealed after 256 KiB, and its last
 * command may be 16 MiB. The same on all members, regardless of their own request limits.
 */
const FORWARDED_RECORD_BYTES_MAX = COMMAND_BYTES_MAX + (2 << 20);

/**
 * What the leader of `term` has received from one boot of another member. Urgent batches have a
 * separate stream, so that they get through while other batches are under backpressure.
 */
interface InboundStream {
  readonly term: number;
  readonly bootId: number;
  readonly isUrgent: boolean;
  nextOrdinal: number;
  acked: number;
  ackedAt: number;
}

interface ForwardedBatch {
  readonly from: MemberId;
  readonly commands: number;
  readonly record: Uint8Array;
}

export interface ForwardedWritesOptions {
  /** Interval between checks for forwarded batches that were lost. */
  readonly resendMs: number;
  /** Checks proposals against the available space. Default: unlimited. */
  readonly quota?: Pick<Quota, "checkSpace" | "error" | "withoutGrowth" | "onProposed"> | undefined;
  /** See Raft.propose(). Default: every batch is observed. */
  readonly isObserved?: ((record: Uint8Array, commands: number) => boolean) | undefined;
  send(to: MemberId, lane: "urgent" | "bulk", frame: readonly Uint8Array[]): boolean;
}

export class ForwardedWrites {
  readonly #options: ForwardedWritesOptions;
  /**
   * Each member's streams, oldest first. Earlier boots are retained for deduplication: a duplicate
   * batch from one may arrive on a connection that is read late, long after its caller learned that
   * it was applied, and must not be accepted again.
   */
  readonly #streams = new Map<MemberId, InboundStream[]>();
  waiting: TwoPriorityQueue<ForwardedBatch> = new TwoPriorityQueue();
  /** Their total size, by member. */
  readonly #waitingBytes = new Map<MemberId, number>();
  /** The term in which they arrived, and the only one in which they may be proposed. */
  #term = 0;

  constructor(options: ForwardedWritesOptions) {
    this.#options = options;
  }

  /** Returns whether there is nothing to propose or acknowledge. */
  isIdle(): boolean {
    return this.#streams.size === 0;
  }

  /** Handles a forwarded batch. Only the leader of the batch's term accepts it, once and in order. */
  receive(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const forward = decodeForward(frame);
    if (forward === undefined || raft.role !== "leader" || forward.term !== raft.term) return;
    const { record } = forward;
    if (record.byteLength < BATCH_PREFIX_BYTES || record.byteLength > FORWARDED_RECORD_BYTES_MAX) return;
    const header = readBatchHeader(record.subarray(ENTRY_HEADER_BYTES));
    if (header === undefined || header.origin !== from) return;
    raft.onPeerActive(from);
    if (this.#term !== raft.term) this.#startTerm(raft.term);
    const stream = this.#getStream(from, forward, header.bootId);
    if (forward.ordinal !== stream.nextOrdinal) {
      // The ordinal is a duplicate or follows a gap. Reply with the expected ordinal.
      stream.acked = -1;
      return;
    }
    if (header.commands > 0) {
      const bytes = this.#waitingBytes.get(from) ?? 0;
      // Drop the batch; the forwarder will resend it. Members enforce this limit themselves, so it is exceeded only if their
      // callers have abandoned batches that are still queued here.
      if (bytes >= FORWARDED_BYTES_MAX && !forward.isUrgent) return;
      this.#waitingBytes.set(from, bytes + record.byteLength);
      this.waiting.add({ from, commands: header.commands, record }, forward.isUrgent);
    }
    stream.nextOrdinal++;
  }

  /** Responds to a probe. The batches that it lists were sent before it, so any that are missing are lost. */
  onProbe(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const probe = decodeForwardAck(frame);
    if (probe === undefined || raft.role !== "leader" || probe.term !== raft.term) return;
    if (this.#term !== raft.term) this.#startTerm(raft.term);
    const { nextOrdinal } = this.#getStream(from, probe, probe.bootId);
    const attempt = nextOrdinal < probe.nextOrdinal ? probe.attempt : 0;
    this.#options.send(from, "urgent", encodeForwardAck({ ...probe, nextOrdinal, attempt }));
  }

  /** Proposes the first queued batch. Returns false if Raft accepts no more. */
  propose(raft: Raft): boolean {
    assert(raft.term === this.#term, "a forwarded batch is proposed only in the term in which it arrived");
    const { from, commands, record } = this.waiting.first!;
    const { quota } = this.#options;
    // The rejection goes through the log, so that the forwarder responds to its caller from there
    // and later batches stay in order.
    const lacksSpace = quota !== undefined && quota.checkSpace(record, commands) !== "none";
    const admitted = (lacksSpace ? quota.withoutGrowth(record, commands) : undefined) ?? record;
    const entry = raft.propose(admitted, "command", this.#options.isObserved?.(admitted, commands));
    if (entry === undefined) return false;
    this.waiting.removeFirst();
    this.#waitingBytes.set(from, this.#waitingBytes.get(from)! - record.byteLength);
    quota?.onProposed(entry.index, admitted, commands);
    raft.awaitCommit(from, entry.index);
    return true;
  }

  /** Drops batches from earlier terms and sends acknowledgments to the forwarders. */
  poll(raft: Raft, now: number): void {
    if (raft.role !== "leader" || raft.term !== this.#term) return this.#startTerm(raft.term);
    for (const [origin, streams] of this.#streams) {
      for (const stream of streams) {
        if (stream.acked === stream.nextOrdinal) continue;
        // The origin learns that its batches were accepted when it applies them, so an
        // acknowledgment is needed only if that is slow or the origin resends.
        if (stream.acked !== -1 && now - stream.ackedAt < this.#options.resendMs / 4) continue;
        stream.acked = stream.nextOrdinal;
        stream.ackedAt = now;
        this.#options.send(origin, "urgent", encodeForwardAck({ ...stream, attempt: 0 }));
      }
    }
  }

  #startTerm(term: number): void {
    this.#term = term;
    this.waiting = new TwoPriorityQueue();
    this.#waitingBytes.clear();
    this.#streams.clear();
  }

  #getStream(from: MemberId, { term, isUrgent }: Pick<ForwardFrame, "term" | "isUrgent">, bootId: number): InboundStream {
    const streams = this.#streams.getOrInsert(from, []);
    let stream = streams.find((candidate) => candidate.bootId === bootId && candidate.isUrgent === isUrgent);
    if (stream === undefined) {
      stream = { term, bootId, isUrgent, nextOrdinal: 1, acked: 1, ackedAt: 0 };
      streams.push(stream);
      if (streams.length > FORWARD_STREAMS_MAX) streams.shift();
    }
    return stream;
  }
}
