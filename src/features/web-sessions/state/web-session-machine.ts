/**
 * Stores the sessions of web applications (decision 144), which are unrelated to the sessions that deduplicate writes. The
 * records (unversioned/expiring-entries.ts) expire on the cluster's wall clock. By the tag in their key, they are:
 *
 *   o      the store, without a body
 *   i ID   a session: generation | cookie | data
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter, equalBytes, mapKeyToBytes } from "../../../core/bytes.ts";
import { RECORD_NAME_BYTES_MAX } from "../../../core/limits.ts";
import type { MvccStore } from "../../../core/kv/state/mvcc-store.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { classifyRecord, ExpiringEntries, type ExpiringKind } from "../../../core/kv/unversioned/expiring-entries.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import {
  isTouchDue,
  readWebSessionBody,
  WEB_SESSION_RESULT,
  type WebSessionBody,
  type WebSessionCommand,
  type WebSessionResult,
} from "../commands/web-session-command.ts";
import { WEB_SESSION_LOOKUP_MAX } from "../limits.ts";
import type { LimitExcess } from "../../../core/kv/rejections.ts";
import { ENTRY_SUPERSEDED_BYTES_MAX, type FeatureMachine, type RecordContext } from "../../../core/kv/state/feature-machine.ts";

/** Maximum number of sessions that one command removes, which takes about a millisecond. Replicated. */
export const WEB_SESSION_CLEAR_MAX = 1_000;
/** The share of the storage quota of all stores. Replicated. */
const WEB_SESSIONS_SHARE = 1 / 8;
/**
 * The part of the space available to a store up to which it accepts new sessions, and up to which existing ones may grow. New
 * sessions stop first, so that a flood spares existing ones. Replicated.
 */
const STORE_SHARES = { new: 2 / 3, existing: 7 / 8 };

export const WEB_SESSIONS: ExpiringKind = {
  headTag: 0x6f,
  headType: 12,
  entryTag: 0x69,
  entryType: 13,
  timers: format.WALL_TIMERS,
};

/** Reads the sessions with these IDs, or else the next ones in the order of their IDs. IDs have one character per byte. */
export interface WebSessionLookup {
  readonly kind: "webSessions";
  readonly ids?: readonly string[] | undefined;
  readonly from?: string | undefined;
}

export type WebSessionUsage = Readonly<Record<"sessions" | "bytes" | "maxBytes", number>>;

/** A user or prefix limit that a command would exceed takes the place of its outcome. */
type Outcome = WebSessionResult["outcome"] | LimitExcess;

export class WebSessionMachine implements FeatureMachine<WebSessionCommand> {
  readonly recordTypes: readonly number[] = [WEB_SESSIONS.headType, WEB_SESSIONS.entryType];
  readonly entries: ExpiringEntries;
  readonly #context: RecordContext;
  readonly #data: MvccStore;
  readonly #result = new ByteWriter();

  constructor(context: RecordContext) {
    this.#context = context;
    this.#data = context.data;
    this.entries = new ExpiringEntries(context.data.unversioned, WEB_SESSIONS);
  }

