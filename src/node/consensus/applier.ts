/**
 * Feeds committed entries to the state machine, in order and in slices. A large command may take
 * many turns, and Raft goes on meanwhile. Entries that are no longer in memory are read from the
 * disk.
 */
import { BATCH_HEADER_BYTES, BATCH_VERSION, callersOf, readBatchHeader, type BatchHeader } from "../../core/batch.ts";
import { ACCOUNTS_LEVEL } from "../../core/levels.ts";
import { entryPayload, type Entry } from "../../core/raft/entry.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { Storage } from "../../storage/storage.ts";
import { assertInvariant, EngineError } from "../../errors.ts";
import type { CallId } from "../context/boundary.ts";
import type { TurnPart } from "../context/node-part.ts";
import type { CopyLag } from "../stored/copy-lag.ts";
import type { ReplicatedState, ResultDelivery, StateEntry } from "../context/replicated-state.ts";

/** The records of one slice. They take about a millisecond. */
const SLICE_RECORDS = 1_000;
/** One turn applies for about this long, so that heartbeats are never late. */
const TURN_MS_MAX = 5;
const READ_BYTES_MAX: number = 4 << 20;
const NO_ENTRIES: readonly Entry[] = [];

export interface ApplierOptions {
  readonly raft: Raft;
  readonly storage: Storage;
  readonly state: ReplicatedState;
  readonly copyLag: CopyLag | undefined;
  now(): number;
  /** Tells whether a snapshot is to take the place of a wrong state. Then nothing is applied. */
  isHeld(): boolean;
  /** See Reads.hasCaughtUp. */
  hasCaughtUp(): boolean;
  /** The most records that one turn applies. */
  readonly turnRecordsMax?: number | undefined;
  /** Called before the first entry of a new term is applied. */
  onTerm(term: number): void;
  /** Returns the call of this node that waits for the results of a batch, if there is one. */
  callOf(header: BatchHeader): CallId | undefined;
  deliveryOf?(header: BatchHeader): ResultDelivery | undefined;
  onResults(header: BatchHeader, results: Uint8Array): void;
  onConfiguration(): void;
  /** The state has changed. */
  onApplied(): void;
  /** Asks for another turn. */
  wake(): void;
}

/**
 * Holds the commands that an entry gives to the state machine. `header` is undefined if the entry
 * has no commands.
 */
export interface EntryCommands extends Pick<StateEntry, "commands" | "count" | "session" | "callers" | "featureLevel"> {
  readonly header: BatchHeader | undefined;
}

/** Throws INCOMPATIBLE if a later version has written the commands. */
export function readCommands(entry: Entry): EntryCommands {
  const { featureLevel } = entry;
  if (entry.kind !== "command")
    return { header: undefined, commands: undefined, count: 0, session: undefined, callers: undefined, featureLevel };
  const payload = entryPayload(entry);
  const header = readBatchHeader(payload);
  if (header === undefined) {
    // Skipping the entry would make this member differ from those that understand it.
    throw new EngineError(
      "INCOMPATIBLE",
      `entry ${entry.index} holds a batch that this version does not know: update this member`,
      {
        what: "batch version",
        found: String(payload[0]),
        supported: String(BATCH_VERSION),
      },
    );
  }
  return {
    header,
    commands: payload.subarray(BATCH_HEADER_BYTES),
    count: header.commands,
    session: header.session,
    callers: featureLevel >= ACCOUNTS_LEVEL ? callersOf(payload) : undefined,
    featureLevel,
  };
}

export class Applier implements TurnPart {
  readonly #options: ApplierOptions;
  readonly #state: ReplicatedState;
  /**
   * Counts how many times a snapshot has replaced the state. Entries that were read for an earlier
   * state are of no use.
   */
  #replaced = 0;
  /** The entry that is being applied. */
  #current: { readonly entry: Entry; readonly wanted: BatchHeader | undefined } | undefined;
  #term = 0;
  /** The state has been notified that it has caught up. */
  #isCaughtUp = false;
  #isReplaced = false;
  #reading = false;
  #block: readonly Entry[] = [];
  #at = 0;

  constructor(options: ApplierOptions) {
    this.#options = options;
    this.#state = options.state;
  }

  /** Tells whether the applier is between two entries. Only then can a snapshot begin. */
  get isBetweenEntries(): boolean {
    return this.#current === undefined;
  }

  /** A snapshot has replaced the state. */
  onStateReplaced(): void {
    this.#replaced++;
    this.#isReplaced = true;
    this.#current = undefined;
    this.#block = [];
    this.#at = 0;
  }

  isIdle(raft: Raft): boolean {
    return this.isBetweenEntries && this.#isCaughtUp && !this.#isReplaced && this.#state.appliedIndex >= raft.commitIndex;
  }

