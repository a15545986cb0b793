/**
 * Sends a snapshot to a follower that needs entries which the log no longer has (Raft 7).
 *
 * The sender streams the snapshot over a link of its own. If the stream stalls, the sender goes
 * back to the last byte that was acknowledged. So a lost link costs little.
 *
 * The receiver builds the new state from the stream and writes it to a new store on its disk. The
 * new state replaces the old one after the log has named the new store.
 */
import type { StateRestoring } from "../context/replicated-state.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import {
  decodeSnapshotAck,
  decodeSnapshotChunk,
  encodeSnapshotAck,
  encodeSnapshotBegin,
  encodeSnapshotChunk,
  type SnapshotAckFrame,
  type SnapshotBeginFrame,
} from "../frames/peer-frames.ts";
import { SnapshotPace } from "./snapshot-pace.ts";
import type { StateStream } from "./state-stream.ts";

/** The greatest number of bytes that are sent and not acknowledged yet. */
const WINDOW_BYTES = 2 << 20;

export interface SnapshotSenderOptions {
  readonly to: MemberId;
  readonly term: number;
  readonly transfer: number;
  readonly stream: StateStream;
  readonly stallMs: number;
  /** The sender gives up after this time without progress. */
  readonly giveUpMs: number;
  send(lane: "urgent" | "snapshot", frame: readonly Uint8Array[]): boolean;
  onDone(installed: boolean): void;
}

