/**
 * An authorization cache for leases with many keys. It holds the last caller found to have write
 * permission on all of a lease's keys, and the key that last caused a denial. Without it, 10,000
 * puts on one lease would take 50,000,000 key checks, and every denied renewal would recheck all
 * keys of its lease. The cache is not replicated state and never changes a decision.
 */
import type { Accounts } from "./accounts.ts";
import type { Caller } from "./caller.ts";
import { judge } from "./judge.ts";

/** Leases with fewer keys are not cached. */
const KEYS_MIN = 8;
const REMEMBERED_MAX = 4_096;
/** Lower than REMEMBERED_MAX because a key can be as large as 32 KiB. */
const DENIED_KEYS_MAX = 256;

export class LeaseWriters {
  readonly #accounts: Accounts;
  readonly #writers = new Map<string, Caller>();
  readonly #deniedKeys = new Map<string, Uint8Array>();
  /** The auth store version against which the cached writers were authorized. */
  #version = 0;

  constructor(accounts: Accounts) {
    this.#accounts = accounts;
  }

  /** The caller's token must be valid. */
  has(lease: string, caller: Caller): boolean {
    const writer = this.#version === this.#accounts.version ? this.#writers.get(lease) : undefined;
    // Two clients may share a lease, and two tokens of one user have the same permissions.
    const isAccount = writer?.user === caller.user && writer.roles === undefined && caller.roles === undefined;
    return (isAccount && writer.withoutRoot === caller.withoutRoot) || writer?.text === caller.text;
  }

  add(lease: string, caller: Caller, keys: number): void {
    if (keys < KEYS_MIN) return;
    if (this.#version !== this.#accounts.version || this.#writers.size >= REMEMBERED_MAX) this.#writers.clear();
    this.#version = this.#accounts.version;
    this.#writers.set(lease, caller);
  }

  /** Returns the key that last caused a denial for the lease. It may have been detached since. */
  deniedKey(lease: string): Uint8Array | undefined {
    return this.#deniedKeys.get(lease);
  }

  noteDenied(lease: string, key: Uint8Array, keys: number): void {
    if (keys < KEYS_MIN) return;
    if (this.#deniedKeys.size >= DENIED_KEYS_MAX) this.#deniedKeys.clear();
    this.#deniedKeys.set(lease, new Uint8Array(key));
  }

  /** Must be called whenever a key is attached to a lease. */
  onKey(lease: string, key: Uint8Array): void {
    const writer = this.#writers.size === 0 ? undefined : this.#writers.get(lease);
    if (writer !== undefined && judge(this.#accounts, writer, [{ kind: "write", where: key }])) this.#writers.delete(lease);
  }
}