  deadline(): number {
    return Number.POSITIVE_INFINITY;
  }

  poll(raft: Raft, now: number): void {
    this.#isReplaced = false;
    const deleted = this.#state.kv?.leasedKeysDeleted;
    const term = this.#term;
    const { hasCaughtUp } = raft;
    const hasMore = this.#run();
    // Writes may have waited for a new term or for catching up, and their share of this turn is over.
    if (hasMore || this.#term !== term || raft.hasCaughtUp !== hasCaughtUp) this.#options.wake();
    if (this.#state.kv?.leasedKeysDeleted !== deleted && raft.role === "leader") this.#hurryCommit(raft);
    this.#state.onApplied();
    if (!this.#isCaughtUp) this.#noteCaughtUp(now);
    this.#options.onApplied();
  }

  /** Tells all members of the commit at once. The deleted key may be a lock for which one of them waits. */
  #hurryCommit(raft: Raft): void {
    const { incoming, learners } = raft.configuration;
    for (const member of [...incoming, ...learners]) raft.awaitCommit(member, this.#state.appliedIndex);
    this.#options.wake();
  }

  /** Starts what has waited until this node had caught up once. */
  #noteCaughtUp(now: number): void {
    if (!this.#options.hasCaughtUp() || !this.isBetweenEntries) return;
    this.#isCaughtUp = true;
    if (this.#state.onCaughtUp(now)) this.#options.wake();
  }

  /** Applies for about one turn. Returns true if there is more to apply at once. */
  #run(): boolean {
    const { raft, now } = this.#options;
    if (!this.#state.isReady || this.#options.isHeld()) return false;
    const until = now() + TURN_MS_MAX;
    let left = this.#options.turnRecordsMax ?? Number.POSITIVE_INFINITY;
    for (;;) {
      if (this.#current !== undefined) {
        if (left <= 0) return true;
        const slice = Math.min(SLICE_RECORDS, left);
        left -= slice;
        if (!this.#state.step(slice)) {
          if (now() >= until) return true;
          continue;
        }
        this.#finish(this.#current);
      }
      const next = this.#state.appliedIndex + 1;
      if (next > raft.commitIndex) {
        // Entries that were applied need not stay in memory here.
        this.#block = NO_ENTRIES;
        return false;
      }
      const entry = this.#peek(next);
      // The end of the copy brings another turn.
      if (entry === undefined || this.#options.copyLag?.isTooLong === true) return false;
      if (now() >= until) return true;
      this.#at++;
      this.#begin(entry);
    }
  }

  #begin(entry: Entry): void {
    if (entry.term > this.#term) {
      this.#term = entry.term;
      this.#options.onTerm(entry.term);
    }
    const { header, commands, count, session, callers, featureLevel } = readCommands(entry);
    const call = header === undefined ? undefined : this.#options.callOf(header);
    const asked = {
      index: entry.index,
      term: entry.term,
      clockMs: entry.clockMs,
      commands,
      count,
      session,
      callers,
      featureLevel,
    };
    this.#state.begin(asked, call, call === undefined ? undefined : this.#options.deliveryOf?.(header!));
    this.#current = { entry, wanted: call === undefined ? undefined : header };
  }

  #finish({ entry, wanted }: { readonly entry: Entry; readonly wanted: BatchHeader | undefined }): void {
    this.#current = undefined;
    this.#options.copyLag?.onApplied(entry.record.byteLength);
    assertInvariant(this.#state.appliedIndex === entry.index, "the state machine has applied the entry that it was given");
    if (wanted !== undefined) this.#options.onResults(wanted, this.#state.results());
    if (entry.kind === "configuration") this.#options.onConfiguration();
    this.#options.raft.onApplied(entry.index);
  }

  /**
   * Returns the committed entry at `index`, if it is at hand. Committed entries never change, so a
   * block of them can be kept.
   */
  #peek(index: number): Entry | undefined {
    const entry = this.#block[this.#at];
    if (entry?.index === index) return entry;
    const { raft } = this.#options;
    this.#block = raft.entries(index, raft.commitIndex, READ_BYTES_MAX);
    this.#at = 0;
    if (this.#block.length === 0) this.#read(index);
    return this.#block[0];
  }

  #read(from: number): void {
    if (this.#reading) return;
    this.#reading = true;
    const { raft, storage } = this.#options;
    const replaced = this.#replaced;
    storage.read({ from, through: raft.commitIndex, bytesMax: READ_BYTES_MAX }).then(
      (entries) => {
        this.#reading = false;
        if (replaced === this.#replaced) {
          this.#block = entries;
          this.#at = 0;
        }
        this.#options.wake();
      },
      () => {
        // The storage reports its own failures. Entries that a snapshot has overtaken are not
        // needed any more.
        this.#reading = false;
      },
    );
  }
}
