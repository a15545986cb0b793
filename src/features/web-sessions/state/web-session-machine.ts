/** Stores the sessions of web applications, which are unrelated to the sessions that deduplicate writes. */
import { ByteWriter, equalBytes, mapKeyToBytes, EMPTY_BYTES } from "../../../core/bytes.ts";
import { RECORD_NAME_BYTES_MAX } from "../../../core/limits.ts";
import type { MvccStore } from "../../../core/kv/state/mvcc-store.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { ExpiringEntries } from "../../../core/kv/unversioned/expiring-entries.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import {
  isTouchDue,
  CLEAR_RESULT,
  type ClearResult,
  WEB_SESSION_RESULT,
  DESTROY_BY_USER_RESULT,
  WEB_SESSION_CONTENTS,
  type WebSessionCommand,
  type WebSessionResult,
  type WebSessionLabel,
  type PlainSessionCommand,
  type LabeledSessionCommand,
  type DestroyByUserCommand,
  type DestroyByUserResult,
} from "../commands/web-session-command.ts";
import { WEB_SESSION_LOOKUP_MAX, WEB_SESSION_TTL_MS_MAX } from "../limits.ts";
import type { LimitExcess } from "../../../core/kv/rejections.ts";
import type { FeatureMachine, RecordContext } from "../../../core/kv/state/feature-machine.ts";
import type { StorageUsage } from "../../../core/kv/state/usage-counters.ts";
import { userHashOf, type SpaceKind } from "../../../core/kv/unversioned/space-budget.ts";
import type { UnversionedStore } from "../../../core/kv/unversioned/unversioned-store.ts";
import {
  WEB_SESSIONS,
  userIndexKey,
  INDEXED_SESSIONS,
  SESSION_MARKERS,
  EMPTY_SESSIONS,
  TAG_EVICTION,
  readWebSessionRecord,
  type WebSessionRecord,
} from "./web-session-records.ts";
import { assert } from "../../../core/assert.ts";

/** Maximum number of sessions that one command removes, which takes about a millisecond. Replicated. */
export const WEB_SESSION_CLEAR_MAX = 1_000;
const SESSION_SPACE: SpaceKind = {
  name: "sessions",
  types: [WEB_SESSIONS.headType, WEB_SESSIONS.entryType],
  minShare: 1 / 32,
};
/**
 * The part of the space available to a store up to which it accepts new sessions, and up to which existing ones may grow. New
 * sessions stop first, so that a flood spares existing ones. Replicated.
 */
const STORE_SHARES = { new: 4 / 5, existing: 7 / 8 };
/** The part of a store's space, up to the minimum of all sessions, in which a new empty session evicts no other. Replicated. */
const EMPTY_SESSIONS_SHARE = 1 / 4;
/** How long a store remembers that it has evicted a session, which is longer than a request takes. Replicated. */
const EVICTION_MEMORY_MS = 600_000;

/** Reads the next sessions in the order of their IDs. Names have one character per byte. */
export interface WebSessionLookup {
  readonly kind: "webSessions";
  readonly from?: string | undefined;
  /** Skips the sessions of other users, unless some sessions are not indexed. The caller must therefore check each. */
  readonly user?: string | undefined;
}

export type WebSessionUsage = Readonly<Record<"sessions" | "emptySessions" | "bytes" | "maxBytes", number>>;

/** A user or prefix limit that a command would exceed takes the place of its outcome. */
type Outcome = WebSessionResult["outcome"] | LimitExcess;
type SessionWrite = Omit<PlainSessionCommand, "kind"> & WebSessionLabel;

export class WebSessionMachine implements FeatureMachine<WebSessionCommand> {
  readonly recordTypes: readonly number[] = SESSION_SPACE.types;
  readonly spaceKinds: readonly SpaceKind[] = [SESSION_SPACE];
  readonly entries: ExpiringEntries;
  readonly #context: RecordContext;
  readonly #data: MvccStore;
  readonly #records: UnversionedStore;
  readonly #result = new ByteWriter();

