/** Implements Cache. */
import { BULK_ITEMS_MAX } from "../../../client/limits.ts";
import type { SenderContext } from "../../../client/calls/client-context.ts";
import type { CallOptions } from "../../../client/kv.ts";
import { cursorOf, positionOf, type Lister, type ListRequest } from "../../../client/listings/lister.ts";
import { invalidCursor } from "../../../client/cursor.ts";
import { toRecordPrefix } from "../../../client/scope/record-names.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import * as validation from "../../../client/validation.ts";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { EngineError, invalidArgument, invalidValue } from "../../../errors.ts";
import type * as api from "../api.ts";
import { SET_EVICTED, SET_STORED, takenName, type CacheCommand, type CacheResult } from "../commands/cache-command.ts";
import {
  CACHE_KEY_BYTES_MAX,
  CACHE_LOOKUP_ENTRIES_MAX,
  CACHE_TTL_MS_MAX,
  CACHE_VALUE_BYTES_MAX,
  CACHES_PREFIX,
  LOAD_MS_DEFAULT,
  PAGE_ENTRIES_DEFAULT,
} from "../limits.ts";
import type { CacheUsage } from "../state/cache-machine.ts";
import type { CacheItem } from "../state/cache-records.ts";
import { CacheCalls, cacheFullError } from "./cache-calls.ts";
import { CacheLoads } from "./cache-loads.ts";
import { decodeCacheValue, encodeCacheValue, keyOfName, toName } from "./cache-values.ts";
import { ReadReporter } from "./read-reporter.ts";

const CALL_OPTIONS: ReadonlySet<string> = new Set(["signal", "timeoutMs"]);
const CACHE_OPTIONS: ReadonlySet<string> = new Set(["ttlMs"]);
const WRITE_OPTIONS: ReadonlySet<string> = new Set([...CALL_OPTIONS, "ttlMs"]);
const SET_OPTIONS: ReadonlySet<string> = new Set([...WRITE_OPTIONS, "ifAbsent"]);
const LOAD_OPTIONS: ReadonlySet<string> = new Set([...WRITE_OPTIONS, "maxLoadMs"]);
const LIST_OPTIONS: ReadonlySet<string> = new Set([...CALL_OPTIONS, "prefix", "limit", "cursor"]);

const isDone = ({ outcome }: CacheResult): boolean => outcome === "done";

export class NamedCache<T> implements api.Cache<T> {
  readonly name: string;
  readonly #context: SenderContext;
  readonly #ttlMs: number;
  readonly #calls: CacheCalls;
  readonly #reporter: ReadReporter;
  readonly #loads: CacheLoads;

  constructor(scope: Scope, name: string, options: api.CacheOptions = {}) {
    validation.checkSegment(name);
    validation.checkOptions(options, CACHE_OPTIONS, "options");
    const prefix = `${scope.namespace}${CACHES_PREFIX}${name}/`;
    this.name = name;
    this.#context = scope.internalCalls.context;
    this.#ttlMs = options.ttlMs === undefined ? 0 : toTtl(options.ttlMs);
    this.#calls = new CacheCalls(scope, name, toRecordPrefix(prefix));
    this.#reporter = new ReadReporter(this.#context, this.#calls, prefix);
    this.#loads = new CacheLoads(scope, this.#calls, prefix);
  }

  async get(key: string, options?: CallOptions): Promise<T | undefined> {
    this.#check(options, CALL_OPTIONS);
    const value = this.read(key, options);
    return value instanceof Promise ? await value : value;
  }

