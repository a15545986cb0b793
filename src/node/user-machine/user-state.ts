/**
 * Uses a user's own state machine as the state of a node.
 *
 * The machine may be slow or faulty. If it throws while it applies an entry, or returns wrong
 * answers, the node stops with an error that names the machine and the entry. It gets the commands
 * of an entry, the queries and the pieces of an image in small shares. It gets copies of the
 * commands, so it cannot change the log.
 *
 * There is one machine for as long as the node is open. Before the machine restores a snapshot from
 * the leader, the snapshot is on this disk and the log has named it. Nothing is applied or read
 * until the machine has restored it.
 */
import { ByteWriter } from "../../core/bytes.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError, assertInvariant, toWire } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { StateStore } from "../../storage/storage.ts";
import type { CallId, ToNode } from "../context/boundary.ts";
import type {
  ReplicatedState,
  StateHandlers,
  StateEntry,
  StateHost,
  SnapshotSource,
  StateRestoring,
} from "../context/replicated-state.ts";
import { OPAQUE_COMMANDS_MAX, OpaqueReader, writeOpaqueAnswer } from "./opaque-commands.ts";
import type { Command } from "../context/state-machine.ts";
import { describeThrown, type UserMachine } from "./user-machine.ts";
import { UserRestoring } from "./user-snapshot.ts";

/** The greatest number of commands in one call of apply(). */
const SLICE_COMMANDS = 256;
/** One turn answers queries for about this long. */
const TURN_MS_MAX = 4;
/** The pause after an image that has failed. */
const SNAPSHOT_RETRY_MS = 10_000;
/** If the machine gives no slice of its image for this long, the image is given up. */
const SNAPSHOT_PART_TIMEOUT_MS = 60_000;

const encoder = new TextEncoder();
const NOTHING: Uint8Array = new Uint8Array(0);

export interface UserStateOptions {
  readonly machine: UserMachine;
  readonly host: StateHost;
  readonly clock: Clock;
  /**
   * The entry after which the machine's state is: the founding, or the snapshot that was restored.
   */
  readonly applied: { readonly index: number; readonly clockMs: number };
  /** Returns the store that the log names. */
  openStore(): StateStore | undefined;
}

interface Query {
  readonly call: CallId;
  readonly deadline: number;
  readonly timeoutMs: number;
  readonly reader: OpaqueReader;
  readonly answers: ByteWriter;
  left: number;
}

export class UserState implements ReplicatedState {
  readonly #machine: UserMachine;
  readonly #host: StateHost;
  readonly #clock: Clock;
  readonly #openStore: () => StateStore | undefined;
  #appliedIndex: number;
  #clockMs: number;

  /** The entry that is being applied. */
  #entry: StateEntry | undefined;
  #commands: OpaqueReader = new OpaqueReader(NOTHING);
  #left = 0;
  #wantResults = false;
  readonly #results = new ByteWriter();

  /**
   * Queries in the order in which they may be answered. There are never more than the number of
   * calls that callers may have pending.
   */
  #queries: Query[] = [];
  #queriesExpireAt = Number.POSITIVE_INFINITY;
  /** Set while the machine restores a snapshot. It never rejects. */
  #restoring: Promise<void> | undefined;
  #isClosing = false;
  #snapshotNotBefore = Number.NEGATIVE_INFINITY;

  constructor({ machine, host, clock, applied, openStore }: UserStateOptions) {
    this.#machine = machine;
    this.#host = host;
    this.#clock = clock;
    this.#appliedIndex = applied.index;
    this.#clockMs = applied.clockMs;
    this.#openStore = openStore;
    machine.log = host.log;
  }
  get isReady(): boolean {
    return this.#restoring === undefined;
  }

  get appliedIndex(): number {
    return this.#appliedIndex;
  }

  /** A user's state has no revisions. Its version is the index in the log. */
  get revision(): number {
    return 0;
  }

  get clockMs(): number {
    return this.#clockMs;
  }

