/**
 * Appends entries to a machine's log, reads them, and truncates the log.
 *
 * In format 1, each entry is a key of its own, whose revision orders it. Format 2 has unversioned records instead, which leave no
 * history (state/log-machine.ts). The entry that raises the format is the last key. It gives the head a value, which keeps
 * the commands that are still in flight from becoming keys after it.
 */
import { READ_OPTIONS } from "../../../client/calls/client-context.ts";
import type { Fence } from "../../../client/fence.ts";
import { malformedLookupError, type InternalCalls, type LookupOptions } from "../../../client/internal-calls.ts";
import type { CallOptions, KeyValue, ReadOptions, Revision } from "../../../client/kv.ts";
import type { Primitives } from "../../../client/primitives.ts";
import type { FeatureHost, Scope } from "../../../client/scope/scope.ts";
import type { Comparison, Op } from "../../../client/transaction.ts";
import { ByteReader } from "../../../core/byte-reader.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import type { Codec } from "../../../core/kv/declarations/layout.ts";
import { HEADER_BYTES, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { EngineError } from "../../../errors.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import { randomSecret } from "../../../host/random.ts";
import type { Consistency } from "../../../protocol/public-types.ts";
import { LOG_HEAD, LOG_PAGE, type LogHead, type LogLookup } from "../commands/log-queries.ts";
import { APPEND_RESULT } from "../commands/machine-log-command.ts";
import { MACHINE_TIME_REFRESH_MS } from "../limits.ts";
import { encodeLogEntry, machineNotFoundError, packValue, sortableNumber } from "../format.ts";
import type { CommandsEntry, MachineFormat, MachineKeys, MachineLogEntry } from "../format.ts";
import { LOG_FIELDS, TAG_LOG } from "../state/log-records.ts";

/** The local clock is used as long as it is this close to the timestamps of the cluster. */
const CLOCK_TOLERANCE_MS = 1_000;
/** Timestamps that are equal although they lie this far apart have stopped. */
const TIMESTAMP_PROBE_MS = 20;

export interface EntryPosition {
  readonly revision: Revision;
  /** Orders the entry among the writes to keys. It is the revision of those in the same transaction, if there are any. */
  readonly storeRevision: Revision;
}

export interface StoredEntry extends EntryPosition {
  readonly key: string;
  readonly value: Uint8Array;
}

export interface AppendOptions extends CallOptions {
  /** The format that the writer's replica has. */
  readonly format: MachineFormat;
  /** Appends only if there is no entry after this revision. */
  readonly lastRevision?: Revision | undefined;
  readonly compare?: readonly Comparison[];
  readonly also?: readonly Op[];
  /** False for a writer whose entries have another's time, and which therefore need not follow the cluster's clock. */
  readonly keepsTime?: boolean;
}

/** Both are 0 if there is no machine, or if a stale read finds none. */
type Head = Pick<LogHead, "createdAt" | "lastRevision">;

function headOfKey(kv: KeyValue | undefined): Head {
  return { createdAt: kv?.createRevision ?? 0, lastRevision: kv?.modRevision ?? 0 };
}

export function entryOfKey({ key, value, modRevision }: KeyValue): StoredEntry {
  return { key, value, revision: modRevision, storeRevision: modRevision };
}

export async function lookUpLog<T>(
  calls: InternalCalls,
  prefix: Uint8Array,
  query: LogLookup,
  codec: Codec<T>,
  options: LookupOptions,
): Promise<T> {
  const reader = new ByteReader().open(await calls.lookUp(prefix, query, options));
  const result = codec.read(reader);
  return reader.close() ? result : malformedLookupError();
}

export class MachineLog {
  readonly client: Primitives;
  readonly keys: MachineKeys;
  /** Identifies this handle. */
  readonly session: string;
  /** The revision at which the machine was created, which tells it from a later one of the same name. */
  createdAt: Revision = 0;
  /** The last entry of format 2 that this handle has appended, and the revision that it follows. */
  ownEntry: (StoredEntry & { readonly previousRevision: Revision }) | undefined;
  /** Notified by each append and each read of the head, whose callers go on to wait for entries. */
  readonly used: Wakeup;
  readonly #host: FeatureHost;
  readonly #calls: InternalCalls;
  readonly #prefix: Uint8Array;
  readonly #recordKey: Uint8Array;
  /** The reads that queries share if they have no option but the same consistency, until they are sent. */
  readonly #nextHeads = new Map<Consistency | undefined, Promise<Head>>();
  readonly #reader = new ByteReader();
  #sequence = 0;
  /** The cluster's time minus the monotonic clock. A process with a wrong clock must not move the machine's time for good. */
  #timeOffsetMs: number;
  #timeRefreshedAt = Number.NEGATIVE_INFINITY;
  /** The machine's steady clock minus the monotonic clock. */
  #steadyOffsetMs = Number.NEGATIVE_INFINITY;

  constructor({ rootClient, host, internalCalls }: Scope, keys: MachineKeys) {
    this.client = rootClient;
    this.#calls = internalCalls;
    this.#prefix = new TextEncoder().encode(keys.prefix);
    this.#recordKey = recordKey(this.#prefix, TAG_LOG).slice();
    this.keys = keys;
    this.session = randomSecret(host.random);
    this.used = new Wakeup(host.clock);
    this.#host = host;
    this.#timeOffsetMs = host.clock.wallNow() - this.elapsedNow();
  }

  /** Keeps a write from bringing back a machine that has been deleted. */
  get exists(): Comparison {
    return { key: this.keys.head, createRevision: this.createdAt };
  }

  /** A key starts with the revision that its writer has applied, which is below its own. truncate() relies on that. */
  nextKey(appliedRevision: Revision): string {
    return `${this.keys.log}${sortableNumber(appliedRevision)}-${this.session}-${this.#sequence++}`;
  }

  /** Rejects with NOT_FOUND if the machine has been deleted. Resolves with the store's revision. */
  async confirmExistence(options: CallOptions): Promise<Revision> {
    // A transaction is linearizable regardless of the client's default.
    const { succeeded, revision } = await this.client.txn({ compare: [this.exists] }, options);
    if (!succeeded) throw machineNotFoundError(this.keys.name);
    return revision;
  }

  async holds(fence: Fence, { signal, timeoutMs }: CallOptions): Promise<boolean> {
    return (await this.client.txn({ compare: fence.toComparisons() }, { signal, timeoutMs })).succeeded;
  }

  /** Resolves with undefined if a comparison fails, the format has been raised, or the machine has been deleted. */
  async append(key: string, entry: MachineLogEntry | Uint8Array, options: AppendOptions): Promise<EntryPosition | undefined> {
    const { format, lastRevision, signal, timeoutMs } = options;
    const { head, log, clock } = this.keys;
    this.used.notify();
    const value = packValue("kind" in entry ? encodeLogEntry(entry) : entry);
    const [compare, success] = [[this.exists, ...(options.compare ?? [])], [...(options.also ?? [])]];
    const sentAt = this.elapsedNow();
    const needsTime = options.keepsTime !== false && sentAt >= this.#timeRefreshedAt + MACHINE_TIME_REFRESH_MS;
    if (format === 1) {
      const raisedFormat = "format" in entry ? entry.format : undefined;
      compare.push({ key: head, value: "", ...(lastRevision === undefined ? {} : { modRevision: lastRevision }) });
      success.unshift({ put: key, value }, { put: head, value: String(raisedFormat ?? "") });
    } else if (needsTime) success.push({ put: clock, value: "" });
    const name = mapKeyToBytes(key.slice(log.length));
    const command = { kind: "appendEntry", name, value, lastRevision: lastRevision ?? 0 } as const;
    const {
      succeeded,
      revision: storeRevision,
      results,
    } = await (format === 1
      ? this.client.txn({ compare, success }, { signal, timeoutMs })
      : this.#calls.runInTxn({ compare, success }, this.#prefix, command, { signal, timeoutMs }));
    if (!succeeded) return undefined;
    if (needsTime) void this.refreshTime(storeRevision, sentAt);
    if (format === 1) return { revision: storeRevision, storeRevision };
    const result = results.at(-1) as Uint8Array | undefined;
    if (result === undefined) return undefined;
    const { revision, previousRevision } = APPEND_RESULT.read(this.#reader.open(result));
    this.ownEntry = { key, value, revision, storeRevision, previousRevision };
    return { revision, storeRevision };
  }

  /** Runs `append` at the end of the tick, and sends its entry without another iteration of the event loop. */
  appendSoon(append: () => void): void {
    this.#host.clock.defer(append);
    this.#calls.context.calls.flushSoon();
  }

  /** Returns the entries of format 2 that follow `after`, or the first of them. Rejects with COMPACTED if they are gone. */
  async readPage(after: Revision, options: LookupOptions): Promise<{ entries: StoredEntry[]; lastRevision: Revision }> {
    const { createdAt, keys } = this;
    const query = { kind: "machineEntries", createdAt, after } as const;
    const { isLost, lastRevision, entries } = await lookUpLog(this.#calls, this.#prefix, query, LOG_PAGE, options);
    if (isLost) {
      const message = `the log of machine ${keys.name} no longer has the entries after revision ${after}`;
      throw new EngineError("COMPACTED", message, { compactRevision: after });
    }
    const stored = entries.map(({ name, value, revision, storeRevision }) => ({
      key: keys.log + mapKey(name),
      value,
      revision,
      storeRevision,
    }));
    return { entries: stored, lastRevision };
  }

  /** Like readPage(), for all entries that were acknowledged before the call. */
  async readTail(after: Revision, signal: AbortSignal): Promise<StoredEntry[]> {
    const { entries, lastRevision } = await this.readPage(after, { signal });
    while (entries.length > 0 && entries.at(-1)!.revision < lastRevision)
      entries.push(...(await this.readPage(entries.at(-1)!.revision, { signal })).entries);
    return entries;
  }

  /** Returns the revision of the last entry, as recent as the options require. */
  readHead(format: MachineFormat, options: ReadOptions): Promise<Head> {
    if (format === 1) return this.client.get(this.keys.head, options).then(headOfKey);
    this.used.notify();
    const { consistency, maxStalenessMs, signal, timeoutMs } = options;
    if (maxStalenessMs !== undefined || signal !== undefined || timeoutMs !== undefined) return this.#readHeadNow(options);
    return this.#nextHeads.getOrInsertComputed(consistency, this.#readHeadSoon);
  }

  readonly #readHeadSoon = (consistency: Consistency | undefined): Promise<Head> =>
    Promise.resolve().then(() => {
      this.#nextHeads.delete(consistency);
      return this.#readHeadNow({ consistency });
    });

  #readHeadNow(options: ReadOptions): Promise<Head> {
    const { consistency, maxStalenessMs } = this.#calls.context.checkRead(options, READ_OPTIONS);
    const { signal, timeoutMs } = options;
    const peeked = maxStalenessMs === undefined ? this.#peekHead(consistency, options) : undefined;
    return peeked ?? this.#lookUpHead({ consistency, freshness: { maxStalenessMs }, signal, timeoutMs });
  }

  /** Returns undefined unless shared memory has the log's record, and may be read. */
  #peekHead(consistency: Consistency, options: ReadOptions): Promise<Head> | undefined {
    const hit = this.#calls.reads?.peekRecord(this.#recordKey, consistency);
    if (hit === undefined || hit === "retry") return undefined;
    const reader = this.#reader.open(hit.value);
    reader.skip(HEADER_BYTES);
    const head = LOG_FIELDS.read(reader);
    // The record outlasts a machine whose keys have been deleted.
    return this.client
      .get(this.keys.head, options)
      .then((kv) => (kv?.createRevision === head.createdAt ? head : headOfKey(undefined)));
  }

  /** Like readHead(), but linearizable regardless of the client's settings. */
  async readLatestHead(format: MachineFormat, options: CallOptions): Promise<Head> {
    if (format > 1) return await this.#lookUpHead(options);
    return headOfKey((await this.client.txn({ success: [{ get: this.keys.head }] }, options)).results[0]);
  }

  #lookUpHead(options: LookupOptions): Promise<LogHead> {
    return lookUpLog(this.#calls, this.#prefix, { kind: "machineHead" }, LOG_HEAD, options);
  }

  /** Lets the entries of format 2 up to `snapshotRevision` expire, and deletes those of format 1. */
  async trim(snapshotRevision: Revision, appliedRevision: Revision, options: CallOptions): Promise<void> {
    const txn = { compare: [this.exists], success: [{ delete: { prefix: this.keys.log } }] };
    await this.#calls.runInTxn(txn, this.#prefix, { kind: "trimLog", snapshotRevision, appliedRevision }, options);
  }

  /** Deletes the entries of format 1 up to `revision`. Any that sort after a later entry are left to the next call. */
  async truncate(revision: Revision, options: CallOptions): Promise<void> {
    const start = this.keys.log;
    const end = start + sortableNumber(revision);
    const { kvs } = await this.client.range(
      { start, end },
      { ...options, keysOnly: true, limit: 1, minModRevision: revision + 1 },
    );
    const range = { start, end: kvs[0]?.key ?? end };
    // An entry that was delayed can still arrive in the range.
    const compare = [this.exists, { range, modRevision: { lessThan: revision + 1 } }];
    await this.client.txn({ compare, success: [{ delete: range }] }, options);
  }

  elapsedNow(): number {
    const { clock } = this.#host;
    return clock.elapsedNow?.() ?? clock.now();
  }

  /** Returns the times of a new entry with commands. */
  timesOf(format: MachineFormat): Pick<CommandsEntry, "atMs" | "clockMs"> {
    return { atMs: this.clusterNow(), clockMs: format === 1 ? undefined : this.steadyNow() };
  }

  /**
   * Returns elapsedNow() minus the cluster's time. For an entry that has just been sent at `atMs`, a delay counts from now
   * instead, so that it is not cut short if the sender's clock is behind this process's.
   */
  clockOffsetMs(atMs: number = Number.POSITIVE_INFINITY): number {
    const ageMs = this.clusterNow() - atMs;
    return (ageMs > 0 && ageMs <= 3 * CLOCK_TOLERANCE_MS ? ageMs : 0) - this.#timeOffsetMs;
  }

  clusterNow(): number {
    return Math.round(this.#timeOffsetMs + this.elapsedNow());
  }

  /** Returns the machine's steady clock. It continues from the highest reading in the log, so it never runs fast. */
  steadyNow(): number {
    return Math.floor(this.#steadyOffsetMs + this.elapsedNow());
  }

  onSteadyTime(clockMs: number): void {
    this.#steadyOffsetMs = Math.max(this.#steadyOffsetMs, clockMs - Math.floor(this.elapsedNow()));
  }

  /** Takes the time from the timestamp of a write that was sent at `sentAt`, and has just been acknowledged. Never rejects. */
  async refreshTime(revision: Revision, sentAt: number): Promise<void> {
    const [now, wallMs] = [this.elapsedNow(), this.#host.clock.wallNow()];
    this.#timeRefreshedAt = now;
    try {
      const writtenMs = await this.#timeOf(revision);
      if (writtenMs === undefined) return;
      const isBehind = wallMs < writtenMs - CLOCK_TOLERANCE_MS;
      const trustsOwn = isBehind
        ? await this.#haveTimestampsStopped(writtenMs)
        : wallMs <= writtenMs + (now - sentAt) + CLOCK_TOLERANCE_MS;
      this.#timeOffsetMs = (trustsOwn ? wallMs : writtenMs) - now;
    } catch {
      // The next refresh tries again.
    }
  }

  /** The store's timestamps never go back, so after a clock that was ahead they stand still until that time has come. */
  async #haveTimestampsStopped(writtenMs: number): Promise<boolean> {
    await new Promise<void>((resolve) => this.#host.clock.setTimer(TIMESTAMP_PROBE_MS, resolve));
    const { revision } = await this.client.txn({ compare: [this.exists], success: [{ put: this.keys.clock, value: "" }] });
    return (await this.#timeOf(revision)) === writtenMs;
  }

  async #timeOf(revision: Revision): Promise<number | undefined> {
    return (await this.client.getRevisionTime(revision))?.getTime();
  }
}
