/**
 * Transfers a snapshot to a follower that needs entries no longer in the log (Raft 7).
 *
 * The sender streams the snapshot over a dedicated connection. If the stream stalls, it resumes
 * from the last acknowledged byte, so a dropped connection costs little. The window of bytes in
 * flight is proportional to the round-trip time, so that it saturates a long link and does not pile
 * up in the memory of a nearby receiver. On a slow link, the connection's backpressure limits it.
 *
 * The receiver builds the new state from the stream, and meanwhile writes it to a new store on disk. The new
 * state replaces the old one once the log references that store.
 */
import { assert } from "../../core/assert.ts";
import { corruptDataError } from "../../storage/storage-errors.ts";
import type { MachineRestorer } from "./node-machine.ts";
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
import { SnapshotThrottle } from "./snapshot-throttle.ts";
import type { StateStream } from "./state-stream.ts";
import { SNAPSHOT_WINDOW_BYTES_MAX, SNAPSHOT_BACKPRESSURE_POLL_MS } from "../limits.ts";

/** Unacknowledged bytes of a snapshot that may always be in flight, and bytes that may wait for the connection. */
const SNAPSHOT_WINDOW_BYTES_MIN = 2 << 20;
/** The window allows this throughput, which is more than a receiver can process. */
const SNAPSHOT_WINDOW_BYTES_PER_MS = 400_000;

export interface SnapshotSenderOptions {
  readonly term: number;
  readonly transfer: number;
  readonly stream: StateStream;
  readonly storedBytes: number;
  readonly stallMs: number;
  /** The sender aborts after this long without progress. */
  readonly abortAfterMs: number;
  send(lane: "urgent" | "snapshot", frame: readonly Uint8Array[]): boolean;
  /** Returns the size of the chunks that the connection has yet to transmit. */
  pendingBytes(): number;
  roundTripMs(): number;
  onDone(installed: boolean): void;
}

