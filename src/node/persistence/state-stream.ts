/**
 * Streams this node's state to one follower (Raft 7). The stream captures the state at the time it
 * starts and is generated on the fly, so only unacknowledged bytes are in memory. Acknowledged
 * bytes cannot be reread, so a receiver that starts over needs a new stream.
 */
import { SNAPSHOT_SLICE_BYTES } from "../../storage/limits.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { SnapshotSource } from "../context/replicated-state.ts";
import { assert } from "../../core/assert.ts";

interface Slice {
  readonly offset: number;
  readonly bytes: Uint8Array;
  /** If it was read again, a second copy may still wait for the connection after the first is acknowledged. */
  isResent: boolean;
}

export class StateStream {
  readonly meta: SnapshotMeta;
  readonly #source: SnapshotSource;
  readonly #pause: () => Promise<void>;
  /** Unacknowledged slices, in order. A final empty slice marks the end. */
  readonly #unacked: Slice[] = [];
  /** The buffers of acknowledged slices. Without their reuse, V8 would mark the whole heap for every ten megabytes. */
  readonly #freeBuffers: ArrayBufferLike[] = [];
  /** Offset of the source's next slice. */
  #endOffset = 0;
  #released = false;

  constructor(options: { readonly meta: SnapshotMeta; readonly source: SnapshotSource; readonly pause: () => Promise<void> }) {
    this.meta = options.meta;
    this.#source = options.source;
    this.#pause = options.pause;
  }

  /**
   * Returns the slice at `offset`, which must be the start of a slice already read or the end of
   * the last one. An empty slice marks the end. Calls must not overlap.
   */
  async read(offset: number): Promise<Uint8Array> {
    const buffered = this.#unacked.find((slice) => slice.offset === offset);
    if (buffered !== undefined) {
      buffered.isResent = true;
      return buffered.bytes;
    }
    assert(offset === this.#endOffset, "a snapshot stream must be read sequentially");
    for (;;) {
      const bytes = this.#released ? undefined : this.#source.read(SNAPSHOT_SLICE_BYTES);
      const slice = bytes === undefined ? new Uint8Array(0) : this.#copy(bytes);
      // Generating a slice takes a while, so yield to the node between slices.
      if (bytes !== undefined) await this.#pause();
      if (bytes?.byteLength === 0) continue;
      this.#unacked.push({ offset, bytes: slice, isResent: false });
      this.#endOffset = offset + slice.byteLength;
      return slice;
    }
  }

  #copy(bytes: Uint8Array): Uint8Array {
    if (bytes.byteLength < SNAPSHOT_SLICE_BYTES / 4) return bytes.slice();
    const copy = new Uint8Array(this.#freeBuffers.pop() ?? new ArrayBuffer(SNAPSHOT_SLICE_BYTES), 0, bytes.byteLength);
    copy.set(bytes);
    return copy;
  }

  onAcked(offset: number): void {
    for (let slice = this.#unacked[0]; slice !== undefined; slice = this.#unacked[0]) {
      const { buffer, byteLength } = slice.bytes;
      if (byteLength === 0 || slice.offset + byteLength > offset) return;
      this.#unacked.shift();
      if (!slice.isResent && buffer.byteLength === SNAPSHOT_SLICE_BYTES) this.#freeBuffers.push(buffer);
    }
  }

  release(): void {
    if (this.#released) return;
    this.#released = true;
    this.#unacked.length = 0;
    this.#freeBuffers.length = 0;
    this.#source.cancel();
  }
}
