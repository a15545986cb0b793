/**
 * Keeps a node operating while its disk is full.
 *
 * The node probes for space every FULL_DISK_PROBE_INTERVAL_MS, one slice at a time. From its leader it accepts only
 * what the log's reserve is meant for, and drops other messages as if they were lost, so that the
 * leader resends them.
 *
 * If there is no space, the node reclaims some of its own. It first compacts history, up to and
 * including the current revision, if history is a large part of the files. The store and the log
 * then drop whatever is no longer in the state. A disk filled by this node's own data therefore
 * recovers once callers delete something. A follower that lags asks for a snapshot instead.
 *
 * Everything is accepted while more than half of the reserve remains, because all members' disks
 * may have filled up at once, and the entries already in their logs must be written before the
 * deletions that follow them. The other half is for votes, configurations, deletions, compactions
 * and leases. A follower spends the last quarter only if the cluster cannot continue without it, because
 * reclaiming files needs some of it. A write that exceeds the reserve, such as a batch that was accepted
 * before the disk filled up, waits in the storage until a probe finds space.
 */
import { classifyGrowth } from "../../core/kv/commands/no-space.ts";
import { assert } from "../../core/assert.ts";
import type { Message } from "../../core/raft/message.ts";
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, readBatchHeader } from "../../core/batch.ts";
import { ENTRY_HEADER_BYTES, type Entry } from "../../core/raft/entry.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { InternalWrite } from "../../protocol/internal-write.ts";
import type { RaftSnapshots } from "./raft-snapshots.ts";
import { FULL_DISK_PROBE_INTERVAL_MS, FULL_DISK_RECLAIM_BACKOFF_MS_MAX } from "../limits.ts";

/**
 * Maximum time for which probing is suspended while files are being reclaimed, which uses part of
 * the log's reserve.
 */
const FULL_DISK_RECLAIM_MS_MAX = 10_000;
/** On a full disk, history is compacted if it exceeds this fraction of the files' size. */
const FULL_DISK_HISTORY_FRACTION = 1 / 64;
const FULL_DISK_COMPACTION_TIMEOUT_MS = 10_000;
/** How long the leader's commit index stands still before a follower spends its last reserve. A snapshot may arrive first. */
const FULL_DISK_STALL_MS = 2 * FULL_DISK_PROBE_INTERVAL_MS;
/**
 * Fraction of the initial reserve below which none is released for a snapshot. The rest is for votes and configurations. It is
 * less than the quarter at which a follower stops accepting deletions.
 */
const FULL_DISK_SNAPSHOT_RESERVE_FRACTION_MIN = 1 / 5;

export interface FullDiskOptions {
  readonly snapshots: Pick<RaftSnapshots, "isReclaiming" | "reclaimDisk" | "requestSmallSnapshot">;
  /** Writes like any caller, through the current leader. */
  write(write: InternalWrite): void;
}

export class FullDisk implements PolledComponent {
  readonly #context: NodeContext;
  readonly #options: FullDiskOptions;
  #retryAt = Number.POSITIVE_INFINITY;
  #isRetrying = false;
  /** Size of the reserve when the disk was found to be full. */
  #initialReserveBytes = 0;
  /** Size of the entries accepted since the log was last entirely durable, which `reserveBytes` may not reflect yet. */
  #unwrittenBytes = 0;
  /** The leader's commit index, and since when it has been that, while this follower holds back the end of its reserve. */
  #stall: { readonly commitIndex: number; readonly since: number } | "expired" | undefined;
  #isCompacting = false;
  #reclaimAt = 0;
  #reclaimBackoffMs = FULL_DISK_PROBE_INTERVAL_MS;
  #reclaimingUntil = 0;

  constructor(context: NodeContext, options: FullDiskOptions) {
    this.#options = options;
    this.#context = context;
    context.storage.onFullChange(() => {
      this.#onFullChange();
      context.wake();
    });
    this.#onFullChange();
  }

  isIdle(): boolean {
    return this.deadline() === Number.POSITIVE_INFINITY;
  }

  deadline(): number {
    return this.#isRetrying ? Number.POSITIVE_INFINITY : this.#retryAt;
  }

