/**
 * Adapts a custom state machine to serve as a node's replicated state.
 *
 * The machine may be slow or buggy. If it throws while applying an entry or returns invalid
 * results, the node stops with an error that names the machine and the entry. Commands, queries and
 * snapshot chunks are fed to it in small slices. It receives copies of the commands, so it cannot
 * corrupt the log.
 *
 * One machine instance lives for as long as the node is open. A snapshot from the leader is written
 * to local disk and referenced by the log before the machine restores it, and nothing is applied or
 * read until the restore completes.
 */
import { assert } from "../../core/assert.ts";
import { ByteWriter, EMPTY_BYTES } from "../../core/bytes.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError, toWire } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { Storage } from "../../storage/storage.ts";
import type { CallId, ToNode } from "../../protocol/messages.ts";
import type { ReplicatedState, StateHandlers, StateHost, SnapshotSource, StateRestorer } from "../context/replicated-state.ts";
import { OPAQUE_COMMANDS_MAX, USER_SNAPSHOT_RETRY_MS } from "../limits.ts";
import { writeOpaqueResult } from "./opaque-commands.ts";
import type { Command } from "../context/state-machine.ts";
import { describeThrown, type UserMachine } from "./user-machine.ts";
import { UserRestorer } from "./user-snapshot.ts";
import { queueTimeoutError } from "../call-errors.ts";
import { encodeText } from "../../host/text.ts";
import type { MachineEntry } from "../../core/kv/machine/entry-applier.ts";
import { ByteStringReader } from "../../core/byte-reader.ts";
import { expireDue } from "../context/node-component.ts";

/** Maximum number of commands per apply() call, as documented on StateMachine. */
const APPLY_COMMANDS_MAX = 256;
/** Approximate time budget for queries in one iteration. */
const QUERY_ITERATION_MS_MAX = 4;
/** A snapshot is aborted if the machine produces no slice for this long. */
const USER_SNAPSHOT_CHUNK_TIMEOUT_MS = 60_000;

export interface UserStateOptions {
  readonly machine: UserMachine;
  readonly host: StateHost;
  readonly clock: Clock;
  /** The last entry that the machine's state reflects: the bootstrap entry or the restored snapshot's. */
  readonly applied: { readonly index: number; readonly clockMs: number };
  readonly storage: Pick<Storage, "store">;
}

interface Query {
  readonly deadline: number;
  readonly timeoutMs: number;
  readonly reader: ByteStringReader;
  readonly results: ByteWriter;
  remaining: number;
}

export class UserState implements ReplicatedState {
  appliedIndex: number;
  clockMs: number;
  /** A custom state has no revisions. Its version is the log index. */
  readonly revision = 0;
  /** The engine does not know the size of a custom machine's state. */
  readonly usedBytes = 0;
  readonly historyBytes = 0;
  readonly keys = 0;
  readonly #machine: UserMachine;
  readonly #host: StateHost;
  readonly #clock: Clock;
  readonly #storage: UserStateOptions["storage"];

  /** The entry being applied. */
  #entry: MachineEntry | undefined;
  #commands: ByteStringReader = new ByteStringReader(EMPTY_BYTES);
  #remainingCommands = 0;
  #wantResults = false;
  readonly #results = new ByteWriter();

  /** Queries in the order in which they became servable. Bounded by the limit on callers' pending calls. */
  readonly #queries = new Map<CallId, Query>();
  #queriesExpireAt = Number.POSITIVE_INFINITY;
  /** Set while the machine is restoring a snapshot. Never rejects. */
  #restoring: Promise<void> | undefined;
  #isClosing = false;
  #snapshotNotBefore = Number.NEGATIVE_INFINITY;

  constructor({ machine, host, clock, applied, storage }: UserStateOptions) {
    this.#machine = machine;
    this.#host = host;
    this.#clock = clock;
    this.appliedIndex = applied.index;
    this.clockMs = applied.clockMs;
    this.#storage = storage;
    machine.log = host.log;
  }

  get isReady(): boolean {
    return this.#restoring === undefined;
  }

