/**
 * Reads of the embedded engine. Reads of single keys are answered from shared memory if their
 * consistency allows it, and otherwise by the node. The node always answers ranges, counts and
 * scans.
 */
import { keyAfter, type KeyInterval } from "../../core/bytes.ts";
import { SUSPENSION_MS } from "../../core/raft/options.ts";
import { decodeKv, type UnpackedKv } from "../../core/kv/results/result.ts";
import type { SharedHit, SharedTableReader } from "../../core/kv/table/shared-reader.ts";
import { invalidArgument } from "../../errors.ts";
import {
  SHARED_ACCOUNTS_VERSION,
  ANY_STALENESS,
  SHARED_ALONE,
  SHARED_APPLIED_INDEX,
  SHARED_COMMIT_INDEX,
  SHARED_LEASE_UNTIL,
  SHARED_OPEN,
  SHARED_WALL_OFFSET,
  type Consistency,
} from "../../node/context/boundary.ts";
import { failure } from "../caller-stack.ts";
import { checkOptions } from "../checks.ts";
import { toInterval, toKey, writeKey, writtenKey } from "../calls/arguments.ts";
import { READ_OPTIONS, type SenderContext, type CheckedRead } from "../calls/call-context.ts";
import type { RangeReply, ReadWaiter } from "../calls/call-sender.ts";
import type { Key, KeyMeta, KeyRange, KeyValue, RangeOptions, RangeResult, ReadOptions, Scan } from "../kv.ts";
import { createKeyMeta, createKeyValue, createKeyValueOf } from "../decoded-kv.ts";
import { LocalScan } from "./scan.ts";
import { rangeRequest } from "../calls/range-request.ts";

const FILTERS = ["minModRevision", "maxModRevision", "minCreateRevision", "maxCreateRevision"];
const KNOWN_READ: ReadonlySet<string> = new Set(READ_OPTIONS);
const KNOWN_SCAN: ReadonlySet<string> = new Set([...READ_OPTIONS, "limit", "order", "keysOnly", ...FILTERS]);
const KNOWN_RANGE: ReadonlySet<string> = new Set([...KNOWN_SCAN, "sortBy"]);

/** The calls of one engine that read. */
export class LocalReads {
  #revision = 1;
  readonly #context: SenderContext;
  /**
   * The memory of the node's table. After a snapshot has replaced the state, it is another one.
   * A node in another process shares none.
   */
  shared: SharedTableReader | undefined;
  /** Tells whether a watch of this thread is still on its way to the node. A later linearizable read must not overtake it. */
  isWatchUnderWay: () => boolean = () => false;
  /** Resolves in the next turn of the event loop. */
  #nextTick: Promise<void> | undefined;

  constructor(context: SenderContext, shared: SharedTableReader | undefined) {
    this.#context = context;
    this.shared = shared;
  }

  get(key: Key, options?: ReadOptions): Promise<KeyValue | undefined> {
    try {
      const { settings } = this.#context;
      if (options === undefined) return this.#get(key, settings.consistency, 0, undefined, settings.timeoutMs, undefined);
      const read = this.#context.checkRead(options, KNOWN_READ);
      if (options.revision !== undefined) return this.#getAt(key, options.revision, read, options.signal);
      return this.#get(key, read.consistency, read.minRevision, read.stalenessMsMax, read.timeoutMs, options.signal);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  #get(
    key: Key,
    consistency: Consistency,
    minRevision: number,
    stalenessMsMax: number | undefined,
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<KeyValue | undefined> {
    // Only the node can tell how old its state may be.
    if (stalenessMsMax === undefined && this.#mayReadShared(consistency, minRevision)) {
      const written = writeKey(key);
      const sharedKey = written > 0 ? writtenKey : toKey(key);
      const hit = this.shared!.get(sharedKey, written > 0 ? written : sharedKey.byteLength);
      if (hit !== "retry") {
        const kv = hit && createKeyValueOf(typeof key === "string" ? key : new Uint8Array(sharedKey), hit);
        return consistency === "linearizable" ? this.#later(kv, signal) : Promise.resolve(kv);
      }
    }
    const bytes = toKey(key);
    const { calls } = this.#context;
    const freshness = { consistency, minRevision, stalenessMsMax, timeoutMs };
    if (signal === undefined) return new Promise((resolve) => calls.read(bytes, freshness, new GetWaiter(resolve)));
    return this.#context.abortable(signal, false, (resolve, reject) => {
      calls.read(bytes, freshness, { take: (kv) => resolve(kv && createKeyValue(kv)), reject });
    });
  }

