/**
 * Stores the sessions of web applications (decision 144), which are unrelated to the sessions that deduplicate writes. The
 * records (unversioned/expiring-entries.ts) expire on the cluster's wall clock. By the tag in their key, they are:
 *
 *   o      the store, without a body
 *   i ID   a session: generation | cookie | data
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter, equalBytes, mapKeyToBytes } from "../../../core/bytes.ts";
import { RATE_LIMIT_KEY_BYTES_MAX } from "../../../core/limits.ts";
import type { MvccStore } from "../../../core/kv/state/mvcc-store.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { classifyRecord, ExpiringEntries, type ExpiringKind } from "../../../core/kv/unversioned/expiring-entries.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import {
  isTouchDue,
  readWebSessionBody,
  type WEB_SESSION_OUTCOMES,
  type WebSessionBody,
  type WebSessionCommand,
} from "../commands/web-session-command.ts";
import { WEB_SESSION_LOOKUP_MAX } from "../limits.ts";

/** Maximum number of sessions that one command removes, which takes about a millisecond. Replicated. */
export const WEB_SESSION_CLEAR_MAX = 1_000;
export const WEB_SESSIONS: ExpiringKind = {
  ownerTag: 0x6f,
  ownerType: format.TYPE_WEB_SESSION_STORE,
  entryTag: 0x69,
  entryType: format.TYPE_WEB_SESSION,
  timers: format.WALL_TIMERS,
};

/** Reads the sessions with these IDs, or else the next ones in the order of their IDs. IDs have one character per byte. */
export interface WebSessionLookup {
  readonly kind: "webSessions";
  readonly ids?: readonly string[] | undefined;
  readonly from?: string | undefined;
}

type Outcome = (typeof WEB_SESSION_OUTCOMES)[number] | NonNullable<ReturnType<MvccStore["checkUsageGrowth"]>>;

export class WebSessionMachine {
  readonly entries: ExpiringEntries;
  readonly #data: MvccStore;

  constructor(data: MvccStore) {
    this.#data = data;
    this.entries = new ExpiringEntries(data.unversioned, WEB_SESSIONS);
  }

  /** Returns the outcome, or the user or prefix limit that the command would exceed. */
  run(owner: Uint8Array, command: WebSessionCommand, nowMs: number, user: string | undefined): Outcome {
    const { entries } = this;
    const records = this.#data.unversioned;
    if (command.kind === "clear") {
      entries.deleteFirst(owner, WEB_SESSION_CLEAR_MAX, Number.POSITIVE_INFINITY, nowMs);
      return entries.listOf(owner) === format.NO_LIST ? "done" : "missed";
    }
    const ref = entries.find(owner, command.id);
    if (command.kind === "create") return this.#save(owner, ref, command, nowMs, user);
    const remainingMs = ref === 0 ? 0 : records.header(ref).rank - nowMs;
    if (command.kind === "destroy" && ref !== 0) entries.delete(owner, ref);
    if (remainingMs <= 0) return "missed";
    if (command.kind === "destroy") return "done";
    const { generation, data } = readBody(records.read(ref));
    if (!equalBytes(generation, command.expected)) return "missed";
    if (command.kind === "update") return this.#save(owner, ref, command, nowMs, user);
    return isTouchDue(remainingMs, command.ttlMs)
      ? this.#save(owner, ref, { ...command, generation, data }, nowMs, user)
      : "done";
  }

  /** Returns a store's size, and the size up to which it accepts new sessions, or larger versions of existing ones. */
  usageOf(owner: Uint8Array, isNew = true): { readonly sessions: number; readonly bytes: number; readonly maxBytes: number } {
    const { unversioned, budget } = this.#data;
    const list = this.entries.listOf(owner);
    const bytes = unversioned.bytesOf(list);
    return { sessions: unversioned.countOf(list), bytes, maxBytes: budget.maxWebSessionBytes(bytes, isNew) };
  }

