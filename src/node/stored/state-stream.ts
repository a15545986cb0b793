/**
 * Streams the state of this node to one follower (Raft 7). The stream has the state as it was when
 * the stream was begun, and is made while it is sent. So only bytes that are not acknowledged yet
 * are in memory. Bytes that the receiver has acknowledged cannot be read again. A receiver that
 * starts again needs another stream.
 */
import { SNAPSHOT_SLICE_BYTES } from "../../storage/image.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError } from "../../errors.ts";
import type { SnapshotSource } from "../context/replicated-state.ts";

export class StateStream {
  readonly meta: SnapshotMeta;
  readonly #source: SnapshotSource;
  readonly #pause: () => Promise<void>;
  /**
   * The slices that were read and are not acknowledged yet, in order. The last one is empty and
   * marks the end.
   */
  readonly #kept: { readonly offset: number; readonly bytes: Uint8Array }[] = [];
  /** The offset at which the next slice of the source begins. */
  #end = 0;
  #released = false;

  constructor(made: { readonly meta: SnapshotMeta; readonly source: SnapshotSource; pause(): Promise<void> }) {
    this.meta = made.meta;
    this.#source = made.source;
    this.#pause = () => made.pause();
  }

  /**
   * Returns the slice that begins at `offset`. An empty slice is the end. `offset` must be the
   * start of a slice that was read before, or the end of the last one. Only one call may be under
   * way at a time.
   */
  async read(offset: number): Promise<Uint8Array> {
    const kept = this.#kept.find((slice) => slice.offset === offset);
    if (kept !== undefined) return kept.bytes;
    if (offset !== this.#end) {
      throw new EngineError("INTERNAL", "a stream of the state was read at a wrong offset", {
        invariant: "a stream of the state is read where it was left",
      });
    }
    for (;;) {
      const bytes = this.#released ? undefined : await this.#source.read(SNAPSHOT_SLICE_BYTES);
      // Each slice takes some time to make. So the node does other work between two slices.
      if (bytes !== undefined) await this.#pause();
      if (bytes?.byteLength === 0) continue;
      const slice = bytes ?? new Uint8Array(0);
      this.#kept.push({ offset, bytes: slice });
      this.#end = offset + slice.byteLength;
      return slice;
    }
  }

  onAcked(offset: number): void {
    const kept = this.#kept;
    while (kept.length > 0 && kept[0]!.bytes.byteLength > 0 && kept[0]!.offset + kept[0]!.bytes.byteLength <= offset)
      kept.shift();
  }

  release(): void {
    if (this.#released) return;
    this.#released = true;
    this.#kept.length = 0;
    this.#source.cancel();
  }
}
