/** How features name their keys, as far as the node must know in order to find them (node/listings). */
import { mapKey } from "./bytes.ts";

/** Features keep their state under this segment, which may follow a namespace or the name of a task. */
export const RESERVED_SEGMENT = "__d-engine/";

/**
 * A holder that keeps its lock for a while puts a second key, its own plus this suffix, under the same lease. This
 * stamp records when the lock was acquired, which history no longer shows once it is compacted.
 */
export const STAMP_SUFFIX = ".held";

/** Returns whether the last segment of a key is the ID of this lease, as some lock client formats it. */
export function isNamedAfterLease(suffix: string, lease: string | undefined): boolean {
  if (lease === undefined) return false;
  if (suffix.padStart(16, "0") === lease.padStart(16, "0")) return true;
  if (!/^-?[\da-f]{1,19}$/.test(suffix)) return false;
  // Go formats negative IDs with a sign, and elections in the etcd3 npm package use decimal.
  const id = BigInt.asIntN(64, BigInt(`0x${lease}`));
  return suffix === id.toString(16) || suffix === id.toString(10);
}

/** Returns whether a key is a candidate for any lock, or the stamp of one. */
export function isLockKey(kv: { readonly keyBytes: Uint8Array; readonly lease: string | undefined }): boolean {
  if (kv.lease === undefined) return false;
  const suffix = mapKey(kv.keyBytes).split("/").at(-1)!;
  return isNamedAfterLease(suffix.endsWith(STAMP_SUFFIX) ? suffix.slice(0, -STAMP_SUFFIX.length) : suffix, kv.lease);
}
