/**
 * Serializes a state as an etcd database, in slices, while writes continue. The caller appends the
 * file's SHA-256. etcd orders records by revision, so the references to the compacted keys are sorted
 * first, which takes about 30 bytes per key.
 */
import { ByteWriter, mapKeyToBytes } from "../core/bytes.ts";
import { parseAsciiJson } from "../core/ascii-json.ts";
import { AuthStore } from "../core/kv/auth/auth-store.ts";
import { SnapshotSerializer } from "../core/kv/snapshots/snapshot-serializer.ts";
import type { SnapshotView } from "../core/kv/state/snapshot-view.ts";
import { CAUSES } from "../core/kv/table/event-queue.ts";
import { leaseHigh, leaseLow } from "../core/kv/table/lease-id.ts";
import { isPlaceholder } from "../core/kv/table/placeholder.ts";
import { varint64Bytes, varintBytes, writeVarint, writeVarint64 } from "../core/varint.ts";
import { createHash } from "../host/node-builtins.ts";
import { encodeJson } from "../host/text.ts";
import type { SnapshotDescription } from "../protocol/messages.ts";
import { BboltWriter, listBucket, type BucketEntry, type BucketSource, type SlicedWork } from "./bbolt-writer.ts";
import * as format from "./format.ts";
import { ETCD_LEASE_TTL_SECONDS_MAX, SNAPSHOT_PLAN_STEP_ENTRIES } from "./limits.ts";
import { unversionedBucket } from "./unversioned-bucket.ts";

/** Size of the values into which the extra bucket's byte strings are split. */
const EXTRA_CHUNK_BYTES = 65_536;
const RADIX = 2_048;
/** A pass of the sort does far less work per entry than the other steps. */
const SORT_STEP_ENTRIES = 8 * SNAPSHOT_PLAN_STEP_ENTRIES;
const isStepEnd = (index: number): boolean => (index + 1) % SNAPSHOT_PLAN_STEP_ENTRIES === 0;

/** Call read() until it returns undefined, or cancel(). Either releases the view's pin. */
export class SnapshotFileWriter {
  readonly #source: SnapshotView;
  readonly #database = new BboltWriter();
  #steps: SlicedWork | undefined;
  #sent = 0;

  constructor(source: SnapshotView, description: SnapshotDescription) {
    this.#source = source;
    this.#steps = writeDatabase(this.#database, source, description);
  }

