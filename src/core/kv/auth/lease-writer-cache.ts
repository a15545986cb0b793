/**
 * An authorization cache for leases with many keys. It holds the last caller found to have write
 * permission on all of a lease's keys, and the key that last caused a denial. Without it, 10,000
 * puts on one lease would take 50,000,000 key checks, and every denied renewal would recheck all
 * keys of its lease. The cache is not replicated state and never changes a decision.
 */
import type { AuthStore } from "./auth-store.ts";
import type { Caller } from "./caller.ts";
import { authorize } from "./authorizer.ts";

/**
 * Authorization results are cached only for leases with at least this many keys. Smaller leases are
 * cheap to recheck.
 */
const LEASE_WRITER_CACHE_KEYS_MIN = 8;
/** Maximum number of leases for which an authorized writer is cached. The cache is cleared when it is full. */
const LEASE_WRITER_CACHE_ENTRIES_MAX = 4_096;
/**
 * Maximum number of leases for which the last denied key is cached. Lower than
 * LEASE_WRITER_CACHE_ENTRIES_MAX because a key can be as large as 32 KiB.
 */
const LEASE_DENIED_KEYS_MAX = 256;

export class LeaseWriterCache {
  readonly #authStore: AuthStore;
  readonly #writers = new Map<string, Caller>();
  readonly #deniedKeys = new Map<string, Uint8Array>();
  /** The auth store version against which the cached writers were authorized. */
  #version = 0;

  constructor(authStore: AuthStore) {
    this.#authStore = authStore;
  }

  /** The caller's token must be valid. */
  has(lease: string, caller: Caller): boolean {
    const writer = this.#version === this.#authStore.version ? this.#writers.get(lease) : undefined;
    // Two clients may share a lease, and two tokens of one user have the same permissions.
    const isSameUser = writer?.user === caller.user && writer.roles === undefined && caller.roles === undefined;
    return (isSameUser && writer.withoutRoot === caller.withoutRoot) || writer?.text === caller.text;
  }

  add(lease: string, caller: Caller, keyCount: number): void {
    if (keyCount < LEASE_WRITER_CACHE_KEYS_MIN) return;
    if (this.#version !== this.#authStore.version || this.#writers.size >= LEASE_WRITER_CACHE_ENTRIES_MAX) this.#writers.clear();
    this.#version = this.#authStore.version;
    this.#writers.set(lease, caller);
  }

  /** Returns the key that last caused a denial for the lease. It may have been detached since. */
  deniedKey(lease: string): Uint8Array | undefined {
    return this.#deniedKeys.get(lease);
  }

  recordDenial(lease: string, key: Uint8Array, keyCount: number): void {
    if (keyCount < LEASE_WRITER_CACHE_KEYS_MIN) return;
    if (this.#deniedKeys.size >= LEASE_DENIED_KEYS_MAX) this.#deniedKeys.clear();
    this.#deniedKeys.set(lease, new Uint8Array(key));
  }

  /** Must be called whenever a key is attached to a lease. */
  onKeyAttached(lease: string, key: Uint8Array): void {
    const writer = this.#writers.size === 0 ? undefined : this.#writers.get(lease);
    if (writer !== undefined && authorize(this.#authStore, writer, [{ kind: "write", where: key }])) this.#writers.delete(lease);
  }
}
