/**
 * Applies committed entries to the state machine, in order and in slices. A large command may span
 * many iterations while Raft keeps running. Entries that are no longer in memory are read from
 * disk.
 */
import { assert } from "../../core/assert.ts";
import { BATCH_HEADER_BYTES, BATCH_VERSION, readBatchCallers, readBatchHeader, type BatchHeader } from "../../core/batch.ts";
import { entryPayload, type Entry } from "../../core/raft/entry.ts";
import { decodeOutageMs, decodeTimeMark } from "../../core/raft/lease-clock.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { incompatibleError } from "../../errors.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { CheckpointLag } from "../persistence/checkpoint-lag.ts";
import type { ReplicatedState } from "../context/replicated-state.ts";
import type { MachineEntry } from "../../core/kv/machine/entry-applier.ts";
import type { Proposals, PendingWrite } from "./proposals.ts";
import { describeRecoverCommand, failedEntryError } from "./failed-entry.ts";
import type { Reads } from "./reads.ts";
import type { NodeContext } from "../context/node-context.ts";

/** Records applied per slice, about a millisecond of work. */
const APPLY_SLICE_RECORDS = 1_000;
/** Approximate time spent applying entries per iteration, short enough that heartbeats are never late. */
const APPLY_ITERATION_MS_MAX = 5;
/** After a local entry that wrote this many records, its results are posted first, so that its caller can go on. */
const EARLY_RESULTS_RECORDS = 50;
/** Maximum size of the committed entries that the applier fetches at once, from memory or from disk. */
const APPLY_READ_BYTES_MAX = 4 << 20;
const NO_ENTRIES: readonly Entry[] = [];

export interface ApplierOptions {
  readonly proposals: Proposals;
  readonly reads: Reads;
  readonly copyLag: CheckpointLag;
  /** Called before a batch is applied whose results a local call is waiting for. */
  onLocalWrite(): void;
  onWritten(write: PendingWrite, results: Uint8Array): void;
  onConfiguration(): void;
  /** Schedules an iteration that may skip the housekeeping. */
  wake(): void;
}

/** The commands that an entry carries for the state machine. `header` is undefined if it has none. */
export interface EntryCommands extends Pick<
  MachineEntry,
  "commands" | "count" | "session" | "callers" | "featureLevel" | "wallMs" | "outageMs"
> {
  readonly header: BatchHeader | undefined;
}

/** Throws INCOMPATIBLE if the commands were written by a later version. */
export function readCommands(entry: Entry): EntryCommands {
  const { featureLevel } = entry;
  if (entry.kind !== "command") {
    const times = { wallMs: decodeTimeMark(entry), outageMs: decodeOutageMs(entry) };
    return { header: undefined, commands: undefined, count: 0, session: undefined, callers: undefined, featureLevel, ...times };
  }
  const payload = entryPayload(entry);
  const header = readBatchHeader(payload);
  if (header === undefined) {
    // Skipping the entry would make this member diverge from those that understand it.
    const message = `entry ${entry.index} has an unsupported batch version: upgrade this member`;
    throw incompatibleError(message, "batch version", String(payload[0]), String(BATCH_VERSION));
  }
  return {
    header,
    commands: payload.subarray(BATCH_HEADER_BYTES),
    count: header.commands,
    session: header.session,
    callers: readBatchCallers(payload),
    featureLevel,
    wallMs: undefined,
    outageMs: 0,
  };
}

export class Applier implements PolledComponent {
  readonly #context: NodeContext;
  readonly #options: ApplierOptions;
  readonly #state: ReplicatedState;
  /** Number of times a snapshot has replaced the state, used to discard entries read for an earlier state. */
  #stateGeneration = 0;
  #current: { readonly entry: Entry; readonly awaitedBatch: BatchHeader | undefined } | undefined;
  /** The total size of the unversioned records that were superseded before that entry. */
  #supersededBefore = 0;
  #recordWritesBefore = 0;
  #term = 0;
  /** Whether the state has been notified that it has caught up. */
  #isCaughtUp = false;
  #isStateReplaced = false;
  #isReading = false;
  #block: readonly Entry[] = [];
  #blockOffset = 0;