  constructor(context: RecordContext) {
    this.#context = context;
    this.#data = context.data;
    this.#records = context.data.unversioned;
    this.entries = new ExpiringEntries(this.#records, WEB_SESSIONS);
  }

  apply(prefix: Uint8Array, command: WebSessionCommand): void {
    const context = this.#context;
    this.#result.length = 0;
    if (command.kind === "destroyByUser") {
      DESTROY_BY_USER_RESULT.write(this.#result, this.#destroyByUser(prefix, command));
      return context.respond(true, this.#result);
    }
    if (command.kind === "clear") {
      CLEAR_RESULT.write(this.#result, this.#clear(prefix));
      return context.respond(true, this.#result);
    }
    const outcome = this.#run(prefix, command);
    if (typeof outcome === "object") return context.rejectExcess(outcome);
    if (!context.wantsResult) return;
    const isNew = command.kind === "add";
    const maxBytes = outcome === "full" ? this.usageOf(prefix, isNew, this.#userHash).maxBytes : 0;
    WEB_SESSION_RESULT.write(this.#result, { outcome, maxBytes });
    context.respond(true, this.#result);
  }

  onTimer(ref: RecordRef): void {
    this.entries.onTimer(ref, this.#context.wallMs);
  }

  #run(prefix: Uint8Array, command: PlainSessionCommand | LabeledSessionCommand): Outcome {
    const { entries } = this;
    const nowMs = this.#context.wallMs;
    const ref = entries.find(prefix, command.id);
    const stored = this.#read(ref);
    const live = stored !== undefined && stored.deadline > nowMs ? stored : undefined;
    const isExpected = live !== undefined && equalBytes(live.generation, command.expected);
    switch (command.kind) {
      case "add":
        return this.#save(prefix, ref, command);
      case "replace": {
        const mayBeEvicted = ref === 0 && command.wasEmpty && this.#evictionMemoryMs(prefix) > 0;
        return isExpected || mayBeEvicted ? this.#save(prefix, ref, command) : "missed";
      }
      case "touch": {
        // A touch is short but copies its session, so an entry of them could exhaust the memory. The next request repeats it.
        if (this.#context.isEntryFull) return "done";
        if (!isExpected) return "missed";
        const isDue = isTouchDue(live.deadline - nowMs, command.ttlMs);
        return isDue ? this.#save(prefix, ref, { ...command, ...live, cookie: command.cookie }) : "done";
      }
      case "extend": {
        if (!isExpected) return "missed";
        if (!equalBytes(live.cookie, command.expectedCookie) || !equalBytes(live.data, command.data)) return "changed";
        const extended = { ...command, ...live, cookie: command.cookie };
        // A session that is only read gets its label here. If there is no space for that, its user still stays logged in.
        const { contents, user } = live.contents === "unindexed" ? command : live;
        return this.#save(prefix, ref, { ...extended, contents, user }) === "done" ? "done" : this.#save(prefix, ref, extended);
      }
      case "destroy":
        if (ref !== 0) this.#delete(prefix, command.id, ref);
        return live === undefined ? "missed" : "done";
    }
  }

  #clear(prefix: Uint8Array): ClearResult {
    this.entries.deleteFirst(prefix, WEB_SESSION_CLEAR_MAX, Number.POSITIVE_INFINITY, this.#context.wallMs);
    return { hasMore: this.entries.listOf(prefix) !== format.NO_LIST };
  }

  #destroyByUser(prefix: Uint8Array, { user, except }: DestroyByUserCommand): DestroyByUserResult {
    assert(user.length > 0, "sessions without a user are not indexed, and cannot be destroyed by user");
    const ids = this.#namesUnder(userIndexKey(prefix, user), EMPTY_BYTES, WEB_SESSION_CLEAR_MAX);
    let destroyed = 0;
    let spared = 0;
    for (const id of ids) {
      const ref = this.entries.find(prefix, id);
      const stored = this.#read(ref);
      if (stored === undefined || !equalBytes(stored.user, user)) this.#unindex(prefix, user, id);
      else if (except.length > 0 && (equalBytes(id, except) || equalBytes(stored.generation, except))) spared++;
      else {
        if (stored.deadline > this.#context.wallMs) destroyed++;
        this.#delete(prefix, id, ref);
      }
    }
    const hasMore = ids.length === WEB_SESSION_CLEAR_MAX && spared < ids.length;
    return { destroyed, hasMore, unindexed: this.#records.countOf(this.entries.listOf(prefix)) };
  }

  /**
   * Returns a store's size, and the size up to which it accepts new sessions, or larger versions of existing ones. That depends
   * on the user, who defaults to the creator of a recent session.
   */
  usageOf(prefix: Uint8Array, isNew = true, userHash?: number): WebSessionUsage {
    const records = this.#records;
    const list = this.entries.listOf(prefix);
    const exists = list !== format.NO_LIST;
    const recent = exists && userHash === undefined ? records.last(list + INDEXED_SESSIONS) || records.last(list) : 0;
    userHash ??= recent === 0 ? 0 : records.header(recent).userHash;
    const bytes = exists ? records.bytesOf(list, list + SESSION_MARKERS) : 0;
    assert(bytes >= 0, "a store's size is never negative");
    const { budget } = this.#data;
    const availableBytes = budget.availableBytes(SESSION_SPACE, userHash);
    const share = STORE_SHARES[isNew ? "new" : "existing"];
    return {
      sessions: exists ? records.countOf(list, list + INDEXED_SESSIONS) : 0,
      emptySessions: exists ? records.countOf(list + EMPTY_SESSIONS) : 0,
      bytes,
      maxBytes: Math.max(0, Math.floor((bytes + availableBytes) * share)),
    };
  }

  /** Returns `id | f64 remainingMs | generation | cookie | data` for each record. An expired one has no time remaining. */
  lookUp(prefix: Uint8Array, query: WebSessionLookup, clockMs: number): Uint8Array {
    const nowMs = this.#data.wallMsAt(clockMs);
    const writer = new ByteWriter();
    for (const id of this.#page(prefix, query)) {
      const stored = this.#read(this.entries.find(prefix, id));
      // A page reports an index entry that has outlived its session as expired, so that the next page starts behind it.
      writer.bytes(id);
      writer.f64(Math.max(0, (stored?.deadline ?? 0) - nowMs));
      for (const field of [stored?.generation, stored?.cookie, stored?.data]) writer.bytes(field ?? EMPTY_BYTES);
    }
    return writer.written().slice();
  }

  #page(prefix: Uint8Array, { from = "", user }: WebSessionLookup): Uint8Array[] {
    const usesIndex = user !== undefined && this.#records.countOf(this.entries.listOf(prefix)) === 0;
    const stem = usesIndex ? userIndexKey(prefix, mapKeyToBytes(user)) : format.recordKey(prefix, WEB_SESSIONS.entryTag);
    return this.#namesUnder(stem, mapKeyToBytes(from), WEB_SESSION_LOOKUP_MAX);
  }

  /** Returns what follows `stem` in the keys that start with it, in order. */
  #namesUnder(stem: Uint8Array, from: Uint8Array, limit: number): Uint8Array[] {
    const refs = this.#records.withPrefix(stem, Uint8Array.of(...stem, ...from), limit);
    return refs.map((ref) => this.#records.key(ref).slice(stem.length));
  }

  #save(prefix: Uint8Array, ref: RecordRef, session: SessionWrite): Outcome {
    const records = this.#records;
    const { id, contents, user } = session;
    assert(contents === "indexed" || user.length === 0, "only an indexed session has a user");
    const oldUser = this.#read(ref)?.user ?? EMPTY_BYTES;
    const fields = [session.generation, session.cookie, session.data];
    if (contents === "indexed") fields.push(user);
    // Each record that this creates or removes: the session, the store's own with its first session, and the index entry.
    const isFirst = ref === 0 && this.entries.listOf(prefix) === format.NO_LIST;
    const keys = Number(ref === 0) + Number(isFirst) + Math.sign(user.length) - Math.sign(oldUser.length);
    let bytes = keys * (prefix.length + 2 + format.HEADER_BYTES) + indexNameBytes(user, id) - indexNameBytes(oldUser, id);
    for (const field of fields) bytes += 4 + field.length;
    bytes += ref === 0 ? id.length : format.HEADER_BYTES - records.value(ref).length;
    const rejection = bytes > 0 || keys > 0 ? this.#makeSpace(prefix, ref, { keys, bytes }, contents === "empty") : undefined;
    if (rejection !== undefined) return rejection;
    if (!equalBytes(user, oldUser)) this.#unindex(prefix, oldUser, id);
    const userHash = ref === 0 ? this.#userHash : records.header(ref).userHash;
    const writer = this.#beginEntry(prefix, WEB_SESSION_CONTENTS.indexOf(contents), session.ttlMs, userHash);
    for (const field of fields) writer.bytes(field);
    records.put(format.recordKey(prefix, WEB_SESSIONS.entryTag, id), writer.written());
    if (user.length === 0) return "done";
    const marker = this.#beginEntry(prefix, SESSION_MARKERS, session.ttlMs, userHash);
    records.put(userIndexKey(prefix, user, id), marker.written());
    return "done";
  }

  /**
   * Evicts the empty sessions that would expire first, until the write fits. It stops once it has freed as much as the write
   * adds, which bounds the work. Returns the rejection if there are too few.
   */
  #makeSpace(prefix: Uint8Array, ref: RecordRef, growth: StorageUsage, isEmpty: boolean): Outcome | undefined {
    const records = this.#records;
    const growthBytes = growth.keys * format.recordBytes(0, 0) + growth.bytes;
    for (const owed = { ...growth }; owed.keys > 0 || owed.bytes > 0;) {
      const { bytes, maxBytes, emptySessions } = this.usageOf(prefix, ref === 0, this.#userHash);
      const headKey = format.recordKey(prefix, WEB_SESSIONS.headTag);
      const rejection =
        bytes + growthBytes > maxBytes ? "full" : this.#data.checkUsageGrowth(headKey, growth, this.#context.user);
      if (emptySessions === 0) return rejection;
      const list = this.entries.listOf(prefix) + EMPTY_SESSIONS;
      const maxEmptyBytes = Math.min(maxBytes * EMPTY_SESSIONS_SHARE, this.#data.budget.share(SESSION_SPACE.minShare));
      if (rejection === undefined && !(isEmpty && records.bytesOf(list) > maxEmptyBytes)) break;
      let victim = records.seek(list);
      if (victim === ref) victim = records.seek(list, records.header(ref).rank, records.header(ref).tiebreak + 1);
      if (victim === 0) return rejection;
      assert(victim !== ref, "a session is never evicted to make space for itself");
      // The first eviction frees nothing, because the marker that records it takes its space.
      if (records.find(format.recordKey(prefix, TAG_EVICTION)) !== 0) {
        owed.keys--;
        owed.bytes -= records.key(victim).length + records.value(victim).length;
      }
      records.delete(victim);
      if (!isTouchDue(this.#evictionMemoryMs(prefix), EVICTION_MEMORY_MS)) continue;
      const marker = this.#beginEntry(prefix, SESSION_MARKERS, EVICTION_MEMORY_MS, 0);
      records.put(format.recordKey(prefix, TAG_EVICTION), marker.written());
    }
    return undefined;
  }

  /** Returns how much longer the store remembers an eviction. */
  #evictionMemoryMs(prefix: Uint8Array): number {
    const ref = this.#records.find(format.recordKey(prefix, TAG_EVICTION));
    if (ref === 0) return 0;
    const { rank: deadline } = this.#records.header(ref);
    return deadline - this.#context.wallMs;
  }

  /** Its position includes the next sequence number, so it must be the next record that is written. */
  #beginEntry(prefix: Uint8Array, position: number, ttlMs: number, userHash: number): ByteWriter {
    assert(ttlMs >= 0 && ttlMs <= WEB_SESSION_TTL_MS_MAX, "every entry expires, and never before it is written");
    return this.entries.begin(prefix, position, this.#context.wallMs + ttlMs, userHash);
  }

  #delete(prefix: Uint8Array, id: Uint8Array, ref: RecordRef): void {
    const session = this.#read(ref);
    assert(session !== undefined, "only a stored session is deleted");
    this.#unindex(prefix, session.user, id);
    this.entries.delete(prefix, ref);
  }

  #unindex(prefix: Uint8Array, user: Uint8Array, id: Uint8Array): void {
    const ref = user.length === 0 ? 0 : this.#records.find(userIndexKey(prefix, user, id));
    if (ref !== 0) this.entries.delete(prefix, ref);
  }

  #read(ref: RecordRef): WebSessionRecord | undefined {
    return ref === 0 ? undefined : readWebSessionRecord(this.#records.read(ref));
  }

  get #userHash(): number {
    return userHashOf(this.#context.caller);
  }
}

/** Returns the length of the name of a session's index entry (userIndexKey), or 0 if it has none. */
function indexNameBytes(user: Uint8Array, id: Uint8Array): number {
  return user.length === 0 ? 0 : 1 + user.length + id.length;
}

/** Returns whether a parsed query, which may come from any client, is a valid WebSessionLookup. */
export function isWebSessionLookup(parsed: object): parsed is WebSessionLookup {
  const { kind, from = "", user = "" } = parsed as WebSessionLookup;
  if (kind !== "webSessions") return false;
  return [from, user].every((id) => typeof id === "string" && id.length <= RECORD_NAME_BYTES_MAX + 1);
}
