/**
 * Checks what the clients observed during a run against the history of the data. The simulator's
 * checkers do most of the work. This file adds the checks that depend on real time, the list and
 * lock checks, and the comparison between members.
 */
import { CheckFailure, DataModel, type DataChange, type Operation } from "../simulation/checkers/history.ts";
import { checkKeys } from "../simulation/checkers/key-linearizability.ts";
import { checkLinearizability } from "../simulation/checkers/linearizability.ts";
import { checkWatch } from "../simulation/checkers/watch-checker.ts";
import { checkBankAccounts, checkWatchedBankAccounts, TXN_PREFIX } from "../simulation/workloads/bank.ts";
import { LEASE_PREFIX, LIST_PREFIX, LOCK_PREFIX, TOTAL_BALANCE, type History, type LeaseRecord } from "./clients.ts";

/** Step limit for the linearizability search on one key. */
const STEPS_MAX = 200_000;
/** Clocks are rounded to whole milliseconds in two places. */
const ROUNDING_MS = 3;

/** Throws CheckFailure if the cluster violated a guarantee. Returns false if the per-key check was inconclusive. */
export function checkHistory({ operations, watches, leases }: History, changes: readonly DataChange[]): boolean {
  const model = new DataModel();
  for (const change of changes) model.apply(change);
  checkLinearizability(operations, model);
  const isCrossChecked = checkKeys(operations, {
    skip: (key) => [TXN_PREFIX, LOCK_PREFIX, LEASE_PREFIX].some((prefix) => key.startsWith(prefix)),
    maxSteps: STEPS_MAX,
  });
  checkBankAccounts(model, TOTAL_BALANCE);
  checkLists(operations, changes);
  checkFencingTokens(leases, changes);
  checkLeases(operations, { leases, changes });
  for (const watch of watches) {
    checkWatch(watch, model);
    checkWatchedBankAccounts(watch, TOTAL_BALANCE);
  }
  return isCrossChecked;
}

/** Checks that all members have the same data hash. `hashes` is keyed by member name. */
export function checkHashes(hashes: ReadonlyMap<string, number>): void {
  if (new Set(hashes.values()).size > 1) throw new CheckFailure("hash", `the members differ: ${JSON.stringify([...hashes])}`);
}

/** Returns the full history. All members must agree on it, as far back as each retains it. */
export function commonHistory(histories: ReadonlyMap<string, readonly DataChange[]>): readonly DataChange[] {
  const longest = [...histories.values()].reduce((best, candidate) => (candidate.length > best.length ? candidate : best), []);
  const serialized = longest.map((change) => JSON.stringify(change));
  for (const [name, changes] of histories) {
    const offset = longest.length - changes.length;
    const mismatch = changes.find((change, position) => JSON.stringify(change) !== serialized[offset + position]);
    if (mismatch !== undefined) throw new CheckFailure("history", `${name} has another history at revision ${mismatch.revision}`);
  }
  return longest;
}

/**
 * Checks mutual exclusion. A holder's fencing token is the revision at which it acquired the lock,
 * and only the current token may write to the lock's register. No client is granted the lock while
 * the holder of a lower token still relies on it.
 */
function checkFencingTokens(leases: readonly LeaseRecord[], changes: readonly DataChange[]): void {
  const records = new Map(leases.map((lease) => [lease.value, lease]));
  const tokens = new Map<string, number>();
  const locks = new Map<string, { token: number | undefined; reliedOnAt: number }>();
  for (const { revision, events } of changes) {
    for (const { kind, key, value } of events.filter((event) => event.key.startsWith(LOCK_PREFIX))) {
      const name = key.slice(0, key.lastIndexOf("/"));
      const lock = locks.get(name) ?? { token: undefined, reliedOnAt: 0 };
      locks.set(name, lock);
      if (key.endsWith("/register")) {
        const token = tokens.get(value.split(":", 1)[0]!) ?? 0;
        if (token !== lock.token)
          throw new CheckFailure("locks", `token ${token} writes at revision ${revision} without ${name}`);
      } else if (kind === "put") {
        // A holder that got no response has no record and never relied on the lock.
        const { attachedAt = Number.POSITIVE_INFINITY, heldAt = 0 } = records.get(value) ?? {};
        if (lock.token !== undefined || attachedAt < lock.reliedOnAt)
          throw new CheckFailure("locks", `token ${revision} holds ${name} together with a lower one`);
        tokens.set(value, revision);
        lock.token = revision;
        lock.reliedOnAt = Math.max(lock.reliedOnAt, heldAt);
      } else lock.token = undefined;
    }
  }
}