  constructor(context: NodeContext, options: ApplierOptions) {
    this.#context = context;
    this.#options = options;
    this.#state = context.state;
  }

  /** Whether the applier is at an entry boundary, the only point where a snapshot can start. */
  get isBetweenEntries(): boolean {
    return this.#current === undefined;
  }

  onStateReplaced(): void {
    this.#stateGeneration++;
    this.#isStateReplaced = true;
    this.#current = undefined;
    this.#block = [];
    this.#blockOffset = 0;
  }

  isIdle(raft: Raft): boolean {
    return this.isBetweenEntries && this.#isCaughtUp && !this.#isStateReplaced && this.#state.appliedIndex >= raft.commitIndex;
  }

  poll(raft: Raft, now: number): void {
    this.#isStateReplaced = false;
    const leasedKeysDeletedBefore = this.#state.kv.data.leasedKeysDeleted;
    const term = this.#term;
    const { hasCaughtUp } = raft;
    const hasMore = this.#run(raft);
    // Writes may be waiting for a new term or for catch-up, and have already been polled in this
    // iteration.
    if (hasMore || this.#term !== term || raft.hasCaughtUp !== hasCaughtUp) this.#options.wake();
    if (this.#state.kv.data.leasedKeysDeleted !== leasedKeysDeletedBefore && raft.role === "leader") this.#expediteCommit(raft);
    this.#state.onApplied();
    if (!this.#isCaughtUp) this.#checkCaughtUp(now);
    this.#options.reads.onApplied();
  }

  /**
   * Broadcasts the commit immediately, because the deleted key may be a lock that a member is
   * waiting for.
   */
  #expediteCommit(raft: Raft): void {
    if (raft.isSoleMember) return;
    const { incoming, learners } = raft.configuration;
    for (const member of [...incoming, ...learners]) raft.awaitCommit(member, this.#state.appliedIndex);
    this.#options.wake();
  }

  /** Starts the work that was deferred until this node first caught up. */
  #checkCaughtUp(now: number): void {
    if (!this.#options.reads.hasCaughtUp || !this.isBetweenEntries) return;
    this.#isCaughtUp = true;
    if (this.#state.onCaughtUp(now)) this.#options.wake();
  }

  /** Applies for about one iteration's budget. Returns whether more can be applied immediately. */
  #run(raft: Raft): boolean {
    const { clock } = this.#context.environment;
    // Diverged state is left alone while a snapshot is to replace it.
    if (raft.needsSnapshot) return false;
    const deadline = clock.now() + APPLY_ITERATION_MS_MAX;
    let remainingRecords = this.#context.options.maxIterationRecords ?? Number.POSITIVE_INFINITY;
    for (;;) {
      if (this.#current !== undefined) {
        if (remainingRecords <= 0) return true;
        const sliceRecords = Math.min(APPLY_SLICE_RECORDS, remainingRecords);
        remainingRecords -= sliceRecords;
        if (!this.#step(this.#current.entry, sliceRecords)) {
          if (clock.now() >= deadline) return true;
          continue;
        }
        const records = this.#recordWrites - this.#recordWritesBefore;
        const isUrgent = this.#current.awaitedBatch !== undefined && records >= EARLY_RESULTS_RECORDS;
        this.#finish(raft, this.#current);
        if (isUrgent && this.#state.appliedIndex < raft.commitIndex) return true;
      }
      const next = this.#state.appliedIndex + 1;
      if (next > raft.commitIndex) {
        // Release the applied entries.
        this.#block = NO_ENTRIES;
        return false;
      }
      const entry = this.#peek(raft, next);
      // If the copy of the state is what blocks applying, its completion schedules another iteration.
      if (entry === undefined || this.#options.copyLag.blocksApply) return false;
      if (clock.now() >= deadline) return true;
      this.#blockOffset++;
      this.#begin(raft, entry);
    }
  }

  #step({ index }: Entry, records: number): boolean {
    try {
      return this.#state.step(records);
    } catch (error) {
      throw this.#blameEntry(index, error);
    }
  }

  /** Only data on a disk can be recovered. */
  #blameEntry(index: number, error: unknown): unknown {
    const { directory } = this.#context.options;
    if (directory === undefined) return error;
    return failedEntryError(index, error, describeRecoverCommand(directory));
  }

  #begin(raft: Raft, entry: Entry): void {
    const { proposals } = this.#options;
    assert(this.#current === undefined, "the previous entry must be finished before the next begins");
    assert(entry.index === this.#state.appliedIndex + 1, "entries are applied in order, without gaps");
    assert(entry.index <= raft.commitIndex, "only committed entries are applied");
    if (entry.term > this.#term) {
      this.#term = entry.term;
      proposals.onTermApplied(entry.term);
    }
    const { header, commands, count, session, callers, featureLevel, wallMs, outageMs } = readCommands(entry);
    const call = header === undefined ? undefined : proposals.findCall(header)?.call;
    if (call !== undefined) this.#options.onLocalWrite();
    const { index, term } = entry;
    const stateEntry = { index, term, clockMs: entry.clockMs, commands, count, session, callers, featureLevel, wallMs, outageMs };
    this.#supersededBefore = this.#state.kv.supersededBytes;
    this.#recordWritesBefore = this.#recordWrites;
    try {
      this.#state.begin(stateEntry, call, call === undefined ? undefined : proposals.getDelivery(header!));
    } catch (error) {
      throw this.#blameEntry(index, error);
    }
    this.#current = { entry, awaitedBatch: call === undefined ? undefined : header };
  }

  /** Grows by one with each write of an unversioned or evictable record. */
  get #recordWrites(): number {
    const { data } = this.#state.kv;
    return data.unversioned.sequence + data.evictable.sequence;
  }

  #finish(raft: Raft, { entry, awaitedBatch }: { readonly entry: Entry; readonly awaitedBatch: BatchHeader | undefined }): void {
    this.#current = undefined;
    const supersededBytes = this.#state.kv.supersededBytes - this.#supersededBefore;
    this.#options.copyLag.onApplied(entry.record.byteLength + supersededBytes);
    assert(this.#state.appliedIndex === entry.index, "the applied index must match the entry just applied");
    if (awaitedBatch !== undefined) this.#deliver(awaitedBatch, this.#state.results());
    if (entry.kind === "configuration") this.#options.onConfiguration();
    raft.onApplied(entry.index);
  }

  #deliver(header: BatchHeader, results: Uint8Array): void {
    const { proposals } = this.#options;
    if (proposals.hasHeldBack) this.#options.wake();
    const write = proposals.findCall(header);
    const isRetried = proposals.onApplied(header, results);
    // The proposals have already been polled in this iteration.
    if (isRetried) this.#options.wake();
    else if (write !== undefined) this.#options.onWritten(write, results);
  }

  /**
   * Returns the committed entry at `index` if it is in memory. Committed entries are immutable, so
   * a block of them can be cached.
   */
  #peek(raft: Raft, index: number): Entry | undefined {
    const entry = this.#block[this.#blockOffset];
    if (entry?.index === index) return entry;
    this.#block = raft.entries(index, raft.commitIndex, APPLY_READ_BYTES_MAX);
    this.#blockOffset = 0;
    if (this.#block.length === 0) this.#read(index, raft.commitIndex);
    return this.#block[0];
  }

  #read(from: number, through: number): void {
    if (this.#isReading) return;
    this.#isReading = true;
    const generation = this.#stateGeneration;
    this.#context.storage.read({ from, through, maxBytes: APPLY_READ_BYTES_MAX }).then(
      (entries) => {
        this.#isReading = false;
        if (generation === this.#stateGeneration) {
          this.#block = entries;
          this.#blockOffset = 0;
        }
        this.#options.wake();
      },
      () => {
        // Storage reports its own failures, and entries superseded by a snapshot are no longer
        // needed.
        this.#isReading = false;
      },
    );
  }
}
