/**
 * The records of a store of web sessions (unversioned/expiring-entries.ts), which expire on the cluster's wall clock. By the tag
 * in their key, they are:
 *
 *   o                     the store, without a body
 *   i ID                  a session: generation | cookie | data, and then its user if it is indexed. Its list is its `contents`.
 *   U u8 length USER ID   no body. It indexes that session, has its deadline, and is never removed before it.
 *   E                     no body. It exists for a while after an empty session has been evicted.
 */
import type { ByteReader } from "../../../core/byte-reader.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import { EMPTY_BYTES } from "../../../core/bytes.ts";
import { entryListOf, classifyRecord, type ExpiringKind } from "../../../core/kv/unversioned/expiring-entries.ts";
import { RECORD_NAME_BYTES_MAX } from "../../../core/limits.ts";
import {
  WEB_SESSION_CONTENTS,
  readWebSessionBody,
  type WebSessionBody,
  type WebSessionLabel,
} from "../commands/web-session-command.ts";
import { assert } from "../../../core/assert.ts";

export const WEB_SESSIONS: ExpiringKind = {
  headTag: 0x6f,
  headType: 12,
  entryTag: 0x69,
  entryType: 13,
  timers: format.WALL_TIMERS,
  lists: 4,
};
export const TAG_USER_INDEX = 0x55;
export const TAG_EVICTION = 0x45;

/** A store's lists, relative to the first. Those of sessions are in the order of WEB_SESSION_CONTENTS. */
export const EMPTY_SESSIONS = 1;
export const INDEXED_SESSIONS = 2;
/** The records that have no body. */
export const SESSION_MARKERS = 3;

export interface WebSessionRecord extends WebSessionBody, WebSessionLabel {
  readonly deadline: number;
}

/** Takes a reader of the whole value. */
export function readWebSessionRecord(reader: ByteReader): WebSessionRecord {
  const { list, rank } = format.openRecord(reader);
  const contents = WEB_SESSION_CONTENTS[entryListOf(list)];
  assert(contents !== undefined, "a session is in the list of its contents, apart from the markers");
  const { generation, cookie, data } = readWebSessionBody(reader);
  const user = contents === "indexed" ? reader.bytes(RECORD_NAME_BYTES_MAX) : EMPTY_BYTES;
  return { generation, cookie, data, contents, user, deadline: rank };
}

/** Returns a key that is valid until the next is encoded. Without `id`, it is the prefix of the user's index. */
export function userIndexKey(prefix: Uint8Array, user: Uint8Array, id: Uint8Array = EMPTY_BYTES): Uint8Array {
  return format.recordKey(prefix, TAG_USER_INDEX, Uint8Array.of(user.length, ...user, ...id));
}

/** Returns whether a snapshot's record belongs to a store of web sessions, and is valid. */
export function isWebSessionRecord(record: format.SnapshotRecord): boolean {
  const { tag } = record;
  const isMarker = tag === TAG_USER_INDEX || tag === TAG_EVICTION;
  const role = classifyRecord(WEB_SESSIONS, record, isMarker ? WEB_SESSIONS.entryTag : tag);
  if (role !== "entry") return role === "head";
  if (isMarker !== (entryListOf(record.header.list) === SESSION_MARKERS)) return false;
  if (isMarker) return record.valueBytes === format.HEADER_BYTES;
  const reader = record.read();
  readWebSessionRecord(reader);
  return reader.close() && record.nameBytes <= RECORD_NAME_BYTES_MAX;
}
