/** d-engine/keyv: a store for Keyv 5 and 6, and thus for cache-manager and @nestjs/cache-manager. */
import { checkClient } from "../../../adapters/client-argument.ts";
import type { Client } from "../../../client/client.ts";
import { checkedLater, readOptions } from "../../../client/option-rules.ts";
import { shortened } from "../../../client/scope/record-names.ts";
import { checkTimeout } from "../../../client/validation.ts";
import { EngineError } from "../../../errors.ts";
import type { Cache } from "../api.ts";
import { CACHE_KEY_BYTES_MAX, CACHE_TTL_MS_MAX } from "../limits.ts";

/** Keyv 5 passes a TTL, and Keyv 6 a time since 1970. This one is in 2001, and would be a TTL of 31 years. */
const ABSOLUTE_EXPIRY_MIN = 1e12;

export interface KeyvStoreOptions {
  /** The name of the cache. Defaults to "keyv". */
  readonly name?: string | undefined;
  /** Timeout of each call. Defaults to the client's. */
  readonly timeoutMs?: number | undefined;
}

/** The storage adapter of Keyv 5 and 6. `expiry` is a TTL in milliseconds, or from 10^12 on, a time like Date.now(). */
export interface KeyvStore {
  /** Set by Keyv. clear() and iterator() cover only this namespace. */
  namespace: string | undefined;
  get<Value>(key: string): Promise<Value | undefined>;
  getMany<Value>(keys: readonly string[]): Promise<(Value | undefined)[]>;
  has(key: string): Promise<boolean>;
  hasMany(keys: readonly string[]): Promise<boolean[]>;
  /** A value above 1 MiB deletes the key, and rejects with INVALID_ARGUMENT. */
  set(key: string, value: unknown, expiry?: number): Promise<boolean>;
  setMany(entries: readonly { key: string; value: unknown; ttl?: number; expires?: number }[]): Promise<boolean[]>;
  delete(key: string): Promise<boolean>;
  /** Under Keyv 5, it resolves with whether all keys existed, as that version expects. */
  deleteMany(keys: readonly string[]): Promise<boolean[]>;
  clear(): Promise<void>;
  /** A key above 1,024 bytes is stored only as its hash, so it cannot be recovered from here. clear() covers it. */
  iterator<Value>(): AsyncGenerator<[string, Awaited<Value>], void>;
  /** The store emits no events, because its calls reject. */
  on(event: string, listener: (...values: never[]) => void): this;
}

/**
 * Creates a store whose entries are in `client.cache(name)`, under their namespace and a slash. Closing the client is up to the
 * application. Throws INVALID_ARGUMENT.
 *
 * Pass it to Keyv as `new Keyv({ store: createKeyvStore(engine) })`, and give each Keyv its own.
 */
export function createKeyvStore(client: Client, options?: KeyvStoreOptions): KeyvStore {
  checkClient(client);
  const { name = "keyv", timeoutMs } = readOptions(options, { name: checkedLater, timeoutMs: checkTimeout });
  return new CacheStore(client.cache(name), timeoutMs);
}

class CacheStore implements KeyvStore {
  /** Makes Keyv 6 call the store directly. */
  readonly capabilities = { expires: true };
  readonly #cache: Cache;
  readonly #call: { readonly timeoutMs: number } | undefined;
  #namespace: string | undefined;
  #prefix = "/";
  #isKeyv5 = false;

  constructor(cache: Cache, timeoutMs: number | undefined) {
    this.#cache = cache;
    this.#call = timeoutMs === undefined ? undefined : { timeoutMs };
  }

  /** Only Keyv 5 reads this, when it adopts the store. It offers iterator() only for the dialects that it knows. */
  get opts(): object {
    this.#isKeyv5 = true;
    return { dialect: "etcd" };
  }

  get namespace(): string | undefined {
    return this.#namespace;
  }

  set namespace(namespace: string | undefined) {
    this.#namespace = namespace;
    // No prefix starts with another.
    this.#prefix = `${(namespace ?? "").replaceAll("%", "%25").replaceAll("/", "%2F")}/`;
  }

  get<Value>(key: string): Promise<Value | undefined> {
    return this.#cache.get(this.#keyOf(key), this.#call) as Promise<Value | undefined>;
  }

  getMany<Value>(keys: readonly string[]): Promise<(Value | undefined)[]> {
    return Promise.all(keys.map((key) => this.get<Value>(key)));
  }

  async has(key: string): Promise<boolean> {
    return (await this.#cache.getTtl(this.#keyOf(key), this.#call)) !== undefined;
  }

  hasMany(keys: readonly string[]): Promise<boolean[]> {
    return Promise.all(keys.map((key) => this.has(key)));
  }

  set(key: string, value: unknown, expiry?: number): Promise<boolean> {
    const ttlMs = ttlOf(expiry);
    if (ttlMs <= 0) return this.delete(key).then(() => true);
    return this.#cache.set(this.#keyOf(key), value, { ttlMs, timeoutMs: this.#call?.timeoutMs }).catch(async (error: unknown) => {
      // Keyv turns the rejection into an event, so a value that has outgrown the limit would leave its predecessor to be served.
      if (EngineError.is(error, "INVALID_ARGUMENT")) await this.delete(key);
      throw error;
    });
  }

  setMany(entries: Parameters<KeyvStore["setMany"]>[0]): Promise<boolean[]> {
    return Promise.all(entries.map(({ key, value, ttl, expires }) => this.set(key, value, expires ?? ttl)));
  }

  delete(key: string): Promise<boolean> {
    return this.#cache.delete(this.#keyOf(key), this.#call);
  }

  async deleteMany(keys: readonly string[]): Promise<boolean[]> {
    const deleted = await Promise.all(keys.map((key) => this.delete(key)));
    return this.#isKeyv5 ? (deleted.every(Boolean) as never) : deleted;
  }

  async clear(): Promise<void> {
    await this.#cache.deletePrefix(this.#prefix, this.#call);
  }

  async *iterator<Value>(): AsyncGenerator<[string, Awaited<Value>], void> {
    const prefix = this.#prefix;
    let cursor: string | undefined;
    do {
      const page = await this.#cache.list({ ...this.#call, prefix, cursor });
      for (const { key, value } of page.entries) yield [key.slice(prefix.length).replace(/^##/, "#"), value as Awaited<Value>];
      ({ cursor } = page);
    } while (cursor !== undefined);
  }

  on(): this {
    return this;
  }

  /**
   * Keys are often URLs, whose length the application does not choose. One that is too long is replaced by "#" and its hash, so
   * another that starts with "#" gets a second one.
   */
  #keyOf(key: string): string {
    const escaped = key[0] === "#" ? `#${key}` : key;
    const whole = this.#prefix + escaped;
    const fits = 3 * whole.length <= CACHE_KEY_BYTES_MAX || Buffer.byteLength(whole) <= CACHE_KEY_BYTES_MAX;
    return fits ? whole : this.#prefix + shortened(escaped);
  }
}

function ttlOf(expiry: number | undefined): number {
  if (typeof expiry !== "number" || expiry === 0) return Number.POSITIVE_INFINITY;
  // oxlint-disable-next-line no-restricted-globals -- Keyv has computed it from the real time
  const ttlMs = Math.ceil(expiry >= ABSOLUTE_EXPIRY_MIN ? expiry - Date.now() : expiry);
  return ttlMs > CACHE_TTL_MS_MAX ? Number.POSITIVE_INFINITY : ttlMs;
}
