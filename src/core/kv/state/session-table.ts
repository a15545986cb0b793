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
import { dueAfter } from "./lease-table.ts";
import { ANSWER_OVERHEAD_BYTES, ANSWERS_BYTES_MAX, SESSION_SLOTS_MAX, SESSIONS_MAX, COMMANDS_MAX } from "../limits.ts";

/** The possible verdicts on a command. */
export const SESSION_APPLY = 0;
export const SESSION_ANSWERED = 1;
export const SESSION_GONE = 2;
export const SESSION_WINDOW = 3;
export const SESSION_MALFORMED = 4;

/** Slot flags: the result's body is cached, or was too large to cache. */
export const KEPT_BYTES = 64;
export const KEPT_NOT = 128;

const CAPACITY_MIN = 64;
/**
 * The highest valid sequence number, chosen so that the numbers of the remaining commands in its
 * batch are still safe integers.
 */
export const SEQUENCE_MAX: number = Number.MAX_SAFE_INTEGER - COMMANDS_MAX;
const NO_BYTES = new Uint8Array(0);

/** The immutable body of a cached result, as a node in the list of all such bodies. */
export interface KeptAnswer {
  readonly session: Session;
  readonly sequence: number;
  readonly bytes: Uint8Array;
  older: KeptAnswer | undefined;
  newer: KeptAnswer | undefined;
}

/** A session. Only its table may modify it. */
export interface Session {
  readonly high: number;
  readonly low: number;
  readonly window: number;
  readonly lifeMs: number;
  /** The caller that opened this client session (sessionOwnerOf). No other caller can read its results. */
  owner: string;
  dueMs: number;
  acked: number;
  /** The highest sequence number that has a result. */
  highest: number;
  /**
   * A ring buffer for the sequence numbers above `acked`. Its length is a power of two, just large
   * enough for the numbers seen so far.
   */
  what: Uint32Array;
  revision: Float64Array;
  answers: (KeptAnswer | undefined)[];
  /** The next session whose ID has the same low word. */
  next: Session | undefined;
}

/** A point-in-time copy of the table. Results are ordered oldest first. */
export interface SessionsCopy {
  readonly sessions: readonly Readonly<Session>[];
  readonly answers: readonly KeptAnswer[];
}

/** All sessions of one state. */
export class SessionTable {
  /** The sessions in the order in which they were opened. */
  readonly #all: Set<Session> = new Set();
  readonly #byLow: Map<number, Session> = new Map();
  /** The most recently used session. */
  #last: Session | undefined = undefined;
  /**
   * The sequence number of the last command that begin() checked, and the position of its slot in
   * the ring.
   */
  #sequence = 0;
  #at = 0;
  #slotsUsed = 0;
  #oldest: KeptAnswer | undefined = undefined;
  #newest: KeptAnswer | undefined = undefined;
  #answersUsed = 0;
  /** No session expires before this clock reading. */
  #dueFrom: number = Number.POSITIVE_INFINITY;

  get count(): number {
    return this.#all.size;
  }

  /** The sum of all session windows. */
  get slots(): number {
    return this.#slotsUsed;
  }

  /** The size of the cached results in bytes, including overhead. */
  get answerBytes(): number {
    return this.#answersUsed;
  }

