/**
 * Remembers for leases with many keys who was last found to have the right to write all of them, and
 * which key was last denied. Without it, 10,000 puts with one lease would judge 50,000,000 keys, and
 * each denied renewal would judge all keys of its lease again. It is no part of
 * the replicated state: it saves work, and never changes a decision.
 */
import type { Accounts } from "./accounts.ts";
import type { Caller } from "./caller.ts";
import { judge } from "./judge.ts";

/** Fewer keys are judged each time. */
const KEYS_MIN = 8;
const REMEMBERED_MAX = 4_096;
/** A key may have 32 KiB, so fewer of these are remembered. */
const DENIED_KEYS_MAX = 256;

export class LeaseWriters {
  readonly #accounts: Accounts;
  readonly #writers = new Map<string, Caller>();
  readonly #deniedKeys = new Map<string, Uint8Array>();
  /** The version of the accounts by which the writers were judged. */
  #version = 0;

  constructor(accounts: Accounts) {
    this.#accounts = accounts;
  }

  /** The caller's token must be good. */
  has(lease: string, caller: Caller): boolean {
    const writer = this.#version === this.#accounts.version ? this.#writers.get(lease) : undefined;
    // Two tokens of one account have the same rights, and two clients may share a lease.
    const isAccount = writer?.user === caller.user && writer.roles === undefined && caller.roles === undefined;
    return (isAccount && writer.withoutRoot === caller.withoutRoot) || writer?.text === caller.text;
  }

  add(lease: string, caller: Caller, keys: number): void {
    if (keys < KEYS_MIN) return;
    if (this.#version !== this.#accounts.version || this.#writers.size >= REMEMBERED_MAX) this.#writers.clear();
    this.#version = this.#accounts.version;
    this.#writers.set(lease, caller);
  }

  /** Returns the key for which the lease was last denied. It may have left the lease since. */
  deniedKey(lease: string): Uint8Array | undefined {
    return this.#deniedKeys.get(lease);
  }

  noteDenied(lease: string, key: Uint8Array, keys: number): void {
    if (keys < KEYS_MIN) return;
    if (this.#deniedKeys.size >= DENIED_KEYS_MAX) this.#deniedKeys.clear();
    this.#deniedKeys.set(lease, new Uint8Array(key));
  }

  /** Must be called for each key that a lease gets. */
  onKey(lease: string, key: Uint8Array): void {
    const writer = this.#writers.size === 0 ? undefined : this.#writers.get(lease);
    if (writer !== undefined && judge(this.#accounts, writer, [{ kind: "write", where: key }])) this.#writers.delete(lease);
  }
}
