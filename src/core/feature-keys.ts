/** How features name their keys, as far as the node must know in order to find them (node/listings). */
import { parseAsciiJson, parsedFields } from "./ascii-json.ts";
import { mapKey } from "./bytes.ts";

/** Features keep their state under this segment, which may follow a namespace. */
export const RESERVED_SEGMENT = "__d-engine/";

/**
 * Follows the name of a lock or task in all of its keys but the candidates. etcd's clients take every key under `NAME/` for
 * a candidate, so these lie beside that prefix. A permission or a limit for `NAME/` also covers them (auth/key-range-set.ts).
 * It differs from RESERVED_SEGMENT, or a permission for `a/` would reach the queues and sessions of a namespace `a.`.
 */
export const LOCK_STATE_SEGMENT = ".__d-engine-lock/";

/** Follows the name of a task in the key of its run log. */
export const RUN_LOG_SUFFIX: string = `${LOCK_STATE_SEGMENT}runs`;

/** The same in data of 1.0.0-rc.4, which kept a task's state under `NAME/`. */
export const RC4_RUN_LOG_SUFFIX: string = `/${RESERVED_SEGMENT}runs`;

/** In data of 1.0.0-rc.4, follows the key of a candidate in that of its stamp. */
export const RC4_STAMP_SUFFIX = ".held";

/** Follows the reserved segment in the keys of state machines. */
export const MACHINES_DIRECTORY = "machines/";

/** Follows the prefix of a state machine in the key that identifies it. */
export const MACHINE_HEAD_NAME = "head";

/** Follows the name of a state machine in the key of its manifest. */
export const MACHINE_MANIFEST_SUFFIX = "/control/machine-manifest";

/** Ends the channel on which a machine's process receives requests to read its state. */
export const MACHINE_READ_CHANNEL_SUFFIX = "machine-read";

/** Longer keys with one of these suffixes are not indexed (suffix-index.ts), so that each index stays below 32 MiB. */
export const INDEXED_KEY_BYTES_MAX = 512;

/**
 * Returns the key of a candidate's stamp, which a holder that keeps its lock for a while puts under the same lease. The
 * stamp records when the lock was acquired, which history no longer shows once it is compacted.
 */
export function stampKeyOf(candidateKey: string): string {
  const slashAt = candidateKey.lastIndexOf("/");
  return `${candidateKey.slice(0, slashAt)}${LOCK_STATE_SEGMENT}held-${candidateKey.slice(slashAt + 1)}`;
}

/** Returns whether a key is the state of a feature, and not the application's data. */
export function isFeatureKey(key: string): boolean {
  return key.includes(RESERVED_SEGMENT) || key.includes(LOCK_STATE_SEGMENT);
}

export function isMachinePrefix(prefix: Uint8Array): boolean {
  return mapKey(prefix).includes(RESERVED_SEGMENT + MACHINES_DIRECTORY);
}

/** Returns whether a message on this channel only asks for a part of a machine's state, which its readers may do. */
export function isMachineReadChannel(key: Uint8Array): boolean {
  return mapKey(key).endsWith(MACHINE_READ_CHANNEL_SUFFIX) && isMachinePrefix(key);
}

/** Returns whether this is a schedule's record of 1.0.0-rc.4. That key is not reserved, so it may be the application's own. */
export function isRc4ScheduleRecord(key: Uint8Array, value: Uint8Array): boolean {
  if (!mapKey(key).endsWith("/last-run")) return false;
  const { claimed, confirmed, token } = parsedFields(parseAsciiJson(value));
  return [claimed, confirmed, token].every(Number.isSafeInteger);
}

/** Returns whether the last segment of a key is the ID of this lease, as some lock client formats it. */
export function isNamedAfterLease(suffix: string, lease: string | undefined): boolean {
  if (lease === undefined) return false;
  if (suffix.padStart(16, "0") === lease.padStart(16, "0")) return true;
  if (!/^-?[\da-f]{1,19}$/.test(suffix)) return false;
  // Go formats negative IDs with a sign, and elections in the etcd3 npm package use decimal.
  const id = BigInt.asIntN(64, BigInt(`0x${lease}`));
  return suffix === id.toString(16) || suffix === id.toString(10);
}

/** Returns whether a key is a candidate for any lock, or other state of one. */
export function isLockKey(kv: { readonly keyBytes: Uint8Array; readonly lease: string | undefined }): boolean {
  const key = mapKey(kv.keyBytes);
  return key.includes(LOCK_STATE_SEGMENT) || isNamedAfterLease(key.slice(key.lastIndexOf("/") + 1), kv.lease);
}