export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  readonly #throttle = new SnapshotThrottle();
  #sentBytes = 0;
  #ackedBytes = 0;
  #started = false;
  /** Whether the empty end-of-stream chunk has been sent. */
  #endSent = false;
  #reading = false;
  #done = false;
  #lastProgressAt: number;
  #retryAt: number;

  constructor(options: SnapshotSenderOptions, now: number) {
    this.#options = options;
    this.#lastProgressAt = now;
    this.#retryAt = now;
  }

  /** Index of the snapshot's last entry. The receiver needs the log from there on. */
  get lastIncludedIndex(): number {
    return this.#options.stream.meta.lastIncludedIndex;
  }

  /**
   * Called once per iteration. Returns the latest time for the next call. `lastIndex` is the log's
   * last index, which shows whether clients are writing.
   */
  poll(now: number, lastIndex = 0): number {
    if (this.#done) return Number.POSITIVE_INFINITY;
    const { stallMs, abortAfterMs, stream } = this.#options;
    if (now - this.#lastProgressAt > abortAfterMs) {
      this.stop(false);
      return Number.POSITIVE_INFINITY;
    }
    // A slow connection has lost nothing, and second copies would only queue up behind the first.
    if (now >= this.#retryAt && this.#started && this.#options.pendingBytes() > 0) this.#retryAt = now + stallMs;
    if (now >= this.#retryAt) {
      this.#retryAt = now + stallMs;
      this.#sentBytes = this.#ackedBytes;
      this.#endSent = false;
      const { term, transfer, storedBytes } = this.#options;
      this.#started = this.#options.send("snapshot", encodeSnapshotBegin({ term, transfer, storedBytes, meta: stream.meta }));
    }
    const throttledUntil = this.#throttle.advance(now, lastIndex, this.#sentBytes);
    assert(this.#sentBytes >= this.#ackedBytes, "acknowledged bytes are never sent again");
    if (this.#started) this.#pump();
    // A connection does not report that it has drained.
    const isActive = this.#started && !this.#endSent && (this.#reading || this.#isCongested);
    return Math.min(this.#retryAt, throttledUntil, isActive ? now + SNAPSHOT_BACKPRESSURE_POLL_MS : Number.POSITIVE_INFINITY);
  }

  get #windowBytes(): number {
    const productBytes = this.#options.roundTripMs() * SNAPSHOT_WINDOW_BYTES_PER_MS;
    return Math.min(SNAPSHOT_WINDOW_BYTES_MAX, SNAPSHOT_WINDOW_BYTES_MIN + productBytes);
  }

  get #isCongested(): boolean {
    return this.#options.pendingBytes() >= SNAPSHOT_WINDOW_BYTES_MIN;
  }

  #pump(): void {
    const { stream, transfer } = this.#options;
    if (this.#reading || this.#endSent || this.#sentBytes - this.#ackedBytes >= this.#windowBytes) return;
    if (this.#sentBytes >= this.#throttle.allowedBytes || this.#isCongested) return;
    this.#reading = true;
    const offset = this.#sentBytes;
    stream.read(offset).then(
      (bytes) => {
        this.#reading = false;
        if (this.#done || offset !== this.#sentBytes) return;
        if (!this.#options.send("snapshot", encodeSnapshotChunk({ transfer, offset, bytes }))) return;
        this.#sentBytes += bytes.byteLength;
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
    if (ack.outcome === "installed" || ack.outcome === "rejected") return this.stop(ack.outcome === "installed");
    if (ack.outcome === "installing") {
      this.#lastProgressAt = now;
      this.#retryAt = now + this.#options.stallMs;
    }
    // The receiver restarted and lost its progress. Raft will request another snapshot.
    if (ack.received === 0 && this.#ackedBytes > 0) return this.stop(false);
    if (ack.received > this.#ackedBytes) {
      this.#ackedBytes = ack.received;
      this.#sentBytes = Math.max(this.#sentBytes, this.#ackedBytes);
      this.#options.stream.onAcked(this.#ackedBytes);
      this.#lastProgressAt = now;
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

/** Persists an incoming snapshot. */
export interface SnapshotSink {
  /** Writes the next chunk of the stream, which the restorer has accepted. Calls must not overlap. */
  write(bytes: Uint8Array): Promise<void>;
  /** Completes the state, so that commit() can reference it, once the stream is verified. Awaits `pause` between slices. */
  prepare?(pause: () => Promise<void>): Promise<void>;
  /**
   * Makes the log reference the new state, from which recovery then starts. See
   * StateStore.activate() for `resetLog`.
   */
  commit(options: { readonly resetLog: boolean }): Promise<void>;
  /** Removes what was written. No-op after commit(). */
  abandon(): Promise<void>;
}

export interface SnapshotReceiverOptions {
  readonly from: MemberId;
  readonly begin: SnapshotBeginFrame;
  readonly sink: SnapshotSink;
  readonly restorer: Pick<MachineRestorer, "write" | "buildIndexes" | "finish">;
  ack(frame: readonly Uint8Array[]): void;
  /** Yields to the node's other work for one iteration. */
  pause(): Promise<void>;
  /**
   * Called once the snapshot is received and verified, just before the log references it. Returns
   * whether the log must also be reset, or undefined if the snapshot is no longer needed.
   */
  onComplete(): { readonly resetLog: boolean } | undefined;
  onInstalled(meta: SnapshotMeta, resetLog: boolean): void;
  /** `error` is CORRUPT if the snapshot is invalid, or what a write failed with. */
  onAborted(reason: string, error: unknown): void;
}

/**
 * Receives one snapshot, ignoring out-of-order chunks. Its acknowledgments carry the byte count
 * from which the sender continues.
 */
export class SnapshotReceiver {
  readonly from: MemberId;
  readonly transfer: number;
  readonly meta: SnapshotMeta;
  readonly #options: SnapshotReceiverOptions;
  readonly #queue: Uint8Array[] = [];
  #queuedBytes = 0;
  /** Offset of the next expected chunk. The bytes between #receivedBytes and here are queued. */
  #expectedOffset = 0;
  #receivedBytes = 0;
  /** Whether the empty end-of-stream chunk has arrived. */
  #hasEnd = false;
  #isDraining = false;
  #done = false;
  /** True while the log is being switched to the new state, during which nothing may be appended. */
  installing = false;

  constructor(options: SnapshotReceiverOptions) {
    this.from = options.from;
    this.transfer = options.begin.transfer;
    this.meta = options.begin.meta;
    this.#options = options;
    this.#acknowledge("receiving");
  }

  /** Reports the bytes received so far to a sender that has restarted the transfer. */
  onDuplicateBegin(): void {
    if (!this.#done) this.#acknowledge("receiving");
  }

  onChunk(frame: Uint8Array): void {
    const chunk = decodeSnapshotChunk(frame);
    if (chunk === undefined || chunk.transfer !== this.transfer || this.#done) return;
    if (chunk.offset !== this.#expectedOffset || this.#hasEnd || this.#queuedBytes > SNAPSHOT_WINDOW_BYTES_MAX) return;
    if (chunk.bytes.byteLength === 0) this.#hasEnd = true;
    else {
      this.#expectedOffset += chunk.bytes.byteLength;
      this.#queue.push(chunk.bytes);
      this.#queuedBytes += chunk.bytes.byteLength;
      assert(this.#receivedBytes + this.#queuedBytes === this.#expectedOffset, "each accepted byte is either queued or written");
    }
    if (!this.#isDraining) this.#drain().catch((error: unknown) => this.abort(String(error), error));
  }

  async #drain(): Promise<void> {
    const { begin, restorer, sink } = this.#options;
    this.#isDraining = true;
    for (let bytes = this.#queue.shift(); bytes !== undefined; bytes = this.#queue.shift()) {
      const problem = restorer.write(bytes);
      if (problem !== undefined) return this.#reject(problem);
      await sink.write(bytes);
      if (this.#done) return;
      this.#queuedBytes -= bytes.byteLength;
      this.#receivedBytes += bytes.byteLength;
      this.#acknowledge("receiving");
    }
    if (!this.#hasEnd) {
      this.#isDraining = false;
      return;
    }
    const pause = (): Promise<void> => {
      if (!this.#done) this.#acknowledge("installing");
      return this.#options.pause();
    };
    while (!restorer.buildIndexes()) {
      await pause();
      if (this.#done) return;
    }
    const problem = restorer.finish(begin.meta);
    if (problem !== undefined) return this.#reject(problem);
    await sink.prepare?.(pause);
    if (this.#done) return;
    const installOptions = this.#options.onComplete();
    if (installOptions === undefined) return this.abort("the snapshot is no longer needed");
    this.installing = true;
    await sink.commit(installOptions);
    if (this.#done) return;
    this.installing = false;
    this.#done = true;
    this.#options.onInstalled(begin.meta, installOptions.resetLog);
    this.#acknowledge("installed");
  }

  abort(reason: string, error?: unknown): void {
    if (this.#done) return;
    this.#done = true;
    this.installing = false;
    this.#acknowledge("rejected");
    this.#options.sink.abandon().catch(() => {}); // A leftover file is removed the next time storage is opened.
    this.#options.onAborted(reason, error);
  }

  #reject(problem: string): void {
    this.abort(problem, corruptDataError(problem, "the leader's snapshot", "a valid state", problem));
  }

  #acknowledge(outcome: SnapshotAckFrame["outcome"]): void {
    this.#options.ack(encodeSnapshotAck({ transfer: this.transfer, received: this.#receivedBytes, outcome }));
  }
}
