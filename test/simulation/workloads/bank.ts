/**
 * A simulation's bank accounts and counters. Their values start with a number, so they can be
 * checked without the revision model: the accounts have the same sum at every revision in which
 * they exist, and each change to a counter adds one.
 */
import { CheckFailure, type DataModel, type ReadValue } from "../checkers/history.ts";
import type { WatchRecord } from "../checkers/watch-checker.ts";

/** The prefix of all keys used by simulated transactions. */
export const TXN_PREFIX = "txn/";
export const BANK_ACCOUNT_PREFIX: string = `${TXN_PREFIX}account/`;
export const COUNTER_PREFIX: string = `${TXN_PREFIX}counter/`;

/** Returns a unique value that starts with the amount. */
export function balance(amount: number, unique: string): string {
  return `${amount}#${unique}`;
}

export function parseAmount(value: string): number {
  return Number(value.slice(0, value.indexOf("#")));
}

/** Returns the sum of all accounts in the list, or undefined if it has none. */
export function sumBalances(values: readonly ReadValue[]): number | undefined {
  const accounts = values.filter(({ key }) => key.startsWith(BANK_ACCOUNT_PREFIX));
  return accounts.length === 0 ? undefined : accounts.reduce((sum, { value }) => sum + parseAmount(value ?? ""), 0);
}

/** Checks the account total and the counter increments at every revision. */
export function checkBankAccounts(model: DataModel, total: number): void {
  const balances = new Map<string, number>();
  const counters = new Map<string, number>();
  for (let revision = 2; revision <= model.revision; revision++) {
    let isTouched = false;
    for (const { kind, key, value } of model.change(revision)?.events ?? []) {
      if (key.startsWith(COUNTER_PREFIX)) {
        const before = counters.get(key) ?? 0;
        if (parseAmount(value) !== before + 1)
          throw new CheckFailure("counters", `revision ${revision} changed ${key} from ${before} to ${value}, not by one`);
        counters.set(key, before + 1);
      }
      if (!key.startsWith(BANK_ACCOUNT_PREFIX)) continue;
      isTouched = true;
      if (kind === "put") balances.set(key, parseAmount(value));
      else balances.delete(key);
    }
    if (!isTouched) continue;
    const sum = [...balances.values()].reduce((a, b) => a + b, 0);
    if (sum !== total)
      throw new CheckFailure("accounts", `the accounts sum to ${sum} instead of ${total} at revision ${revision}`);
  }
}

/**
 * Checks the events received by a watch on all accounts. Each revision's changes must sum to zero,
 * or to `total` for the revision that opened the accounts.
 */
export function checkWatchedBankAccounts(watch: WatchRecord, total: number): void {
  if (!BANK_ACCOUNT_PREFIX.startsWith(watch.prefix) || watch.only !== undefined) return;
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
      const resetSum = sumBalances(batch.values);
      if (resetSum !== undefined && resetSum !== total) fail(resetSum);
    }
    if (batch.kind !== "events" || !watch.prevKv) continue;
    for (const { key, value, prevValue, kind } of batch.events) {
      if (!key.startsWith(BANK_ACCOUNT_PREFIX)) continue;
      if (kind === "put") sum += parseAmount(value);
      if (prevValue !== undefined) sum -= parseAmount(prevValue);
    }
    if (batch.more) continue;
    if (sum !== 0 && sum !== total) fail(sum);
    sum = 0;
  }
}
