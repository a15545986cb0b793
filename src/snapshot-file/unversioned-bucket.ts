/**
 * The bucket that holds jobs and rate-limit counters, one entry per record. It depends on no key or lease, so it stays valid
 * when etcd changes those.
 */
import { parsedFields } from "../core/ascii-json.ts";
import { ByteWriter } from "../core/bytes.ts";
import { isCount } from "../core/count.ts";
import { KV_HEADER_BYTES, packKv } from "../core/kv/table/packed-kv.ts";
import { recordsOf, scalarsOf, type UnversionedView } from "../core/kv/unversioned/unversioned-store.ts";
import { isFeatureLevel } from "../core/raft/configuration-codec.ts";
import { createHash } from "../host/node-builtins.ts";
import { decodeJson, encodeJson } from "../host/text.ts";
import type { SnapshotDescription } from "../protocol/messages.ts";
import { formatVersionError, checkFeatureLevel } from "../storage/storage-errors.ts";
import type { BucketSource, SlicedWork } from "./bbolt-writer.ts";
import { FILE_DIGEST_BYTES, SNAPSHOT_FILE_VERSION, UNVERSIONED_BUCKET, UNVERSIONED_KEYS } from "./format.ts";
import { SNAPSHOT_PLAN_STEP_ENTRIES } from "./limits.ts";

/** Collects a reference to each record, in four bytes. The records are copied only as their pages are written. */
export function* unversionedBucket(
  view: UnversionedView,
  { featureLevel, writtenBy, clockMs }: SnapshotDescription,
  onDigest: (digest: Uint8Array) => void,
): SlicedWork<BucketSource> {
  const refs = new ByteWriter();
  let visited = 0;
  for (const ref of recordsOf(view)) {
    if (ref !== 0) refs.u32(ref);
    if (++visited % SNAPSHOT_PLAN_STEP_ENTRIES === 0) yield;
  }
  const table = view.table!;
  const last = refs.length / 4 + 1;
  const refAt = (index: number): number => refs.view.getUint32(4 * (index - 1), true);
  // Without the extra bucket, the lease clock restarts at 0. The window clock must continue.
  const scalars = { ...scalarsOf(view), windowOffsetMs: view.windowOffsetMs + Math.floor(clockMs) };
  const header = encodeJson({ version: SNAPSHOT_FILE_VERSION, featureLevel, writtenBy, scalars });
  const keys = {
    header: Buffer.from(UNVERSIONED_KEYS.header),
    record: Buffer.from(UNVERSIONED_KEYS.record),
    digest: Buffer.from(UNVERSIONED_KEYS.digest),
  };
  const keyBytes = (index: number): number =>
    index === 0 ? keys.header.length : index === last ? keys.digest.length : keys.record.length + 4;
  const valueBytes = (index: number): number => {
    if (index === 0 || index === last) return index === 0 ? header.length : FILE_DIGEST_BYTES;
    return KV_HEADER_BYTES + table.keyBytes(refAt(index)) + table.valueBytes(refAt(index));
  };
  const hash = createHash("sha256");
  const write: BucketSource["write"] = (index, bytes, page, offset) => {
    const valueAt = offset + keyBytes(index);
    if (index === last) {
      const digest = hash.digest();
      bytes.set(keys.digest, offset);
      bytes.set(digest, valueAt);
      return onDigest(digest);
    }
    bytes.set(index === 0 ? keys.header : keys.record, offset);
    if (index === 0) bytes.set(header, valueAt);
    else {
      page.setUint32(valueAt - 4, index);
      packKv(page, valueAt, table, refAt(index));
    }
    hash.update(bytes.subarray(offset, valueAt + valueBytes(index)));
  };
  return { name: UNVERSIONED_BUCKET, count: last + 1, keyBytes, valueBytes, write };
}

/** Returns the scalars for a state whose lease clock reads 0, or undefined if the header is malformed. Throws INCOMPATIBLE. */
export function readUnversionedHeader(header: Uint8Array): object | undefined {
  const { version, featureLevel, writtenBy, scalars } = parsedFields(decodeJson(header));
  if (!isCount(version) || !isFeatureLevel(featureLevel) || typeof writtenBy !== "string") return undefined;
  if (version !== SNAPSHOT_FILE_VERSION)
    throw formatVersionError("the snapshot", { found: version, supported: SNAPSHOT_FILE_VERSION });
  checkFeatureLevel("the snapshot", featureLevel, writtenBy);
  return isCount(parsedFields(scalars)["sequence"]) ? (scalars as object) : undefined;
}