  /**
   * Resolves after a turn of the event loop. A loop that waits for a key by linearizable reads must
   * let timers and sockets run, however many members the cluster has.
   */
  #later(kv: KeyValue | undefined, signal: AbortSignal | undefined): Promise<KeyValue | undefined> {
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

  /** Returns the newest revision that the node has applied, as far as this thread knows. */
  revision(): number {
    const published = this.shared?.published() ?? 0;
    // The value is not a number if the writer was interrupted at that moment.
    if (published > this.#revision) this.#revision = published;
    return this.#revision;
  }

  /**
   * Returns the node's indexes of the log, as the node last published them. They are 0 if the node
   * was publishing at that moment.
   */
  indexes(): { readonly commitIndex: number; readonly appliedIndex: number } {
    const { shared } = this;
    return { commitIndex: shared?.shared(SHARED_COMMIT_INDEX) || 0, appliedIndex: shared?.shared(SHARED_APPLIED_INDEX) || 0 };
  }

  /**
   * Reads one key from shared memory, for front ends. Returns "retry" if the node must be asked.
   */
  peek(key: Uint8Array, consistency: Consistency): SharedHit | undefined | "retry" {
    return this.#mayReadShared(consistency, 0) ? this.shared!.get(key) : "retry";
  }

  /** Returns the version of the node's accounts. It is NaN while the node writes it. */
  accountsVersion(): number {
    return this.shared?.shared(SHARED_ACCOUNTS_VERSION) ?? Number.NaN;
  }

  /**
   * Says whether this thread may answer from shared memory.
   *
   * For a lease read, the order of the reads matters. The clock comes first. If the lease was
   * still valid at that time, everything acknowledged before is committed on this node. The two
   * indexes are read after the clock, and show that it is applied too.
   *
   * The difference between the clocks is read before the lease, because the node writes it after
   * the lease. So if this thread sees the difference from after a suspension, it also sees the
   * lease from after it.
   *
   * A member that is alone needs neither a lease nor a round of heartbeats, because nobody else can
   * have committed anything.
   */
  #mayReadShared(consistency: Consistency, minRevision: number): boolean {
    const shared = this.shared;
    const { clock, ended } = this.#context;
    if (ended || shared === undefined) return false;
    if (consistency === "linearizable") {
      if (shared.shared(SHARED_ALONE) !== 1 || this.isWatchUnderWay()) return false;
    } else if (consistency === "lease") {
      const now = clock.now();
      // While the machine is suspended, the monotonic clock stands still, but leases elsewhere
      // end. The conditions are written so that NaN does not pass.
      const isAwake = Math.abs(clock.wallNow() - now - shared.shared(SHARED_WALL_OFFSET)) <= SUSPENSION_MS;
      if (!(isAwake && now < shared.shared(SHARED_LEASE_UNTIL)) && shared.shared(SHARED_ALONE) !== 1) return false;
    }
    if (consistency !== "eventual" && !(shared.shared(SHARED_APPLIED_INDEX) >= shared.shared(SHARED_COMMIT_INDEX))) return false;
    return shared.shared(SHARED_OPEN) === 1 && (minRevision === 0 || shared.published() >= minRevision);
  }

