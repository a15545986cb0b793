/**
 * Keeps a node operating while its disk is full.
 *
 * The node probes for space every RETRY_MS, one slice at a time. From its leader it accepts only
 * what the log's reserve is meant for, and drops other messages as if they were lost, so that the
 * leader resends them.
 *
 * If there is no space, the node reclaims some of its own. It first compacts history, up to and
 * including the current revision, if history is a large part of the files. The store and the log
 * then drop whatever is no longer in the state. A disk filled by this node's own data therefore
 * recovers once callers delete something.
 *
 * Everything is accepted while more than half of the reserve remains, because all members' disks
 * may have filled up at once, and the entries already in their logs must be written before the
 * deletions that follow them. The other half is for votes, configurations, deletions, compactions
 * and leases.
 */
import { assert } from "../../core/assert.ts";
import type { Message } from "../../core/raft/message.ts";
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, readBatchHeader } from "../../core/batch.ts";
import { ENTRY_HEADER_BYTES, type Entry } from "../../core/raft/entry.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { nextBackoff } from "../../host/backoff.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import type { OwnWrite } from "../context/internal-write.ts";
import type { Snapshots } from "./snapshots.ts";

const RETRY_MS = 1_000;
/** Maximum time for which probing is suspended while files are being reclaimed. */
const FREEING_MS_MAX = 10_000;
/** Maximum backoff between attempts to reclaim files. */
const FREE_PAUSE_MS_MAX = 64_000;
/** History is compacted if it exceeds this fraction of the files' size. */
const HISTORY_SHARE = 1 / 64;
const WRITE_TIMEOUT_MS = 10_000;

export interface FullDiskOptions {
  readonly context: NodeContext;
  readonly snapshots: Pick<Snapshots, "isFreeing" | "freeDisk">;
  /** Writes like any caller, through the current leader. */
  write(write: OwnWrite): void;
}

export class FullDisk implements TurnPart {
  readonly #context: NodeContext;
  readonly #options: FullDiskOptions;
  #retryAt = Number.POSITIVE_INFINITY;
  #isRetrying = false;
  /** Size of the reserve when the disk was found to be full. */
  #reserveBytes = 0;
  #isCompacting = false;
  #freeAt = 0;
  #freePauseMs = RETRY_MS;
  #freeingUntil = 0;

  constructor(options: FullDiskOptions) {
    const { context } = options;
    this.#options = options;
    this.#context = context;
    context.storage.onFullChange(() => {
      this.#onChange();
      context.wake();
    });
    this.#onChange();
  }

  isIdle(): boolean {
    return this.deadline() === Number.POSITIVE_INFINITY;
  }

  deadline(): number {
    return this.#isRetrying ? Number.POSITIVE_INFINITY : this.#retryAt;
  }

  poll(_raft: Raft, now: number): void {
    const { storage, later, environment } = this.#context;
    if (now < this.#retryAt) return;
    assert(!this.#isRetrying, "one attempt to reserve space is in flight at a time");
    if (this.#options.snapshots.isFreeing && now < this.#freeingUntil) {
      this.#retryAt = now + RETRY_MS;
      return;
    }
    this.#isRetrying = true;
    storage.makeRoom().then(
      (more) =>
        later(() => {
          this.#isRetrying = false;
          if (!storage.full) return;
          const found = environment.clock.now();
          this.#retryAt = found + (more ? 0 : RETRY_MS);
          if (!more) this.#free(found);
        }),
      () => {}, // Storage reports its own failures.
    );
  }

  #free(now: number): void {
    const { state, storage } = this.#context;
    if (!state.isReady || this.#isCompacting) return;
    if (state.historyBytes > storage.diskBytes * HISTORY_SHARE) {
      this.#compact();
      return;
    }
    if (now < this.#freeAt) return;
    this.#freeAt = now + this.#freePauseMs;
    this.#freePauseMs = nextBackoff(this.#freePauseMs, RETRY_MS, FREE_PAUSE_MS_MAX);
    this.#freeingUntil = now + FREEING_MS_MAX;
    this.#options.snapshots.freeDisk();
  }

  #compact(): void {
    assert(!this.#isCompacting, "one compaction is in flight at a time");
    const batch = this.#context.state.compaction(Number.POSITIVE_INFINITY);
    if (batch === undefined) return;
    const { record, commands } = batch;
    const end = (): void => {
      this.#isCompacting = false;
      this.#freeAt = 0;
    };
    this.#isCompacting = true;
    this.#options.write({ record, commands, timeoutMs: WRITE_TIMEOUT_MS, done: end, failed: end });
  }

  /** Returns whether a message may be passed to Raft. */
  takes(message: Message): boolean {
    const { storage } = this.#context;
    if (!storage.full || message.kind !== "AppendEntries") return true;
    return storage.reserveBytes > this.#reserveBytes / 2 || !message.entries.some((entry) => this.#grows(entry));
  }

  #grows(entry: Entry): boolean {
    if (entry.kind !== "command") return false;
    const { record } = entry;
    const header = readBatchHeader(record.subarray(ENTRY_HEADER_BYTES, ENTRY_HEADER_BYTES + BATCH_HEADER_BYTES));
    return (
      header !== undefined &&
      record.byteLength > BATCH_PREFIX_BYTES &&
      this.#context.state.growth(record, header.commands) !== "none"
    );
  }

  #onChange(): void {
    const { storage, environment } = this.#context;
    if (storage.full) {
      this.#reserveBytes = storage.reserveBytes;
      this.#retryAt = environment.clock.now() + RETRY_MS;
    } else {
      this.#retryAt = Number.POSITIVE_INFINITY;
      this.#freeAt = 0;
      this.#freePauseMs = RETRY_MS;
    }
  }
}