  /** Like get(), but returns a promise only if it has to wait. May throw instead of rejecting. */
  read(key: string, options: CallOptions | undefined): T | undefined | Promise<T | undefined> {
    const name = toName(key);
    const item = this.#calls.records.read(name, options);
    return item instanceof Promise ? item.then((found) => this.#onRead(name, found)) : this.#onRead(name, item);
  }

  async getMany(keys: readonly string[], options?: CallOptions): Promise<(T | undefined)[]> {
    this.#check(options, CALL_OPTIONS);
    validation.checkList(keys, "keys", BULK_ITEMS_MAX);
    const names = Array.from(keys, (key) => toName(key as string));
    const items = await Promise.all(names.map(async (name) => this.#calls.records.read(name, options)));
    return items.map((item, at) => this.#onRead(names[at]!, item));
  }

  async getOrLoad<Loaded extends T | undefined>(
    key: string,
    ...rest: validation.CallbackLast<api.CacheLoadOptions, api.CacheLoader<Loaded>>
  ): Promise<T | Loaded> {
    const [options, loader] = validation.withOptions(rest);
    this.#check(options, LOAD_OPTIONS);
    validation.checkCallback(loader, "load");
    const { signal, timeoutMs, maxLoadMs = LOAD_MS_DEFAULT } = options;
    validation.checkNumber(maxLoadMs, "maxLoadMs", { min: 1, max: CACHE_TTL_MS_MAX });
    const load = { name: toName(key), ttlMs: this.#ttlOf(options), maxLoadMs, loader };
    const value = this.#readOrLoad(load);
    return (await ((signal ?? timeoutMs) === undefined
      ? value
      : this.#context.waitFor(options, value, "the cache's loader"))) as T;
  }

  async #readOrLoad(load: Parameters<CacheLoads["load"]>[0]): Promise<unknown> {
    const cached = this.#onRead(load.name, await this.#calls.records.read(load.name));
    if (cached !== undefined) return cached;
    this.#reporter.onWrite();
    const loaded = await this.#loads.load(load);
    return loaded && decodeCacheValue(load.name, loaded);
  }

  async set(key: string, value: T, options?: api.CacheSetOptions): Promise<boolean> {
    validation.checkOptions(options, SET_OPTIONS, "options");
    validation.checkFlag(options?.ifAbsent, "ifAbsent");
    return await this.store(key, value, options);
  }

  /** Like set(), but throws INVALID_ARGUMENT instead of rejecting. */
  store(key: string, value: T, options: api.CacheSetOptions | undefined): Promise<boolean> {
    const name = toName(key);
    const ttlMs = this.#ttlOf(options);
    const ifAbsent = options?.ifAbsent === true;
    this.#reporter.onWrite();
    const { format, value: bytes } = encodeCacheValue(value, CACHE_VALUE_BYTES_MAX);
    const excess = this.#calls.describeExcess(name, bytes);
    if (excess !== undefined) throw invalidArgument("value", excess);
    const command = {
      kind: "set",
      key: mapKeyToBytes(name),
      holder: this.#holder,
      claim: 0,
      ifAbsent,
      ttlMs,
      format,
      value: bytes,
    } as const;
    return this.#write(name, command, options, (result) => {
      if (result.number === SET_EVICTED) throw cacheFullError();
      if (isDone(result)) this.#reporter.onWritten(result.number !== SET_STORED);
      return isDone(result);
    });
  }

  async delete(key: string, options?: CallOptions): Promise<boolean> {
    this.#check(options, CALL_OPTIONS);
    const name = toName(key);
    return await this.#write(name, { kind: "delete", key: mapKeyToBytes(name), holder: this.#holder, claim: 0 }, options, isDone);
  }

  async getAndDelete(key: string, options?: CallOptions): Promise<T | undefined> {
    this.#check(options, CALL_OPTIONS);
    const calls = this.#calls;
    const name = toName(key);
    const result = await calls.records.track(
      name,
      calls.runToEnd({ kind: "take", key: mapKeyToBytes(name), holder: this.#holder }, options),
    );
    if (!isDone(result)) return undefined;
    const taken = takenName(result.number);
    try {
      const item = await calls.records.read(taken, options);
      // Otherwise it expires.
      calls.runToEnd({ kind: "delete", key: mapKeyToBytes(taken), holder: this.#holder, claim: 0 }, undefined).catch(() => {});
      return item && (decodeCacheValue(name, item) as T);
    } catch (error) {
      if (!EngineError.is(error)) throw error;
      const message = `the entry was deleted, but its value could not be read: ${error.message}`;
      throw new EngineError(error.code, message, error.details, { mayHaveApplied: true, cause: error });
    }
  }

  async increment(key: string, by = 1, options?: api.CacheWriteOptions): Promise<number> {
    this.#check(options, WRITE_OPTIONS);
    validation.checkNumber(by, "by", { min: Number.MIN_SAFE_INTEGER });
    const name = toName(key);
    const command = {
      kind: "increment",
      key: mapKeyToBytes(name),
      holder: this.#holder,
      by,
      ttlMs: this.#ttlOf(options),
    } as const;
    return await this.#write(name, command, options, (result) => {
      if (isDone(result)) return result.number;
      if (result.outcome === "missed") throw cacheFullError();
      throw invalidValue(key, [{ message: "the value of a counter, and the sum, must be safe integers" }]);
    });
  }

  async getTtl(key: string, options?: CallOptions): Promise<number | undefined> {
    this.#check(options, CALL_OPTIONS);
    const item = await this.#calls.records.read(toName(key), options);
    return hasValue(item) ? Math.ceil(item.remainingMs) : undefined;
  }

  async setTtl(key: string, ttlMs: number, options?: CallOptions): Promise<boolean> {
    this.#check(options, CALL_OPTIONS);
    const name = toName(key);
    const command = { kind: "expire", key: mapKeyToBytes(name), holder: this.#holder, ttlMs: toTtl(ttlMs) } as const;
    return isDone(await this.#calls.records.track(name, this.#calls.runToEnd(command, options)));
  }

  async list(options: api.CacheListOptions = {}): Promise<api.CachePage<T>> {
    this.#check(options, LIST_OPTIONS);
    const { limit = PAGE_ENTRIES_DEFAULT, cursor } = options;
    validation.checkNumber(limit, "limit", { min: 1, max: CACHE_LOOKUP_ENTRIES_MAX });
    const prefix = toName(options.prefix ?? "", "prefix");
    const from = positionOf("cache", cursor) ?? "";
    if (from.length > CACHE_KEY_BYTES_MAX + 1) throw invalidCursor(cursor!);
    const { items, isCutShort } = await this.#calls.lookUp({ kind: "cache", prefix, from, limit }, options);
    const entries = [...items].flatMap(([name, item]) =>
      hasValue(item) ? [{ key: keyOfName(name), value: decodeCacheValue(name, item) as T, remainingMs: item.remainingMs }] : [],
    );
    const next = isCutShort ? `${[...items.keys()].at(-1)!.slice(prefix.length)}\0` : undefined;
    return { entries, cursor: cursorOf("cache", next) };
  }

  async deletePrefix(prefix: string, options?: CallOptions): Promise<number> {
    this.#check(options, CALL_OPTIONS);
    const name = toName(prefix, "prefix");
    const command = { kind: "deletePrefix", key: mapKeyToBytes(name) } as const;
    return (await this.#calls.records.trackPrefix(name, this.#calls.runToEnd(command, options))).number;
  }

  clear(options?: CallOptions): Promise<number> {
    return this.deletePrefix("", options);
  }

  get #holder(): number {
    return this.#calls.records.epoch;
  }

  #onRead(name: string, item: CacheItem | undefined): T | undefined {
    const isHit = hasValue(item);
    this.#reporter.onRead(name, isHit ? item.readAtMs : undefined);
    return isHit ? (decodeCacheValue(name, item) as T) : undefined;
  }

  #write<R>(name: string, command: CacheCommand, call: CallOptions | undefined, read: (result: CacheResult) => R): Promise<R> {
    return this.#calls.records.track(name, this.#calls.run(command, call, read));
  }

  /** A read from memory sends no call, which would check the signal and the timeout. */
  #check(options: CallOptions | undefined, known: ReadonlySet<string>): void {
    if (options === undefined) return;
    validation.checkOptions(options, known, "options");
    this.#context.timeout(options.timeoutMs, options.signal);
  }

  #ttlOf(options: api.CacheWriteOptions | undefined): number {
    return options?.ttlMs === undefined ? this.#ttlMs : toTtl(options.ttlMs);
  }
}

function hasValue(item: CacheItem | undefined): item is CacheItem {
  return item !== undefined && item.format !== "claim";
}

/** Returns the TTL of a command. */
function toTtl(ttlMs: number): number {
  if (ttlMs === Number.POSITIVE_INFINITY) return 0;
  validation.checkNumber(ttlMs ?? Number.NaN, "ttlMs", { min: 1, max: CACHE_TTL_MS_MAX });
  return ttlMs;
}

export interface CacheListing {
  readonly caches: readonly (Record<"name" | "namespace", string> & CacheUsage)[];
  readonly cursor: string | undefined;
}

/** Lists the caches that have entries or have been read recently, for the metrics, the CLI and the dashboard. */
export async function readCaches(lister: Lister, request: ListRequest): Promise<CacheListing> {
  const { items, cursor } = await lister.listPrefixes<CacheUsage>("caches", CACHES_PREFIX, request);
  return { caches: items, cursor };
}
