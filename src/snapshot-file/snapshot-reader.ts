/**
 * Loads an untrusted snapshot in etcd's format. A first pass validates the trees and computes the digest
 * that decides whether the extra bucket is trusted. The second pass builds the state.
 */
import { isCount } from "../core/count.ts";
import { isFeatureLevel } from "../core/raft/configuration-codec.ts";
import type { SnapshotDescription } from "../protocol/messages.ts";
import { ByteWriter, mapKey, wordsToHex } from "../core/bytes.ts";
import { FEATURE_LEVEL } from "../core/feature-levels.ts";
import { asciiJson, parsedFields } from "../core/ascii-json.ts";
import type { KvMachine } from "../core/kv/machine/machine.ts";
import { writeAuthRecord } from "../core/kv/snapshots/auth-records.ts";
import { SNAPSHOT_MAGIC, SNAPSHOT_VERSION, TAG_LEASE } from "../core/kv/snapshots/format.ts";
import { SnapshotFault, SnapshotRestorer } from "../core/kv/snapshots/snapshot-restorer.ts";
import { LEASE_GRANTED } from "../core/kv/state/lease-table.ts";
import { CAUSES } from "../core/kv/table/event-queue.ts";
import { decodeKv, packedKvBytes, type UnpackedKv } from "../core/kv/table/packed-kv.ts";
import { createSeededTable, type PackedTable } from "../core/kv/table/packed-table.ts";
import { PLACEHOLDER_LEASE, PLACEHOLDER_VALUE } from "../core/kv/table/placeholder.ts";
import { headerOf } from "../core/kv/unversioned/record-format.ts";
import { AUTH_STORE_BYTES_MAX, COMMAND_BYTES_MAX, KEY_BYTES_MAX, KEYS_MAX, LEASES_MAX } from "../core/limits.ts";
import { EngineError, incompatibleError } from "../errors.ts";
import { createHash } from "../host/node-builtins.ts";
import { startFileDigest } from "../host/files/node-file-digest.ts";
import type { Random } from "../host/random.ts";
import { decodeJson } from "../host/text.ts";
import { checkFeatureLevel, formatVersionError } from "../storage/storage-errors.ts";
import { MalformedMessage, ProtoReader } from "../wire/codec/proto-reader.ts";
import { NO_ID } from "../wire/schema/messages.ts";
import { roleRecordText, userRecordText } from "./auth-messages.ts";
import {
  BboltReader,
  readBboltMeta,
  type BboltLeaf,
  type LeafExtent,
  type RandomAccessFile,
  corruptSnapshotError,
} from "./bbolt-reader.ts";
import * as format from "./format.ts";
import { forEachField } from "./proto-fields.ts";
import { BBOLT_PAGE_BYTES_MAX, ETCD_LEASE_TTL_SECONDS_MAX, SNAPSHOT_READ_STEP_BYTES } from "./limits.ts";
import { readUnversionedHeader } from "./unversioned-bucket.ts";
import { JOB_RECORD_TYPES } from "../features/state.ts";

/** Maximum number of warnings that are reported for one file. */
const SNAPSHOT_WARNINGS_MAX = 20;
/** Bytes of a description that are parsed. A valid one has about 150. */
const SNAPSHOT_DESCRIPTION_BYTES_MAX = 65_536;

export interface SnapshotFileOptions {
  readonly random: Random;
  readonly skipHashCheck: boolean;
  /** Yields to other work on this thread. Rejects to abort. */
  pause(): Promise<void>;
  /** Ends a wait that does not call pause(). Once it has aborted, pause() must reject. */
  readonly signal: AbortSignal | undefined;
}

export interface LoadedSnapshotFile {
  /** Its ordered indexes have not been built, because most readers do not need them. */
  readonly kv: KvMachine;
  /** `clusterId` is empty unless the extra bucket is trusted. */
  readonly description: SnapshotDescription;
  readonly keys: number;
  /** The jobs of all queues, including the finished ones that they retain. */
  readonly jobs: number;
  readonly bytes: number;
  /** Identifies the contents regardless of the page layout, which differs between the members that etcdutl restores. */
  readonly digest: string;
  /** The verified SHA-256 at the end of the file. Undefined if the check was skipped. */
  readonly fileDigest: string | undefined;
  /** False if the file came directly from d-engine. */
  readonly isFromEtcd: boolean;
  /** What `etcdutl snapshot restore --bump-revision` added to the revision of a d-engine snapshot. */
  readonly bumpedBy: number;
  readonly warnings: readonly string[];
}