  begin(entry: StateEntry, call: CallId | undefined): void {
    const wantResults = call !== undefined;
    this.#entry = entry;
    this.#wantResults = wantResults;
    this.#clockMs = Math.max(this.#clockMs, entry.clockMs);
    // This is a copy, because the machine may change the bytes. The log and the links to other
    // members still need them.
    this.#commands = new OpaqueReader(entry.commands === undefined ? NOTHING : new Uint8Array(entry.commands));
    this.#left = Math.min(entry.count, OPAQUE_COMMANDS_MAX);
    if (wantResults) this.#results.f64(entry.index);
  }

  step(recordsMax: number): boolean {
    const { index, term, clockMs: proposedAtMs } = this.#entry!;
    const slice = Math.max(1, Math.min(recordsMax, SLICE_COMMANDS));
    const commands: Command[] = [];
    while (this.#left > 0 && commands.length < slice) {
      this.#left--;
      const bytes = this.#commands.next();
      // If a batch is damaged, the rest of it is left out. Every member does the same.
      if (bytes === undefined) this.#left = 0;
      else commands.push({ index, term, proposedAtMs, bytes });
    }
    if (commands.length > 0) {
      const answers = this.#machine.apply(commands, index);
      if (this.#wantResults) for (const answer of answers) writeOpaqueAnswer(this.#results, "answer", answer);
    }
    if (this.#left > 0) return false;
    this.#entry = undefined;
    this.#commands = new OpaqueReader(NOTHING);
    this.#appliedIndex = index;
    return true;
  }

  results(): Uint8Array<ArrayBuffer> {
    return this.#results.take();
  }

  nextDue(): undefined {
    return undefined;
  }

  maintain(): boolean {
    return true;
  }
  /** The engine does not know how much a user's machine holds. */
  get usedBytes(): number {
    return 0;
  }

  get historyBytes(): number {
    return 0;
  }

  get keys(): number {
    return 0;
  }

  /** Any command may make the state grow. So no command is accepted on a full disk. */
  growth(_record: Uint8Array, commands: number): "none" | "all" {
    return commands === 0 ? "none" : "all";
  }

  growthCost(record: Uint8Array): { bytes: number; keys: number } {
    return { bytes: record.byteLength, keys: 0 };
  }

  withoutGrowth(): undefined {
    return undefined;
  }

  upkeep(): undefined {
    return undefined;
  }

  get upkeepAt(): number {
    return Number.POSITIVE_INFINITY;
  }

  compaction(): undefined {
    return undefined;
  }
  snapshot(): SnapshotSource | undefined {
    if (!this.isReady || this.#clock.now() < this.#snapshotNotBefore) return undefined;
    try {
      const source = this.#machine.snapshot();
      return {
        read: (bytesMax) =>
          this.#withinTime(source.read(bytesMax)).catch((error: unknown) => {
            this.#onSnapshotFailed(error);
            throw error;
          }),
        cancel: () => source.cancel(),
      };
    } catch (error) {
      this.#onSnapshotFailed(error);
      return undefined;
    }
  }

  /** Logs the failure. The node goes on, and keeps its log until there is an image. */
  #onSnapshotFailed(error: unknown): void {
    this.#snapshotNotBefore = this.#clock.now() + SNAPSHOT_RETRY_MS;
    this.#host.log("error", "the state machine gave no snapshot", { machine: this.#machine.name, reason: describeThrown(error) });
  }

