/**
 * Client sessions, which deduplicate writes. A session records which of its sequenced commands were
 * applied, along with their results, so a duplicate gets the original result instead of being
 * applied again. Sessions are replicated state: members that have applied the same entries hold the
 * same sessions.
 *
 * The client numbers its commands from 1. Each command carries `acked`, the sequence number through
 * which the client no longer needs results. The window is the range of numbers above `acked`. A
 * command inside the window is applied once, regardless of arrival order, and a command outside it
 * is never applied.
 *
 * A session lasts until its client closes it or it reaches its idle timeout, measured on the lease
 * clock. Its ID is never reused.
 *
 *   a command's slot in its session's ring:
 *     u32 op | rejection << 8 | flags << 16, or 0 for a command not yet seen;  f64 revision
 *
 * If a result contains more than that, its body is cached alongside the slot. All sessions share
 * one list of these bodies, and the oldest are evicted to free space.
 */
import { assert } from "../../assert.ts";
import type { BatchSession } from "../../batch.ts";
import { leaseDeadline } from "./lease-table.ts";
import { SESSION_SLOTS_MAX, SESSIONS_MAX, COMMANDS_MAX } from "../../limits.ts";
import { EMPTY_BYTES } from "../../bytes.ts";

/** The overhead that each cached result is charged against RESULT_CACHE_BYTES_MAX, in addition to its size. Replicated. */
export const CACHED_RESULT_OVERHEAD_BYTES = 256;
/**
 * Limit on the cached results of all sessions combined. Beyond it, the oldest results are reduced
 * to their outcome and revision.
 * Replicated.
 */
export const RESULT_CACHE_BYTES_MAX = 67_108_864;
/** Initial length of a session's ring buffer, which doubles as needed to fit its window. Must be a power of two. */
const SESSION_RING_SLOTS_MIN = 64;
/** The possible verdicts on a command. */
export const SESSION_APPLY = 0;
export const SESSION_DUPLICATE = 1;
export const SESSION_NOT_FOUND = 2;
export const SESSION_OUTSIDE_WINDOW = 3;
export const SESSION_MALFORMED = 4;

/** Slot flags: the result's body is cached, or was too large to cache. */
export const FLAG_BODY_CACHED = 64;
export const FLAG_BODY_DROPPED = 128;

/**
 * The highest valid sequence number, chosen so that the numbers of the remaining commands in its
 * batch are still safe integers.
 */
export const SESSION_SEQUENCE_MAX: number = Number.MAX_SAFE_INTEGER - COMMANDS_MAX;

/** The immutable body of a cached result, as a node in the list of all such bodies. */
export interface CachedResult {
  readonly session: Session;
  readonly sequence: number;
  readonly bytes: Uint8Array;
  older: CachedResult | undefined;
  newer: CachedResult | undefined;
}

/** A session. Only its table may modify it. */
export interface Session {
  readonly high: number;
  readonly low: number;
  readonly window: number;
  readonly lifeMs: number;
  /** The caller that opened this client session (principalOf). No other caller can read its results. */
  principal: string;
  dueMs: number;
  acked: number;
  /** The highest sequence number that has a result. */
  highest: number;
  /**
   * A ring buffer for the sequence numbers above `acked`. Its length is a power of two, just large
   * enough for the numbers seen so far.
   */
  outcomes: Uint32Array;
  revision: Float64Array;
  results: (CachedResult | undefined)[];
}

type NewSession = Pick<Session, "high" | "low" | "window" | "lifeMs" | "dueMs" | "acked">;

/** A point-in-time copy of the table. Results are ordered oldest first. */
export interface SessionsCopy {
  readonly sessions: readonly Readonly<Session>[];
  readonly results: readonly CachedResult[];
}

/** All sessions of one state. */
export class SessionTable {
  /** The size of the cached results in bytes, including overhead. */
  resultBytes = 0;
  /** The sessions in the order in which they were opened. */
  readonly #sessions: Set<Session> = new Set();
  /** By the two words of their IDs, low word first, so that a lookup allocates nothing. */
  readonly #byId: Map<number, Map<number, Session>> = new Map();
  /** The most recently used session. */
  #last: Session | undefined = undefined;
  /**
   * The sequence number of the last command that begin() checked, and the position of its slot in
   * the ring.
   */
  #sequence = 0;
  #at = 0;
  #slotsUsed = 0;
  #oldest: CachedResult | undefined = undefined;
  #newestResult: CachedResult | undefined = undefined;
  /** No session expires before this clock reading. */
  #earliestDueMs: number = Number.POSITIVE_INFINITY;

