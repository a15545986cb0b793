/**
 * Implements getOrLoad(). A client runs one *flight* per key, and the flights of all clients compete for the key's claim. Any
 * write to the key ends the claim, and only a claim's holder can store its value:
 *
 *   1. A claims the key, and reads the old row from the database.
 *   2. B updates the row, and deletes the key, which ends A's claim.
 *   3. A's value is not stored. It goes only to A's callers from before step 1. Later ones start over.
 */
import type { SenderContext } from "../../../client/calls/client-context.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { timeoutError } from "../../../client/validation.ts";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { blameArgument } from "../../../errors.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import type { CacheLoader } from "../api.ts";
import { SET_EVICTED } from "../commands/cache-command.ts";
import { CACHE_CLAIM_MS, LOAD_POLL_MS } from "../limits.ts";
import type { CacheItem } from "../state/cache-records.ts";
import { cacheFullError, type CacheCalls } from "./cache-calls.ts";
import { encodeCacheValue } from "./cache-values.ts";

const RENEWAL_INTERVAL_MS = CACHE_CLAIM_MS / 4;

export interface Load {
  readonly name: string;
  readonly ttlMs: number;
  readonly maxLoadMs: number;
  readonly loader: CacheLoader<unknown>;
}

/** Undefined if the loader has returned that. */
type Loaded = Omit<CacheItem, "remainingMs" | "readAtMs"> | undefined;

interface Flight {
  /** The last call that had begun when the flight last read the cache or started its loader. Later ones may have seen a write. */
  coversCall: number;
  readonly loaded: Promise<Loaded>;
}

/** By prefix and name. Bounded by the limit on a client's resources. */
const flightsByClient = new WeakMap<SenderContext, Map<string, Flight>>();
let lastCall = 0;

export class CacheLoads {
  readonly #scope: Scope;
  readonly #calls: CacheCalls;
  readonly #prefix: string;
  readonly #flights: Map<string, Flight>;

  constructor(scope: Scope, calls: CacheCalls, prefix: string) {
    const { context } = scope.internalCalls;
    this.#scope = scope;
    this.#calls = calls;
    this.#prefix = prefix;
    this.#flights = flightsByClient.getOrInsertComputed(context, () => new Map());
  }

  /** Takes at most two flights, because the second begins after this call has. */
  async load(load: Load): Promise<Loaded> {
    const call = ++lastCall;
    const id = `${this.#prefix}\0${load.name}`;
    for (let delayMs = 0; ;) {
      const flight = this.#flights.get(id) ?? this.#start(id, load, delayMs);
      const loaded = await flight.loaded.catch(() => undefined);
      if (call <= flight.coversCall) return await flight.loaded;
      // After a load that stored nothing, other clients must get a turn, however busy this one is.
      if (loaded === undefined) delayMs = 2 * LOAD_POLL_MS.max;
    }
  }

  #start(id: string, load: Load, delayMs: number): Flight {
    const ended = new Cancellation();
    this.#scope.root.registerWait(ended, undefined);
    const cover = (): void => void (flight.coversCall = lastCall);
    // Deferred, so that `flight` exists.
    const started = delayMs === 0 ? Promise.resolve() : ended.sleep(this.#scope.host.clock, delayMs);
    const loaded = started.then(() => this.#fly(load, ended, cover));
    const flight: Flight = {
      coversCall: lastCall,
      loaded: loaded.finally(() => {
        this.#flights.delete(id);
        ended.cancel(() => closedError("client"));
      }),
    };
    this.#flights.set(id, flight);
    return flight;
  }

  async #fly(load: Load, ended: Cancellation, cover: () => void): Promise<Loaded> {
    const { clock } = this.#scope.host;
    const key = mapKeyToBytes(load.name);
    const waitsUntil = clock.now() + load.maxLoadMs + CACHE_CLAIM_MS;
    for (let delayMs = 0; ;) {
      ended.throwIfCancelled();
      cover();
      const item = await this.#calls.records.read(load.name);
      if (item !== undefined && item.format !== "claim") return item;
      if (item === undefined) {
        const claim = await this.#claim(key);
        if (claim !== undefined) return await this.#loadWithClaim(load, claim, ended, cover);
      }
      if (clock.now() >= waitsUntil) return await this.#loadWithClaim(load, 0, ended, cover);
      delayMs = nextBackoff(delayMs, LOAD_POLL_MS.min, LOAD_POLL_MS.max);
      await ended.sleep(clock, delayMs);
    }
  }

  /** Resolves with undefined if the key has a value or a claim, and with 0 if the cache cannot store either. */
  async #claim(key: Uint8Array): Promise<number | undefined> {
    const command = { kind: "claim", key, holder: this.#calls.records.epoch, claim: 0 } as const;
    const { outcome, number } = await this.#calls.run(command, undefined, (result) => result);
    return outcome === "exists" ? undefined : number;
  }

  /** `claim` is 0 if there is none. */
  async #loadWithClaim(load: Load, claim: number, ended: Cancellation, cover: () => void): Promise<Loaded> {
    const { host } = this.#scope;
    const key = mapKeyToBytes(load.name);
    const holder = this.#calls.records.epoch;
    // A restored cluster numbers its claims anew.
    const clusterId = host.clusterId();
    const isClaimed = (): boolean => claim !== 0 && host.clusterId() === clusterId;
    // Neither has to succeed: the claim expires.
    const tryTo = async (kind: "claim" | "delete"): Promise<void> => {
      if (isClaimed()) await this.#calls.runToEnd({ kind, key, holder, claim }, undefined).catch(() => {});
    };
    const renew = (): void => {
      renewal = host.clock.setTimer(RENEWAL_INTERVAL_MS, renew);
      void tryTo("claim");
    };
    let renewal = host.clock.setTimer(RENEWAL_INTERVAL_MS, renew);
    let isStored = false;
    try {
      cover();
      const value = await this.#runLoader(load, ended);
      if (value === undefined) return undefined;
      const { format, value: transient } = blameArgument(
        "load",
        () => encodeCacheValue(value, Number.POSITIVE_INFINITY),
        "cannot cache its result",
      );
      const bytes = new Uint8Array(transient);
      const command = { kind: "set", key, holder, claim, ifAbsent: false, ttlMs: load.ttlMs, format, value: bytes } as const;
      const excess = this.#calls.describeExcess(load.name, bytes);
      if (excess !== undefined) this.#calls.warnOfUncached(excess);
      else if (isClaimed()) {
        const { number } = await this.#calls.run(command, undefined, (result) => result);
        if (number === SET_EVICTED) this.#calls.warnOfUncached(cacheFullError().message);
        isStored = true;
      }
      return { format, bytes };
    } finally {
      renewal.cancel();
      if (!isStored) await tryTo("delete");
    }
  }

  async #runLoader({ loader, maxLoadMs }: Load, ended: Cancellation): Promise<unknown> {
    const loading = new Cancellation();
    const message = `the cache's loader did not finish within ${maxLoadMs} ms; raise maxLoadMs if it needs longer`;
    const undoEnd = loading.cancelWith(ended);
    const undoTimeout = loading.cancelAfter(this.#scope.host.clock, maxLoadMs, () => timeoutError(message, maxLoadMs, "queue"));
    try {
      return await loading.race(Promise.resolve(loader({ signal: loading.signal })));
    } finally {
      undoEnd();
      undoTimeout();
    }
  }
}