  /**
   * Opens a session, or returns the reason for rejecting it. The two-word ID must be new. `share`
   * is the fraction of its limits that the table may use, including this session.
   */
  open(
    {
      high,
      low,
      window,
      lifeMs,
    }: { readonly high: number; readonly low: number; readonly window: number; readonly lifeMs: number },
    clockMs: number,
    share = 1,
  ): "sessionsMax" | "sessionSlotsMax" | undefined {
    if (this.#all.size >= SESSIONS_MAX * share) return "sessionsMax";
    if (this.#slotsUsed + window > SESSION_SLOTS_MAX * share) return "sessionSlotsMax";
    this.#add({ high, low, window, lifeMs, dueMs: dueAfter(clockMs, lifeMs), acked: 0 });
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
  ownerOf(high: number, low: number): string | undefined {
    return this.#find(high, low)?.owner;
  }

  /** Returns false if there is no such session. */
  setOwner(high: number, low: number, owner: string): boolean {
    const session = this.#find(high, low);
    if (session !== undefined) session.owner = owner;
    return session !== undefined;
  }

  countOf(owner: string): number {
    let count = 0;
    for (const session of this.#all) if (session.owner === owner) count++;
    return count;
  }

  /** Transfers all of one owner's sessions to another owner. */
  replaceOwner(owner: string, by: string): void {
    for (const session of this.#all) if (session.owner === owner) session.owner = by;
  }

  /** Expires the sessions that are due. */
  expire(clockMs: number): void {
    if (clockMs < this.#dueFrom) return;
    this.#dueFrom = Number.POSITIVE_INFINITY;
    for (const session of this.#all) {
      if (session.dueMs <= clockMs) this.#remove(session);
      else this.#dueFrom = Math.min(this.#dueFrom, session.dueMs);
    }
  }

  /**
   * Checks a command against its session. On SESSION_APPLY, the caller applies it and then calls
   * remember(). SESSION_ANSWERED means a duplicate, whose result is in the answered* fields. Any
   * other verdict is a reason not to apply it.
   */
  begin({ high, low, sequence, acked }: BatchSession, clockMs: number): number {
    const session = this.#find(high, low);
    if (session === undefined) return SESSION_GONE;
    if (!(acked >= 0 && acked < sequence && sequence <= SEQUENCE_MAX)) return SESSION_MALFORMED;
    if (!Number.isSafeInteger(sequence) || !Number.isSafeInteger(acked)) return SESSION_MALFORMED;
    session.dueMs = dueAfter(clockMs, session.lifeMs);
    if (acked > session.acked) this.#acknowledge(session, acked);
    return this.beginNext(sequence);
  }

  /**
   * Checks a command that follows one checked by begin(), with the same `acked` and clock reading.
   * It must belong to the most recently used session.
   */
  beginNext(sequence: number): number {
    const session = this.#last!;
    const place = sequence - session.acked;
    if (place < 1 || place > session.window) return SESSION_WINDOW;
    if (place > session.what.length) grow(session, place);
    const { what } = session;
    const at = sequence & (what.length - 1);
    this.#sequence = sequence;
    this.#at = at;
    return what[at] === 0 ? SESSION_APPLY : SESSION_ANSWERED;
  }

  /** Returns whether this is the most recently used session, in which case beginNext() may be called. */
  isLast(high: number, low: number): boolean {
    const last = this.#last;
    return last !== undefined && last.low === low && last.high === high;
  }

  /**
   * Caches the result of the last command that begin() checked. The table takes ownership of
   * `bytes`, which is empty if the other arguments describe the whole result.
   */
  remember(op: number, refusal: number, flags: number, revision: number, bytes: Uint8Array = NO_BYTES): void {
    const session = this.#last;
    assert(session !== undefined, "begin() must be called before cacheResult()");
    const at = this.#at;
    const sequence = this.#sequence;
    session.what[at] = op | (refusal << 8) | (flags << 16);
    session.revision[at] = revision;
    if (sequence > session.highest) session.highest = sequence;
    if (bytes.length > 0) this.#keep(session, sequence, bytes);
  }

  /** Caches the result of an applied command that consists of only a revision. */
  rememberRevision(op: number, revision: number): void {
    const session = this.#last!;
    const at = this.#at;
    const sequence = this.#sequence;
    session.what[at] = op;
    session.revision[at] = revision;
    if (sequence > session.highest) session.highest = sequence;
  }

  get answeredOp(): number {
    return this.#last!.what[this.#at]! & 0xff;
  }

  /** The numeric rejection code, or 0 if the command was applied. */
  get answeredRefusal(): number {
    return (this.#last!.what[this.#at]! >>> 8) & 0xff;
  }

  /** The cached flags, including KEPT_BYTES or KEPT_NOT. */
  get answeredFlags(): number {
    return this.#last!.what[this.#at]! >>> 16;
  }

  get answeredRevision(): number {
    return this.#last!.revision[this.#at]!;
  }

  get answeredBytes(): Uint8Array {
    return this.#last!.answers[this.#at]?.bytes ?? NO_BYTES;
  }

  /** Returns a copy of the current state that is unaffected by later changes. */
  copy(): SessionsCopy {
    const sessions: Session[] = [];
    for (const session of this.#all) {
      const { what, revision } = session;
      sessions.push({ ...session, what: what.slice(), revision: revision.slice(), answers: [], next: undefined });
    }
    const answers: KeptAnswer[] = [];
    for (let answer = this.#oldest; answer !== undefined; answer = answer.newer) answers.push(answer);
    return { sessions, answers };
  }

  /** Restores a session from a snapshot, without its results. Returns undefined if it is invalid. */
  restore(session: {
    readonly high: number;
    readonly low: number;
    readonly window: number;
    readonly lifeMs: number;
    readonly dueMs: number;
    readonly acked: number;
  }): Session | undefined {
    const { high, low, window } = session;
    if ((high === 0 && low === 0) || this.#find(high, low) !== undefined) return undefined;
    if (this.#all.size >= SESSIONS_MAX || this.#slotsUsed + window > SESSION_SLOTS_MAX) return undefined;
    return this.#add(session);
  }

  /** Restores a result slot. Slots must be restored in ascending order. Returns false if it is invalid. */
  restoreSlot(session: Session, sequence: number, what: number, revision: number): boolean {
    if (sequence <= Math.max(session.acked, session.highest) || sequence > session.acked + session.window || (what & 0xff) === 0)
      return false;
    if (sequence - session.acked > session.what.length) grow(session, sequence - session.acked);
    const at = sequence & (session.what.length - 1);
    session.what[at] = what;
    session.revision[at] = revision;
    session.highest = sequence;
    return true;
  }

  /** Restores the body of a cached result. Returns false if it is invalid. */
  restoreAnswer(high: number, low: number, sequence: number, bytes: Uint8Array): boolean {
    const session = this.#find(high, low);
    if (session === undefined || sequence <= session.acked || sequence > session.highest || bytes.length === 0) return false;
    const at = sequence & (session.what.length - 1);
    if (((session.what[at]! >>> 16) & KEPT_BYTES) === 0 || session.answers[at] !== undefined) return false;
    this.#keep(session, sequence, bytes);
    return ((session.what[at]! >>> 16) & KEPT_BYTES) !== 0;
  }

  /** Whether every slot that claims a cached body actually has one. */
  get isWhole(): boolean {
    for (const session of this.#all) {
      for (let sequence = session.acked + 1; sequence <= session.highest; sequence++) {
        const at = sequence & (session.what.length - 1);
        if (((session.what[at]! >>> 16) & KEPT_BYTES) !== 0 && session.answers[at] === undefined) return false;
      }
    }
    return true;
  }

  #add(session: {
    readonly high: number;
    readonly low: number;
    readonly window: number;
    readonly lifeMs: number;
    readonly dueMs: number;
    readonly acked: number;
  }): Session {
    const { high, low, window, lifeMs, dueMs, acked } = session;
    const added: Session = {
      high,
      low,
      window,
      lifeMs,
      owner: "",
      dueMs,
      acked,
      highest: acked,
      what: new Uint32Array(CAPACITY_MIN),
      revision: new Float64Array(CAPACITY_MIN),
      answers: [],
      next: this.#byLow.get(low),
    };
    this.#byLow.set(low, added);
    this.#all.add(added);
    this.#slotsUsed += window;
    this.#dueFrom = Math.min(this.#dueFrom, dueMs);
    return added;
  }

  #find(high: number, low: number): Session | undefined {
    const last = this.#last;
    if (last !== undefined && last.low === low && last.high === high) return last;
    let session = this.#byLow.get(low);
    while (session !== undefined && session.high !== high) session = session.next;
    if (session !== undefined) this.#last = session;
    return session;
  }

  #remove(session: Session): void {
    this.#all.delete(session);
    this.#slotsUsed -= session.window;
    if (this.#last === session) this.#last = undefined;
    const first = this.#byLow.get(session.low);
    if (first !== session) {
      let before = first!;
      while (before.next !== session) before = before.next!;
      before.next = session.next;
    } else if (session.next === undefined) this.#byLow.delete(session.low);
    else this.#byLow.set(session.low, session.next);
    for (const answer of session.answers) if (answer !== undefined) this.#drop(answer);
  }

  #acknowledge(session: Session, acked: number): void {
    const { what, answers } = session;
    const through = Math.min(acked, session.highest);
    for (let sequence = session.acked + 1; sequence <= through; sequence++) {
      const at = sequence & (what.length - 1);
      if (what[at]! >>> 16 >= KEPT_BYTES) {
        const answer = answers[at];
        if (answer !== undefined) this.#drop(answer);
      }
      what[at] = 0;
    }
    session.acked = acked;
    if (session.highest < acked) session.highest = acked;
  }

  #keep(session: Session, sequence: number, bytes: Uint8Array): void {
    const answer: KeptAnswer = { session, sequence, bytes, older: this.#newest, newer: undefined };
    if (this.#newest === undefined) this.#oldest = answer;
    else this.#newest.newer = answer;
    this.#newest = answer;
    const at = sequence & (session.what.length - 1);
    if (session.answers.length === 0) session.answers = noAnswers(session.what.length);
    session.answers[at] = answer;
    session.what[at] = session.what[at]! | (KEPT_BYTES << 16);
    this.#answersUsed += bytes.length + ANSWER_OVERHEAD_BYTES;
    while (this.#answersUsed > ANSWERS_BYTES_MAX) {
      const { session: of, sequence: number } = this.#oldest!;
      const slot = number & (of.what.length - 1);
      this.#drop(this.#oldest!);
      of.what[slot] = (of.what[slot]! & ~(KEPT_BYTES << 16)) | (KEPT_NOT << 16);
    }
  }

  #drop(answer: KeptAnswer): void {
    const { session, sequence, bytes, older, newer } = answer;
    if (older === undefined) this.#oldest = newer;
    else older.newer = newer;
    if (newer === undefined) this.#newest = older;
    else newer.older = older;
    session.answers[sequence & (session.what.length - 1)] = undefined;
    this.#answersUsed -= bytes.length + ANSWER_OVERHEAD_BYTES;
  }
}

function noAnswers(length: number): (KeptAnswer | undefined)[] {
  return new Array<KeptAnswer | undefined>(length).fill(undefined);
}

/** Grows a session's ring to fit the command at this position in the window. */
function grow(session: Session, place: number): void {
  let length = session.what.length;
  while (length < place) length *= 2;
  const what = new Uint32Array(length);
  const revision = new Float64Array(length);
  const answers = session.answers.length === 0 ? session.answers : noAnswers(length);
  for (let sequence = session.acked + 1; sequence <= session.highest; sequence++) {
    const from = sequence & (session.what.length - 1);
    const to = sequence & (length - 1);
    what[to] = session.what[from]!;
    revision[to] = session.revision[from]!;
    const answer = session.answers[from];
    if (answer !== undefined) answers[to] = answer;
  }
  session.what = what;
  session.revision = revision;
  session.answers = answers;
}
