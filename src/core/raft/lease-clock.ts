/**
 * The lease clock counts milliseconds and never goes back along the log. Every entry carries a
 * reading of it. A state machine knows no other time.
 *
 * A new leader continues from the last reading that it received, plus the time that its own
 * monotonic clock has counted since. That is never more than the time that has truly passed. So a
 * change of leader can make the lease clock late by the delay of one message, but never early.
 * Leaders send their reading with each heartbeat, so that a member that was restarted knows the
 * reading too.
 */
import { ENTRY_HEADER_BYTES, entryPayload, type Entry } from "./entry.ts";

/** The two times in the payload of a term's first entry. */
const TIMES_BYTES = 16;
/** The bound on the name of a clock's origin. Every real name is shorter. */
const ORIGIN_BYTES_MAX = 1_024;

/** The lease clock of one member. `now` is always the time of the local monotonic clock. */
export class LeaseClock {
  /** The last reading that was received, and the local time at which it came. */
  #reading: number;
  #readAt: number;
  /** The reading in the last entry of the log. */
  #last: number;

  constructor(reading: number, now: number) {
    this.#reading = reading;
    this.#readAt = now;
    this.#last = reading;
  }

  /** Returns the reading for an entry that is proposed now. */
  now(now: number): number {
    return Math.max(this.#last, Math.floor(this.#reading + Math.max(0, now - this.#readAt)));
  }

  /**
   * Returns the reading that a leader sends in its heartbeats. It is rounded down, so that it is
   * never ahead of the clock.
   */
  told(now: number): number {
    return Math.floor(this.now(now));
  }

  /**
   * Takes over the leader's reading.
   *
   * Without it, a member that receives no entry for a long time, or that was restarted, would know
   * only the last reading in its log. If it then became leader, it would give all leases that much
   * more time. The reading replaces the old one even if it is lower, so that clocks that run at
   * different rates do not move apart.
   */
  onHeard(clockMs: number, now: number): void {
    if (clockMs < this.#last) return;
    this.#reading = clockMs;
    this.#readAt = now;
  }

  /** Notes that an entry from another member is the last one of the log. */
  onReceived(clockMs: number, now: number): void {
    this.#reading = clockMs;
    this.#readAt = now;
    this.#last = clockMs;
  }

  /**
   * Notes an entry that this member has proposed. The count goes on from the same base as before,
   * because a new base would lose a fraction of a millisecond with each entry.
   */
  onProposed(clockMs: number): void {
    this.#last = clockMs;
  }
}

/** Holds the readings of a machine's clocks at one moment. */
export interface MachineTime {
  /** The monotonic clock, and the name of the origin that it counts from. */
  readonly now: number;
  readonly origin: string;
  /** The wall clock. */
  readonly wallNow: number;
}

/**
 * A reading of the lease clock together with what the clocks of the leader's machine showed at
 * that moment.
 *
 * The lease clock and the monotonic clock advance together for as long as the term lasts. So a
 * member that is started again on the same machine can compute how much time has passed, even if
 * nothing was written meanwhile.
 */
export interface ClockMark extends MachineTime {
  readonly term: number;
  /** The reading of the lease clock. */
  readonly clockMs: number;
}

/**
 * Returns the reading of the lease clock at the time `here`, in the last term of the log. Returns
 * undefined if the mark belongs to a clock with another origin, or to another term.
 *
 * The wall clock can only make the reading smaller. Copies of a virtual machine that was running
 * have the same name for their origin, and monotonic clocks that differ. If the data went from one
 * copy to another, the monotonic clock alone could count more time than has passed, and end leases
 * too early.
 */
export function readingSince(mark: ClockMark, term: number, here: MachineTime): number | undefined {
  if (here.origin === "" || mark.origin !== here.origin || mark.term !== term) return undefined;
  const passedMs = Math.min(here.now - mark.now, here.wallNow - mark.wallNow);
  return passedMs >= 0 ? mark.clockMs + passedMs : undefined;
}

/**
 * Makes the record of the entry with which a leader begins its term. Its payload holds the rest of
 * the mark: the term and the reading of the lease clock are in the entry's header. `origin` is
 * ASCII. If it is empty, the record has no payload.
 *
 *   f64 monotonic milliseconds | f64 wall-clock milliseconds | origin
 */
export function termStartRecord({ now, wallNow, origin }: MachineTime): Uint8Array {
  if (origin === "") return new Uint8Array(ENTRY_HEADER_BYTES);
  const record = new Uint8Array(ENTRY_HEADER_BYTES + TIMES_BYTES + origin.length);
  const view = new DataView(record.buffer, ENTRY_HEADER_BYTES);
  view.setFloat64(0, now, true);
  view.setFloat64(8, wallNow, true);
  for (let at = 0; at < origin.length; at++) view.setUint8(TIMES_BYTES + at, origin.charCodeAt(at));
  return record;
}

/** Returns the mark in the entry with which a term began, or undefined if the entry has none. */
export function markOf(termStart: Entry): ClockMark | undefined {
  const { term, clockMs, kind } = termStart;
  const payload = entryPayload(termStart);
  if (kind !== "empty" || payload.length <= TIMES_BYTES) return undefined;
  const view = new DataView(payload.buffer, payload.byteOffset);
  const origin = String.fromCharCode(...payload.subarray(TIMES_BYTES, TIMES_BYTES + ORIGIN_BYTES_MAX));
  return { term, clockMs, now: view.getFloat64(0, true), wallNow: view.getFloat64(8, true), origin };
}
