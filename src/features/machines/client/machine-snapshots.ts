/**
 * Stores a machine's snapshots as keys, and reads a snapshot with the log after it. A snapshot is a stream of bytes in numbered
 * chunks. A *base* starts a new stream, and a *delta* appends to the current one. Either takes effect in one transaction, which
 * replaces the manifest and deletes all other chunks.
 */
import type { CallOptions, KeyValue, Revision } from "../../../client/kv.ts";
import type { Comparison, Op } from "../../../client/transaction.ts";
import { EngineError } from "../../../errors.ts";
import { createHash } from "../../../host/node-builtins.ts";
import {
  checkFormat,
  corruptMachineError,
  encodeManifest,
  machineNotFoundError,
  packValue,
  parseManifest,
  sortableNumber,
  unpackValue,
  type ReplicaPosition,
  type SnapshotManifest,
} from "../format.ts";
import { entryOfKey, type MachineLog, type StoredEntry } from "./machine-log.ts";

/** Encoding and compressing one takes a few milliseconds, and storing it does not delay other writes. */
const CHUNK_BYTES_MAX = 128 << 10;
/** About what a chunk's key takes in the store, so that many tiny deltas lead to a new base too. */
const CHUNK_OVERHEAD_BYTES = 256;

type Pieces = Iterable<string | Uint8Array>;

export interface SnapshotContents extends Pick<SnapshotManifest, "calls" | "nextId" | "hasCodec"> {
  readonly position: Readonly<ReplicaPosition>;
  readonly isDelta: boolean;
  /** Reading them may encode the state, and throw. */
  readonly state: Pieces;
  /** The idempotency keys, the timers and the effects. */
  readonly tables: readonly Pieces[];
}

export interface SnapshotWrite extends CallOptions {
  /** The time that has already been spent on encoding. */
  readonly encodeMs: number;
  readonly maxRequestBytes: number;
  /** The snapshot to replace. Undefined creates the machine. */
  readonly current: (SnapshotManifest & { readonly modRevision: Revision }) | undefined;
  /** The revision at which the writer took the lock. Each chunk renews it, and the last one releases it. */
  readonly lockRevision?: Revision;
  readonly shouldStop?: () => boolean;
}

/** Resolves with false if another process has taken the lock or replaced the current snapshot, or after `shouldStop`. */
export async function writeMachineSnapshot(log: MachineLog, contents: SnapshotContents, write: SnapshotWrite): Promise<boolean> {
  const { client, keys, session } = log;
  const { position, calls, nextId, hasCodec } = contents;
  const { current, signal, timeoutMs } = write;
  const base = contents.isDelta ? current : undefined;
  const id = base?.id ?? `${sortableNumber(position.revision)}-${session}`;
  const prefix = `${keys.snapshots}${id}/`;
  const deleteAllBut = (kept: string, chunks?: number): Op[] => [
    { delete: { start: keys.snapshots, end: `${keys.snapshots}${kept}/` } },
    {
      delete: {
        start: keys.snapshots + kept + (chunks === undefined ? "0" : `/${sortableNumber(chunks)}`),
        end: `${keys.snapshots}~`,
      },
    },
  ];
  const isCurrent: Comparison = { key: keys.manifest, modRevision: current?.modRevision ?? 0 };
  const firstChunk = base?.chunks ?? 0;
  let { lockRevision, encodeMs } = write;
  let [chunks, stateBytes, totalBytes] = [firstChunk, base?.stateBytes ?? 0, base?.totalBytes ?? 0];
  const run = async (success: Op[], isLast = false): Promise<boolean> => {
    // A writer of 1.0.0-rc.5 deletes these chunks without the lock, but all of them or none.
    const compare: Comparison[] = chunks > 0 ? [isCurrent, { key: prefix + sortableNumber(0), exists: true }] : [isCurrent];
    if (lockRevision !== undefined) {
      compare.push({ key: keys.lock, modRevision: lockRevision });
      success.push(isLast ? { delete: keys.lock } : { put: keys.lock, value: session });
    }
    const { succeeded, revision } = await client.txn({ compare, success }, { signal, timeoutMs });
    if (lockRevision !== undefined) lockRevision = revision;
    return succeeded;
  };
  function* pieces(): Generator<Uint8Array, void> {
    for (const part of [contents.state, ...contents.tables]) {
      for (const piece of part) {
        const bytes = typeof piece === "string" ? Buffer.from(piece) : piece;
        if (part === contents.state) stateBytes += bytes.length;
        yield bytes;
      }
    }
  }
  const hash = new SnapshotHash(position.format, base?.sha256);
  const source = toChunks(pieces(), Math.min(CHUNK_BYTES_MAX, keys.maxValueBytes(write.maxRequestBytes)));
  let isComplete = false;
  try {
    while (write.shouldStop?.() !== true) {
      const startedAt = log.elapsedNow();
      const { chunk, isLast } = source.next().value!;
      encodeMs += log.elapsedNow() - startedAt;
      const value = packValue(chunk);
      hash.add(value, () => chunk);
      totalBytes += chunk.length + CHUNK_OVERHEAD_BYTES;
      // The chunks of a process that has crashed may be using the space that these need.
      const needsSpace = !isLast && chunks === firstChunk && current !== undefined;
      if (needsSpace && !(await run(deleteAllBut(current.id, current.format === 1 ? undefined : current.chunks)))) return false;
      const ops: Op[] = [{ put: prefix + sortableNumber(chunks), value }];
      if (isLast) {
        const sizes = { chunks: chunks + 1, stateBytes, totalBytes, baseBytes: base?.baseBytes ?? totalBytes };
        const details = { id, calls, nextId, hasCodec, sha256: hash.digest(), encodeMs: Math.round(encodeMs) };
        ops.push(
          { put: keys.manifest, value: encodeManifest({ ...position, ...sizes, ...details }) },
          ...deleteAllBut(id, chunks + 1),
        );
        if (current === undefined) ops.push({ put: keys.head, value: "" });
      }
      if (!(await run(ops, isLast))) return false;
      chunks++;
      if (isLast) return (isComplete = true);
    }
    return false;
  } finally {
    // The comparison fails if the snapshot has taken effect after all. The next writer removes what this leaves.
    if (!isComplete && base === undefined && chunks > 0)
      client.txn({ compare: [isCurrent], success: [{ delete: { prefix } }] }).catch(() => {});
  }
}

