/**
 * Orders and paces the calls of one of BullMQ's objects, as its connection to Redis would.
 *
 * Calls start in the order in which they were made. A client applies its commands in the order in which they were sent, so plain
 * writes need not wait for each other, and share a commit. Anything else waits for the running calls that could change its
 * outcome.
 */
import { EngineError, overLimitError } from "../../../errors.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../../host/limits.ts";

/** The total weight of the running calls. So many small writes share a few syncs, and finish well within their timeout. */
const WINDOW_WEIGHT = 2_048;
/** A value of this size weighs as much as one call. */
const BYTES_PER_WEIGHT = 1_024;
const WAITING_CALLS_MAX = 1_000_000;
/**
 * While more calls than this wait, reads no longer hold back later writes, and so may see them. Otherwise a busy server that
 * alternates between counting and adding would take one sync per job.
 */
const STRICT_BACKLOG_MAX = 16;

export const ALL_JOBS = true;
/** The subject of an add whose ID nobody knows yet. */
export const NO_JOB = false;

/** What a call reads or changes: one job or scheduler, or one of the constants above. */
export type Subject = string | boolean;

/**
 * A "write" sends its commands as it starts. A "readThenWrite" holds back all other kinds until it calls `onSent`, or ends. An
 * "exclusive" call runs alone.
 */
export type AccessKind = "read" | "write" | "readThenWrite" | "exclusive";

interface OrderedCall {
  readonly kind: AccessKind;
  readonly subject: Subject;
  readonly weight: number;
  readonly start: (onSent: () => void) => Promise<unknown>;
  result: Promise<unknown> | undefined;
  /** Its position among the running calls of its kind. */
  slot: number;
}

interface WaitingCall {
  readonly call: OrderedCall;
  readonly resolve: (result: Promise<unknown>) => void;
  next: WaitingCall | undefined;
}

export function weightOf(bytes: number, calls = 1): number {
  return Math.max(calls, Math.ceil(bytes / BYTES_PER_WEIGHT));
}

function overlaps({ subject }: OrderedCall, other: OrderedCall): boolean {
  return subject === ALL_JOBS || other.subject === ALL_JOBS || (subject !== NO_JOB && subject === other.subject);
}

export class CallSequencer {
  /** In no order. Every add passes through here, and sets would cost it several times as much. */
  readonly #running: Readonly<Record<AccessKind, OrderedCall[]>> = { read: [], write: [], readThenWrite: [], exclusive: [] };
  /** The running calls that are still reading what they must write. */
  readonly #unsent = new Set<OrderedCall>();
  readonly #outlastsOutages: boolean;
  #weight = 0;
  #first: WaitingCall | undefined;
  #last: WaitingCall | undefined;
  #waitingCount = 0;

  constructor({ outlastsOutages }: { readonly outlastsOutages: boolean }) {
    this.#outlastsOutages = outlastsOutages;
  }

  /** `start` must not wait for another call of this object. */
  run<T>(kind: AccessKind, subject: Subject, weight: number, start: (onSent: () => void) => Promise<T>): Promise<T> {
    const call = { kind, subject, weight: Math.min(weight, WINDOW_WEIGHT), start, result: undefined, slot: 0 };
    if (this.#first === undefined && this.#mayStart(call)) return this.#start(call) as Promise<T>;
    if (this.#waitingCount === WAITING_CALLS_MAX) {
      const message = `${WAITING_CALLS_MAX} calls already wait for this queue: await some before making more`;
      return Promise.reject(overLimitError(message, "maxPendingCalls", WAITING_CALLS_MAX, RETRY_AFTER_QUEUE_MS));
    }
    return new Promise<unknown>((resolve) => {
      const waiting = { call, resolve, next: undefined };
      if (this.#last === undefined) this.#first = waiting;
      else this.#last.next = waiting;
      this.#last = waiting;
      if (++this.#waitingCount === STRICT_BACKLOG_MAX + 1) this.#startWaiting();
    }) as Promise<T>;
  }

  #mayStart(call: OrderedCall): boolean {
    const { kind, weight } = call;
    if (kind === "exclusive") return this.#weight === 0;
    if (this.#running.exclusive.length > 0 || this.#weight + weight > WINDOW_WEIGHT) return false;
    if ((kind !== "readThenWrite" && this.#unsent.size > 0) || this.#conflicts(call, "readThenWrite")) return false;
    // Removing one job can change what is read of its relatives.
    if (kind === "read" && this.#running.readThenWrite.length > 0) return false;
    if (kind === "readThenWrite" && this.#conflicts(call, "write")) return false;
    return this.#waitingCount > STRICT_BACKLOG_MAX || !this.#conflicts(call, kind === "read" ? "write" : "read");
  }

  #conflicts(call: OrderedCall, kind: AccessKind): boolean {
    for (const other of this.#running[kind]) if (overlaps(call, other)) return true;
    return false;
  }

  #start(call: OrderedCall): Promise<unknown> {
    const running = this.#running[call.kind];
    call.slot = running.push(call) - 1;
    this.#weight += call.weight;
    if (call.kind === "readThenWrite") this.#unsent.add(call);
    const onSent = (): void => {
      if (call.kind === "readThenWrite") this.#unsent.delete(call);
      this.#startWaiting();
    };
    const onEnded = (): void => {
      const last = running.pop()!;
      last.slot = call.slot;
      if (last !== call) running[call.slot] = last;
      this.#weight -= call.weight;
      onSent();
    };
    const result = (call.result = this.#invoke(call, onSent));
    result.then(onEnded, (error: unknown) => {
      if (!this.#outlastsOutages) this.#rejectWaitingIfOutage(error);
      onEnded();
    });
    return result;
  }

  /** A read sees all earlier writes, even if it has let later ones pass. */
  #invoke(call: OrderedCall, onSent: () => void): Promise<unknown> {
    if (call.kind === "read" && this.#conflicts(call, "write")) {
      const earlier = this.#running.write.filter((write) => overlaps(call, write));
      return Promise.allSettled(earlier.map(({ result }) => result!)).then(() => call.start(onSent));
    }
    try {
      return call.start(onSent);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  #startWaiting(): void {
    while (this.#first !== undefined && this.#mayStart(this.#first.call)) {
      const { call, resolve } = this.#takeFirst();
      resolve(this.#start(call));
    }
  }

  /** Like ioredis, it gives up on all calls together. Each would otherwise wait for the timeouts of those before it. */
  #rejectWaitingIfOutage(cause: unknown): void {
    if (!EngineError.is(cause, "TIMEOUT") && !EngineError.is(cause, "UNAVAILABLE")) return;
    const { code, message, details } = cause as EngineError;
    while (this.#first !== undefined) {
      const error = new EngineError(code, `the call was not sent, because an earlier one has failed: ${message}`, details, {
        cause,
      });
      this.#takeFirst().resolve(Promise.reject(error));
    }
  }

  #takeFirst(): WaitingCall {
    const first = this.#first!;
    this.#first = first.next;
    if (first.next === undefined) this.#last = undefined;
    this.#waitingCount--;
    return first;
  }
}
