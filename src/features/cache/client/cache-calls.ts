/** The reads and commands of one cache. Names have one character per byte. */
import { stepTimeoutMs, timeoutClock } from "../../../host/time/clock.ts";
import { LeasedRecords } from "../../../client/leased-records.ts";
import type { LeasedRecord } from "../../../client/data/reads.ts";
import { malformedLookupError, type InternalCalls } from "../../../client/internal-calls.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { FeatureHost, Scope } from "../../../client/scope/scope.ts";
import { FailureLog } from "../../../client/supervision/failure-log.ts";
import { timeoutError } from "../../../client/validation.ts";
import { EMPTY_BYTES, mapKey } from "../../../core/bytes.ts";
import { HEADER_BYTES, readHeader } from "../../../core/kv/unversioned/record-format.ts";
import { EngineError, withOverallTimeout } from "../../../errors.ts";
import { decodeText } from "../../../host/text.ts";
import { CACHE_COMMAND_SET } from "../commands/cache-codecs.generated.ts";
import { type CacheCommand, type CacheResult } from "../commands/cache-command.ts";
import { CACHE_VALUE_BYTES_MAX } from "../limits.ts";
import { readCacheLookup, type CacheLookup, type CacheLookupResult } from "../state/cache-lookups.ts";
import { CACHE_ENTRIES, readCacheItem, type CacheItem } from "../state/cache-records.ts";
import { OVERSIZED_VALUE_REASON } from "./cache-values.ts";

/** These delete more entries per round trip than a cluster can write, and delay other writes by milliseconds. */
const DELETE_STEPS_IN_FLIGHT_MAX = 8;
/** More than a "set" needs besides its prefix, key and value. */
const SET_OVERHEAD_BYTES = 128;

const warnings = new WeakMap<FeatureHost, FailureLog>();
/** Copying a header here costs less than a view of each record. */
const headerBytes = new Uint8Array(HEADER_BYTES);
const headerView = new DataView(headerBytes.buffer);

export class CacheCalls {
  readonly records: LeasedRecords<CacheItem | undefined>;
  readonly #calls: InternalCalls;
  readonly #prefix: Uint8Array;
  readonly #host: FeatureHost;
  readonly #name: string;

  constructor({ internalCalls: calls, host }: Scope, name: string, prefix: Uint8Array) {
    this.#host = host;
    this.#name = name;
    this.#calls = calls;
    this.#prefix = prefix;
    this.records = new LeasedRecords(calls, prefix, {
      table: "evictable",
      tag: CACHE_ENTRIES.entryTag,
      usesLease: true,
      decode: decodeRecord,
    });
  }

  /** Returns why a value is too large to be cached, if it is. */
  describeExcess(name: string, { length }: Uint8Array): string | undefined {
    if (length > CACHE_VALUE_BYTES_MAX) return OVERSIZED_VALUE_REASON;
    const { isRemote, maxRequestBytes } = this.#host;
    if (isRemote !== true || this.#prefix.length + name.length + length + SET_OVERHEAD_BYTES <= maxRequestBytes) return undefined;
    return `the server limits a request to ${maxRequestBytes} bytes; raise its maxRequestBytes`;
  }

  /** For getOrLoad(), whose callers get the loaded value either way. It names no key, which may be a secret. */
  warnOfUncached(reason: string): void {
    const host = this.#host;
    if (!warnings.has(host)) warnings.set(host, new FailureLog(host.clock, host.log));
    /**
     * @message has not stored a value
     * A value is too large for the cache, so reading it is a miss. Compress or split the value, or raise the limit that the
     * message names.
     */
    warnings.get(host)!.warn(`has not stored a value: ${reason}`, { kind: "cache", name: this.#name });
  }

  /** Resolves with what `read` returns. May throw instead of rejecting. */
  run<T>(command: CacheCommand, call: CallOptions | undefined, read: (result: CacheResult) => T): Promise<T> {
    const onResult = "holder" in command && command.holder !== 0 ? this.#droppingCopy(command.key, read) : read;
    const result = this.#calls.run(CACHE_COMMAND_SET, this.#prefix, command, call, onResult);
    if (command.kind === "set") this.#calls.context.calls.onCostlyWork(1);
    return result;
  }

  #droppingCopy<T>(key: Uint8Array, read: (result: CacheResult) => T): typeof read {
    return (result) => {
      this.records.onOverwritten(mapKey(key));
      return read(result);
    };
  }

  /**
   * Like run(), but repeats the command until it has finished, within one timeout. The result's number is the sum of all.
   * The steps of a deletion are sent in growing batches, or concurrent writers could refill the prefix as fast as it is deleted.
   */
  async runToEnd(command: CacheCommand, call: CallOptions | undefined): Promise<CacheResult> {
    const { context } = this.#calls;
    const signal = call?.signal;
    const timeoutMs = context.timeout(call?.timeoutMs, signal) ?? context.settings.timeoutMs;
    const clock = timeoutClock(context.clock, call?.timeoutMs);
    const deadline = clock.now() + timeoutMs;
    let { outcome, number } = await this.run(command, call, (result) => result);
    try {
      for (let steps = 1; outcome === "again";) {
        const remainingMs = Math.min(timeoutMs, Math.ceil(deadline - clock.now()));
        if (remainingMs <= 0) throw timeoutError(`the cache did not finish within ${timeoutMs} ms`, timeoutMs, "queue");
        if (command.kind === "deletePrefix") steps = Math.min(2 * steps, DELETE_STEPS_IN_FLIGHT_MAX);
        const options = { signal, timeoutMs: stepTimeoutMs(clock, remainingMs) };
        const step = async (): Promise<CacheResult> => this.run(command, options, (result) => result);
        for (const result of await Promise.all(Array.from({ length: steps }, step))) {
          number += result.number;
          if (result.outcome !== "again") ({ outcome } = result);
        }
      }
      return { outcome, number };
    } catch (cause) {
      const error = withOverallTimeout(cause, timeoutMs);
      if (command.kind !== "deletePrefix" || !EngineError.is(error)) throw error;
      const message = `only a part of the entries was deleted, so repeat the call: ${error.message}`;
      throw new EngineError(error.code, message, error.details, { mayHaveApplied: true, cause });
    }
  }

  async lookUp(query: CacheLookup, call: CallOptions | undefined): Promise<CacheLookupResult> {
    const options = { signal: call?.signal, timeoutMs: call?.timeoutMs, consistency: "lease" } as const;
    return readCacheLookup(await this.#calls.lookUp(this.#prefix, query, options)) ?? malformedLookupError();
  }
}

export function cacheFullError(): EngineError {
  const message = "the caches have too little space for the value; raise limits.maxDataBytes";
  return new EngineError("NO_SPACE", message, { resource: "quota", used: 0, max: 0 });
}

function decodeRecord({ value, clusterMs }: LeasedRecord): CacheItem | undefined {
  if (value === undefined) return undefined;
  for (let at = 0; at < HEADER_BYTES; at++) headerBytes[at] = value[at]!;
  const body = value.subarray(HEADER_BYTES);
  const item = readCacheItem(readHeader(headerView, 0), body, clusterMs);
  if (item === undefined) return undefined;
  // The next read reuses the memory of `value`.
  const { format, readAtMs, remainingMs } = item;
  const text = format === "text" || format === "json" ? decodeText(body) : undefined;
  return text === undefined
    ? { format, readAtMs, remainingMs, bytes: Buffer.from(body) }
    : { format, readAtMs, remainingMs, bytes: EMPTY_BYTES, text };
}
