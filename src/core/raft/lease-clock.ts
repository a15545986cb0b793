/**
 * The lease clock, the state machine's only source of time. It counts milliseconds, every entry
 * carries a reading, and readings never decrease along the log.
 *
 * A new leader resumes from the last reading that it received plus the time that its own monotonic
 * clock has counted since, which never exceeds the real elapsed time. A leader change can therefore
 * put the lease clock behind by one message delay, but never ahead. Leaders include their reading
 * in every heartbeat so that a restarted member learns it too.
 *
 * The clock keeps running through an *outage*, in which no leader serves. The leader that ends one
 * records its length in the log, so that the state machine can extend the leases that nobody could renew.
 */
import { ENTRY_HEADER_BYTES, entryPayload, type Entry } from "./entry.ts";
import { WALL_MS_MAX } from "../limits.ts";

/** Limit on the name of a clock origin that is read from a log entry. Every real name is shorter. */
const CLOCK_ORIGIN_BYTES_MAX = 1_024;
/** Size of the outage and the two timestamps in the payload of a term's first entry. */
const TIMES_BYTES = 24;
/** Size of the payload of a time mark. */
const TIME_MARK_BYTES = 8;

/** One member's lease clock. `now` is always the local monotonic time. */
export class LeaseClock {
  /** The last reading received, and the local time at which it arrived. */
  #reading: number;
  #readAt: number;
  /** The reading in the last entry of the log. */
  #lastEntryMs: number;
  /** The latest reading at which a leader is known to have served. */
  #servedMs: number;

  constructor(reading: number, now: number) {
    this.#reading = reading;
    this.#readAt = now;
    this.#lastEntryMs = reading;
    this.#servedMs = reading;
  }

