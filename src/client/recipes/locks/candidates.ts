/**
 * The keys of a lock or an election. They are those of etcd's package `concurrency`: a candidate
 * puts NAME/LEASE with that lease, and the one with the lowest create revision holds. Unlike there,
 * every other key below NAME/ is passed over. So the locks "a" and "a/b" do not wait for each other.
 */
import type { Primitives } from "../../client.ts";
import type { KeyMeta, KeyValue, LeaseId, ReadOptions, Revision } from "../../kv.ts";
import type { WatchEvent } from "../../watch.ts";

/** One look at a name reads this many keys. It also bounds how many waiters a release wakes. */
export const LOOK_KEYS_MAX = 16;

/** Returns the key for a positive lease id. Go prints the id without leading zeros. */
export function keyOfCandidate(name: string, lease: LeaseId): string {
  return `${name}/${lease.replace(/^0+/, "")}`;
}

/** Returns what follows NAME/ in a key below it, with one character for each byte. */
export function suffixOf(name: string, { keyBytes }: Pick<KeyMeta, "keyBytes">): string {
  return Buffer.from(keyBytes).toString("latin1", Buffer.byteLength(name) + 1);
}

/** Tells whether a key below NAME/ is named after its own lease. */
export function isCandidate(name: string, kv: KeyMeta): boolean {
  return isNamedAfterLease(suffixOf(name, kv), kv);
}

/** Tells whether a key is a candidate of any name. */
export function isLockKey(kv: { readonly keyBytes: Uint8Array; readonly lease: LeaseId | undefined }): boolean {
  return kv.lease !== undefined && isNamedAfterLease(Buffer.from(kv.keyBytes).toString("latin1").split("/").at(-1)!, kv);
}

function isNamedAfterLease(suffix: string, kv: Pick<KeyMeta, "lease">): boolean {
  if (kv.lease === undefined) return false;
  if (suffix.padStart(16, "0") === kv.lease.padStart(16, "0")) return true;
  // Go prints a negative id with its sign. The elections of npm's etcd3 print decimal digits.
  const id = BigInt.asIntN(64, BigInt(`0x${kv.lease}`));
  return suffix === id.toString(16) || suffix === id.toString(10);
}

/** Returns the suffix of the event's key, unless the key is a candidate after the event. */
export function departedBy(name: string, event: WatchEvent): string | undefined {
  if (event.kind === "delete") return suffixOf(name, event);
  return isCandidate(name, event.kv) ? undefined : suffixOf(name, event.kv);
}

/** Reads the oldest candidate, and tells the revision of the answer. */
export async function readHolder(
  client: Primitives,
  name: string,
  options: ReadOptions = {},
): Promise<{ readonly holder: KeyValue | undefined; readonly revision: Revision }> {
  const range = { prefix: `${name}/` };
  const page = await client.range(range, { ...options, sortBy: "createRevision", limit: LOOK_KEYS_MAX });
  let holder = page.kvs.find((kv) => isCandidate(name, kv));
  if (holder !== undefined || !page.more) return { holder, revision: page.revision };
  // Other keys fill the page. Many may share one create revision, so only their names can page them.
  const scan = client.scan(range, options);
  const { revision } = await scan.ready();
  for await (const kv of scan)
    if (kv.createRevision < (holder?.createRevision ?? Number.POSITIVE_INFINITY) && isCandidate(name, kv)) holder = kv;
  return { holder, revision };
}
