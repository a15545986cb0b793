/**
 * Writes snapshots of this node's state to disk (Raft 7). A snapshot captures the state at the time
 * it starts, and is streamed to a new store in slices while writes continue. The preceding log is
 * then discarded, except for entries that a follower still needs.
 */
import { SnapshotStreamWriter } from "../../storage/snapshot-stream.ts";
import type { SnapshotSource } from "../context/replicated-state.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError } from "../../errors.ts";
import type { Storage } from "../../storage/storage.ts";
import type { CheckpointLag } from "./checkpoint-lag.ts";

/** Retry delay after a snapshot could not be written, for example on a full disk. */
const SNAPSHOT_WRITE_RETRY_MS = 5_000;

export interface SnapshotterOptions {
  readonly storage: Storage;
  readonly minLogBytes: number;
  readonly lag?: CheckpointLag | undefined;
  now(): number;
  /**
   * Returns the current state, between entries, and its log position. Returns undefined if no
   * snapshot can be taken now.
   */
  begin(): { readonly meta: SnapshotMeta; readonly source: SnapshotSource } | undefined;
  /** Returns whether the log is durable locally through this index. */
  isPersisted(index: number): boolean;
  /** Returns the index up to which the log may be discarded after this snapshot. */
  discardable(lastIncludedIndex: number): number;
  onDiscarded(): void;
  /** Yields to the node's other work for one iteration. */
  pause(): Promise<void>;
  /** The snapshot is retried later, and the log keeps growing until then. */
  onFailed(error: unknown): void;
  onDone(): void;
}

export class Snapshotter {
  running = false;
  readonly #options: SnapshotterOptions;
  #stopped = false;
  #lastSnapshotBytes = 0;
  /** Earliest start of the next snapshot after a failure. */
  #retryAt = Number.NEGATIVE_INFINITY;

  constructor(options: SnapshotterOptions) {
    this.#options = options;
  }

  /** The log size that triggers the next snapshot, which grows with the state. */
  get maxLogBytes(): number {
    return Math.max(this.#options.minLogBytes, this.#lastSnapshotBytes);
  }

  stop(): void {
    this.#stopped = true;
  }

  /** Called once per iteration. */
  poll(): void {
    if (this.running || this.#stopped || this.#options.now() < this.#retryAt) return;
    if (this.#options.storage.logBytes <= this.maxLogBytes) return;
    const snapshot = this.#options.begin();
    if (snapshot === undefined) return;
    this.running = true;
    this.#options.lag?.begin();
    this.#write(snapshot).then(
      () => this.#finish(),
      (error: unknown) => {
        if (!this.#stopped) this.#options.onFailed(error);
        this.#retryAt = this.#options.now() + SNAPSHOT_WRITE_RETRY_MS;
        this.#finish();
      },
    );
  }

  #finish(): void {
    this.running = false;
    this.#options.lag?.end();
    this.#options.onDone();
  }

  async #write({ meta, source }: { readonly meta: SnapshotMeta; readonly source: SnapshotSource }): Promise<void> {
    const { storage } = this.#options;
    const writer = new SnapshotStreamWriter(storage, meta);
    try {
      await writer.writeAll(source, async () => {
        await this.#options.pause();
        if (this.#stopped) throw new EngineError("CLOSED", "the node is stopping", {});
      });
      // Other members may have committed entries that are not yet durable here, and the log must
      // contain the snapshot's last entry.
      if (!this.#options.isPersisted(meta.lastIncludedIndex)) return;
      await writer.commit({ resetLog: false });
      this.#lastSnapshotBytes = writer.bytes;
    } finally {
      source.cancel();
      await writer.abandon();
    }
    if (this.#stopped) return;
    await storage.discard(this.#options.discardable(meta.lastIncludedIndex));
    this.#options.onDiscarded();
  }
}