export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  readonly #pace = new SnapshotPace();
  #sent = 0;
  #acked = 0;
  #begun = false;
  /** It is true after the empty chunk was sent that marks the end. */
  #endSent = false;
  #reading = false;
  #done = false;
  #progressAt: number;
  #retryAt: number;

  constructor(options: SnapshotSenderOptions, now: number) {
    this.#options = options;
    this.#progressAt = now;
    this.#retryAt = now;
  }

  get transfer(): number {
    return this.#options.transfer;
  }

  /**
   * The index of the last entry that the snapshot contains. The receiver will need the log from
   * there on.
   */
  get lastIncludedIndex(): number {
    return this.#options.stream.meta.lastIncludedIndex;
  }

  /**
   * Runs once in each turn of the node. Returns the time at which it must run again at the latest.
   * `lastIndex` is that of the log, and shows whether clients write.
   */
  poll(now: number, lastIndex = 0): number {
    if (this.#done) return Number.POSITIVE_INFINITY;
    const { stallMs, giveUpMs, stream } = this.#options;
    if (now - this.#progressAt > giveUpMs) {
      this.stop(false);
      return Number.POSITIVE_INFINITY;
    }
    if (now >= this.#retryAt) {
      this.#retryAt = now + stallMs;
      this.#sent = this.#acked;
      this.#endSent = false;
      const { term, transfer } = this.#options;
      this.#begun = this.#options.send("snapshot", encodeSnapshotBegin({ term, transfer, meta: stream.meta }));
    }
    const paceAt = this.#pace.advance(now, lastIndex, this.#sent);
    if (this.#begun) this.#pump();
    return Math.min(this.#retryAt, paceAt);
  }

  #pump(): void {
    const { stream, transfer } = this.#options;
    if (this.#reading || this.#endSent || this.#sent - this.#acked >= WINDOW_BYTES) return;
    if (this.#sent >= this.#pace.allowedBytes) return;
    this.#reading = true;
    const offset = this.#sent;
    stream.read(offset).then(
      (bytes) => {
        this.#reading = false;
        if (this.#done || offset !== this.#sent) return;
        if (!this.#options.send("snapshot", encodeSnapshotChunk({ transfer, offset, bytes }))) return;
        this.#sent += bytes.byteLength;
        this.#endSent = bytes.byteLength === 0;
        this.#pump();
      },
      () => {
        this.#reading = false;
        this.stop(false);
      },
    );
  }

  onAck(frame: Uint8Array, now: number): void {
    const ack = decodeSnapshotAck(frame);
    if (ack === undefined || ack.transfer !== this.#options.transfer || this.#done) return;
    if (ack.outcome === "installed" || ack.outcome === "refused") return this.stop(ack.outcome === "installed");
    if (ack.outcome === "installing") {
      this.#progressAt = now;
      this.#retryAt = now + this.#options.stallMs;
    }
    // The receiver was restarted and has lost what it had received. Raft will ask for another
    // snapshot.
    if (ack.received === 0 && this.#acked > 0) return this.stop(false);
    if (ack.received > this.#acked) {
      this.#acked = ack.received;
      this.#sent = Math.max(this.#sent, this.#acked);
      this.#options.stream.onAcked(this.#acked);
      this.#progressAt = now;
      this.#retryAt = now + this.#options.stallMs;
    }
    this.#pump();
  }

  stop(installed: boolean): void {
    if (this.#done) return;
    this.#done = true;
    this.#options.stream.release();
    this.#options.onDone(installed);
  }
}

/** Keeps a state that is being received. */
export interface SnapshotSink<Restoring extends StateRestoring> {
  /** Writes the next piece of the stream. Only one call may be under way at a time. */
  write(bytes: Uint8Array): Promise<void>;
  /**
   * Writes the restored state to where commit() can name it. It runs after the whole stream was
   * received. `onProgress` is called after each slice.
   */
  prepare?(restoring: Restoring, onProgress: () => void): Promise<void>;
  /**
   * Makes the log name the new state. From then on, recovery starts from it. `resetLog` has the
   * same meaning as in StateStore.name().
   */
  commit(options: { readonly resetLog: boolean }): Promise<void>;
  /** Removes what was written. It does nothing after commit(). */
  abandon(): Promise<void>;
}

export interface SnapshotReceiverOptions<Restoring extends StateRestoring> {
  readonly from: MemberId;
  readonly begin: SnapshotBeginFrame;
  readonly sink: SnapshotSink<Restoring>;
  readonly restoring: Restoring;
  ack(frame: readonly Uint8Array[]): void;
  /**
   * Runs when the whole snapshot was received and verified, just before the log names it. Returns
   * whether the log must be reset too, or undefined if the snapshot is no longer wanted.
   */
  onComplete(): { readonly resetLog: boolean } | undefined;
  onInstalled(meta: SnapshotMeta, resetLog: boolean, restoring: Restoring): void;
  onGivenUp(reason: string): void;
}

/**
 * Receives one snapshot. It ignores chunks that are not the next one. Its acknowledgements say how
 * many bytes it has, and the sender goes on from there.
 */
export class SnapshotReceiver<Restoring extends StateRestoring> {
  readonly #options: SnapshotReceiverOptions<Restoring>;
  readonly #queue: Uint8Array[] = [];
  #queuedBytes = 0;
  /**
   * The offset that the next chunk must have. The bytes from #received up to here are in the queue.
   */
  #expected = 0;
  #received = 0;
  /** It is true after the empty chunk has come that marks the end. */
  #hasEnd = false;
  #busy = false;
  #done = false;
  /**
   * It is true while the log is being changed to name the new state. Nothing may be appended to
   * the log during that time.
   */
  installing = false;

  constructor(options: SnapshotReceiverOptions<Restoring>) {
    this.#options = options;
    this.#acknowledge("receiving");
  }

  get from(): MemberId {
    return this.#options.from;
  }

  get transfer(): number {
    return this.#options.begin.transfer;
  }

  get meta(): SnapshotMeta {
    return this.#options.begin.meta;
  }

  /** Runs when the sender has begun again. It says to the sender how much has arrived. */
  onBeginAgain(): void {
    if (!this.#done) this.#acknowledge("receiving");
  }

  onChunk(frame: Uint8Array): void {
    const chunk = decodeSnapshotChunk(frame);
    if (chunk === undefined || chunk.transfer !== this.transfer || this.#done) return;
    if (chunk.offset !== this.#expected || this.#hasEnd || this.#queuedBytes > WINDOW_BYTES) return;
    if (chunk.bytes.byteLength === 0) this.#hasEnd = true;
    else {
      this.#expected += chunk.bytes.byteLength;
      this.#queue.push(chunk.bytes);
      this.#queuedBytes += chunk.bytes.byteLength;
    }
    if (!this.#busy) this.#drain().catch((error: unknown) => this.giveUp(String(error)));
  }

  async #drain(): Promise<void> {
    const { begin, restoring, sink } = this.#options;
    this.#busy = true;
    for (;;) {
      const bytes = this.#queue.shift();
      if (bytes === undefined) break;
      const wrong = restoring.write(bytes);
      if (wrong !== undefined) return this.giveUp(wrong);
      await sink.write(bytes);
      if (this.#done) return;
      this.#queuedBytes -= bytes.byteLength;
      this.#received += bytes.byteLength;
      this.#acknowledge("receiving");
    }
    if (!this.#hasEnd) {
      this.#busy = false;
      return;
    }
    const wrong = restoring.finish(begin.meta);
    if (wrong !== undefined) return this.giveUp(wrong);
    await sink.prepare?.(restoring, () => this.#acknowledge("installing"));
    if (this.#done) return;
    const wanted = this.#options.onComplete();
    if (wanted === undefined) return this.giveUp("the snapshot is no longer wanted");
    this.installing = true;
    await sink.commit(wanted);
    if (this.#done) return;
    this.installing = false;
    this.#done = true;
    this.#options.onInstalled(begin.meta, wanted.resetLog, restoring);
    this.#acknowledge("installed");
  }

  giveUp(reason: string): void {
    if (this.#done) return;
    this.#done = true;
    this.installing = false;
    this.#acknowledge("refused");
    this.#options.sink.abandon().catch(() => {}); // A file that cannot be removed now is removed when the storage is opened next.
    this.#options.onGivenUp(reason);
  }

  #acknowledge(outcome: SnapshotAckFrame["outcome"]): void {
    this.#options.ack(encodeSnapshotAck({ transfer: this.transfer, received: this.#received, outcome }));
  }
}
