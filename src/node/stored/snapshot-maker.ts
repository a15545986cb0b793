/**
 * Writes images of this node's state to its disk (Raft 7). An image is streamed to a new store, a
 * slice at a time, while writes go on. It has the state as it was when the image was begun. Then
 * the log before it is discarded, except for entries that a follower still needs.
 */
import { ImageWriter } from "../../storage/image.ts";
import type { SnapshotSource } from "../context/replicated-state.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError } from "../../errors.ts";
import type { Storage } from "../../storage/storage.ts";
import type { CopyLag } from "./copy-lag.ts";

/** The pause after a snapshot that has failed, for example because the disk was full. */
const RETRY_MS = 5_000;

export interface SnapshotMakerOptions {
  readonly storage: Storage;
  readonly logBytesMin: number;
  readonly lag?: CopyLag | undefined;
  now(): number;
  /**
   * Returns the state as it is now, between two entries, and its place in the log. Returns
   * undefined if no image can be made now.
   */
  begin(): { readonly meta: SnapshotMeta; readonly source: SnapshotSource } | undefined;
  /** Returns true if this member's own disk has the log up to this index. */
  isPersisted(index: number): boolean;
  /** Returns the index up to which the log may be discarded after this snapshot. */
  discardable(lastIncludedIndex: number): number;
  onDiscarded(): void;
  /** Lets the node do its other work for one turn. */
  pause(): Promise<void>;
  onDone(): void;
}

export class SnapshotMaker {
  readonly #options: SnapshotMakerOptions;
  #running = false;
  #stopped = false;
  #lastBytes = 0;
  /** After a snapshot has failed, no other one begins before this time. */
  #notBefore = Number.NEGATIVE_INFINITY;

  constructor(options: SnapshotMakerOptions) {
    this.#options = options;
  }

  get running(): boolean {
    return this.#running;
  }

  /** The length of the log at which the next image is made. A large state makes it longer. */
  get logBytesMax(): number {
    return Math.max(this.#options.logBytesMin, this.#lastBytes);
  }

  stop(): void {
    this.#stopped = true;
  }

  /** Runs once in each turn of the node. */
  poll(): void {
    if (this.#running || this.#stopped || this.#options.now() < this.#notBefore) return;
    if (this.#options.storage.logBytes <= this.logBytesMax) return;
    const begun = this.#options.begin();
    if (begun === undefined) return;
    this.#running = true;
    this.#options.lag?.begin();
    this.#make(begun).then(
      () => this.#end(),
      () => {
        // The storage reports its own failures. If the disk is full, the snapshot is given up and
        // the log goes on.
        this.#notBefore = this.#options.now() + RETRY_MS;
        this.#end();
      },
    );
  }

  #end(): void {
    this.#running = false;
    this.#options.lag?.end();
    this.#options.onDone();
  }

  async #make({ meta, source }: { readonly meta: SnapshotMeta; readonly source: SnapshotSource }): Promise<void> {
    const { storage } = this.#options;
    const writer = new ImageWriter(storage, meta);
    try {
      await writer.writeAll(source, async () => {
        await this.#options.pause();
        if (this.#stopped) throw new EngineError("CLOSED", "the node stops", {});
      });
      // Other members may have committed entries that this member's own disk does not have yet. The
      // log must have the entry at which the image ends.
      if (!this.#options.isPersisted(meta.lastIncludedIndex)) return;
      await writer.commit({ resetLog: false });
      this.#lastBytes = writer.bytes;
    } finally {
      source.cancel();
      await writer.abandon();
    }
    if (this.#stopped) return;
    await storage.discard(this.#options.discardable(meta.lastIncludedIndex));
    this.#options.onDiscarded();
  }
}