type StoredDescription = SnapshotDescription & { readonly version: number };

/** A leaf of any bucket. In the key bucket, `lastRevision` is that of its last entry. */
interface IndexedLeaf extends LeafExtent {
  readonly lastRevision: number;
}

const EMPTY = new Uint8Array(0);
/** Above any real log index, even that of a restored cluster, and well within the 48 bits that lease IDs have for it. */
const INHERITED_INDEX_MAX = 2 ** 46;

/** Rejects with CORRUPT, which has the offset, or with INCOMPATIBLE if valid data exceeds a limit of d-engine. */
export function loadSnapshotFile(file: RandomAccessFile, options: SnapshotFileOptions): Promise<LoadedSnapshotFile> {
  return new SnapshotLoader(file, options).load();
}

class SnapshotLoader {
  readonly #file: RandomAccessFile;
  readonly #options: SnapshotFileOptions;
  readonly #database: BboltReader;
  readonly #databaseBytes: number;
  readonly #leaves = new Map<string, IndexedLeaf[]>();
  readonly #hash = createHash("sha256");
  readonly #warnings: string[] = [];
  #stepBytes = 0;
  /** The position of the entry being read, for errors. */
  #offset = 0;
  #lastRevision = 1;
  /** Like #lastRevision, but not counting a revision bump. */
  #lastChange = 1;
  readonly #compaction = { scheduledCompactRev: 0, finishedCompactRev: 0 };
  #leaseCount = 0;
  /** The entries of the key bucket, which are at least as many as the keys. */
  #versionCount = 0;
  #hasEtcdRun = false;
  #storedDigest: string | undefined;
  #storedDescription: StoredDescription | undefined;
  readonly #unversionedHash = createHash("sha256");
  /** The values of the unversioned bucket that are not records. */
  readonly #unversioned: { header: Uint8Array; digest: Uint8Array } = { header: EMPTY, digest: EMPTY };
  #jobs = 0;

  constructor(file: RandomAccessFile, options: SnapshotFileOptions) {
    this.#file = file;
    this.#options = options;
    const meta = readBboltMeta(file.read(0, Math.min(file.size, 2 * BBOLT_PAGE_BYTES_MAX)));
    const end = meta.pageBytes * meta.pageCount;
    if (file.size < end) throw corruptSnapshotError(file.size, `${meta.pageCount} pages`, "end of file");
    const digestEnd = end + format.FILE_DIGEST_BYTES;
    if (!options.skipHashCheck && file.size !== digestEnd)
      throw corruptSnapshotError(
        Math.min(file.size, digestEnd),
        "a SHA-256 digest at the end",
        `${file.size < digestEnd ? "end of file" : "trailing bytes"}; for a copy of member/snap/db, skip the hash check`,
      );
    this.#databaseBytes = end;
    this.#database = new BboltReader(file, meta);
  }

