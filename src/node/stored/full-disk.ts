/**
 * Keeps a node working while its disk is full.
 *
 * It tries for space every RETRY_MS, one slice at a time. From its leader it accepts only what the
 * log's reserve is meant for. It treats other messages as if they had never arrived, and the leader
 * sends them again.
 *
 * If there is no space, the node frees some of its own. History goes first, even the history of the
 * present revision, if it is a large part of the files. Then the store and the log drop what is no
 * longer in the state. So if the disk is full of this node's own data, there will be space again
 * after callers have deleted something.
 *
 * While more than half of the reserve is left, everything is accepted. The disks of all members may
 * have filled up at the same time. Then the entries that are in their logs already must be written
 * before the deletions behind them can be. The other half is for votes, configurations, deletions,
 * compactions and leases.
 */
import type { Message } from "../../core/raft/message.ts";
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, readBatchHeader } from "../../core/batch.ts";
import { ENTRY_HEADER_BYTES, type Entry } from "../../core/raft/entry.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import type { OwnWrite } from "../context/replicated-state.ts";
import type { Snapshots } from "./snapshots.ts";

const RETRY_MS = 1_000;
/** While files are freed, the node does not try for space, but for no longer than this. */
const FREEING_MS_MAX = 10_000;
/** The pause between two attempts to free files doubles up to this. */
const FREE_PAUSE_MS_MAX = 64_000;
/** History is freed if it is more than this part of the files. */
const HISTORY_SHARE = 1 / 64;
const WRITE_TIMEOUT_MS = 10_000;

export interface FullDiskOptions {
  readonly context: NodeContext;
  readonly snapshots: Pick<Snapshots, "isFreeing" | "freeDisk">;
  /** Writes as callers do, through whichever member leads. */
  write(write: OwnWrite): void;
}

export class FullDisk implements TurnPart {
  readonly #context: NodeContext;
  readonly #options: FullDiskOptions;
  #retryAt = Number.POSITIVE_INFINITY;
  #isRetrying = false;
  /** The size of the reserve when the disk was found full. */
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
      () => {}, // The storage reports its own failures.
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
    this.#freePauseMs = Math.min(FREE_PAUSE_MS_MAX, 2 * this.#freePauseMs);
    this.#freeingUntil = now + FREEING_MS_MAX;
    this.#options.snapshots.freeDisk();
  }

  #compact(): void {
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

  /** Tells whether a message may go to Raft. */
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
