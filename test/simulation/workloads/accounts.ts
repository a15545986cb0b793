/**
 * A simulation's bank accounts and counters. Their values start with a number, so they can be
 * checked without the revision model: the accounts have the same sum at every revision in which
 * they exist, and each change to a counter adds one.
 */
import { CheckFailure, type DataModel, type ReadValue } from "../checkers/history.ts";
import type { WatchRecord } from "../checkers/watch-checker.ts";

/** The prefix of all keys used by simulated transactions. */
export const TXN_PREFIX = "txn/";
export const ACCOUNTS: string = `${TXN_PREFIX}account/`;
export const COUNTERS: string = `${TXN_PREFIX}counter/`;

/** Returns a unique value that starts with the amount. */
export function balance(amount: number, unique: string): string {
  return `${amount}#${unique}`;
}

export function amountOf(value: string): number {
  return Number(value.slice(0, value.indexOf("#")));
}

/** Returns the sum of all accounts in the list, or undefined if it has none. */
export function sumOf(values: readonly ReadValue[]): number | undefined {
  const accounts = values.filter(({ key }) => key.startsWith(ACCOUNTS));
  return accounts.length === 0 ? undefined : accounts.reduce((sum, { value }) => sum + amountOf(value ?? ""), 0);
}

/** Checks the account total and the counter increments at every revision. */
export function checkAccounts(model: DataModel, total: number): void {
  const held = new Map<string, number>();
  const counted = new Map<string, number>();
  for (let revision = 2; revision <= model.revision; revision++) {
    let isTouched = false;
    for (const { kind, key, value } of model.change(revision)?.events ?? []) {
      if (key.startsWith(COUNTERS)) {
        const before = counted.get(key) ?? 0;
        if (amountOf(value) !== before + 1)
          throw new CheckFailure("counters", `revision ${revision} changed ${key} from ${before} to ${value}, not by one`);
        counted.set(key, before + 1);
      }
      if (!key.startsWith(ACCOUNTS)) continue;
      isTouched = true;
      if (kind === "put") held.set(key, amountOf(value));
      else held.delete(key);
    }
    if (!isTouched) continue;
    const sum = [...held.values()].reduce((one, other) => one + other, 0);
    if (sum !== total)
      throw new CheckFailure("accounts", `the accounts sum to ${sum} instead of ${total} at revision ${revision}`);
  }
}

/**
 * Checks the events received by a watch on all accounts. Each revision's changes must sum to zero,
 * or to `total` for the revision that opened the accounts.
 */
export function checkWatchedAccounts(watch: WatchRecord, total: number): void {
  if (!ACCOUNTS.startsWith(watch.prefix) || watch.only !== undefined) return;
  // The sum of one revision's changes, which may span several batches.
  let sum = 0;
  for (const batch of watch.batches) {
    const fail = (sum: number): never => {
      throw new CheckFailure(
        "accounts",
        `${watch.watcher} on ${watch.node} got changes that add up to ${sum} instead of 0 or ${total}: ${JSON.stringify(batch)}`,
      );
    };
    if (batch.kind === "reset") {
      sum = 0;
      const held = sumOf(batch.values);
      if (held !== undefined && held !== total) fail(held);
    }
    if (batch.kind !== "events" || !watch.prevKv) continue;
    for (const { key, value, prevValue, kind } of batch.events) {
      if (!key.startsWith(ACCOUNTS)) continue;
      if (kind === "put") sum += amountOf(value);
      if (prevValue !== undefined) sum -= amountOf(prevValue);
    }
    if (batch.more) continue;
    if (sum !== 0 && sum !== total) fail(sum);
    sum = 0;
  }
}