/** Checks that every change to a list appends one element and that no acknowledged element is lost. */
function checkLists(operations: readonly Operation[], changes: readonly DataChange[]): void {
  const lists = new Map<string, readonly string[]>();
  for (const { revision, events } of changes) {
    for (const { key, value } of events) {
      if (!key.startsWith(LIST_PREFIX)) continue;
      const before = lists.get(key) ?? [];
      const after = value.split(" ");
      const isAppended = after.length === before.length + 1 && before.every((element, i) => element === after[i]);
      if (!isAppended) throw new CheckFailure("lists", `revision ${revision} makes "${value}" of "${before.join(" ")}"`);
      lists.set(key, after);
    }
  }
  const elements = [...lists.values()].flat();
  const present = new Set(elements);
  if (present.size < elements.length) throw new CheckFailure("lists", "an element is there twice");
  for (const { body, outcome } of operations) {
    if (body.kind !== "compareAndSwap" || !body.key.startsWith(LIST_PREFIX) || outcome !== "ok" || body.swapped !== true)
      continue;
    const element = body.value.split(" ").at(-1) ?? "";
    if (!present.has(element)) throw new CheckFailure("lists", `${element} was acknowledged but is missing from ${body.key}`);
  }
}

/**
 * Checks that no lease expires early or while its holder can still rely on it, which ensures that a
 * lock never has two holders. A response at some revision proves that the members had applied that
 * revision by then.
 */
function checkLeases(
  operations: readonly Operation[],
  { leases, changes }: { readonly leases: readonly LeaseRecord[]; readonly changes: readonly DataChange[] },
): void {
  const last = changes.at(-1)?.revision ?? 1;
  const appliedAt = new Float64Array(last + 2).fill(Number.POSITIVE_INFINITY);
  for (const { outcome, revision, end } of operations)
    if (outcome === "ok" && revision !== undefined) appliedAt[revision] = Math.min(appliedAt[revision]!, end);
  for (let revision = last; revision > 0; revision--)
    appliedAt[revision] = Math.min(appliedAt[revision]!, appliedAt[revision + 1]!);
  const values = new Map<string, string>();
  const deletions = new Map<string, { readonly revision: number; readonly cause: string }>();
  for (const { revision, events } of changes) {
    for (const { kind, key, value, cause } of events) {
      if (kind === "put") values.set(key, value);
      else deletions.set(values.get(key) ?? "", { revision, cause: cause ?? "" });
    }
  }
  for (const lease of leases) {
    const deletion = deletions.get(lease.value);
    const fail = (violation: string): never => {
      throw new CheckFailure(
        "leases",
        `${violation}: ${JSON.stringify({ ...lease, ...deletion, appliedAt: appliedAt[deletion?.revision ?? 0] })}`,
      );
    };
    if (deletion === undefined) {
      fail("a lease has not ended although nobody renews it");
      continue;
    }
    const endedAt = appliedAt[deletion.revision]!;
    if (endedAt < lease.heldAt) fail("a lease had ended while its holder relied on it");
    if (deletion.cause === "revocation" && lease.revokedAt > endedAt) fail("a lease was revoked before any client requested it");
    if (deletion.cause === "expiry" && endedAt < lease.grantedAt + lease.ttlMs - ROUNDING_MS)
      fail("a lease has expired before its time");
  }
}
