/**
 * Reads for the embedded engine. Single-key reads are served from shared memory if their
 * consistency level allows, and otherwise by the node. Ranges, counts and scans always go to the
 * node.
 */
import type { KeyInterval } from "../../core/bytes.ts";
import { SUSPENSION_MS, POINT_READS_MAX } from "../../core/limits.ts";
import type { SharedHit, SharedTableReader } from "../../core/kv/table/shared-reader.ts";
import {
  SHARED_AUTH_VERSION,
  SHARED_SINGLE_MEMBER,
  SHARED_APPLIED_INDEX,
  SHARED_COMMIT_INDEX,
  SHARED_LEASE_UNTIL,
  SHARED_OPEN,
  SHARED_WALL_OFFSET,
  SHARED_READ_LEASE_UNTIL,
  SHARED_READ_LEASE_WALL_UNTIL,
  SHARED_READ_LEASE_INDEX,
  SHARED_CLUSTER_TIME_OFFSET,
  SHARED_SETTLED_SEQUENCE,
  type Consistency,
} from "../../protocol/messages.ts";
import { rejectWithCallerStack } from "../../host/async/caller-stack.ts";
import { checkList, checkOptions } from "../validation.ts";
import { toInterval, toKey, encodeShortKey, shortKeyBuffer } from "../calls/arguments.ts";
import { READ_OPTIONS, type SenderContext } from "../calls/client-context.ts";
import type { RangeReply, ReadWaiter, Freshness } from "../calls/call-sender.ts";
import type { Key, KeyRange, KeyValue, RangeOptions, RangeResult, ReadOptions, Scan } from "../kv.ts";
import { createKeyMeta, createKeyValue, createKeyValueWithKey } from "../decoded-kv.ts";
import { LocalScan } from "./scan.ts";
import { applyCursor, createRangeRequest, REVISION_FILTERS } from "../calls/range-request.ts";
import type { Page, PageOptions } from "../common-types.ts";
import type { RecordTableName } from "../../protocol/leased-lookup.ts";
import { encodeCursor } from "../cursor.ts";
import { decodeKvs, type UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import { readResultsTooLargeError } from "../calls/rejection-errors.ts";
import { ReadBatch, PointResultReader } from "../../core/kv/reads/point-reads.ts";
import { READ_LEASE_REPORT_INTERVAL_MS } from "../limits.ts";

const KNOWN_SCAN: ReadonlySet<string> = new Set([...READ_OPTIONS, "limit", "order", "keysOnly", ...REVISION_FILTERS]);
const KNOWN_RANGE: ReadonlySet<string> = new Set([...KNOWN_SCAN, "sortBy", "cursor"]);

/** An unversioned record, or undefined if there is none, and the cluster's wall clock. */
export interface LeasedRecord {
  readonly value: Uint8Array | undefined;
  readonly clusterMs: number;
  /** Whether a session's last write is known to be visible everywhere. */
  readonly isSettled: boolean;
}

export class LocalReads {
  #revision = 1;
  readonly #context: SenderContext;
  /**
   * The node's table in shared memory. Replaced when a snapshot is installed, and undefined if the
   * node is in another process.
   */
  shared: SharedTableReader | undefined;
  /** The node's unversioned records, once it has held a read lease or has a state machine. */
  sharedRecords: Readonly<Record<RecordTableName, SharedTableReader | undefined>> = { records: undefined, evictable: undefined };
  /** Once this process has taken over the node, returns the reads of the engine that runs it, whose memory this one shares. */
  ofMember: (() => LocalReads | undefined) | undefined;
  #leaseUsedAt = Number.NEGATIVE_INFINITY;
  /**
   * Returns whether a watch request from this thread is still in flight. A later linearizable read
   * must not overtake it.
   */
  isWatchInFlight: () => boolean = () => false;
  /** Returns the latest revision in the node's responses. Set if there is no shared memory. */
  seenRevision: (() => number) | undefined;
  /** Reads served from shared memory that have not been reported to the node yet. */
  sharedReadCount = 0;
  /** Resolves on the next event-loop iteration. */
  #nextTick: Promise<void> | undefined;

  constructor(context: SenderContext) {
    this.#context = context;
  }

  get(key: Key, options?: ReadOptions): Promise<KeyValue | undefined> {
    try {
      const { settings } = this.#context;
      if (options === undefined)
        return this.#get(key, settings.consistency, 0, undefined, this.#context.defaultTimeout, undefined);
      const read = this.#context.checkRead(options, READ_OPTIONS);
      if (options.revision !== undefined)
        return this.#getAll([toKey(key)], options.revision, read, options.signal).then(([kv]) => kv);
      return this.#get(key, read.consistency, read.minRevision, read.maxStalenessMs, read.timeoutMs, options.signal);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  #get(
    key: Key,
    consistency: Consistency,
    minRevision: number,
    maxStalenessMs: number | undefined,
    timeoutMs: number | undefined,
    signal: AbortSignal | undefined,
  ): Promise<KeyValue | undefined> {
    // Only the node knows how stale its state may be.
    if (maxStalenessMs === undefined && this.#canReadShared(consistency, minRevision)) {
      const shortKeyLength = encodeShortKey(key);
      const sharedKey = shortKeyLength > 0 ? shortKeyBuffer : toKey(key);
      const hit = this.#memory.shared!.get(sharedKey, shortKeyLength > 0 ? shortKeyLength : sharedKey.byteLength);
      if (hit !== "retry") {
        this.sharedReadCount++;
        const kv = hit && createKeyValueWithKey(typeof key === "string" ? key : new Uint8Array(sharedKey), hit);
        return consistency === "linearizable" ? this.#resolveNextTick(kv, signal) : Promise.resolve(kv);
      }
    }
    const bytes = toKey(key);
    const { calls } = this.#context;
    const freshness = { consistency, minRevision, maxStalenessMs, timeoutMs };
    if (signal === undefined) return new Promise((resolve) => calls.read(bytes, freshness, new GetWaiter(resolve)));
    return this.#context.abortable(signal, false, (resolve, reject) => {
      calls.read(bytes, freshness, { onResult: (kv) => resolve(kv && createKeyValue(kv)), reject });
    });
  }

  /**
   * Resolves on the next event-loop iteration, so that a loop polling a key with linearizable reads
   * does not starve timers and sockets, whatever the cluster size.
   */
  #resolveNextTick(kv: KeyValue | undefined, signal: AbortSignal | undefined): Promise<KeyValue | undefined> {
    this.#nextTick ??= new Promise((resolve) =>
      this.#context.clock.defer(() => {
        this.#nextTick = undefined;
        resolve();
      }),
    );
    const tick = this.#nextTick;
    if (signal === undefined) return tick.then(() => kv);
    return this.#context.abortable(signal, false, (resolve) => void tick.then(() => resolve(kv)));
  }

  /** Returns the node's latest applied revision, as far as this thread knows. */
  revision(): number {
    if (this.seenRevision !== undefined) return Math.max(this.seenRevision(), this.ofMember?.()?.revision() ?? 0);
    const published = this.shared?.published() ?? 0;
    // Never go backwards: a repair replaces the table with one that may have an older revision.
    if (published > this.#revision) this.#revision = published;
    return this.#revision;
  }

  /** Returns the log indexes last published by the node. */
  indexes(): { readonly commitIndex: number; readonly appliedIndex: number } {
    const { shared } = this;
    return { commitIndex: shared?.shared(SHARED_COMMIT_INDEX) ?? 0, appliedIndex: shared?.shared(SHARED_APPLIED_INDEX) ?? 0 };
  }

  /**
   * Reads one key from shared memory, for server threads. Returns "retry" if the read must go to
   * the node.
   */
  peek(key: Uint8Array, consistency: Consistency): SharedHit | undefined | "retry" {
    const hit = this.shared !== undefined && this.#canReadShared(consistency, 0) ? this.shared.get(key) : "retry";
    if (hit !== "retry") this.sharedReadCount++;
    return hit;
  }

  /** Like peek(), for an unversioned record, which it reads under the same conditions as a key. */
  peekRecord(key: Uint8Array, consistency: Consistency): SharedHit | undefined | "retry" {
    const { records } = this.#memory.sharedRecords;
    return records !== undefined && this.#canReadShared(consistency, 0) ? records.get(key) : "retry";
  }

  /**
   * Reads an unversioned record under the node's read lease. Returns undefined if the read must go to the node.
   *
   * Memory ordering: the node stores a lease's index before its limits, and publishes records before the applied index, so they
   * are loaded in the opposite order.
   */
  readLeased(table: RecordTableName, key: Uint8Array): LeasedRecord | undefined {
    const { shared, sharedRecords: tables } = this.#memory;
    const sharedRecords = tables[table];
    const { clock, isClosed } = this.#context;
    if (isClosed || shared === undefined || sharedRecords === undefined) return undefined;
    const now = clock.now();
    if (now >= this.#leaseUsedAt + READ_LEASE_REPORT_INTERVAL_MS) {
      this.#leaseUsedAt = now;
      return undefined;
    }
    if (now >= shared.shared(SHARED_READ_LEASE_UNTIL) || clock.wallNow() >= shared.shared(SHARED_READ_LEASE_WALL_UNTIL))
      return undefined;
    if (shared.shared(SHARED_READ_LEASE_INDEX) > shared.shared(SHARED_APPLIED_INDEX) || shared.shared(SHARED_OPEN) !== 1)
      return undefined;
    const hit = sharedRecords.get(key);
    if (hit === "retry") return undefined;
    this.sharedReadCount++;
    const isSettled = table === "records" && (hit?.modRevision ?? 0) <= shared.shared(SHARED_SETTLED_SEQUENCE);
    return { value: hit?.value, clusterMs: now + shared.shared(SHARED_CLUSTER_TIME_OFFSET), isSettled };
  }

  get sharesMemory(): boolean {
    return this.#memory.shared !== undefined;
  }

  get #memory(): LocalReads {
    return this.ofMember?.() ?? this;
  }

  /** Returns the version of the node's auth store, or NaN if this thread shares no memory with the node. */
  authVersion(): number {
    return this.shared?.shared(SHARED_AUTH_VERSION) ?? Number.NaN;
  }

  /**
   * Returns whether this thread may serve a read from shared memory.
   *
   * Memory ordering: all slots are atomic, so only the order of the loads matters. The clock is read first: if the lease was
   * valid at that time, every previously acknowledged write is committed on this node. The two indexes, read afterward, show that
   * those writes are also applied.
   *
   * The clock offset is read before the lease because the node writes it after the lease. A thread
   * that sees the offset from after a suspend therefore also sees the lease from after it.
   *
   * A sole member needs neither a lease nor a heartbeat round, because no other member can have
   * committed anything.
   */
  #canReadShared(consistency: Consistency, minRevision: number): boolean {
    const { shared } = this.#memory;
    const { clock, isClosed } = this.#context;
    if (isClosed || shared === undefined) return false;
    if (consistency === "linearizable") {
      if (shared.shared(SHARED_SINGLE_MEMBER) !== 1 || this.isWatchInFlight()) return false;
    } else if (consistency === "lease") {
      const now = clock.now();
      // The monotonic clock stops while the machine is suspended, but leases still expire
      // elsewhere.
      const isAwake = Math.abs(clock.wallNow() - now - shared.shared(SHARED_WALL_OFFSET)) <= SUSPENSION_MS;
      if (!(isAwake && now < shared.shared(SHARED_LEASE_UNTIL)) && shared.shared(SHARED_SINGLE_MEMBER) !== 1) return false;
    }
    if (consistency !== "eventual" && !(shared.shared(SHARED_APPLIED_INDEX) >= shared.shared(SHARED_COMMIT_INDEX))) return false;
    return shared.shared(SHARED_OPEN) === 1 && (minRevision === 0 || shared.published() >= minRevision);
  }

  /** Reads the keys at one revision (0 for the current one), in a batch of their own. */
  async #getAll(keys: Uint8Array[], revision: number, read: Freshness, signal?: AbortSignal): Promise<(KeyValue | undefined)[]> {
    const batch = new ReadBatch();
    for (const key of keys) batch.get(key);
    const { call, reply } = this.#context.calls.request<"read">(read.timeoutMs, (id) => {
      return { kind: "read", call: id, reads: batch.finish(), count: keys.length, revision, ...read };
    });
    const reader = new PointResultReader((await this.#context.cancellable(signal, call, reply)).results);
    return keys.map(() => {
      const kv = reader.next();
      if (kv === "omitted") throw readResultsTooLargeError();
      return kv && createKeyValue(kv);
    });
  }

  async getMany(keys: readonly Key[], options: ReadOptions = {}): Promise<readonly (KeyValue | undefined)[]> {
    const read = this.#context.checkRead(options, READ_OPTIONS);
    checkList(keys, "keys", POINT_READS_MAX);
    if (keys.length === 0) return [];
    const bytes = Array.from(keys, (key) => new Uint8Array(toKey(key as Key)));
    return await this.#getAll(bytes, options.revision ?? 0, read, options.signal);
  }

  async range(range: KeyRange, options: RangeOptions & PageOptions = {}): Promise<RangeResult & Page> {
    checkOptions(options, KNOWN_RANGE, "options");
    const interval = applyCursor(toInterval(range), options);
    const reply = await this.#range(interval, options, false);
    const createKv = options.keysOnly === true ? createKeyMeta : createKeyValue;
    const kvs = decodeKvs(reply.kvs, 0, reply.returned).map(createKv);
    const { sortBy = "key", order = "ascending" } = options;
    const last = reply.more ? kvs.at(-1) : undefined;
    const cursor = last && encodeCursor(sortBy === "key" ? order : sortBy, last.keyBytes);
    return { kvs: kvs as KeyValue[], more: reply.more, count: reply.count, revision: reply.revision, cursor };
  }

  async count(range: KeyRange, options: ReadOptions = {}): Promise<number> {
    checkOptions(options, READ_OPTIONS, "options");
    return (await this.#range(toInterval(range), options, true)).count;
  }

  #range(interval: KeyInterval, options: RangeOptions, countOnly: boolean): Promise<RangeReply> {
    const read = this.#context.checkRead(options, KNOWN_RANGE);
    const request = createRangeRequest(interval, options, countOnly);
    const { call, reply } = this.#context.calls.range({ request, maxBytes: 0, ...read, pin: false, pinned: 0 });
    return this.#context.cancellable(options.signal, call, reply);
  }

  scan(range: KeyRange, options: Omit<RangeOptions, "sortBy"> = {}): Scan {
    const freshness = this.#context.checkRead(options, KNOWN_SCAN);
    return new LocalScan(this.#context, toInterval(range), options, freshness);
  }
}

type ResolveGet = (kv: KeyValue | undefined | PromiseLike<never>) => void;

/** Settles one get. A class, to avoid allocating closures per get. */
class GetWaiter implements ReadWaiter {
  readonly #resolve: ResolveGet;

  constructor(resolve: ResolveGet) {
    this.#resolve = resolve;
  }

  onResult(kv: UnpackedKv | undefined): void {
    this.#resolve(kv && createKeyValue(kv));
  }

  reject(error: Error): void {
    this.#resolve(rejectWithCallerStack(error));
  }
}
