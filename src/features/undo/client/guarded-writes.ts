/** What revert and import share: which keys they leave alone, and writes that never overwrite a concurrent change. */
import type { CallOptions, Key, Revision } from "../../../client/kv.ts";
import type { SourceKeyValue, UndoOptions } from "../api.ts";
import { describeValue } from "../../../client/validation.ts";
import { mapKey } from "../../../core/bytes.ts";
import { isFeatureKey, isRc4ScheduleRecord, MACHINES_DIRECTORY, RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { UNDO_TXN_BYTES_MAX, UNDO_TXN_KEYS_MAX } from "../limits.ts";

const MACHINE_MARKER = RESERVED_SEGMENT + MACHINES_DIRECTORY;

export interface GuardedWrite {
  readonly key: Key;
  /** Undefined deletes the key. */
  readonly value: Uint8Array | undefined;
  /** The key's modRevision when it was read, or 0 if it did not exist. */
  readonly modRevision: Revision;
}

/**
 * Returns why a key must not be rewritten, given its versions. Restoring a leased key would resurrect a lock
 * without a holder, and restoring the state of a schedule would repeat its runs.
 */
export function findSkipReason(
  key: Uint8Array,
  ...versions: readonly (Omit<SourceKeyValue, "key"> | undefined)[]
): "leased" | "reserved" | undefined {
  if (versions.some((version) => version?.lease !== undefined)) return "leased";
  const isSchedule = versions.some((version) => version !== undefined && isRc4ScheduleRecord(key, version.value));
  return isSchedule || isFeatureKey(mapKey(key)) ? "reserved" : undefined;
}

/** Returns the prefix of the state machine that a key belongs to, if any. Throws INVALID_ARGUMENT unless that may be skipped. */
export function findSkippedMachine(key: Uint8Array, ifMachine: UndoOptions["ifMachine"]): Uint8Array | undefined {
  const text = mapKey(key);
  const start = text.indexOf(MACHINE_MARKER);
  const end = start < 0 ? -1 : text.indexOf("/", start + MACHINE_MARKER.length);
  if (end < 0) return undefined;
  if (ifMachine === "skip") return key.slice(0, end + 1);
  const name = describeValue(Buffer.from(key.subarray(start + MACHINE_MARKER.length, end)).toString());
  const reason = `the keys include the state machine ${name}, which only a backup can copy or restore`;
  throw invalidArgument("ifMachine", `${reason}; choose other keys, or set this option to skip`);
}

/** Our own limits are reported under the argument that exceeds them. Only their texts identify those of etcd and gRPC. */
function isTooLarge(error: unknown): boolean {
  if (!EngineError.is(error, "INVALID_ARGUMENT")) return false;
  if (error.details.argument === "value" || error.details.argument === "txn") return true;
  return /etcdserver: (?:request is too large|too many operations)|grpc: received message larger/.test(error.message);
}

/**
 * Applies the writes in as few transactions as fit. Returns those whose key had changed.
 * A write that is too large even alone causes INVALID_ARGUMENT, but only after the others, so that it cannot block them on every
 * attempt.
 */
export async function writeGuarded(
  scope: Scope,
  writes: readonly GuardedWrite[],
  options: CallOptions,
): Promise<readonly GuardedWrite[]> {
  const conflicts: GuardedWrite[] = [];
  const oversized: GuardedWrite[] = [];
  const write = async (batch: readonly GuardedWrite[]): Promise<void> => {
    const compare = batch.map(({ key, modRevision }) => ({ key, modRevision }));
    const success = batch.map(({ key, value }) => (value === undefined ? { delete: key } : { put: key, value }));
    try {
      if ((await scope.client.txn({ compare, success }, options)).succeeded) return;
      if (batch.length === 1) return void conflicts.push(batch[0]!);
    } catch (error) {
      // The server's limits may be lower than ours, and etcd does not report its own.
      if (!isTooLarge(error)) throw error;
      if (batch.length === 1) return void oversized.push(batch[0]!);
    }
    await write(batch.slice(0, batch.length >> 1));
    await write(batch.slice(batch.length >> 1));
  };
  const maxKeys = Math.min(UNDO_TXN_KEYS_MAX, scope.host.maxTxnOps);
  let start = 0;
  let bytes = 0;
  for (const [at, { key, value }] of writes.entries()) {
    const writeBytes = 2 * key.length + (value?.length ?? 0);
    if (at > start && (at - start >= maxKeys || bytes + writeBytes > UNDO_TXN_BYTES_MAX)) {
      await write(writes.slice(start, at));
      [start, bytes] = [at, 0];
    }
    bytes += writeBytes;
  }
  if (start < writes.length) await write(writes.slice(start));
  if (oversized.length === 0) return conflicts;
  const { key, value } = oversized[0]!;
  const others = oversized.length > 1 ? `, nor were ${oversized.length - 1} more` : "";
  throw invalidArgument(
    "value",
    `key ${describeValue(typeof key === "string" ? key : Buffer.from(key).toString())} with ${value?.length ?? 0} bytes ` +
      `was not written${others}, because a guarded write of that size exceeds the server's request limit; ` +
      "write it with put, or raise the limit. Other keys may have been written",
  );
}
