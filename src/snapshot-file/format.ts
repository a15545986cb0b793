/**
 * etcd's snapshot format: a bbolt database followed by its SHA-256. docs/formats.md specifies the
 * pages, the buckets, and the extra bucket for what etcd has no place for.
 */
export const BBOLT_MAGIC = 0xed_0c_da_ed;
export const BBOLT_VERSION = 2;
export const PAGE_HEADER_BYTES = 16;
export const PAGE_ELEMENT_BYTES = 16;
export const PAGE_BRANCH = 1;
export const PAGE_LEAF = 2;
export const PAGE_META = 4;
/** The size of a meta page's contents, including the page header. */
export const META_BYTES = 80;
/** The size of a bucket's value in the root bucket, not counting an inline leaf. */
export const BUCKET_HEADER_BYTES = 16;
export const FILE_DIGEST_BYTES = 32;

/** The size of a revision as a bbolt key. A deletion has one more byte. */
export const REVISION_KEY_BYTES = 17;
export const REVISION_SEPARATOR = 0x5f;
export const TOMBSTONE_MARK = 0x74;

/** The version of the extra bucket, stored in its description. */
export const SNAPSHOT_FILE_VERSION = 5;

export const EXTRA_BUCKET = "d-engine";
/** The keys of the extra bucket. The two that end in a slash are followed by a chunk number. */
export const EXTRA_KEYS = { causes: "causes/", description: "description", records: "records/", digest: "sha256" } as const;
/** The buckets that the extra bucket's digest covers, in the order in which they are hashed. */
export const DIGESTED_BUCKETS = ["auth", "authRoles", "authUsers", "key", "lease"] as const;

/** The bucket of the unversioned records. etcd never changes them, so they have a digest of their own. */
export const UNVERSIONED_BUCKET = "d-engine-unversioned";
/** Its keys, in order. The one that ends in a slash is followed by the record's number, as a big-endian u32. */
export const UNVERSIONED_KEYS = { header: "header", record: "r/", digest: "sha256" } as const;

/** The position in this list is the type of a permission in etcd. */
export const ETCD_ACCESS_TYPES = ["read", "write", "readwrite"] as const;

/** Returns the FNV-1a checksum of the meta page at `offset`. */
export function metaChecksum(bytes: Uint8Array, offset: number): bigint {
  let hash = 0xcbf29ce484222325n;
  for (const byte of bytes.subarray(offset + 16, offset + 72)) hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  return hash;
}

/** Returns the size of the database that starts with these bytes, without the digest. They are not validated. */
export function databaseBytes(start: Uint8Array): number {
  const view = new DataView(start.buffer, start.byteOffset, META_BYTES);
  return view.getUint32(24, true) * Number(view.getBigUint64(56, true));
}

export function writeUint64BE(view: DataView, offset: number, value: number): void {
  view.setUint32(offset, Math.floor(value / 2 ** 32));
  view.setUint32(offset + 4, value >>> 0);
}
