/**
 * The key layout of locks and elections, compatible with etcd's `concurrency` package: a candidate
 * puts NAME/LEASE attached to that lease, and the lowest create revision holds the lock. Unlike in
 * etcd, all other keys under NAME/ are ignored, so the locks "a" and "a/b" do not block each other.
 */
import type { KeyMeta, KeyValue, LeaseId, ReadOptions, Revision } from "../../../client/kv.ts";
import type { WatchEvent } from "../../../client/watch.ts";
import { isNamedAfterLease } from "../../../core/feature-keys.ts";
import { LOCK_QUEUE_PAGE_KEYS } from "../limits.ts";
import type { Primitives } from "../../../client/primitives.ts";

/** Returns the key for a positive lease ID, without leading zeros, as Go formats it. */
export function formatCandidateKey(name: string, lease: LeaseId): string {
  return `${name}/${lease.startsWith("0") ? lease.replace(/^0+/, "") : lease}`;
}

/** Returns the part of a key after NAME/, as a byte string. */
export function candidateSuffix(name: string, { keyBytes }: Pick<KeyMeta, "keyBytes">): string {
  return Buffer.from(keyBytes).toString("latin1", Buffer.byteLength(name) + 1);
}

/** Returns whether a key under NAME/ is named after its own lease. */
export function isCandidate(name: string, kv: KeyMeta): boolean {
  return isNamedAfterLease(candidateSuffix(name, kv), kv.lease);
}

/** Returns the suffix of the event's key, unless the key is still a candidate after the event. */
export function departedSuffix(name: string, event: WatchEvent): string | undefined {
  if (event.kind === "delete") return candidateSuffix(name, event);
  return isCandidate(name, event.kv) ? undefined : candidateSuffix(name, event.kv);
}

/** Returns the oldest candidate and the revision of the read. */
export async function readHolder(
  client: Primitives,
  name: string,
  options: ReadOptions = {},
): Promise<{ readonly holder: KeyValue | undefined; readonly revision: Revision }> {
  const range = { prefix: `${name}/` };
  const page = await client.range(range, { ...options, sortBy: "createRevision", limit: LOCK_QUEUE_PAGE_KEYS });
  let holder = page.kvs.find((kv) => isCandidate(name, kv));
  if (holder !== undefined || !page.more) return { holder, revision: page.revision };
  // The page is full of other keys. Many may share a create revision, so they can only be paginated
  // by key.
  const scan = client.scan(range, options);
  const { revision } = await scan.ready();
  for await (const kv of scan)
    if (kv.createRevision < (holder?.createRevision ?? Number.POSITIVE_INFINITY) && isCandidate(name, kv)) holder = kv;
  return { holder, revision };
}
