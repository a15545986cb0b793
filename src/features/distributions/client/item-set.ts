/** Reads and changes a distribution's items. See the Distribution interface. */
import { overLimitError } from "../../../errors.ts";
import { CALL_OPTIONS, checkOptions, checkList, checkName, checkSegment } from "../../../client/validation.ts";
import type { Distribution, DistributionStatus, ItemOwner } from "../api.ts";
import type { CallOptions, LeaseId } from "../../../client/kv.ts";
import type { Op } from "../../../client/transaction.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { forEachInSlices } from "../../../host/async/slices.ts";
import { DistributionKeys, itemOf, keyOf } from "./distribution-keys.ts";
import { DistributionState } from "./distribution-state.ts";

/** Maximum number of items. Each replica keeps a copy of their keys. */
const DISTRIBUTION_ITEMS_MAX = 10_000;
/** Number of items per transaction, which keeps it within etcd's default of 128 operations. */
const DISTRIBUTION_BATCH_ITEMS_MAX = 60;

export class ItemSet implements Distribution {
  readonly name: string;
  readonly prefix: string;
  readonly #scope: Scope;
  readonly #keys: DistributionKeys;

  constructor(scope: Scope, name: string) {
    checkSegment(name);
    this.#scope = scope;
    this.#keys = new DistributionKeys(name);
    this.name = name;
    this.prefix = this.#keys.prefix;
  }

  async add(items: string | readonly string[], options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS, "options");
    const added = toItems(typeof items === "string" ? [items] : items);
    const prefix = this.#keys.items;
    // Concurrent calls can exceed the limit, which is harmless.
    if ((await this.#scope.client.count({ prefix }, options)) + added.length > DISTRIBUTION_ITEMS_MAX)
      checkItemCount(this.name, new Set([...added, ...(await readItems(this.#scope, prefix, options))]).size);
    await writeItems(this.#scope, added, (item) => [{ put: prefix + item, value: "" }], options);
  }

  async remove(items: string | readonly string[], options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS, "options");
    const removed = toItems(typeof items === "string" ? [items] : items);
    await writeItems(this.#scope, removed, (item) => [{ delete: this.#keys.items + item }], options);
  }

  async getOwner(item: string, options: CallOptions = {}): Promise<ItemOwner | undefined> {
    checkOptions(options, CALL_OPTIONS, "options");
    checkName(item, "item");
    const kv = await this.#scope.client.get(this.#keys.owners + item, options);
    return kv?.lease === undefined ? undefined : { owner: kv.text(), token: kv.createRevision };
  }

  async getStatus(options: CallOptions = {}): Promise<DistributionStatus> {
    checkOptions(options, CALL_OPTIONS, "options");
    const state = new DistributionState(this.#keys);
    for await (const kv of this.#scope.client.scan({ prefix: this.prefix }, options)) state.add(kv);
    const owned = new Map<LeaseId | undefined, string[]>(state.replicas.map(({ lease }) => [lease, []]));
    for (const item of state.items) owned.get(state.owners.get(item)?.lease)?.push(item);
    return {
      replicas: state.replicas.map((kv, at) => ({
        owner: kv.text(),
        isStandby: at >= state.shares,
        items: owned.get(kv.lease)!,
      })),
      vacancies: Math.max(0, state.shares - state.replicas.length),
      unowned: [...state.items].filter((item) => !owned.has(state.owners.get(item)?.lease)),
    };
  }
}

/**
 * Applies the difference between `list` and the previous list. A restart with the same list thus
 * changes nothing, and does not undo add() or remove().
 */
export async function applyList(scope: Scope, name: string, list: readonly string[], options: CallOptions): Promise<void> {
  const { items, listed } = new DistributionKeys(name);
  const previous = await readItems(scope, listed, options);
  const current = new Set(list);
  const dropped = [...previous].filter((item) => !current.has(item));
  const added = list.filter((item) => !previous.has(item));
  if (added.length > 0) {
    const resulting = await readItems(scope, items, options);
    for (const item of dropped) resulting.delete(item);
    checkItemCount(name, new Set([...added, ...resulting]).size);
  }
  // Removals and additions share their transactions. A temporary dip in the number of items would lower the quotas, and
  // move items that could have stayed.
  const changed = [...dropped.flatMap((item, at) => [item, ...added.slice(at, at + 1)]), ...added.slice(dropped.length)];
  const toOps = (item: string): Op[] =>
    [items + item, listed + item].map((key) => (current.has(item) ? { put: key, value: "" } : { delete: key }));
  await writeItems(scope, changed, toOps, options);
}

/** Returns a copy without duplicates. Throws INVALID_ARGUMENT. */
export function toItems(items: readonly string[]): string[] {
  checkList(items, "items", DISTRIBUTION_ITEMS_MAX);
  for (const item of items) checkName(item, "items");
  return [...new Set<string>(items)];
}

/**
 * Sends the items in batches that fit in a transaction with two operations or comparisons per item, without waiting for one
 * before the next.
 */
export async function sendInBatches<T>(
  { host }: Scope,
  items: readonly T[],
  send: (batch: T[]) => Promise<unknown>,
): Promise<void> {
  const size = Math.max(1, Math.min(DISTRIBUTION_BATCH_ITEMS_MAX, Math.floor(host.maxTxnOps / 2)));
  const batches = Array.from({ length: Math.ceil(items.length / size) }, (_, at) => items.slice(at * size, (at + 1) * size));
  const sent: Promise<unknown>[] = [];
  await forEachInSlices(host.clock, batches, (batch) => {
    const sending = send(batch);
    sending.catch(() => {}); // It may reject before the last batch is sent, and is awaited below.
    sent.push(sending);
  });
  await Promise.all(sent);
}

async function writeItems(
  scope: Scope,
  items: readonly string[],
  toOps: (item: string) => Op[],
  call: CallOptions,
): Promise<void> {
  await sendInBatches(scope, items, (batch) => scope.client.txn({ success: batch.flatMap(toOps) }, call));
}

async function readItems({ client }: Scope, prefix: string, options: CallOptions): Promise<Set<string>> {
  // A transaction is linearizable regardless of the client's default.
  const { results } = await client.txn({ success: [{ range: { prefix }, keysOnly: true }] }, options);
  return new Set(results[0]!.kvs.flatMap((kv) => itemOf(keyOf(kv), prefix) ?? []));
}

function checkItemCount(name: string, count: number): void {
  if (count <= DISTRIBUTION_ITEMS_MAX) return;
  const message = `distribution ${name} would have ${count} items (limit ${DISTRIBUTION_ITEMS_MAX}); group them into partitions`;
  throw overLimitError(message, "distributionItems", DISTRIBUTION_ITEMS_MAX, 0);
}
