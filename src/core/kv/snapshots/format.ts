/**
 * The portable snapshot stream: the format in which a state is stored in a snapshot file and sent
 * to a lagging member. Numbers are little-endian.
 *
 *   header   u32 magic | u32 version | f64 revision | f64 compactRevision | f64 clockMs
 *            | f64 maxRevisions | f64 maxBytes | f64 leases | f64 sessions
 *   lease    u8 1 | u8 kind | u32 id, high word | u32 id, low word | f64 ttlMs | f64 dueMs
 *            kind 0: granted to a client, 1: created by a put
 *   session  u8 6 | u8 0 | u16 0 | u32 id, high word | u32 id, low word | u32 window
 *            | f64 lifeMs | f64 dueMs | f64 acked | u32 results
 *            | results x ( u32 sequence number relative to acked
 *                          | u32 outcome: op | rejection << 8 | flags << 16
 *                          | f64 revision ), in ascending order
 *   result   u8 7 | u8 0 | u16 0 | u32 id, high word | u32 id, low word | f64 sequence number
 *            | u32 bytes | bytes
 *            the cached results of all sessions, oldest first
 *   auth     u8 8 | u8 0 | u16 0 | u32 bytes | JSON
 *            users, roles, authors, timestamps, session principals and the unversioned scalars (auth-records.ts)
 *   base     u8 2 | kv
 *            the live keys at the compact revision, in key order
 *   put      u8 3 | kv
 *            puts and deletes are the events after the compact revision, in order
 *   delete   u8 4 | u8 cause | u16 0 | f64 revision | u32 keyBytes | key
 *   record   u8 9 | kv
 *            the unversioned records, in key order. Their revisions are sequence numbers.
 *   evictable u8 10 | kv
 *            the evictable records, likewise. They are never in a backup.
 *   end      u8 5 | u8 0 | u16 0 | f64 bases | f64 events
 *            | u32 CRC-32 of everything before this record
 *
 * A cached result has the flags of the original (result.ts), plus 64 if its body is cached or 128
 * if the body was too large or too old to keep. The index and term of the last applied entry are in
 * the snapshot's metadata, not in the stream.
 */

/** "DKVS" in ASCII. */
export const SNAPSHOT_MAGIC = 0x53_56_4b_44;
export const SNAPSHOT_VERSION = 1;
export const SNAPSHOT_HEADER_BYTES = 64;

export const TAG_LEASE = 1;
export const TAG_BASE = 2;
export const TAG_PUT = 3;
export const TAG_DELETE = 4;
export const TAG_END = 5;
export const TAG_SESSION = 6;
export const TAG_RESULT = 7;
export const TAG_AUTH = 8;
export const TAG_UNVERSIONED = 9;
export const TAG_EVICTABLE = 10;

export const LEASE_RECORD_BYTES = 26;
export const DELETE_HEADER_BYTES = 16;
export const SESSION_HEADER_BYTES = 44;
export const SESSION_SLOT_BYTES = 16;
export const CACHED_RESULT_HEADER_BYTES = 24;
export const AUTH_HEADER_BYTES = 8;
export const END_BYTES = 24;
