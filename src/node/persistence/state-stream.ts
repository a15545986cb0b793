/**
 * Streams this node's state to one follower (Raft 7). The stream captures the state at the time it
 * starts and is generated on the fly, so only unacknowledged bytes are in memory. Acknowledged
 * bytes cannot be reread, so a receiver that starts over needs a new stream.
 */
import { SNAPSHOT_SLICE_BYTES } from "../../storage/limits.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { SnapshotSource } from "../context/replicated-state.ts";
import { assert } from "../../core/assert.ts";

export class StateStream {
  readonly meta: SnapshotMeta;
  readonly #source: SnapshotSource;
  readonly #pause: () => Promise<void>;
  /** Unacknowledged slices, in order. A final empty slice marks the end. */
  readonly #unacked: { readonly offset: number; readonly bytes: Uint8Array }[] = [];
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
    if (buffered !== undefined) return buffered.bytes;
    assert(offset === this.#endOffset, "a snapshot stream must be read sequentially");
    for (;;) {
      const bytes = this.#released ? undefined : await this.#source.read(SNAPSHOT_SLICE_BYTES);
      // Generating a slice takes a while, so yield to the node between slices.
      if (bytes !== undefined) await this.#pause();
      if (bytes?.byteLength === 0) continue;
      const slice = bytes ?? new Uint8Array(0);
      this.#unacked.push({ offset, bytes: slice });
      this.#endOffset = offset + slice.byteLength;
      return slice;
    }
  }

  onAcked(offset: number): void {
    const unacked = this.#unacked;
    while (unacked.length > 0 && unacked[0]!.bytes.byteLength > 0 && unacked[0]!.offset + unacked[0]!.bytes.byteLength <= offset)
      unacked.shift();
  }

  release(): void {
    if (this.#released) return;
    this.#released = true;
    this.#unacked.length = 0;
    this.#source.cancel();
  }
}