  /** Returns the reading for an entry proposed now. */
  now(now: number): number {
    return Math.max(this.#lastEntryMs, Math.floor(this.#reading + Math.max(0, now - this.#readAt)));
  }

  /** Records that this leader sends a heartbeat. Returns its reading, rounded down so that it is never ahead of the clock. */
  heartbeatReading(now: number): number {
    return (this.#servedMs = Math.floor(this.now(now)));
  }

  /**
   * Returns the time since a leader is known to have served. After a restart, that is the time since the last entry, which
   * also includes any time for which the cluster was idle.
   */
  outageMs(now: number): number {
    return Math.max(0, Math.floor(this.now(now) - this.#servedMs));
  }

  sinceLastEntryMs(now: number): number {
    return this.now(now) - this.#lastEntryMs;
  }

  /**
   * Adopts the leader's reading.
   *
   * Otherwise a member that has restarted, or has received no entries for a long time, would know
   * only the last reading in its log, and would extend every lease by the difference if it became
   * leader. The new reading replaces the old one even if it is lower, so that clocks running at
   * different rates do not drift apart.
   */
  onLeaderReading(clockMs: number, now: number): void {
    this.resume(clockMs, now);
    this.#servedMs = Math.max(clockMs, this.#lastEntryMs);
  }

  /** Continues from a reading, unless it is behind the log. */
  resume(clockMs: number, now: number): void {
    if (clockMs < this.#lastEntryMs) return;
    this.#reading = clockMs;
    this.#readAt = now;
  }

  /** Records that the log now ends with an entry received from another member. */
  onReceived(clockMs: number, now: number): void {
    this.#reading = clockMs;
    this.#readAt = now;
    this.#lastEntryMs = clockMs;
    this.#servedMs = clockMs;
  }

  /**
   * Records an entry proposed by this member. The base is left unchanged, because rebasing would
   * lose a fraction of a millisecond per entry.
   */
  onProposed(clockMs: number): void {
    this.#lastEntryMs = clockMs;
    this.#servedMs = clockMs;
  }
}

/** Simultaneous readings of a machine's clocks. */
export interface MachineTime {
  /** The monotonic clock, and the name of its origin. */
  readonly now: number;
  readonly origin: string;
  /** The wall clock. */
  readonly wallNow: number;
}

/**
 * A lease clock reading paired with simultaneous readings of the clocks on the leader's machine.
 *
 * The lease clock and the monotonic clock advance together throughout a term, so a member that
 * restarts on the same machine can compute the elapsed time even if nothing was written in between.
 */
export interface ClockMark extends MachineTime {
  readonly term: number;
  /** The lease clock reading. */
  readonly clockMs: number;
}

/**
 * Returns the lease clock reading at time `localTime`, within the last term of the log. Returns
 * undefined if the mark is from a different clock origin or term.
 *
 * The wall clock can only lower the reading. Clones of a running virtual machine share an origin
 * name but have different monotonic clocks. If the data moved from one clone to another, the
 * monotonic clock alone could overestimate the elapsed time and expire leases early.
 */
export function readingSince(mark: ClockMark, term: number, localTime: MachineTime): number | undefined {
  if (localTime.origin === "" || mark.origin !== localTime.origin || mark.term !== term) return undefined;
  const elapsedMs = Math.min(localTime.now - mark.now, localTime.wallNow - mark.wallNow);
  return elapsedMs >= 0 ? mark.clockMs + elapsedMs : undefined;
}

/**
 * Creates the record for a leader's first entry of its term, or its first after a pause. The entry header
 * already holds the mark's term and lease clock reading, and the payload holds the rest. `origin` is ASCII.
 *
 *   f64 monotonic milliseconds | f64 wall-clock milliseconds | f64 outage milliseconds | origin
 */
export function termStartRecord({ now, wallNow, origin }: MachineTime, outageMs: number): Uint8Array {
  const record = new Uint8Array(ENTRY_HEADER_BYTES + TIMES_BYTES + origin.length);
  const view = new DataView(record.buffer, ENTRY_HEADER_BYTES);
  view.setFloat64(0, now, true);
  view.setFloat64(8, wallNow, true);
  view.setFloat64(16, outageMs, true);
  for (let at = 0; at < origin.length; at++) view.setUint8(TIMES_BYTES + at, origin.charCodeAt(at));
  return record;
}

/** Returns the mark in a term's first entry, or undefined if it has none. */
export function decodeClockMark(termStart: Entry): ClockMark | undefined {
  const { term, clockMs, kind } = termStart;
  const payload = entryPayload(termStart);
  if (kind !== "empty" || payload.length <= TIMES_BYTES) return undefined;
  const view = new DataView(payload.buffer, payload.byteOffset);
  const origin = String.fromCharCode(...payload.subarray(TIMES_BYTES, TIMES_BYTES + CLOCK_ORIGIN_BYTES_MAX));
  return { term, clockMs, now: view.getFloat64(0, true), wallNow: view.getFloat64(8, true), origin };
}

/** Returns the length of the outage that this entry ends, or 0 if it ends none. */
export function decodeOutageMs({ kind, record }: Entry): number {
  if (kind !== "empty" || record.length < ENTRY_HEADER_BYTES + TIMES_BYTES) return 0;
  const outageMs = new DataView(record.buffer, record.byteOffset).getFloat64(ENTRY_HEADER_BYTES + 16, true);
  return Number.isSafeInteger(outageMs) && outageMs > 0 ? outageMs : 0;
}

/** Returns whether the value is a valid wall-clock time, in milliseconds since the Unix epoch. */
export function isWallMs(value: unknown): value is number {
  return typeof value === "number" && Number.isInteger(value) && value > 0 && value <= WALL_MS_MAX;
}

/**
 * Creates the record of a time mark, an "empty" entry that pairs its lease clock reading with the
 * cluster's wall clock. Unlike the machine time in a term's first entry, a majority has confirmed it.
 *
 *   f64 wall-clock milliseconds
 */
export function timeMarkRecord(wallMs: number): Uint8Array {
  const record = new Uint8Array(ENTRY_HEADER_BYTES + TIME_MARK_BYTES);
  new DataView(record.buffer).setFloat64(ENTRY_HEADER_BYTES, wallMs, true);
  return record;
}

/** Returns the wall-clock time in a time mark, or undefined for any other entry. */
export function decodeTimeMark({ kind, record }: Entry): number | undefined {
  if (kind !== "empty" || record.length !== ENTRY_HEADER_BYTES + TIME_MARK_BYTES) return undefined;
  const wallMs = new DataView(record.buffer, record.byteOffset).getFloat64(ENTRY_HEADER_BYTES, true);
  return isWallMs(wallMs) ? wallMs : undefined;
}
