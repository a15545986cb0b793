/**
 * Orders and paces the calls of a Keyv store, as a connection to Redis does.
 *
 * A cache keeps its client's writes in order, and makes a read wait for earlier writes. But a read that has to wait can see a
 * later write, as in `Promise.all([get(key), delete(key)])`. So from such a read on, the reads and the writes of
 * its key take turns here.
 */
import { EngineError, overLimitError } from "../../../errors.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../../host/limits.ts";

/** The total weight of the calls in flight. So many small writes share a few syncs, and finish well within their timeout. */
const WINDOW_WEIGHT = 2_048;
/** A value of this size weighs as much as one more call. */
const BYTES_PER_WEIGHT = 2_048;
/** Beyond this many waiting calls, new ones are rejected. A single bulk call may exceed it. */
const WAITING_CALLS_MAX = 1_000_000;
/** Further calls on a key join its last turn. Each turn of writes takes a sync, so a hot key could otherwise fall behind. */
export const TURNS_PER_KEY_MAX = 8;

export interface OrderedCall<T> {
  /** Undefined for a call that runs alone, after all earlier ones. */
  readonly key: string | undefined;
  readonly isRead: boolean;
  readonly bytes: number;
  /** Returns a promise only if it has to wait. */
  start(): T | Promise<T>;
}

interface Turn {
  readonly isRead: boolean;
  unfinished: number;
  readonly deferred: (() => void)[];
}

interface WaitingCall {
  readonly weight: number;
  readonly serial: number;
  readonly admit: () => void;
  readonly reject: (error: unknown) => void;
  next: WaitingCall | undefined;
}

export class CallOrder {
  /** The first turn of each key is running. */
  readonly #turns = new Map<string | undefined, Turn[]>();
  #weight = 0;
  #first: WaitingCall | undefined;
  #last: WaitingCall | undefined;
  #waitingCount = 0;
  #lastSerial = 0;

  /** Whether no call is in flight or waits. */
  get isIdle(): boolean {
    return this.#weight === 0;
  }

  /** Throws OVERLOADED. */
  checkCapacity(): void {
    if (this.#waitingCount < WAITING_CALLS_MAX) return;
    const message = `${WAITING_CALLS_MAX} keys already wait for the cache; await some calls before making more`;
    throw overLimitError(message, "maxPendingCalls", WAITING_CALLS_MAX, RETRY_AFTER_QUEUE_MS);
  }

  run<T>(call: OrderedCall<T>): T | Promise<T> {
    const weight =
      call.key === undefined ? WINDOW_WEIGHT : Math.min(WINDOW_WEIGHT, 1 + Math.floor(call.bytes / BYTES_PER_WEIGHT));
    if (this.#first === undefined && this.#weight + weight <= WINDOW_WEIGHT) return this.#admit(call, weight);
    return new Promise((resolve, reject) => {
      const admit = (): void => resolve(this.#admit(call, weight));
      const waiting = { weight, serial: ++this.#lastSerial, admit, reject, next: undefined };
      if (this.#last === undefined) this.#first = waiting;
      else this.#last.next = waiting;
      this.#last = waiting;
      this.#waitingCount++;
    });
  }

  #admit<T>(call: OrderedCall<T>, weight: number): T | Promise<T> {
    const { key, isRead } = call;
    const turns = this.#turns.size === 0 ? undefined : this.#turns.get(key);
    if (turns === undefined && !isRead) return this.#occupy(Promise.resolve(start(call)), weight);
    const isItsTurn = turns === undefined || (turns.length === 1 && turns[0]!.isRead === isRead);
    if (!isItsTurn && turns.at(-1)!.isRead !== isRead && turns.length < TURNS_PER_KEY_MAX)
      turns.push({ isRead, unfinished: 0, deferred: [] });
    const result = isItsTurn ? start(call) : new Promise<T>((resolve) => turns.at(-1)!.deferred.push(() => resolve(start(call))));
    if (!(result instanceof Promise)) return result;
    if (turns === undefined) this.#turns.set(key, [{ isRead, unfinished: 1, deferred: [] }]);
    else turns.at(-1)!.unfinished++;
    return this.#occupy(result, weight, () => this.#leaveTurn(key));
  }

  #occupy<T>(result: Promise<T>, weight: number, onSettled?: () => void): Promise<T> {
    this.#weight += weight;
    const finish = (): void => {
      onSettled?.();
      this.#weight -= weight;
      while (this.#first !== undefined && this.#weight + this.#first.weight <= WINDOW_WEIGHT) this.#takeFirst().admit();
    };
    const lastSerial = this.#lastSerial;
    result.then(finish, (error: unknown) => {
      // The calls that were waiting when this one started have waited as long. An outage would otherwise pile their values up.
      const isOutage = EngineError.is(error, "TIMEOUT") || EngineError.is(error, "UNAVAILABLE");
      if (isOutage) while (this.#first !== undefined && this.#first.serial <= lastSerial) this.#takeFirst().reject(error);
      finish();
    });
    return result;
  }

  #leaveTurn(key: string | undefined): void {
    const turns = this.#turns.get(key)!;
    if (--turns[0]!.unfinished > 0) return;
    turns.shift();
    if (turns.length === 0) this.#turns.delete(key);
    else for (const resume of turns[0]!.deferred.splice(0)) resume();
  }

  #takeFirst(): WaitingCall {
    const first = this.#first!;
    this.#first = first.next;
    if (first.next === undefined) this.#last = undefined;
    this.#waitingCount--;
    return first;
  }
}

function start<T>(call: OrderedCall<T>): T | Promise<T> {
  try {
    return call.start();
  } catch (error) {
    return Promise.reject(error as Error);
  }
}
