/** The batches that wait for this member's subscribers. A backlog that exceeds a limit is replaced by a gap. */
import { CHANNEL_BACKLOG_BYTES_MAX, CHANNEL_BATCH_OVERHEAD_BYTES } from "../limits.ts";
import { assert } from "../../../core/assert.ts";
import {
  CHANNEL_BATCH_BYTES_MAX,
  CHANNEL_BATCH_MESSAGES_MAX,
  CHANNEL_RECEIVE_BYTES_MAX,
  withLargeMessage,
} from "../../../protocol/channel-batch.ts";

/** Limit on the backlogs of all subscribers, in which a shared batch counts once. The longest are dropped first. */
export const CHANNEL_BACKLOGS_BYTES_MAX: number = 64 << 20;
/** Charged for each further reference to a queued batch. */
const CHANNEL_REFERENCE_BYTES = 16;

/** A batch, shared by the backlogs that it is in. An empty one is a gap. */
export interface SharedBatch {
  readonly bytes: Uint8Array;
  readonly messages: number;
  references: number;
}

export interface Backlog {
  readonly batches: SharedBatch[];
  bytes: number;
  /** How much of the first batch has been delivered. */
  offset: number;
  hasLargeMessage: boolean;
}

export class Backlogs {
  /** The memory of all backlogs. */
  bytes = 0;
  deliveredMessages = 0;
  gaps = 0;
  readonly #nonEmpty = new Set<Backlog>();
  readonly #gap: SharedBatch = { bytes: new Uint8Array(0), messages: 0, references: 0 };

  add(backlog: Backlog, batch: SharedBatch): void {
    this.#push(backlog, batch);
    backlog.hasLargeMessage ||= batch.bytes.length > CHANNEL_BATCH_BYTES_MAX;
    if (backlog.bytes > withLargeMessage(CHANNEL_BACKLOG_BYTES_MAX, backlog.hasLargeMessage)) this.#drop(backlog);
    if (this.bytes <= CHANNEL_BACKLOGS_BYTES_MAX) return;
    // Free a quarter at once, so that sorting is rare.
    for (const longest of [...this.#nonEmpty].sort((a, b) => b.bytes - a.bytes))
      if (this.bytes > 0.75 * CHANNEL_BACKLOGS_BYTES_MAX) this.#drop(longest);
  }

  addGap(backlog: Backlog): void {
    if (backlog.batches.at(-1) !== this.#gap) this.#push(backlog, this.#gap);
  }

  /** Removes up to `maxBytes` for delivery. A batch that exceeds them by itself is delivered in parts. */
  take(backlog: Backlog, maxBytes: number): { readonly batches: Uint8Array[]; readonly isPartial: boolean } {
    const { offset } = backlog;
    const first = backlog.batches[0]?.bytes;
    if (first !== undefined && first.length - offset > maxBytes)
      return { batches: [new Uint8Array(first.subarray(offset, (backlog.offset += maxBytes)))], isPartial: true };
    const batches: Uint8Array[] = [];
    const maxTakenBytes = Math.min(maxBytes, CHANNEL_RECEIVE_BYTES_MAX);
    let [takenBytes, takenMessages] = [-offset, 0];
    for (const { bytes, messages } of backlog.batches) {
      takenBytes += bytes.length;
      takenMessages += messages;
      if (batches.length > 0 && (takenBytes > maxTakenBytes || takenMessages > CHANNEL_BATCH_MESSAGES_MAX)) break;
      batches.push(offset > 0 && batches.length === 0 ? new Uint8Array(bytes.subarray(offset)) : bytes);
      this.deliveredMessages += messages;
      if (messages === 0) this.gaps++;
    }
    this.remove(backlog, batches.length);
    return { batches, isPartial: false };
  }

  /** Removes the first `count` batches, by default all. */
  remove(backlog: Backlog, count: number = backlog.batches.length): void {
    for (const batch of backlog.batches.splice(0, count)) {
      backlog.bytes -= costOf(batch);
      this.bytes -= --batch.references === 0 ? costOf(batch) : CHANNEL_REFERENCE_BYTES;
    }
    backlog.offset = 0;
    if (backlog.batches.length === 0) {
      this.#nonEmpty.delete(backlog);
      backlog.hasLargeMessage = false;
    }
    assert(this.#nonEmpty.size > 0 || this.bytes === 0, "a batch releases as much memory as it was charged");
  }

  #push(backlog: Backlog, batch: SharedBatch): void {
    if (backlog.batches.push(batch) === 1) this.#nonEmpty.add(backlog);
    backlog.bytes += costOf(batch);
    this.bytes += batch.references++ === 0 ? costOf(batch) : CHANNEL_REFERENCE_BYTES;
  }

  #drop(backlog: Backlog): void {
    this.remove(backlog);
    this.addGap(backlog);
  }
}

function costOf({ bytes }: SharedBatch): number {
  return bytes.length + CHANNEL_BATCH_OVERHEAD_BYTES;
}