  async load(): Promise<LoadedSnapshotFile> {
    const { skipHashCheck, signal } = this.#options;
    const { descriptor } = this.#file;
    const background =
      skipHashCheck || descriptor === undefined ? undefined : startFileDigest(descriptor, this.#databaseBytes, signal);
    try {
      await this.#indexFile();
      const fileDigest = skipHashCheck ? undefined : ((await background?.result) ?? (await this.#hashFile()));
      if (fileDigest !== undefined) this.#verifyFileDigest(fileDigest);
      return { ...(await this.#build()), fileDigest, bytes: this.#file.size, warnings: this.#warnings };
    } catch (error) {
      throw error instanceof MalformedMessage ? this.#corrupt("a valid protobuf message", error.message) : error;
    } finally {
      await background?.close();
    }
  }

  /** etcd's compaction revision, which is the oldest readable one. */
  get #compactedAt(): number {
    return Math.max(this.#compaction.scheduledCompactRev, this.#compaction.finishedCompactRev);
  }

  #corrupt(expected: string, found: string): EngineError {
    return corruptSnapshotError(this.#offset, expected, found);
  }

  #unsupported(found: string, supported: string): EngineError {
    const message =
      `the snapshot has ${found} at byte ${this.#offset}, but d-engine supports ${supported}; ` +
      "remove it in etcd, compact, and save a new snapshot";
    return incompatibleError(message, "snapshot", found, supported);
  }

  #warn(text: string): void {
    if (this.#warnings.length < SNAPSHOT_WARNINGS_MAX) this.#warnings.push(text);
  }

  #isStepDone(bytes: number): boolean {
    this.#stepBytes += bytes;
    if (this.#stepBytes < SNAPSHOT_READ_STEP_BYTES) return false;
    this.#stepBytes = 0;
    return true;
  }

  async #hashFile(): Promise<string> {
    const hash = createHash("sha256");
    const end = this.#databaseBytes;
    for (let offset = 0; offset < end; offset += SNAPSHOT_READ_STEP_BYTES) {
      hash.update(this.#file.read(offset, Math.min(SNAPSHOT_READ_STEP_BYTES, end - offset)));
      await this.#options.pause();
    }
    return hash.digest("hex");
  }

  #verifyFileDigest(digest: string): void {
    const end = this.#databaseBytes;
    if (!Buffer.from(digest, "hex").equals(this.#file.read(end, format.FILE_DIGEST_BYTES)))
      throw corruptSnapshotError(
        end,
        "a matching SHA-256 digest",
        "another; if a tool such as etcdutl hashkv has written to the file, skip the hash check",
      );
  }

  async #indexFile(): Promise<void> {
    const buckets = [format.EXTRA_BUCKET, ...format.DIGESTED_BUCKETS, "meta", format.UNVERSIONED_BUCKET];
    for (const leaf of this.#database.findBuckets(buckets)) if (this.#isStepDone(leaf.bytes.length)) await this.#options.pause();
    if (!this.#database.has("meta")) throw corruptSnapshotError(32, "an etcd database", "one without a meta bucket");
    for (const bucket of buckets) {
      const extents: IndexedLeaf[] = [];
      this.#leaves.set(bucket, extents);
      for (const leaf of this.#database.leaves(bucket)) {
        if (leaf.count > 0) {
          if (bucket === format.UNVERSIONED_BUCKET) this.#indexUnversionedLeaf(leaf);
          else this.#indexLeaf(bucket, leaf);
          extents.push({ offset: leaf.offset, length: leaf.valueEnd(leaf.count - 1), lastRevision: this.#lastRevision });
        }
        if (this.#isStepDone(leaf.bytes.length)) await this.#options.pause();
      }
    }
  }

  #indexLeaf(bucket: string, leaf: BboltLeaf): void {
    let hashedFrom = leaf.keyStart(0);
    for (let index = 0; index < leaf.count; index++) {
      this.#offset = leaf.offsetOf(index);
      if (this.#indexEntry(bucket, leaf, index)) continue;
      this.#hash.update(leaf.bytes.subarray(hashedFrom, leaf.keyStart(index)));
      hashedFrom = leaf.valueEnd(index);
    }
    this.#hash.update(leaf.bytes.subarray(hashedFrom, leaf.valueEnd(leaf.count - 1)));
  }

  #indexUnversionedLeaf(leaf: BboltLeaf): void {
    for (let index = 0; index < leaf.count; index++) {
      this.#offset = leaf.offsetOf(index);
      const name = entryName(leaf, index);
      if (name === format.UNVERSIONED_KEYS.header || name === format.UNVERSIONED_KEYS.digest)
        this.#unversioned[name === format.UNVERSIONED_KEYS.header ? "header" : "digest"] = new Uint8Array(
          leaf.value(index).subarray(0, SNAPSHOT_DESCRIPTION_BYTES_MAX),
        );
      if (name !== format.UNVERSIONED_KEYS.digest)
        this.#unversionedHash.update(leaf.bytes.subarray(leaf.keyStart(index), leaf.valueEnd(index)));
    }
  }

  /**
   * Adds the unversioned bucket to the main digest, and returns its scalars.
   * A file is rejected rather than restored without its jobs.
   */
  #verifyUnversioned(): object | undefined {
    if (!this.#database.has(format.UNVERSIONED_BUCKET)) {
      if ((this.#storedDescription?.sequence ?? 0) > 0)
        throw this.#corrupt(`the jobs in bucket ${format.UNVERSIONED_BUCKET}`, "no such bucket");
      return undefined;
    }
    const digest = this.#unversionedHash.digest();
    const scalars = digest.equals(this.#unversioned.digest) ? readUnversionedHeader(this.#unversioned.header) : undefined;
    if (scalars === undefined) throw this.#corrupt(`the jobs in bucket ${format.UNVERSIONED_BUCKET}`, "a wrong digest or header");
    this.#hash.update(digest);
    return scalars;
  }

  /** Returns whether the digest covers the entry. */
  #indexEntry(bucket: string, leaf: BboltLeaf, index: number): boolean {
    if (bucket === "key") {
      this.#lastRevision = Math.max(1, this.#readRevision(leaf, leaf.keyStart(index), leaf.valueStart(index)));
      // A revision bump is an entry without a value.
      if (leaf.valueEnd(index) === leaf.valueStart(index)) return false;
      this.#lastChange = this.#lastRevision;
      this.#versionCount++;
      return true;
    }
    if (bucket === "lease" && ++this.#leaseCount > LEASES_MAX) throw this.#unsupported("too many leases", `up to ${LEASES_MAX}`);
    if (bucket !== "meta" && bucket !== format.EXTRA_BUCKET) return true;
    const name = entryName(leaf, index);
    if (bucket === "meta") {
      this.#hasEtcdRun ||= name === "consistent_index";
      if (name === "scheduledCompactRev" || name === "finishedCompactRev")
        this.#compaction[name] = this.#readRevision(leaf, leaf.valueStart(index), leaf.valueEnd(index));
      return false;
    }
    const value = leaf.value(index).subarray(0, SNAPSHOT_DESCRIPTION_BYTES_MAX);
    if (name === format.EXTRA_KEYS.description) this.#storedDescription = readDescription(decodeJson(value));
    if (name === format.EXTRA_KEYS.digest) this.#storedDigest = value.toHex();
    return name !== format.EXTRA_KEYS.digest;
  }

  #readRevision({ bytes, view }: BboltLeaf, start: number, end: number): number {
    const length = end - start - (end - start > format.REVISION_KEY_BYTES && bytes[end - 1] === format.TOMBSTONE_MARK ? 1 : 0);
    if (length !== format.REVISION_KEY_BYTES || bytes[start + 8] !== format.REVISION_SEPARATOR)
      throw this.#corrupt("a revision", "other bytes");
    const revision = view.getUint32(start) * 2 ** 32 + view.getUint32(start + 4);
    if (revision >= Number.MAX_SAFE_INTEGER) throw this.#corrupt("a revision below 2^53", String(view.getBigUint64(start)));
    return revision;
  }

  /** Returns the leaves of the key bucket that may have revisions in this inclusive range. */
  #keyLeaves(first: number, last: number): readonly LeafExtent[] {
    const leaves = this.#leaves.get("key")!;
    return leaves.filter(({ lastRevision }, at) => lastRevision >= first && (leaves[at - 1]?.lastRevision ?? 0) <= last);
  }

  /** Visits the entries of a bucket, or of some leaves, until `visit` returns false. Returns whether it reached the end. */
  async #visit(
    leaves: string | readonly LeafExtent[],
    visit: (leaf: BboltLeaf, index: number) => boolean | void,
    isReversed = false,
  ): Promise<boolean> {
    const extents = typeof leaves === "string" ? this.#leaves.get(leaves)! : leaves;
    for (const extent of isReversed ? extents.toReversed() : extents) {
      const leaf = this.#database.leafAt(extent);
      for (let i = 0; i < leaf.count; i++) {
        const index = isReversed ? leaf.count - 1 - i : i;
        this.#offset = leaf.offsetOf(index);
        if (visit(leaf, index) === false) return false;
      }
      if (this.#isStepDone(extent.length)) await this.#options.pause();
    }
    return true;
  }

  async #build(): Promise<Omit<LoadedSnapshotFile, "fileDigest" | "bytes" | "warnings">> {
    const scalars = this.#verifyUnversioned();
    const contentDigest = this.#hash.digest("hex");
    const revision = Math.max(this.#lastRevision, this.#compactedAt);
    const stored = this.#storedDescription;
    const isTrusted = stored !== undefined && contentDigest === this.#storedDigest && this.#hasRevisionsOf(stored, revision);
    if (isTrusted && stored.version !== format.SNAPSHOT_FILE_VERSION)
      throw formatVersionError("the snapshot", { found: stored.version, supported: format.SNAPSHOT_FILE_VERSION });
    if (isTrusted) checkFeatureLevel("the snapshot", stored.featureLevel, stored.writtenBy);
    const hasExtra = this.#database.has(format.EXTRA_BUCKET);
    /**
     * @message the data has changed since d-engine wrote it
     * @message etcd does not run jobs
     * etcd has used this snapshot in the meantime. Set your usage limits again, and check for restored jobs that should no
     * longer run.
     */
    if (hasExtra && !isTrusted)
      this.#warn(
        "the data has changed since d-engine wrote it, so its usage limits, authors, timestamps and exact TTLs are ignored",
      );
    let description: SnapshotDescription = isTrusted
      ? stored
      : {
          clusterId: "",
          revision,
          sequence: 0,
          compactRevision: this.#lastChange < this.#compactedAt ? revision : Math.max(0, this.#compactedAt - 1),
          // Lease IDs are derived from the log index, and leases that d-engine created may have survived in etcd.
          index: stored !== undefined && stored.index < INHERITED_INDEX_MAX ? stored.index : 1,
          clockMs: 0,
          featureLevel: FEATURE_LEVEL,
          writtenBy: "etcd",
        };
    let kv = await this.#buildState(description, isTrusted, contentDigest, scalars);
    if (kv === undefined && !isTrusted) {
      /**
       * @message has a gap or a conflicting change
       * The current values were imported from etcd, but not their history. Start watches from the current revision.
       */
      // etcd tolerates gaps between revisions, and a transaction can put and delete the same key.
      this.#warn(`the history at byte ${this.#offset} has a gap or a conflicting change, so only the latest revision is kept`);
      description = { ...description, compactRevision: revision };
      kv = await this.#buildState(description, false, contentDigest, scalars);
    }
    if (kv === undefined) throw this.#corrupt("a consistent history", "a gap or a conflicting change");
    if (
      kv.revision !== description.revision ||
      kv.compactRevision !== description.compactRevision ||
      kv.clockMs !== description.clockMs
    )
      throw this.#corrupt("a description that matches the data", "the description of a different state");
    if (!isTrusted && this.#jobs > 0)
      this.#warn(`etcd does not run jobs, so the ${this.#jobs} jobs are restored as they were when d-engine wrote the file`);
    const identity = `${contentDigest} ${isTrusted} ${revision} ${description.compactRevision} ${description.featureLevel}`;
    return {
      kv,
      description: { ...description, sequence: kv.unversioned.sequence },
      keys: kv.table.keys,
      jobs: this.#jobs,
      digest: createHash("sha256").update(identity).digest("hex"),
      isFromEtcd: !hasExtra || this.#hasEtcdRun,
      bumpedBy: revision - description.revision,
    };
  }

  /** Returns whether the file's revisions are the described ones, or the result of a revision bump. */
  #hasRevisionsOf(stored: SnapshotDescription, revision: number): boolean {
    if (revision > stored.revision) {
      // A bump adds an entry at the new revision and schedules a compaction there, which may remove that entry.
      const { scheduledCompactRev, finishedCompactRev } = this.#compaction;
      return scheduledCompactRev === revision && Math.max(this.#lastRevision, finishedCompactRev) === revision;
    }
    const compactedAt = stored.compactRevision === 0 ? 0 : Math.min(stored.compactRevision + 1, revision);
    return revision === stored.revision && this.#compactedAt === compactedAt;
  }

  /** Returns undefined if the history after the compact revision cannot be replayed. */
  async #buildState(
    description: SnapshotDescription,
    isTrusted: boolean,
    contentDigest: string,
    scalars: object | undefined,
  ): Promise<KvMachine | undefined> {
    const table = createSeededTable(this.#options.random);
    table.reserve(this.#versionCount);
    const restorer = new SnapshotRestorer({ table, isStored: true });
    const causes = new ByteWriter();
    if (isTrusted) await this.#loadExtraBucket(restorer, causes);
    else await this.#loadLeasesAndAuth(restorer, description, contentDigest);
    if (!isTrusted && scalars !== undefined) {
      const writer = new ByteWriter();
      writeAuthRecord(writer, asciiJson(scalars));
      this.#feed(restorer, writer.written(), "a valid header of the jobs");
    }
    if (!restorer.isBetweenRecords) throw this.#corrupt("complete records in the extra bucket", "a partial one");
    await this.#loadBase(restorer, table, description.compactRevision);
    const causeCodes = causes.written();
    let deletions = 0;
    const isComplete = await this.#visit(this.#keyLeaves(description.compactRevision + 1, Infinity), (leaf, index) => {
      if (this.#revisionOf(leaf, index) <= description.compactRevision) return true;
      const kv = this.#readKv(leaf, index, table);
      if (kv === undefined) return true;
      if (kv.version > 0) return restorer.addPut(kv) === undefined;
      return restorer.addDeletion(kv.key, kv.modRevision, CAUSES[causeCodes[deletions++] ?? 0]) === undefined;
    });
    if (!isComplete) return undefined;
    await this.#loadUnversioned(restorer);
    const kv = restorer.finish({ index: description.index, term: 1 });
    return kv instanceof SnapshotFault ? undefined : kv;
  }

  async #loadUnversioned(restorer: SnapshotRestorer): Promise<void> {
    this.#jobs = 0;
    await this.#visit(format.UNVERSIONED_BUCKET, (leaf, index) => {
      if (!entryName(leaf, index).startsWith(format.UNVERSIONED_KEYS.record)) return;
      const packed = leaf.value(index);
      const isWhole = packed.length > 0 && packedKvBytes(packed, 0) === packed.length;
      const record = isWhole ? decodeKv(leaf.bytes, leaf.valueStart(index), leaf.view) : undefined;
      if (record === undefined || restorer.addUnversioned(record, leaf.view) !== undefined)
        throw this.#corrupt("a record of a queue or rate limiter", "an invalid one");
      if (JOB_RECORD_TYPES.includes(headerOf(record.value).type)) this.#jobs++;
    });
  }

  #revisionOf(leaf: BboltLeaf, index: number): number {
    return this.#readRevision(leaf, leaf.keyStart(index), leaf.valueStart(index));
  }

  /**
   * Loads the keys that were live at the compact revision. A compaction that etcd has only scheduled leaves
   * superseded records in the file, so they are read backward, and each key's newest one counts.
   */
  async #loadBase(restorer: SnapshotRestorer, table: PackedTable, compactRevision: number): Promise<void> {
    if (compactRevision < 2) return; // The first change has revision 2.
    const deleted = createSeededTable(this.#options.random);
    const add = (kv: UnpackedKv): void => {
      if (restorer.addBase(kv) !== undefined) throw this.#corrupt("consistent revisions and a version", "contradictory ones");
    };
    const loadNewest = (leaf: BboltLeaf, index: number): void => {
      const kv = this.#revisionOf(leaf, index) > compactRevision ? undefined : this.#readKv(leaf, index, table);
      if (kv === undefined || table.find(kv.key) !== 0 || (deleted.keys > 0 && deleted.find(kv.key) !== 0)) return;
      if (kv.version > 0) add(kv);
      else if (!deleted.fits(kv.key.length)) throw this.#unsupported("too much history", "less");
      else deleted.put(kv.key, EMPTY, 1);
    };
    await this.#visit(this.#keyLeaves(0, compactRevision), loadNewest, true);
    const addPlaceholder = (leaf: BboltLeaf, index: number): boolean => {
      const revision = this.#revisionOf(leaf, index);
      const kv = revision === compactRevision + 1 && compactRevision > 1 ? this.#readKv(leaf, index, table) : undefined;
      if (kv !== undefined && kv.version !== 1 && kv.createRevision <= compactRevision && table.find(kv.key) === 0) {
        const previous = kv.version === 0 ? { createRevision: compactRevision, version: 1 } : { version: kv.version - 1 };
        add({ ...kv, ...previous, modRevision: compactRevision, value: PLACEHOLDER_VALUE, lease: PLACEHOLDER_LEASE });
      }
      return revision > compactRevision;
    };
    await this.#visit(this.#keyLeaves(compactRevision + 1, compactRevision + 1), addPlaceholder, true);
  }

  /** Decodes an mvccpb.KeyValue. A deletion has version 0. Returns undefined for a revision bump. */
  #readKv(leaf: BboltLeaf, index: number, table: PackedTable): UnpackedKv | undefined {
    const reader = new ProtoReader(leaf.bytes, leaf.valueStart(index), leaf.valueEnd(index));
    if (reader.offset === reader.end) return undefined;
    let key: Uint8Array = EMPTY;
    let value: Uint8Array = EMPTY;
    let createRevision = 0;
    let modRevision = 0;
    let version = 0;
    let lease = NO_ID;
    while (reader.offset < reader.end) {
      const tag = reader.tag();
      if (tag === 0x0a) key = reader.view();
      else if (tag === 0x10) createRevision = reader.int64();
      else if (tag === 0x18) modRevision = reader.int64();
      else if (tag === 0x20) version = reader.int64();
      else if (tag === 0x2a) value = reader.view();
      else if (tag === 0x30) lease = reader.id();
      else reader.skip(tag);
    }
    if (key.length === 0) throw this.#corrupt("a key", "none");
    if (key.length > KEY_BYTES_MAX) throw this.#unsupported(`a key of ${key.length} bytes`, `up to ${KEY_BYTES_MAX}`);
    if (value.length > COMMAND_BYTES_MAX)
      throw this.#unsupported(`a value of ${value.length} bytes`, `up to ${COMMAND_BYTES_MAX}`);
    if (table.keys > KEYS_MAX || !table.fits(key.length + value.length))
      throw this.#unsupported("too much data", `up to ${KEYS_MAX} keys`);
    const revision = this.#revisionOf(leaf, index);
    if (leaf.valueStart(index) - leaf.keyStart(index) > format.REVISION_KEY_BYTES)
      return { key, value: EMPTY, createRevision: 0, modRevision: revision, version: 0, lease: undefined, next: 0 };
    if (modRevision !== revision || createRevision < 2 || createRevision > revision || version < 1)
      throw this.#corrupt(
        `a put at revision ${revision}`,
        `revisions ${createRevision} to ${modRevision} and version ${version}`,
      );
    return { key, value, createRevision, modRevision, version, lease: lease === NO_ID ? undefined : lease, next: 0 };
  }

  #feed(restorer: SnapshotRestorer, bytes: Uint8Array, expected: string): void {
    const fault = restorer.write(bytes);
    if (fault !== undefined) throw this.#corrupt(expected, `an invalid one (${fault.reason})`);
  }