  poll(_raft: Raft, now: number): void {
    const { storage, defer, environment } = this.#context;
    if (now < this.#retryAt) return;
    assert(!this.#isRetrying, "one attempt to reserve space is in flight at a time");
    if (this.#options.snapshots.isReclaiming && now < this.#reclaimingUntil) {
      this.#retryAt = now + FULL_DISK_PROBE_INTERVAL_MS;
      return;
    }
    this.#isRetrying = true;
    storage.restoreReserve().then(
      (hasMore) =>
        defer(() => {
          this.#isRetrying = false;
          if (!storage.full) return;
          const finishedAt = environment.clock.now();
          this.#retryAt = finishedAt + (hasMore ? 0 : FULL_DISK_PROBE_INTERVAL_MS);
          if (hasMore) return;
          this.#options.snapshots.requestSmallSnapshot(this.#initialReserveBytes * FULL_DISK_SNAPSHOT_RESERVE_FRACTION_MIN);
          this.#reclaim(finishedAt);
        }),
      () => {}, // Storage reports its own failures.
    );
  }

  #reclaim(now: number): void {
    const { state, storage } = this.#context;
    if (this.#isCompacting) return;
    if (state.historyBytes > storage.diskBytes * FULL_DISK_HISTORY_FRACTION) return this.#compact();
    if (now < this.#reclaimAt) return;
    this.#reclaimAt = now + this.#reclaimBackoffMs;
    this.#reclaimBackoffMs = nextBackoff(this.#reclaimBackoffMs, FULL_DISK_PROBE_INTERVAL_MS, FULL_DISK_RECLAIM_BACKOFF_MS_MAX);
    this.#reclaimingUntil = now + FULL_DISK_RECLAIM_MS_MAX;
    this.#options.snapshots.reclaimDisk();
  }

  #compact(): void {
    assert(!this.#isCompacting, "one compaction is in flight at a time");
    const batch = this.#context.state.compaction(Number.POSITIVE_INFINITY);
    if (batch === undefined) return;
    const { record, commands } = batch;
    const onSettled = (): void => {
      this.#isCompacting = false;
      this.#reclaimAt = 0;
    };
    this.#isCompacting = true;
    this.#options.write({ record, commands, timeoutMs: FULL_DISK_COMPACTION_TIMEOUT_MS, done: onSettled, failed: onSettled });
  }

  /** Returns the part of a message that may be passed to Raft. A follower that lags gets more at once than its reserve holds. */
  acceptedPart(message: Message, raft: Raft): Message | undefined {
    const { storage } = this.#context;
    if (!storage.full || message.kind !== "AppendEntries") return message;
    if (raft.persistedIndex === raft.lastIndex) this.#unwrittenBytes = 0;
    for (const [at, entry] of message.entries.entries()) {
      if (entry.index <= raft.lastIndex && raft.termAt(entry.index) === entry.term) continue;
      if (!this.#hasSpaceFor(entry, message.commitIndex))
        return at === 0 ? undefined : { ...message, entries: message.entries.slice(0, at) };
      this.#unwrittenBytes += entry.record.byteLength;
    }
    return message;
  }

  #hasSpaceFor(entry: Entry, commitIndex: number): boolean {
    const { storage, environment, options } = this.#context;
    const bytes = storage.reserveBytes - this.#unwrittenBytes;
    if (bytes > this.#initialReserveBytes / 2) return true;
    if (this.#growsState(entry)) return false;
    if (bytes > this.#initialReserveBytes / 4 || this.#stall === "expired") return true;
    const now = environment.clock.now();
    const stallMs = entry.index > commitIndex ? options.heartbeatMs : FULL_DISK_STALL_MS;
    if (this.#stall?.commitIndex !== commitIndex) this.#stall = { commitIndex, since: now };
    else if (now - this.#stall.since >= stallMs) this.#stall = "expired";
    return this.#stall === "expired";
  }

  #growsState(entry: Entry): boolean {
    if (entry.kind !== "command") return false;
    const { record } = entry;
    const header = readBatchHeader(record.subarray(ENTRY_HEADER_BYTES, ENTRY_HEADER_BYTES + BATCH_HEADER_BYTES));
    return (
      header !== undefined && record.byteLength > BATCH_PREFIX_BYTES && classifyGrowth(record, header.commands, "all") !== "none"
    );
  }

  #onFullChange(): void {
    const { storage, environment } = this.#context;
    if (storage.full) {
      this.#initialReserveBytes = storage.reserveBytes;
      this.#stall = undefined;
      this.#retryAt = environment.clock.now() + FULL_DISK_PROBE_INTERVAL_MS;
    } else {
      this.#retryAt = Number.POSITIVE_INFINITY;
      this.#reclaimAt = 0;
      this.#reclaimBackoffMs = FULL_DISK_PROBE_INTERVAL_MS;
    }
  }
}