  begin(entry: MachineEntry, call: CallId | undefined): void {
    assert(this.isReady, "nothing is applied while a snapshot is being restored");
    assert(this.#entry === undefined, "the previous entry must be finished before the next begins");
    this.#entry = entry;
    this.#wantResults = call !== undefined;
    this.clockMs = Math.max(this.clockMs, entry.clockMs);
    // Copy, because the machine may mutate bytes that the log and the peer connections still need.
    this.#commands = new ByteStringReader(entry.commands === undefined ? EMPTY_BYTES : new Uint8Array(entry.commands));
    this.#remainingCommands = Math.min(entry.count, OPAQUE_COMMANDS_MAX);
    if (this.#wantResults) this.#results.f64(entry.index);
  }

  step(maxRecords: number): boolean {
    assert(this.#entry !== undefined, "an entry was begun");
    const { index, term, clockMs } = this.#entry;
    const maxCommands = Math.max(1, Math.min(maxRecords, APPLY_COMMANDS_MAX));
    const commands: Command[] = [];
    while (this.#remainingCommands > 0 && commands.length < maxCommands) {
      this.#remainingCommands--;
      const bytes = this.#commands.next();
      // Skip the rest of a malformed batch, as every member does.
      if (bytes === undefined) this.#remainingCommands = 0;
      else commands.push({ index, term, clockMs, bytes });
    }
    if (commands.length > 0) {
      const results = this.#machine.apply(commands, index);
      if (this.#wantResults) for (const result of results) writeOpaqueResult(this.#results, "ok", result);
    }
    if (this.#remainingCommands > 0) return false;
    this.#entry = undefined;
    this.#commands = new ByteStringReader(EMPTY_BYTES);
    this.appliedIndex = index;
    return true;
  }

  results(): Uint8Array<ArrayBuffer> {
    return this.#results.take();
  }

  /** Any command may grow the state, so none is accepted on a full disk. */
  growth(_record: Uint8Array, commands: number): "none" | "all" {
    return commands === 0 ? "none" : "all";
  }

  growthCost(record: Uint8Array): { bytes: number; keys: number } {
    return { bytes: record.byteLength, keys: 0 };
  }

  snapshot(): SnapshotSource | undefined {
    if (!this.isReady || this.#clock.now() < this.#snapshotNotBefore) return undefined;
    assert(this.#entry === undefined, "a snapshot must be taken between entries");
    try {
      const source = this.#machine.snapshot();
      return {
        read: (maxBytes) =>
          this.#withTimeout(source.read(maxBytes)).catch((error: unknown) => {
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

  /** Logs the failure. The node keeps running and retains its log until a snapshot succeeds. */
  #onSnapshotFailed(error: unknown): void {
    this.#snapshotNotBefore = this.#clock.now() + USER_SNAPSHOT_RETRY_MS;
    this.#host.log("error", "failed to snapshot the state machine", {
      machine: this.#machine.name,
      reason: describeThrown(error),
    });
  }

  #withTimeout<T>(slice: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const timer = this.#clock.setTimer(USER_SNAPSHOT_CHUNK_TIMEOUT_MS, () =>
        reject(new Error(`no snapshot chunk was returned within ${USER_SNAPSHOT_CHUNK_TIMEOUT_MS} ms`)),
      );
      slice.then(resolve, reject).finally(() => timer.cancel());
    });
  }

  beginRestore(): StateRestorer {
    return new UserRestorer();
  }

  replace(_restored: StateRestorer, meta: SnapshotMeta): void {
    this.#entry = undefined;
    this.#commands = new ByteStringReader(EMPTY_BYTES);
    this.#remainingCommands = 0;
    this.#results.take();
    this.appliedIndex = meta.lastIncludedIndex;
    this.clockMs = meta.clockMs;
    const { store } = this.#storage;
    assert(store?.header?.meta.lastIncludedIndex === meta.lastIncludedIndex, "the log must reference the installed snapshot");
    this.#restoring = this.#machine.restore(store).then(
      () => {
        this.#restoring = undefined;
        this.#host.wake();
      },
      // The machine now holds a mix of two states, so fail the node and make no further calls to
      // it.
      (error: unknown) => {
        if (!this.#isClosing) this.#host.fail(error as EngineError);
      },
    );
  }

  /** A custom machine's client sends only queries here. */
  readonly handlers: StateHandlers = {
    query: (call, now) => this.#host.read(call, now, () => this.#addQuery(call, now + call.timeoutMs)),
  };

  #addQuery({ call, queries, count, timeoutMs }: ToNode & { readonly kind: "query" }, deadline: number): void {
    const reader = new ByteStringReader(queries);
    this.#queries.set(call, { deadline, timeoutMs, reader, results: new ByteWriter(), remaining: count });
    this.#queriesExpireAt = Math.min(this.#queriesExpireAt, deadline);
  }

  pump(): boolean {
    if (this.#queries.size === 0 || !this.isReady) return false;
    const yieldAt = this.#clock.now() + QUERY_ITERATION_MS_MAX;
    for (const [call, query] of this.#queries) {
      while (query.remaining > 0 && this.#clock.now() < yieldAt) {
        query.remaining--;
        this.#evaluate(query);
      }
      if (query.remaining > 0) break;
      this.#host.post({ kind: "queryResults", call, results: query.results.take() });
      this.#queries.delete(call);
    }
    return this.#queries.size > 0;
  }

  #evaluate({ reader, results }: Query): void {
    try {
      writeOpaqueResult(results, "ok", this.#machine.read(new Uint8Array(reader.next() ?? EMPTY_BYTES)));
    } catch (error) {
      writeOpaqueResult(results, "rejected", encodeText(describeThrown(error)));
    }
  }

  expire(now: number): number {
    if (now < this.#queriesExpireAt) return this.#queriesExpireAt;
    this.#queriesExpireAt = expireDue(this.#queries, now, (call, { timeoutMs }) =>
      this.#fail(call, queueTimeoutError(`state machine query timed out after ${timeoutMs} ms`, timeoutMs)),
    );
    return this.#queriesExpireAt;
  }

  get expireAt(): number {
    return this.#queries.size === 0 ? Number.POSITIVE_INFINITY : this.#queriesExpireAt;
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const call of this.#queries.keys()) this.#fail(call, createError(false));
  }

  #fail(call: CallId, error: EngineError): void {
    this.#queries.delete(call);
    this.#host.post({ kind: "failed", call, error: toWire(error) });
  }

  async close(): Promise<void> {
    this.#isClosing = true;
    this.#machine.cancelRestore();
    await this.#restoring;
    await this.#machine.close();
  }
}
