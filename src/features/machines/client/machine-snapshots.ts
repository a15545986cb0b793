/**
 * Stores a machine's snapshots as keys, and reads a snapshot with the log after it. A snapshot is written in chunks, and
 * takes effect in one transaction, which replaces the manifest and deletes all other chunks.
 */
import type { CallOptions, KeyValue, Revision } from "../../../client/kv.ts";
import type { Comparison, Op } from "../../../client/transaction.ts";
import { createHash } from "../../../host/node-builtins.ts";
import {
  corruptMachineError,
  machineNotFoundError,
  packValue,
  parseManifest,
  sortableNumber,
  unpackValue,
  type SnapshotManifest,
} from "./machine-format.ts";
import type { MachineLog } from "./machine-log.ts";
import type { ReplicaSnapshot } from "./machine-replica.ts";

/** Small enough not to delay other writes. */
const CHUNK_BYTES_MAX = 256 << 10;

export interface SnapshotWrite extends CallOptions {
  readonly encodeMs: number;
  readonly maxRequestBytes: number;
  /** The snapshot to replace. Undefined creates the machine. */
  readonly current: { readonly id: string; readonly modRevision: Revision } | undefined;
  /** Runs in the transaction with which the snapshot takes effect. */
  readonly also: readonly Op[];
}

/** Resolves with false if another process has replaced the current snapshot, or is doing so. */
export async function writeMachineSnapshot(log: MachineLog, snapshot: ReplicaSnapshot, write: SnapshotWrite): Promise<boolean> {
  const { client, keys, session } = log;
  const { current, signal, timeoutMs } = write;
  const id = `${sortableNumber(snapshot.position.revision)}-${session}`;
  const prefix = `${keys.snapshots}${id}/`;
  const deleteAllBut = (kept: string): Op[] => [
    { delete: { start: keys.snapshots, end: `${keys.snapshots}${kept}/` } },
    { delete: { start: `${keys.snapshots}${kept}0`, end: `${keys.snapshots}~` } },
  ];
  const isCurrent: Comparison = { key: keys.manifest, modRevision: current?.modRevision ?? 0 };
  const compare = [isCurrent];
  const run = async (success: readonly Op[]): Promise<boolean> =>
    (await client.txn({ compare, success }, { signal, timeoutMs })).succeeded;
  const chunkBytes = Math.min(CHUNK_BYTES_MAX, keys.maxValueBytes(write.maxRequestBytes));
  const chunks = split([snapshot.state, snapshot.idempotencyKeys], chunkBytes);
  const hash = createHash("sha256");
  let isComplete = false;
  try {
    // The chunks of a process that has crashed may be using the space that these need.
    if (chunks.length > 1 && current !== undefined && !(await run(deleteAllBut(current.id)))) return false;
    for (const [at, chunk] of chunks.entries()) {
      hash.update(chunk);
      const ops: Op[] = [{ put: prefix + sortableNumber(at), value: packValue(chunk) }];
      if (at === chunks.length - 1) {
        const details = {
          id,
          stateBytes: snapshot.state.length,
          sha256: hash.digest("hex"),
          encodeMs: Math.round(write.encodeMs),
        };
        const manifest: SnapshotManifest = { ...snapshot.position, ...details };
        ops.push({ put: keys.manifest, value: JSON.stringify(manifest) }, ...deleteAllBut(id), ...write.also);
      }
      if (!(await run(ops))) return false;
      // Another writer deletes all of these chunks or none.
      if (at === 0) compare.push({ key: prefix + sortableNumber(0), exists: true });
    }
    isComplete = true;
    return true;
  } finally {
    // The comparison fails if the snapshot has taken effect after all. The next writer removes what this leaves.
    if (!isComplete && chunks.length > 1) client.txn({ compare: [isCurrent], success: [{ delete: { prefix } }] }).catch(() => {});
  }
}

/** Returns at least one chunk. */
function split(parts: readonly Uint8Array[], chunkBytes: number): Uint8Array[] {
  if (parts.reduce((bytes, part) => bytes + part.length, 0) <= chunkBytes) return [Buffer.concat(parts)];
  return parts.flatMap((part) =>
    Array.from({ length: Math.ceil(part.length / chunkBytes) }, (_, at) => part.subarray(at * chunkBytes, (at + 1) * chunkBytes)),
  );
}

export interface StoredMachine {
  /** The revision at which all of this was read. */
  readonly revision: Revision;
  readonly snapshot: ReplicaSnapshot;
  /** The entries after the snapshot, in order. */
  readonly tail: readonly KeyValue[];
  /** The number of entries that have ever been appended. */
  readonly entries: number;
}

/** Reads all that was acknowledged before the call. Rejects with NOT_FOUND, CORRUPT, or the errors of a scan. */
export async function readStoredMachine(log: MachineLog, signal: AbortSignal): Promise<StoredMachine> {
  const { client, keys } = log;
  // A transaction is linearizable regardless of the client's default.
  const { succeeded, revision: minRevision } = await client.txn({ compare: [log.exists] }, { signal });
  if (!succeeded) throw machineNotFoundError(keys.name);
  const scan = client.scan({ prefix: keys.prefix }, { minRevision, signal });
  const { revision } = await scan.ready({ signal });
  let manifest: SnapshotManifest | undefined;
  let head: KeyValue | undefined;
  const tail: KeyValue[] = [];
  const chunks: Uint8Array[] = [];
  const hash = createHash("sha256");
  // The manifest sorts before the log and the chunks.
  for await (const kv of scan) {
    if (kv.key === keys.manifest) manifest = parseManifest(kv.value);
    else if (kv.key === keys.head) head = kv;
    else if (kv.key.startsWith(keys.log) && kv.modRevision > (manifest?.revision ?? 0)) tail.push(kv);
    else if (kv.key.startsWith(`${keys.snapshots}${manifest?.id}/`)) {
      chunks.push(unpackValue(kv.value) ?? kv.value);
      hash.update(chunks.at(-1)!);
    }
  }
  if (head?.createRevision !== log.createdAt) throw machineNotFoundError(keys.name);
  if (manifest === undefined) throw corruptMachineError(keys, "a manifest", "none");
  const sha256 = hash.digest("hex");
  if (sha256 !== manifest.sha256) throw corruptMachineError(keys, `a snapshot with the hash ${manifest.sha256}`, sha256);
  const bytes = Buffer.concat(chunks);
  const { version, entries, logBytes, atMs, writesHash, stateBytes } = manifest;
  const position = { revision: Math.max(manifest.revision, log.createdAt), version, entries, logBytes, atMs, writesHash };
  return {
    revision,
    snapshot: { position, state: bytes.subarray(0, stateBytes), idempotencyKeys: bytes.subarray(stateBytes) },
    tail: tail.toSorted((a, b) => a.modRevision - b.modRevision),
    entries: head.version - 1,
  };
}