  /** Behaves like SnapshotSerializer.read(). */
  read(maxBytes: number, targetBytes: number = maxBytes): Uint8Array<ArrayBuffer> | undefined {
    const { output } = this.#database;
    if (this.#sent === output.length) {
      if (this.#steps === undefined) return undefined;
      this.#sent = 0;
      output.length = 0;
      this.#database.targetBytes = targetBytes;
      if (this.#steps.next().done === true) this.#finish();
    }
    const slice = output.written(this.#sent).slice(0, maxBytes);
    this.#sent += slice.length;
    return slice;
  }

  cancel(): void {
    this.#sent = this.#database.output.length;
    this.#finish();
  }

  #finish(): void {
    this.#steps = undefined;
    this.#source.pin.release();
  }
}

function* writeDatabase(database: BboltWriter, source: SnapshotView, description: SnapshotDescription): SlicedWork {
  const causes = new ByteWriter();
  const refs = yield* collectRecords(source, causes);
  const extra: BucketEntry[] = [];
  addChunks(extra, format.EXTRA_KEYS.causes, causes.written());
  extra.push([Buffer.from(format.EXTRA_KEYS.description), encodeJson({ version: format.SNAPSHOT_FILE_VERSION, ...description })]);
  // Everything but keys, in the internal format. A restore discards the sessions anyway.
  const kept = { ...source, sessions: { sessions: [], results: [] }, evictable: undefined };
  const preamble = new SnapshotSerializer(kept).onlyPreamble();
  for (let slice = preamble.read(EXTRA_CHUNK_BYTES); slice !== undefined; slice = preamble.read(EXTRA_CHUNK_BYTES)) {
    addChunks(extra, format.EXTRA_KEYS.records, slice);
    yield;
  }
  const hash = createHash("sha256");
  for (const [key, value] of extra) {
    hash.update(key).update(value);
    yield;
  }
  const digested = [...(yield* authBuckets(source)), yield* keyBucket(source, refs), yield* leaseBucket(source)];
  const unversioned =
    source.unversioned.sequence === 0
      ? []
      : [yield* unversionedBucket(source.unversioned, description, (itsDigest) => hash.update(itsDigest))];
  const digest = new Uint8Array(format.FILE_DIGEST_BYTES);
  const extraBucket = listBucket(format.EXTRA_BUCKET, [...extra, [Buffer.from(format.EXTRA_KEYS.digest), digest]]);
  yield* database.write([
    ...digested.map((bucket) => ({ ...bucket, onWritten: (data: Uint8Array) => void hash.update(data) })),
    ...unversioned,
    ...["alarm", "cluster", "members", "members_removed"].map((name) => listBucket(name, [])),
    metaBucket(source),
    {
      ...extraBucket,
      write: (index, bytes, view, offset) => {
        if (index === extra.length) digest.set(hash.digest());
        extraBucket.write(index, bytes, view, offset);
      },
    },
  ]);
}

function addChunks(entries: BucketEntry[], prefix: string, bytes: Uint8Array): void {
  for (let offset = 0; offset < bytes.length; offset += EXTRA_CHUNK_BYTES)
    entries.push([
      Buffer.from(prefix + String(entries.length).padStart(8, "0")),
      bytes.subarray(offset, offset + EXTRA_CHUNK_BYTES),
    ]);
}

/** Returns the positions from 0 to `count` - 1, ordered by the digits that `digitOf` returns, least significant first. */
function* radixSort(
  count: number,
  digits: number,
  digitOf: (position: number, digit: number) => number,
): SlicedWork<Uint32Array> {
  let order = new Uint32Array(count);
  let scratch = new Uint32Array(count);
  for (let digit = 0; digit < digits; digit++) {
    const starts = new Uint32Array(RADIX + 1);
    for (let i = 0; i < count; i++) {
      starts[digitOf(i, digit) + 1]!++;
      if ((i + 1) % SORT_STEP_ENTRIES === 0) yield;
    }
    for (let i = 1; i < RADIX; i++) starts[i]! += starts[i - 1]!;
    for (let i = 0; i < count; i++) {
      const position = digit === 0 ? i : order[i]!;
      scratch[starts[digitOf(position, digit)]!++] = position;
      if ((i + 1) % SORT_STEP_ENTRIES === 0) yield;
    }
    [order, scratch] = [scratch, order];
  }
  return order;
}

/** Returns the state's records in revision order, and writes the cause of each deletion to `causes`. */
function* collectRecords({ table, revision, compactRevision }: SnapshotView, causes: ByteWriter): SlicedWork<Uint32Array> {
  // A key that was live at the compact revision is either still live or has a retained deletion.
  // The first change has revision 2, so an uncompacted state has no such keys.
  const maxBase = compactRevision < 2 ? 0 : table.keys + table.endEvent - table.firstEvent;
  const base = new Uint32Array(maxBase);
  const revisions = new Float64Array(maxBase);
  let baseCount = 0;
  // A client's record can look like a placeholder, but a real one never outlives the compact revision.
  const isSuperseded = (newest: number, ref: number): boolean =>
    revision > compactRevision && table.asOf(newest, compactRevision + 1) !== ref;
  // Finding a key's base walks its history, so a slice covers fewer keys if their histories are long.
  const stepKeys = Math.ceil((SNAPSHOT_PLAN_STEP_ENTRIES * (table.keys + 1)) / (maxBase + 1));
  const cursor = table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending", compactRevision);
  for (let i = 0, newest = cursor.next(); newest !== 0 && maxBase > 0; i++, newest = cursor.next()) {
    const ref = table.asOf(newest, compactRevision);
    if (ref !== 0 && table.version(ref) > 0 && !(isPlaceholder(table, ref) && isSuperseded(newest, ref))) {
      base[baseCount] = ref;
      revisions[baseCount++] = table.revision(ref);
    }
    if ((i + 1) % stepKeys === 0) yield;
  }
  const scales = [1];
  while (scales.at(-1)! * RADIX <= compactRevision) scales.push(scales.at(-1)! * RADIX);
  const order = yield* radixSort(
    baseCount,
    scales.length,
    (at, digit) => Math.floor(revisions[at]! / scales[digit]!) & (RADIX - 1),
  );
  const firstEvent = table.seekEvent(compactRevision + 1);
  const refs = new Uint32Array(baseCount + table.seekEvent(revision + 1) - firstEvent);
  for (let i = 0; i < refs.length; i++) {
    refs[i] = i < baseCount ? base[order[i]!]! : table.event(firstEvent + i - baseCount);
    const cause = i < baseCount ? undefined : table.deletionCause(refs[i]!);
    if (cause !== undefined) causes.u8(CAUSES.indexOf(cause));
    if (isStepEnd(i)) yield;
  }
  return refs;
}

const bytesFieldSize = (length: number): number => (length === 0 ? 0 : 1 + varintBytes(length) + length);

function writeNumberField(bytes: Uint8Array, offset: number, tag: number, value: number): number {
  bytes[offset] = tag;
  return writeVarint(bytes, offset + 1, value);
}

/** The values are mvccpb.KeyValue messages, encoded byte for byte as etcd does. */
function* keyBucket({ table }: SnapshotView, refs: Uint32Array): SlicedWork<BucketSource> {
  const sizes = new Uint32Array(refs.length);
  const isDeletion = new Uint8Array(refs.length);
  for (let i = 0; i < refs.length; i++) {
    const ref = refs[i]!;
    const version = table.version(ref);
    let size = bytesFieldSize(table.keyBytes(ref));
    if (version === 0) isDeletion[i] = 1;
    else {
      const lease = table.lease(ref);
      size += 3 + varintBytes(table.createRevision(ref)) + varintBytes(table.revision(ref)) + varintBytes(version);
      size += bytesFieldSize(table.valueBytes(ref));
      if (lease !== undefined) size += 1 + varint64Bytes(leaseHigh(lease), leaseLow(lease));
    }
    sizes[i] = size;
    if (isStepEnd(i)) yield;
  }
  let lastRevision = 0;
  let subRevision = 0;
  const write = (index: number, bytes: Uint8Array, view: DataView, start: number): void => {
    const ref = refs[index]!;
    const revision = table.revision(ref);
    subRevision = revision === lastRevision ? subRevision + 1 : 0;
    lastRevision = revision;
    format.writeUint64BE(view, start, revision);
    bytes[start + 8] = format.REVISION_SEPARATOR;
    format.writeUint64BE(view, start + 9, subRevision);
    let offset = start + format.REVISION_KEY_BYTES;
    if (isDeletion[index] === 1) bytes[offset++] = format.TOMBSTONE_MARK;
    const keyBytes = table.keyBytes(ref);
    const valueBytes = table.valueBytes(ref);
    offset = writeNumberField(bytes, offset, 0x0a, keyBytes);
    table.copyKeyAndValue(ref, view, offset, valueBytes === 0);
    if (isDeletion[index] === 1) return;
    offset += keyBytes;
    const end = start + format.REVISION_KEY_BYTES + sizes[index]!;
    const lease = table.lease(ref);
    const valueEnd = lease === undefined ? end : end - 1 - varint64Bytes(leaseHigh(lease), leaseLow(lease));
    // Moving the value is faster than copying it from shared memory to an unaligned offset on its own.
    bytes.copyWithin(valueEnd - valueBytes, offset, offset + valueBytes);
    offset = writeNumberField(bytes, offset, 0x10, table.createRevision(ref));
    offset = writeNumberField(bytes, offset, 0x18, revision);
    offset = writeNumberField(bytes, offset, 0x20, table.version(ref));
    if (valueBytes > 0) writeNumberField(bytes, offset, 0x2a, valueBytes);
    if (lease === undefined) return;
    bytes[valueEnd] = 0x30;
    writeVarint64(bytes, valueEnd + 1, leaseHigh(lease), leaseLow(lease));
  };
  return {
    name: "key",
    count: refs.length,
    keyBytes: (index) => format.REVISION_KEY_BYTES + isDeletion[index]!,
    valueBytes: (index) => sizes[index]!,
    write,
  };
}

function* leaseBucket({ leases: { count, idHigh, idLow, ttlMs } }: SnapshotView): SlicedWork<BucketSource> {
  const order = yield* radixSort(
    count,
    6,
    (at, digit) => ((digit < 3 ? idLow : idHigh)[at]! >>> (11 * (digit % 3))) & (RADIX - 1),
  );
  // Rounded up, so that etcd never expires a lease while its holder relies on it.
  const ttlOf = (at: number): number => Math.min(Math.max(1, Math.ceil(ttlMs[at]! / 1_000)), ETCD_LEASE_TTL_SECONDS_MAX);
  return {
    name: "lease",
    count,
    keyBytes: () => 8,
    valueBytes: (index) => 2 + varint64Bytes(idHigh[order[index]!]!, idLow[order[index]!]!) + varintBytes(ttlOf(order[index]!)),
    write: (index, bytes, view, offset) => {
      const at = order[index]!;
      view.setUint32(offset, idHigh[at]!);
      view.setUint32(offset + 4, idLow[at]!);
      bytes[offset + 8] = 0x08;
      writeNumberField(bytes, writeVarint64(bytes, offset + 9, idHigh[at]!, idLow[at]!), 0x10, ttlOf(at));
    },
  };
}

/** Encodes a length-delimited protobuf field. */
function field(number: number, ...parts: readonly Uint8Array[]): Buffer {
  const body = Buffer.concat(parts);
  const header = Buffer.alloc(1 + varintBytes(body.length));
  writeNumberField(header, 0, (number << 3) | 2, body.length);
  return Buffer.concat([header, body]);
}

/** Sorts by the names' UTF-8 bytes. Names that differ only in unpaired surrogates have the same bytes, and only one is kept. */
function namedBucket(name: string, entries: BucketEntry[]): BucketSource {
  entries.sort(([a], [b]) => Buffer.compare(a, b));
  return listBucket(
    name,
    entries.filter(([key], at) => at === 0 || Buffer.compare(key, entries[at - 1]![0]) !== 0),
  );
}

function* authBuckets(source: SnapshotView): SlicedWork<readonly BucketSource[]> {
  const store = new AuthStore();
  let workBytes = 0;
  const isSliceFull = (text: string): boolean => {
    workBytes += text.length;
    if (workBytes < EXTRA_CHUNK_BYTES / 4) return false;
    workBytes = 0;
    return true;
  };
  for (const text of source.authStore) {
    store.restore(parseAsciiJson(text));
    if (isSliceFull(text)) yield;
  }
  const roles: BucketEntry[] = [];
  for (const { name, grants, text } of store.roles()) {
    const permissions = grants.map(([access, key, end]) =>
      field(
        2,
        Buffer.from(access === "read" ? [] : [0x08, format.ETCD_ACCESS_TYPES.indexOf(access)]),
        field(2, mapKeyToBytes(key)),
        ...(end === "" ? [] : [field(3, mapKeyToBytes(end))]),
      ),
    );
    roles.push([Buffer.from(name), Buffer.concat([field(1, Buffer.from(name)), ...permissions])]);
    if (isSliceFull(text)) yield;
  }
  const users: BucketEntry[] = [];
  for (const { name, passwordHash, roles: roleNames, text } of store.users()) {
    const fields = [
      field(1, Buffer.from(name)),
      ...(passwordHash === undefined ? [] : [field(2, Buffer.from(passwordHash))]),
      // etcd finds the root role by binary search.
      ...roleNames
        .map((role) => Buffer.from(role))
        .toSorted((a, b) => Buffer.compare(a, b))
        .map((role) => field(3, role)),
      field(4, Buffer.from(passwordHash === undefined ? [0x08, 1] : [])),
    ];
    users.push([Buffer.from(name), Buffer.concat(fields)]);
    if (isSliceFull(text)) yield;
  }
  const revision = Buffer.alloc(8);
  revision.writeBigUInt64BE(BigInt(store.revision));
  const auth: BucketEntry[] = [
    [Buffer.from("authEnabled"), Uint8Array.of(store.isEnabled ? 1 : 0)],
    [Buffer.from("authRevision"), revision],
  ];
  return [listBucket("auth", auth), namedBucket("authRoles", roles), namedBucket("authUsers", users)];
}

/** Has no storage version, so that every version of etcd starts from the file. */
function metaBucket({ revision, compactRevision }: SnapshotView): BucketSource {
  if (compactRevision === 0) return listBucket("meta", []);
  // etcd's compaction revision is the oldest readable one.
  const value = Buffer.alloc(format.REVISION_KEY_BYTES);
  value.writeBigUInt64BE(BigInt(Math.min(compactRevision + 1, revision)));
  value[8] = format.REVISION_SEPARATOR;
  return listBucket("meta", [
    [Buffer.from("finishedCompactRev"), value],
    [Buffer.from("scheduledCompactRev"), value],
  ]);
}