  apply(prefix: Uint8Array, command: WebSessionCommand): void {
    const context = this.#context;
    const outcome = this.#run(prefix, command, context.wallMs);
    if (typeof outcome === "object") return context.rejectExcess(outcome);
    if (!context.wantsResult) return;
    const maxBytes = outcome === "full" ? this.usageOf(prefix, command.kind === "create").maxBytes : 0;
    this.#result.length = 0;
    WEB_SESSION_RESULT.write(this.#result, { outcome, maxBytes });
    context.respond(true, this.#result);
  }

  onTimer(ref: RecordRef): void {
    this.entries.onTimer(ref, this.#context.wallMs);
  }

  #run(prefix: Uint8Array, command: WebSessionCommand, nowMs: number): Outcome {
    const { entries } = this;
    const records = this.#data.unversioned;
    const ref = entries.find(prefix, command.id);
    const remainingMs = ref === 0 ? 0 : records.header(ref).rank - nowMs;
    switch (command.kind) {
      case "create":
        return this.#save(prefix, ref, command, nowMs);
      case "update":
      case "touch": {
        // A touch is short but copies its session, so an entry of them could exhaust the memory. The next request repeats it.
        if (command.kind === "touch" && this.#context.supersededBytes >= ENTRY_SUPERSEDED_BYTES_MAX) return "done";
        if (remainingMs <= 0) return "missed";
        const { generation, data } = readBody(records.read(ref));
        if (!equalBytes(generation, command.expected)) return "missed";
        if (command.kind === "update") return this.#save(prefix, ref, command, nowMs);
        return isTouchDue(remainingMs, command.ttlMs) ? this.#save(prefix, ref, { ...command, generation, data }, nowMs) : "done";
      }
      case "destroy":
        if (ref !== 0) entries.delete(prefix, ref);
        return remainingMs > 0 ? "done" : "missed";
      case "clear":
        entries.deleteFirst(prefix, WEB_SESSION_CLEAR_MAX, Number.POSITIVE_INFINITY, nowMs);
        return entries.listOf(prefix) === format.NO_LIST ? "done" : "missed";
    }
  }

  /** Returns a store's size, and the size up to which it accepts new sessions, or larger versions of existing ones. */
  usageOf(prefix: Uint8Array, isNew = true): WebSessionUsage {
    const { unversioned, budget } = this.#data;
    const list = this.entries.listOf(prefix);
    const bytes = unversioned.bytesOf(list);
    const availableBytes = bytes + budget.freeBytes(WEB_SESSIONS_SHARE, this.recordTypes);
    const maxBytes = Math.max(0, Math.floor(availableBytes * STORE_SHARES[isNew ? "new" : "existing"]));
    return { sessions: unversioned.countOf(list), bytes, maxBytes };
  }

  /** Returns `id | f64 remainingMs | generation | cookie | data` for each record. An expired one has no time remaining. */
  lookUp(prefix: Uint8Array, { ids, from = "" }: WebSessionLookup, clockMs: number): Uint8Array {
    const nowMs = this.#data.wallMsAt(clockMs);
    const records = this.#data.unversioned;
    const writer = new ByteWriter();
    for (const ref of ids?.map((id) => this.entries.find(prefix, mapKeyToBytes(id))) ?? this.#page(prefix, from)) {
      if (ref === 0) continue;
      writer.bytes(records.key(ref).subarray(prefix.length + 2));
      writer.f64(Math.max(0, records.header(ref).rank - nowMs));
      writer.raw(records.value(ref).subarray(format.HEADER_BYTES));
    }
    return writer.written().slice();
  }

  *#page(prefix: Uint8Array, from: string): Generator<RecordRef> {
    const records = this.#data.unversioned;
    const entries = format.recordKey(prefix, WEB_SESSIONS.entryTag).slice();
    let start = format.recordKey(prefix, WEB_SESSIONS.entryTag, mapKeyToBytes(from)).slice();
    for (let count = 0, ref; count < WEB_SESSION_LOOKUP_MAX && (ref = records.firstWithPrefix(entries, start)) !== 0; count++) {
      yield ref;
      start = Uint8Array.of(...records.key(ref), 0);
    }
  }

  #save(prefix: Uint8Array, ref: RecordRef, command: WebSessionCommand, nowMs: number): Outcome {
    const records = this.#data.unversioned;
    const fields = [command.generation, command.cookie, command.data];
    const usage = this.usageOf(prefix, ref === 0);
    // A store's first session also creates its own record.
    const keys = ref !== 0 ? 0 : usage.sessions > 0 ? 1 : 2;
    const bytes =
      fields.reduce((sum, field) => sum + 4 + field.length, keys * (prefix.length + 2 + format.HEADER_BYTES)) +
      (ref === 0 ? command.id.length : format.HEADER_BYTES - records.value(ref).length);
    if (bytes > 0) {
      if (usage.bytes + keys * format.recordBytes(0, 0) + bytes > usage.maxBytes) return "full";
      const headKey = format.recordKey(prefix, WEB_SESSIONS.headTag);
      const excess = this.#data.checkUsageGrowth(headKey, { keys, bytes }, this.#context.user);
      if (excess !== undefined) return excess;
    }
    const rank = nowMs + command.ttlMs;
    const list = this.entries.schedule(prefix, rank);
    const header = { type: WEB_SESSIONS.entryType, flags: 0, extraBytes: 0, list, rank, tiebreak: records.sequence + 1 };
    const writer = format.beginRecord(header);
    for (const field of fields) writer.bytes(field);
    records.put(format.recordKey(prefix, WEB_SESSIONS.entryTag, command.id), writer.written());
    return "done";
  }
}

/** Returns whether a parsed query, which may come from any client, is a valid WebSessionLookup. */
export function isWebSessionLookup(parsed: object): parsed is WebSessionLookup {
  const { kind, ids = [], from = "" } = parsed as WebSessionLookup;
  if (kind !== "webSessions" || !Array.isArray(ids) || ids.length > WEB_SESSION_LOOKUP_MAX) return false;
  return [from, ...(ids as unknown[])].every((id) => typeof id === "string" && id.length <= RECORD_NAME_BYTES_MAX + 1);
}

/** Returns whether a snapshot's record belongs to a store of web sessions, and is valid. */
export function isWebSessionRecord(tag: number | undefined, name: Uint8Array, value: Uint8Array): boolean {
  const role = classifyRecord(WEB_SESSIONS, tag, name, value);
  if (role !== "entry") return role === "head";
  const reader = new ByteReader().open(value);
  readBody(reader);
  return reader.close() && name.length <= RECORD_NAME_BYTES_MAX;
}

function readBody(record: ByteReader): WebSessionBody {
  record.skip(format.HEADER_BYTES);
  return readWebSessionBody(record);
}