  get count(): number {
    return this.#sessions.size;
  }

  /** The sum of all session windows. */
  get slots(): number {
    return this.#slotsUsed;
  }

  /**
   * Opens a session, or returns the reason for rejecting it. The two-word ID must be new. `share`
   * is the fraction of its limits that the table may use, including this session.
   */
  open(
    { high, low, window, lifeMs }: Omit<NewSession, "dueMs" | "acked">,
    clockMs: number,
    share = 1,
  ): "maxSessions" | "maxSessionSlots" | undefined {
    if (this.#sessions.size >= SESSIONS_MAX * share) return "maxSessions";
    if (this.#slotsUsed + window > SESSION_SLOTS_MAX * share) return "maxSessionSlots";
    this.#add({ high, low, window, lifeMs, dueMs: leaseDeadline(clockMs, lifeMs), acked: 0 });
    return undefined;
  }

  /** Closes a session. Returns false if it does not exist. */
  close(high: number, low: number): boolean {
    const session = this.#find(high, low);
    if (session === undefined) return false;
    this.#remove(session);
    return true;
  }

  /** Returns undefined if there is no such session. */
  principalOf(high: number, low: number): string | undefined {
    return this.#find(high, low)?.principal;
  }

  /** Returns false if there is no such session. */
  setPrincipal(high: number, low: number, principal: string): boolean {
    const session = this.#find(high, low);
    if (session !== undefined) session.principal = principal;
    return session !== undefined;
  }

  countOf(principal: string): number {
    let count = 0;
    for (const session of this.#sessions) if (session.principal === principal) count++;
    return count;
  }

  /** Transfers all of one principal's sessions to another principal. */
  replacePrincipal(principal: string, newPrincipal: string): void {
    for (const session of this.#sessions) if (session.principal === principal) session.principal = newPrincipal;
  }

  /** Expires the sessions that are due. */
  expire(clockMs: number): void {
    if (clockMs < this.#earliestDueMs) return;
    this.#earliestDueMs = Number.POSITIVE_INFINITY;
    for (const session of this.#sessions) {
      if (session.dueMs <= clockMs) this.#remove(session);
      else this.#earliestDueMs = Math.min(this.#earliestDueMs, session.dueMs);
    }
  }

  /**
   * Checks a command against its session. On SESSION_APPLY, the caller applies it and then calls
   * cacheResult(). SESSION_DUPLICATE means that it was already applied and its result is cached.
   * Any other verdict is a reason not to apply it.
   */
  begin({ high, low, sequence, acked }: BatchSession, clockMs: number): number {
    const session = this.#find(high, low);
    if (session === undefined) return SESSION_NOT_FOUND;
    if (!(acked >= 0 && acked < sequence && sequence <= SESSION_SEQUENCE_MAX)) return SESSION_MALFORMED;
    if (!Number.isSafeInteger(sequence) || !Number.isSafeInteger(acked)) return SESSION_MALFORMED;
    session.dueMs = leaseDeadline(clockMs, session.lifeMs);
    if (acked > session.acked) this.#acknowledge(session, acked);
    return this.beginNext(sequence);
  }

  /**
   * Checks a command that follows one checked by begin(), with the same `acked` and clock reading.
   * It must belong to the most recently used session.
   */
  beginNext(sequence: number): number {
    const session = this.#last!;
    const position = sequence - session.acked;
    if (position < 1 || position > session.window) return SESSION_OUTSIDE_WINDOW;
    if (position > session.outcomes.length) grow(session, position);
    const { outcomes } = session;
    const at = sequence & (outcomes.length - 1);
    this.#sequence = sequence;
    this.#at = at;
    return outcomes[at] === 0 ? SESSION_APPLY : SESSION_DUPLICATE;
  }

  /** Returns whether this is the most recently used session, in which case beginNext() may be called. */
  isLast(high: number, low: number): boolean {
    const last = this.#last;
    return last !== undefined && last.low === low && last.high === high;
  }

  /**
   * Caches the result of the last command that begin() checked. The table takes ownership of
   * `bytes`, which is omitted if the other arguments describe the whole result.
   */
  cacheResult(op: number, rejection: number, flags: number, revision: number, bytes?: Uint8Array): void {
    const session = this.#last;
    assert(session !== undefined, "begin() must be called before cacheResult()");
    const at = this.#at;
    const sequence = this.#sequence;
    session.outcomes[at] = op | (rejection << 8) | (flags << 16);
    session.revision[at] = revision;
    if (sequence > session.highest) session.highest = sequence;
    if (bytes !== undefined && bytes.length > 0) this.#cacheBody(session, sequence, bytes);
  }

  /** Returns what cacheResult() got for a duplicate. The flags also have FLAG_BODY_CACHED or FLAG_BODY_DROPPED. */
  cachedResult(): Readonly<Record<"op" | "rejection" | "flags" | "revision", number>> & { readonly bytes: Uint8Array } {
    const { outcomes, revision, results } = this.#last!;
    const outcome = outcomes[this.#at]!;
    const bytes = results[this.#at]?.bytes ?? EMPTY_BYTES;
    return { op: outcome & 0xff, rejection: (outcome >>> 8) & 0xff, flags: outcome >>> 16, revision: revision[this.#at]!, bytes };
  }

  /** Returns a copy of the current state that is unaffected by later changes. */
  copy(): SessionsCopy {
    const sessions: Session[] = [];
    for (const session of this.#sessions) {
      const { outcomes, revision } = session;
      sessions.push({ ...session, outcomes: outcomes.slice(), revision: revision.slice(), results: [] });
    }
    const results: CachedResult[] = [];
    for (let result = this.#oldest; result !== undefined; result = result.newer) results.push(result);
    return { sessions, results };
  }

  /** Restores a session from a snapshot, without its results. Returns undefined if it is invalid. */
  restore(session: NewSession): Session | undefined {
    const { high, low, window } = session;
    if ((high === 0 && low === 0) || this.#find(high, low) !== undefined) return undefined;
    if (this.#sessions.size >= SESSIONS_MAX || this.#slotsUsed + window > SESSION_SLOTS_MAX) return undefined;
    return this.#add(session);
  }

  /** Restores a result slot. Slots must be restored in ascending order. Returns false if it is invalid. */
  restoreSlot(session: Session, sequence: number, outcome: number, revision: number): boolean {
    const isInWindow = sequence > Math.max(session.acked, session.highest) && sequence <= session.acked + session.window;
    if (!isInWindow || (outcome & 0xff) === 0) return false;
    if (sequence - session.acked > session.outcomes.length) grow(session, sequence - session.acked);
    const at = sequence & (session.outcomes.length - 1);
    session.outcomes[at] = outcome;
    session.revision[at] = revision;
    session.highest = sequence;
    return true;
  }

  /** Restores the body of a cached result. Returns false if it is invalid. */
  restoreResult(high: number, low: number, sequence: number, bytes: Uint8Array): boolean {
    const session = this.#find(high, low);
    if (session === undefined || sequence <= session.acked || sequence > session.highest || bytes.length === 0) return false;
    const at = sequence & (session.outcomes.length - 1);
    if (((session.outcomes[at]! >>> 16) & FLAG_BODY_CACHED) === 0 || session.results[at] !== undefined) return false;
    this.#cacheBody(session, sequence, bytes);
    return ((session.outcomes[at]! >>> 16) & FLAG_BODY_CACHED) !== 0;
  }

  /** Whether every slot that claims a cached body actually has one. */
  get isComplete(): boolean {
    for (const session of this.#sessions) {
      for (let sequence = session.acked + 1; sequence <= session.highest; sequence++) {
        const at = sequence & (session.outcomes.length - 1);
        if (((session.outcomes[at]! >>> 16) & FLAG_BODY_CACHED) !== 0 && session.results[at] === undefined) return false;
      }
    }
    return true;
  }

  #add(session: NewSession): Session {
    const { high, low, window, lifeMs, dueMs, acked } = session;
    const added: Session = {
      high,
      low,
      window,
      lifeMs,
      principal: "",
      dueMs,
      acked,
      highest: acked,
      outcomes: new Uint32Array(SESSION_RING_SLOTS_MIN),
      revision: new Float64Array(SESSION_RING_SLOTS_MIN),
      results: [],
    };
    this.#byId.set(low, (this.#byId.get(low) ?? new Map<number, Session>()).set(high, added));
    this.#sessions.add(added);
    this.#slotsUsed += window;
    this.#earliestDueMs = Math.min(this.#earliestDueMs, dueMs);
    return added;
  }

  #find(high: number, low: number): Session | undefined {
    if (this.isLast(high, low)) return this.#last;
    const session = this.#byId.get(low)?.get(high);
    if (session !== undefined) this.#last = session;
    return session;
  }

  #remove(session: Session): void {
    this.#sessions.delete(session);
    this.#slotsUsed -= session.window;
    if (this.#last === session) this.#last = undefined;
    const byHigh = this.#byId.get(session.low)!;
    byHigh.delete(session.high);
    if (byHigh.size === 0) this.#byId.delete(session.low);
    for (const result of session.results) if (result !== undefined) this.#evictBody(result);
  }

  #acknowledge(session: Session, acked: number): void {
    const { outcomes, results } = session;
    const through = Math.min(acked, session.highest);
    for (let sequence = session.acked + 1; sequence <= through; sequence++) {
      const at = sequence & (outcomes.length - 1);
      if (outcomes[at]! >>> 16 >= FLAG_BODY_CACHED) {
        const result = results[at];
        if (result !== undefined) this.#evictBody(result);
      }
      outcomes[at] = 0;
    }
    session.acked = acked;
    if (session.highest < acked) session.highest = acked;
  }

  #cacheBody(session: Session, sequence: number, bytes: Uint8Array): void {
    const result: CachedResult = { session, sequence, bytes, older: this.#newestResult, newer: undefined };
    if (this.#newestResult === undefined) this.#oldest = result;
    else this.#newestResult.newer = result;
    this.#newestResult = result;
    const at = sequence & (session.outcomes.length - 1);
    if (session.results.length === 0) session.results = emptyResults(session.outcomes.length);
    session.results[at] = result;
    session.outcomes[at] = session.outcomes[at]! | (FLAG_BODY_CACHED << 16);
    this.resultBytes += bytes.length + CACHED_RESULT_OVERHEAD_BYTES;
    while (this.resultBytes > RESULT_CACHE_BYTES_MAX) {
      const { session: oldestSession, sequence: oldestSequence } = this.#oldest!;
      const slot = oldestSequence & (oldestSession.outcomes.length - 1);
      this.#evictBody(this.#oldest!);
      oldestSession.outcomes[slot] = (oldestSession.outcomes[slot]! & ~(FLAG_BODY_CACHED << 16)) | (FLAG_BODY_DROPPED << 16);
    }
  }

  #evictBody(result: CachedResult): void {
    const { session, sequence, bytes, older, newer } = result;
    if (older === undefined) this.#oldest = newer;
    else older.newer = newer;
    if (newer === undefined) this.#newestResult = older;
    else newer.older = older;
    session.results[sequence & (session.outcomes.length - 1)] = undefined;
    this.resultBytes -= bytes.length + CACHED_RESULT_OVERHEAD_BYTES;
  }
}

function emptyResults(length: number): (CachedResult | undefined)[] {
  return new Array<CachedResult | undefined>(length).fill(undefined);
}

/** Grows a session's ring to fit the command at this position in the window. */
function grow(session: Session, position: number): void {
  let length = session.outcomes.length;
  while (length < position) length *= 2;
  const outcomes = new Uint32Array(length);
  const revision = new Float64Array(length);
  const results = session.results.length === 0 ? session.results : emptyResults(length);
  for (let sequence = session.acked + 1; sequence <= session.highest; sequence++) {
    const from = sequence & (session.outcomes.length - 1);
    const to = sequence & (length - 1);
    outcomes[to] = session.outcomes[from]!;
    revision[to] = session.revision[from]!;
    const result = session.results[from];
    if (result !== undefined) results[to] = result;
  }
  session.outcomes = outcomes;
  session.revision = revision;
  session.results = results;
}
