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
import { SNAPSHOT_WRITE_RETRY_MS } from "../limits.ts";

/** What is needed to write the state to disk, whether as a snapshot or as records (store-writer.ts). */
export interface CheckpointOptions {
  readonly storage: Storage;
  readonly lag?: CheckpointLag | undefined;
  /** Returns whether the log is durable locally through this index. */
  isPersisted(index: number): boolean;
  /** Called once the log references the store. The log before this entry may be discarded. */
  onCheckpoint(meta: SnapshotMeta): Promise<void>;
  /** Yields to the node's other work for one iteration. */
  pause(): Promise<void>;
  /** Called when a snapshot or a batch completes or is abandoned. */
  onDone(): void;
}

export interface SnapshotterOptions extends CheckpointOptions {
  readonly minLogBytes: number;
  now(): number;
  /**
   * Returns the current state, between entries, and its log position. Returns undefined if no
   * snapshot can be taken now.
   */
  begin(): { readonly meta: SnapshotMeta; readonly source: SnapshotSource } | undefined;
  /** The snapshot is retried later, and the log keeps growing until then. */
  onFailed(error: unknown): void;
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
    const writer = new SnapshotStreamWriter(this.#options.storage, meta);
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
    if (!this.#stopped) await this.#options.onCheckpoint(meta);
  }
}