  #withinTime<T>(slice: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const timer = this.#clock.setTimer(SNAPSHOT_PART_TIMEOUT_MS, () =>
        reject(new Error(`it returned no part of its snapshot within ${SNAPSHOT_PART_TIMEOUT_MS} ms`)),
      );
      slice.then(resolve, reject).finally(() => timer.cancel());
    });
  }

  beginRestoring(): StateRestoring {
    return new UserRestoring();
  }

  replace(_restored: StateRestoring, meta: SnapshotMeta): void {
    this.#entry = undefined;
    this.#commands = new OpaqueReader(NOTHING);
    this.#left = 0;
    this.#results.take();
    this.#appliedIndex = meta.lastIncludedIndex;
    this.#clockMs = meta.clockMs;
    const store = this.#openStore();
    assertInvariant(
      store?.header?.meta.lastIncludedIndex === meta.lastIncludedIndex,
      "an installed snapshot is what the log names",
    );
    this.#restoring = this.#machine.restore(store).then(
      () => {
        this.#restoring = undefined;
        this.#host.wake();
      },
      // The machine holds parts of two states now. So the node fails, and the machine gets no more
      // calls.
      (error: unknown) => {
        if (!this.#isClosing) this.#host.fail(error as EngineError);
      },
    );
  }
  shared(): undefined {
    return undefined;
  }

  onRaftMoved(): void {
    // Nothing of a user's machine is in shared memory.
  }

  onApplied(): void {
    // Nothing of a user's machine is in shared memory.
  }

  publish(): void {
    // Nothing of a user's machine is in shared memory.
  }

  onCaughtUp(): boolean {
    return false;
  }

  get holdsCalls(): boolean {
    return false;
  }

  /** The client of a user's machine sends only queries here. */
  readonly handlers: StateHandlers = {
    query: (call, now) => this.#host.read(call, now, () => this.#addQuery(call, now + call.timeoutMs)),
  };

  #addQuery({ call, queries, count, timeoutMs }: ToNode & { readonly kind: "query" }, deadline: number): void {
    this.#queries.push({ call, deadline, timeoutMs, reader: new OpaqueReader(queries), answers: new ByteWriter(), left: count });
    this.#queriesExpireAt = Math.min(this.#queriesExpireAt, deadline);
  }

  cancel(call: CallId): void {
    if (this.#queries.length > 0) this.#queries = this.#queries.filter((query) => query.call !== call);
  }

  pump(): boolean {
    if (this.#queries.length === 0 || !this.isReady) return false;
    const until = this.#clock.now() + TURN_MS_MAX;
    let answered = 0;
    for (const query of this.#queries) {
      while (query.left > 0 && this.#clock.now() < until) {
        query.left--;
        this.#answer(query);
      }
      if (query.left > 0) break;
      this.#host.post({ kind: "answers", call: query.call, answers: query.answers.take() });
      answered++;
    }
    this.#queries.splice(0, answered);
    return this.#queries.length > 0;
  }

  #answer({ reader, answers }: Query): void {
    try {
      writeOpaqueAnswer(answers, "answer", this.#machine.read(new Uint8Array(reader.next() ?? NOTHING)));
    } catch (error) {
      writeOpaqueAnswer(answers, "refused", encoder.encode(describeThrown(error)));
    }
  }

  expire(now: number): number {
    if (now < this.#queriesExpireAt) return this.#queriesExpireAt;
    let next = Number.POSITIVE_INFINITY;
    this.#queries = this.#queries.filter(({ call, deadline, timeoutMs }) => {
      if (deadline > now) {
        next = Math.min(next, deadline);
        return true;
      }
      const error = new EngineError("TIMEOUT", `the state machine did not answer the query within ${timeoutMs} ms`, {
        timeoutMs,
        waitedFor: "queue",
      });
      this.#host.post({ kind: "failed", call, error: toWire(error) });
      return false;
    });
    this.#queriesExpireAt = next;
    return next;
  }

  deadline(): number {
    return Number.POSITIVE_INFINITY;
  }

  get expireAt(): number {
    return this.#queries.length === 0 ? Number.POSITIVE_INFINITY : this.#queriesExpireAt;
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    for (const { call } of this.#queries) this.#host.post({ kind: "failed", call, error: toWire(make(false)) });
    this.#queries = [];
  }

  async close(): Promise<void> {
    this.#isClosing = true;
    this.#machine.endRestoring();
    await this.#restoring;
    await this.#machine.close();
  }
}