/** Yields at least one chunk. */
function* toChunks(pieces: Iterable<Uint8Array>, maxBytes: number): Generator<{ chunk: Uint8Array; isLast: boolean }, undefined> {
  let parts: Uint8Array[] = [];
  let bytes = 0;
  for (let piece of pieces) {
    while (bytes + piece.length > maxBytes) {
      yield { chunk: Buffer.concat([...parts, piece.subarray(0, maxBytes - bytes)]), isLast: false };
      [piece, parts, bytes] = [piece.subarray(maxBytes - bytes), [], 0];
    }
    parts.push(piece);
    bytes += piece.length;
  }
  yield { chunk: Buffer.concat(parts), isLast: true };
}

/** Format 1 hashes the whole stream. Format 2 chains the stored chunks, so that a delta can continue from the manifest. */
class SnapshotHash {
  readonly #stream: ReturnType<typeof createHash> | undefined;
  #chain: string;

  constructor(format: number, chain = "") {
    this.#stream = format === 1 ? createHash("sha256") : undefined;
    this.#chain = chain;
  }

  add(packed: Uint8Array, unpack: () => Uint8Array): void {
    if (this.#stream === undefined) this.#chain = createHash("sha256").update(this.#chain).update(packed).digest("hex");
    else this.#stream.update(unpack());
  }

  digest(): string {
    return this.#stream?.digest("hex") ?? this.#chain;
  }
}

export interface StoredMachine {
  /** The revision at which all of this was read. */
  readonly revision: Revision;
  readonly manifest: SnapshotManifest;
  /** Still packed, which takes a fraction of the memory. */
  readonly chunks: Uint8Array[];
  /** The entries after the snapshot, in order. */
  readonly tail: readonly StoredEntry[];
  /** In format 1, the number of entries that have ever been appended. */
  readonly entries: number;
}

/** Reads all that was acknowledged before the call. Rejects with NOT_FOUND, CORRUPT, INCOMPATIBLE, or the errors of a scan. */
export async function readStoredMachine(log: MachineLog, signal: AbortSignal): Promise<StoredMachine> {
  const { client, keys } = log;
  const minRevision = await log.confirmExistence({ signal });
  const scan = client.scan({ prefix: keys.prefix }, { minRevision, signal });
  const { revision } = await scan.ready({ signal });
  let manifest: SnapshotManifest | undefined;
  let head: KeyValue | undefined;
  let hash: SnapshotHash | undefined;
  const keyEntries: StoredEntry[] = [];
  const chunks: Uint8Array[] = [];
  // The manifest sorts before the log and the chunks.
  for await (const kv of scan) {
    if (kv.key === keys.manifest) {
      manifest = parseManifest(kv.value);
      hash = manifest && new SnapshotHash(checkFormat(keys.name, manifest.format));
    } else if (kv.key === keys.head) head = kv;
    else if (kv.key.startsWith(keys.log) && kv.modRevision > (manifest?.revision ?? 0)) keyEntries.push(entryOfKey(kv));
    // A delta that has not taken effect leaves further chunks.
    else if (kv.key.startsWith(`${keys.snapshots}${manifest?.id}/`) && chunks.length < manifest!.chunks) {
      chunks.push(kv.value);
      hash!.add(kv.value, () => unpackValue(kv.value) ?? kv.value);
    }
  }
  if (head?.createRevision !== log.createdAt) throw machineNotFoundError(keys.name);
  if (manifest === undefined) throw corruptMachineError(keys, "a manifest", "none");
  const sha256 = hash!.digest();
  if (sha256 !== manifest.sha256) throw corruptMachineError(keys, `a snapshot with the hash ${manifest.sha256}`, sha256);
  const tail =
    manifest.format === 1
      ? keyEntries.toSorted((a, b) => a.revision - b.revision)
      : await readTail(log, manifest, revision, signal);
  return { revision, manifest, chunks, tail, entries: head.version - 1 };
}

/** The entries have no past versions, so a later snapshot may have let them expire since the manifest was read at `readAt`. */
async function readTail(
  log: MachineLog,
  { revision }: SnapshotManifest,
  readAt: Revision,
  signal: AbortSignal,
): Promise<StoredEntry[]> {
  try {
    return await log.readTail(revision || log.createdAt, signal);
  } catch (error) {
    if (!EngineError.is(error, "COMPACTED")) throw error;
    const compare = [log.exists, { key: log.keys.manifest, modRevision: { lessThan: readAt + 1 } }];
    const { succeeded: isCurrent } = await log.client.txn({ compare }, { signal });
    throw isCurrent ? corruptMachineError(log.keys, `the log after revision ${revision}`, "none") : error;
  }
}