  async #getAt(key: Key, revision: number, read: CheckedRead, signal: AbortSignal | undefined): Promise<KeyValue | undefined> {
    const { call, answers } = this.#context.calls.readMany([toKey(key)], revision, read);
    const [kv] = await this.#context.cancellable(signal, call, answers);
    return kv === undefined ? undefined : createKeyValue(kv);
  }

  async getMany(keys: readonly Key[], options: ReadOptions = {}): Promise<readonly (KeyValue | undefined)[]> {
    const read = this.#context.checkRead(options, KNOWN_READ);
    if (!Array.isArray(keys)) throw invalidArgument("keys", "it must be an array of keys");
    if (keys.length === 0) return [];
    const bytes = Array.from(keys, (key) => new Uint8Array(toKey(key as Key)));
    const { call, answers } = this.#context.calls.readMany(bytes, options.revision ?? 0, read);
    const kvs = await this.#context.cancellable(options.signal, call, answers);
    return kvs.map((kv) => (kv === undefined ? undefined : createKeyValue(kv)));
  }

  async range(range: KeyRange, options: RangeOptions = {}): Promise<RangeResult> {
    checkOptions(options, KNOWN_RANGE, "options");
    const interval = toInterval(range);
    const reply = await this.#range(interval, options, false);
    const make = options.keysOnly === true ? createKeyMeta : createKeyValue;
    const kvs: KeyMeta[] = [];
    let offset = 0;
    for (let i = 0; i < reply.returned; i++) {
      const kv = decodeKv(reply.kvs, offset);
      offset = kv.next;
      kvs.push(make(kv));
    }
    return { kvs: kvs as KeyValue[], more: reply.more, count: reply.count, revision: reply.revision };
  }

  async count(range: KeyRange, options: ReadOptions = {}): Promise<number> {
    checkOptions(options, KNOWN_READ, "options");
    const reply = await this.#range(toInterval(range), options, true);
    return reply.count;
  }

  #range(interval: KeyInterval, options: RangeOptions, countOnly: boolean): Promise<RangeReply> {
    const read = this.#context.checkRead(options, KNOWN_RANGE);
    const request = rangeRequest(interval, options, countOnly);
    const { call, reply } = this.#context.calls.range({ request, bytesMax: 0, ...read, pin: false, pinned: 0 });
    return this.#context.cancellable(options.signal, call, reply);
  }

  scan(range: KeyRange, options: Omit<RangeOptions, "sortBy"> = {}): Scan {
    checkOptions(options, KNOWN_SCAN, "options");
    const { consistency, minRevision, stalenessMsMax, timeoutMs } = this.#context.checkRead(options, KNOWN_SCAN);
    const interval = toInterval(range);
    const descending = options.order === "descending";
    return new LocalScan<KeyValue>({
      limit: options.limit ?? 0,
      signal: options.signal,
      make: (kv) => (options.keysOnly === true ? createKeyMeta(kv) : createKeyValue(kv)) as KeyValue,
      unpin: (call) => this.#context.calls.tell({ kind: "cancel", call }),
      page: (behind, limit) => {
        try {
          const rest =
            behind === undefined
              ? interval
              : descending
                ? { start: interval.start, end: behind.after }
                : { start: keyAfter(behind.after), end: interval.end };
          const { call, reply } = this.#context.calls.range({
            request: {
              ...rangeRequest(rest, options, false),
              limit,
              ...(behind === undefined ? {} : { revision: behind.first.revision }),
            },
            bytesMax: this.#context.settings.scanPageBytes,
            // The first page has fixed the revision. From then on this node has it.
            consistency: behind === undefined ? consistency : "eventual",
            minRevision: behind === undefined ? minRevision : 0,
            stalenessMsMax: behind === undefined || stalenessMsMax === ANY_STALENESS ? stalenessMsMax : undefined,
            pin: behind === undefined,
            pinned: behind?.first.call ?? 0,
            timeoutMs,
          });
          return this.#context.cancellable(options.signal, call, reply);
        } catch (error) {
          return Promise.reject(error as Error);
        }
      },
    });
  }
}

type ResolveGet = (kv: KeyValue | undefined | PromiseLike<never>) => void;

/** Settles the promise of one get. It is a class, so that its methods are not made for each get. */
class GetWaiter implements ReadWaiter {
  readonly #resolve: ResolveGet;

  constructor(resolve: ResolveGet) {
    this.#resolve = resolve;
  }

  take(kv: UnpackedKv | undefined): void {
    this.#resolve(kv && createKeyValue(kv));
  }

  reject(error: Error): void {
    this.#resolve(failure(error));
  }
}
