/**
 * Remembers for leases with many keys who was last found to have the right to write all of them.
 * Without it, 10,000 puts with one lease would judge 50,000,000 keys. It is no part of the
 * replicated state: it saves work, and never changes a decision.
 */
import type { Accounts } from "./accounts.ts";
import type { Caller } from "./caller.ts";
import { judge } from "./judge.ts";

/** Fewer keys are judged each time. */
const KEYS_MIN = 8;
const REMEMBERED_MAX = 4_096;

export class LeaseWriters {
  readonly #accounts: Accounts;
  readonly #writers = new Map<string, Caller>();
  /** The version of the accounts by which the writers were judged. */
  #version = 0;

  constructor(accounts: Accounts) {
    this.#accounts = accounts;
  }

  has(lease: string, caller: Caller): boolean {
    return this.#version === this.#accounts.version && this.#writers.get(lease)?.text === caller.text;
  }

  add(lease: string, caller: Caller, keys: number): void {
    if (keys < KEYS_MIN) return;
    if (this.#version !== this.#accounts.version || this.#writers.size >= REMEMBERED_MAX) this.#writers.clear();
    this.#version = this.#accounts.version;
    this.#writers.set(lease, caller);
  }

  /** Must be called for each key that a lease gets. */
  onKey(lease: string, key: Uint8Array): void {
    const writer = this.#writers.size === 0 ? undefined : this.#writers.get(lease);
    if (writer !== undefined && judge(this.#accounts, writer, [{ kind: "write", where: key }])) this.#writers.delete(lease);
  }
}