  async #loadExtraBucket(restorer: SnapshotRestorer, causes: ByteWriter): Promise<void> {
    await this.#visit(format.EXTRA_BUCKET, (leaf, index) => {
      const name = entryName(leaf, index);
      if (name.startsWith(format.EXTRA_KEYS.causes)) causes.raw(leaf.value(index));
      if (name.startsWith(format.EXTRA_KEYS.records)) this.#feed(restorer, leaf.value(index), "a valid record");
    });
  }

  /** Converts etcd's leases, users and roles to the start of an internal snapshot stream. */
  async #loadLeasesAndAuth(restorer: SnapshotRestorer, description: SnapshotDescription, contentDigest: string): Promise<void> {
    const writer = new ByteWriter();
    const flush = (expected: string): void => {
      this.#feed(restorer, writer.written(), expected);
      writer.length = 0;
    };
    writer.u32(SNAPSHOT_MAGIC);
    writer.u32(SNAPSHOT_VERSION);
    // The history is unlimited until a leader applies its own settings.
    const unlimited = Number.MAX_SAFE_INTEGER;
    for (const value of [description.revision, description.compactRevision, 0, unlimited, unlimited, this.#leaseCount, 0])
      writer.f64(value);
    flush("a valid revision");
    await this.#visit("lease", (leaf, index) => {
      let id = NO_ID;
      let ttl = 0;
      forEachField(leaf.value(index), (tag, reader) => {
        if (tag === 0x08) id = reader.id();
        else if (tag === 0x10) ttl = reader.int64();
        else reader.skip(tag);
      });
      if (leaf.key(index).length !== 8) throw this.#corrupt("a lease ID of 8 bytes", `${leaf.key(index).length} bytes`);
      const high = leaf.view.getUint32(leaf.keyStart(index));
      const low = leaf.view.getUint32(leaf.keyStart(index) + 4);
      if (wordsToHex(high, low) !== id) throw this.#corrupt(`lease ${wordsToHex(high, low)}`, `lease ${id}`);
      const ttlMs = Math.min(Math.max(1, ttl), ETCD_LEASE_TTL_SECONDS_MAX) * 1_000;
      writer.u8(TAG_LEASE);
      writer.u8(LEASE_GRANTED);
      writer.u32(high);
      writer.u32(low);
      writer.f64(ttlMs);
      writer.f64(ttlMs);
      flush("a valid lease");
    });
    let isEnabled = false;
    let revision = 1;
    await this.#visit("auth", (leaf, index) => {
      const value = Buffer.from(leaf.value(index));
      const name = entryName(leaf, index);
      if (name === "authEnabled" && (value.length !== 1 || value[0]! > 1))
        throw this.#corrupt("authEnabled as 0 or 1", "other bytes");
      if (name === "authEnabled") isEnabled = value[0] === 1;
      if (name === "authRevision" && (value.length !== 8 || value.readUInt32BE() >= 2 ** 20))
        throw this.#corrupt("an auth revision", "other bytes");
      if (name === "authRevision") revision = Number(value.readBigUInt64BE());
    });
    if (!isEnabled && revision <= 1 && this.#leaves.get("authUsers")!.length + this.#leaves.get("authRoles")!.length === 0)
      return;
    // All members must derive the same secret. Users cannot, because the digest covers the password hashes.
    const secret = isEnabled ? createHash("sha256").update(`lease IDs ${contentDigest}`).digest("hex").slice(0, 32) : undefined;
    writeAuthRecord(writer, asciiJson({ revision: Math.max(2, revision), isEnabled, tokensFrom: 1, secret }));
    flush("a valid auth state");
    for (const bucket of ["authRoles", "authUsers"]) {
      await this.#visit(bucket, (leaf, index) => {
        const message = leaf.value(index);
        if (message.length > AUTH_STORE_BYTES_MAX) throw this.#corrupt("a user or role", `${message.length} bytes`);
        writeAuthRecord(
          writer,
          bucket === "authRoles" ? roleRecordText(message) : userRecordText(message, (text) => this.#warn(text)),
        );
        flush("a user or role within the limits on names, roles and permissions");
      });
    }
  }
}

/** Returns the start of a key as text, which is enough to recognize the known ones. */
function entryName(leaf: BboltLeaf, index: number): string {
  return mapKey(leaf.key(index).subarray(0, 64));
}

/** Returns undefined if the value is not a description. */
function readDescription(value: unknown): StoredDescription | undefined {
  const fields = parsedFields(value);
  const { version = 1, clusterId, revision, sequence = 0, compactRevision, index, clockMs, featureLevel, writtenBy } = fields;
  if (typeof clusterId !== "string" || !/^[0-9a-f]{16}$/.test(clusterId)) return undefined;
  if (!isCount(revision) || revision < 1 || !isCount(compactRevision) || compactRevision > revision) return undefined;
  if (!isCount(version) || !isCount(sequence) || !isCount(index) || index < 1) return undefined;
  if (typeof clockMs !== "number" || !(clockMs >= 0 && clockMs <= Number.MAX_SAFE_INTEGER)) return undefined;
  if (!isFeatureLevel(featureLevel) || typeof writtenBy !== "string") return undefined;
  return { version, clusterId, revision, sequence, compactRevision, index, clockMs, featureLevel, writtenBy };
}
