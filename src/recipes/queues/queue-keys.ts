/**
 * A queue's key layout (docs/formats.md). An unfinished job has an immutable record and exactly one
 * small pointer, which moves between delayed, ready and active. Pointers sort by their slot: the
 * job's rank, which is its priority and time, followed by its ID. Workers watch `run/`.
 */
import type { KeyRange } from "../../client/kv.ts";
import type { MoveOp } from "../../client/transaction.ts";
import { QUEUE_PRIORITY_MAX } from "../limits.ts";

export const QUEUES_PREFIX = "__d-engine/queues/";

const PRIORITY_DIGITS = 6;
const ORDER_DIGITS = 14;
const TIME_DIGITS = 12;
const RANK_LENGTH = PRIORITY_DIGITS + ORDER_DIGITS;

/**
 * An active pointer's value is a lease ID of 16 digits. The other pointers are padded to the same
 * total size, so that no move can exceed a prefix's byte limit.
 */
export const READY_VALUE = "------------";
export const DELAYED_VALUE = "------";

export type FinishedState = "completed" | "failed";

/** Converts 28 bits at a time, because toString(16) is several times slower for numbers that are not small integers. */
function hex(number: number, digits: number): string {
  if (digits <= 7) return number.toString(16).padStart(digits, "0");
  return hex(Math.floor(number / 2 ** 28), digits - 7) + hex(number & (2 ** 28 - 1), 7);
}

export function createRank(priority: number, order: number): string {
  return hex(priority + QUEUE_PRIORITY_MAX, PRIORITY_DIGITS) + hex(order, ORDER_DIGITS);
}

export function priorityOf(rank: string): number {
  return Number.parseInt(rank.slice(0, PRIORITY_DIGITS), 16) - QUEUE_PRIORITY_MAX;
}

export function idOfSlot(slot: string): string {
  return slot.slice(RANK_LENGTH);
}

/** Splits the part of a key after `prefix` into its leading timestamp and the rest. */
export function splitTime(key: string, prefix: string): { readonly time: number; readonly rest: string } {
  const end = prefix.length + TIME_DIGITS;
  return { time: Number.parseInt(key.slice(prefix.length, end), 16) || 0, rest: key.slice(end) };
}

/** The fields are prefixes, except for `paused`. */
export class QueueKeys {
  readonly prefix: string;
  readonly run: string;
  /**
   * The common prefix of the delayed pointers and `ready`, so that one count covers both. In a delayed pointer, a digit follows
   * it.
   */
  readonly backlog: string;
  readonly ready: string;
  readonly active: string;
  readonly workers: string;
  readonly rate: string;
  readonly paused: string;
  readonly data: string;
  readonly state: string;
  readonly completed: string;
  readonly failed: string;
  readonly delayedRange: KeyRange;

  constructor(name: string, namespace = "") {
    this.prefix = `${namespace}${QUEUES_PREFIX}${name}/`;
    this.run = `${this.prefix}run/`;
    this.backlog = `${this.run}wait/`;
    this.ready = `${this.backlog}ready/`;
    this.active = `${this.run}active/`;
    this.workers = `${this.run}workers/`;
    this.rate = `${this.run}rate/`;
    this.paused = `${this.run}paused`;
    this.data = `${this.prefix}data/`;
    this.state = `${this.prefix}state/`;
    this.completed = `${this.prefix}completed/`;
    this.failed = `${this.prefix}failed/`;
    this.delayedRange = { start: this.backlog, end: this.ready };
  }

  delayed(dueAt: number, slot: string): string {
    return this.backlog + hex(dueAt, TIME_DIGITS) + slot;
  }

  /** Returns the key that orders a finished job for retention. */
  finished(state: FinishedState, finishedAt: number, id: string): string {
    return this[state] + hex(finishedAt, TIME_DIGITS) + id;
  }

  claim(owner: string, limit: number): MoveOp {
    return { move: { prefix: this.ready }, limit, strip: Buffer.byteLength(this.ready), to: this.active, value: owner };
  }

  /** Promotes the delayed jobs that are due at `now`. */
  promote(now: number, limit: number): MoveOp {
    const strip = Buffer.byteLength(this.backlog) + TIME_DIGITS;
    return { move: { start: this.backlog, end: this.delayed(now + 1, "") }, limit, strip, to: this.ready, value: READY_VALUE };
  }

  /** Returns an active job to the backlog. Unlike a deletion and a put, this works when the store is full. */
  release(slot: string, dueAt: number | undefined): MoveOp {
    const start = this.active + slot;
    const [to, value] = dueAt === undefined ? [this.ready, READY_VALUE] : [this.delayed(dueAt, ""), DELAYED_VALUE];
    return { move: { start, end: `${start}\0` }, limit: 1, strip: Buffer.byteLength(this.active), to, value };
  }
}