  /** Returns `id | f64 remainingMs | generation | cookie | data` for each record. An expired one has no time remaining. */
  lookUp(owner: Uint8Array, { ids, from = "" }: WebSessionLookup, nowMs: number): Uint8Array {
    const records = this.#data.unversioned;
    const writer = new ByteWriter();
    for (const ref of ids?.map((id) => this.entries.find(owner, mapKeyToBytes(id))) ?? this.#page(owner, from)) {
      if (ref === 0) continue;
      writer.bytes(records.key(ref).subarray(owner.length + 2));
      writer.f64(Math.max(0, records.header(ref).rank - nowMs));
      writer.raw(records.value(ref).subarray(format.HEADER_BYTES));
    }
    return writer.written().slice();
  }

  *#page(owner: Uint8Array, from: string): Generator<RecordRef> {
    const records = this.#data.unversioned;
    const prefix = format.recordKey(owner, WEB_SESSIONS.entryTag).slice();
    let start = format.recordKey(owner, WEB_SESSIONS.entryTag, mapKeyToBytes(from)).slice();
    for (let count = 0, ref; count < WEB_SESSION_LOOKUP_MAX && (ref = records.firstWithPrefix(prefix, start)) !== 0; count++) {
      yield ref;
      start = Uint8Array.of(...records.key(ref), 0);
    }
  }

  #save(owner: Uint8Array, ref: RecordRef, command: WebSessionCommand, nowMs: number, user: string | undefined): Outcome {
    const records = this.#data.unversioned;
    const fields = [command.generation, command.cookie, command.data];
    const usage = this.usageOf(owner, ref === 0);
    // A store's first session also creates its own record.
    const keys = ref !== 0 ? 0 : usage.sessions > 0 ? 1 : 2;
    const bytes =
      fields.reduce((sum, field) => sum + 4 + field.length, keys * (owner.length + 2 + format.HEADER_BYTES)) +
      (ref === 0 ? command.id.length : format.HEADER_BYTES - records.value(ref).length);
    if (bytes > 0) {
      if (usage.bytes + keys * format.recordBytes(0, 0) + bytes > usage.maxBytes) return "full";
      const excess = this.#data.checkUsageGrowth(format.recordKey(owner, WEB_SESSIONS.ownerTag), { keys, bytes }, user);
      if (excess !== undefined) return excess;
    }
    const rank = nowMs + command.ttlMs;
    const list = this.entries.schedule(owner, rank);
    const header = { type: WEB_SESSIONS.entryType, flags: 0, extraBytes: 0, list, rank, tiebreak: records.sequence + 1 };
    const writer = format.beginRecord(header);
    for (const field of fields) writer.bytes(field);
    records.put(format.recordKey(owner, WEB_SESSIONS.entryTag, command.id), writer.written());
    return "done";
  }
}

/** Returns whether a parsed query, which may come from any client, is a valid WebSessionLookup. */
export function isWebSessionLookup(parsed: object): parsed is WebSessionLookup {
  const { kind, ids = [], from = "" } = parsed as WebSessionLookup;
  if (kind !== "webSessions" || !Array.isArray(ids) || ids.length > WEB_SESSION_LOOKUP_MAX) return false;
  return [from, ...(ids as unknown[])].every((id) => typeof id === "string" && id.length <= RATE_LIMIT_KEY_BYTES_MAX + 1);
}

/** Returns whether a snapshot's record belongs to a store of web sessions, and is valid. */
export function isWebSessionRecord(tag: number | undefined, name: Uint8Array, value: Uint8Array): boolean {
  const role = classifyRecord(WEB_SESSIONS, tag, name, value);
  if (role !== "entry") return role === "owner";
  const reader = new ByteReader().open(value);
  readBody(reader);
  return reader.close() && name.length <= RATE_LIMIT_KEY_BYTES_MAX;
}

function readBody(record: ByteReader): WebSessionBody {
  record.skip(format.HEADER_BYTES);
  return readWebSessionBody(record);
}
