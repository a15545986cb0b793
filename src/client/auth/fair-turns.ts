/**
 * A fair queue that limits concurrent expensive work for unauthenticated clients. Each source, such
 * as a client address, has its own queue, and the queues are served round-robin, so a source that
 * submits thousands of jobs delays any other source by only one job.
 */
import { EngineError } from "../../errors.ts";

/** The requester of a job. */
export interface Asker {
  readonly source: string;
  /** Removes the job from its queue. A job that has started runs to completion. */
  readonly signal?: AbortSignal | undefined;
}

export interface FairTurnsOptions {
  /** Name of the limit reported in OVERLOADED errors. */
  readonly limit: string;
  readonly runningMax: number;
  /** Maximum queued jobs across all sources. */
  readonly waitingMax: number;
}

interface Waiter {
  begin(): void;
  refuse(error: EngineError): void;
}

const RETRY_AFTER_MS = 1_000;

export class FairTurns {
  readonly #options: FairTurnsOptions;
  /** Non-empty queues in round-robin order, next source first. */
  readonly #queues = new Map<string, Waiter[]>();
  #running = 0;
  #waiting = 0;

  constructor(options: FairTurnsOptions) {
    this.#options = options;
  }

  /**
   * Runs `work` once it is scheduled. Rejects with ABORTED if the signal aborts first. On overflow,
   * the newest job in the longest queue is rejected with OVERLOADED.
   */
  async run<T>(asker: Asker, work: () => Promise<T>): Promise<T> {
    if (asker.signal?.aborted === true) throw abandoned(asker.signal);
    if (this.#running < this.#options.runningMax) this.#running++;
    else await this.#wait(asker);
    try {
      return await work();
    } finally {
      this.#passOn();
    }
  }

  #wait({ source, signal }: Asker): Promise<void> {
    return new Promise((resolve, reject) => {
      const onAbort = (): void => waiter.refuse(abandoned(signal!));
      const leave = (): void => {
        signal?.removeEventListener("abort", onAbort);
        queue.splice(queue.indexOf(waiter), 1);
        if (queue.length === 0) this.#queues.delete(source);
        this.#waiting--;
      };
      const waiter: Waiter = {
        begin: () => {
          leave();
          resolve();
        },
        refuse: (error) => {
          leave();
          reject(error);
        },
      };
      const queue = this.#queues.get(source) ?? [];
      this.#queues.set(source, queue);
      queue.push(waiter);
      signal?.addEventListener("abort", onAbort);
      if (++this.#waiting > this.#options.waitingMax) this.#shorten(queue);
    });
  }

  #shorten(newest: readonly Waiter[]): void {
    let longest = newest;
    for (const queue of this.#queues.values()) if (queue.length > longest.length) longest = queue;
    longest.at(-1)!.refuse(tooMany(this.#options.limit, this.#options.waitingMax));
  }

  #passOn(): void {
    const [next] = this.#queues;
    if (next === undefined) {
      this.#running--;
      return;
    }
    const [source, queue] = next;
    this.#queues.delete(source);
    this.#queues.set(source, queue);
    queue[0]!.begin();
  }
}

/** Creates the error for work rejected by the named limit. */
export function tooMany(limit: string, max: number): EngineError<"OVERLOADED"> {
  return new EngineError("OVERLOADED", `limit ${limit} reached (${max})`, { limit, max, retryAfterMs: RETRY_AFTER_MS });
}

function abandoned({ reason }: AbortSignal): EngineError<"ABORTED"> {
  return new EngineError("ABORTED", "request was cancelled while queued", { reason });
}
