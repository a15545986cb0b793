/**
 * A fair queue that limits concurrent expensive work. Each source, such
 * as a client address or a user, has its own queue, and the queues are served round-robin, so a source that
 * submits thousands of jobs delays any other source by only one job.
 */
import { EngineError, overLimitError } from "../../errors.ts";
import { assert } from "../../core/assert.ts";

/**
 * The retry delay suggested to a client whose expensive work, such as a password check, was
 * rejected by a full queue.
 */
const FAIR_QUEUE_RETRY_AFTER_MS = 1_000;

export interface Requester {
  readonly source: string;
  /** Removes the job from its queue. A job that has started runs to completion. */
  readonly signal?: AbortSignal | undefined;
}

export interface FairQueueOptions {
  /** Name of the limit reported in OVERLOADED errors. */
  readonly limit: string;
  readonly maxRunning: number;
  /** Maximum queued jobs across all sources. */
  readonly maxWaiting: number;
}

/** Starts a queued job, or rejects it with the error. */
type Waiter = (error?: EngineError) => void;

export class FairQueue {
  readonly #options: FairQueueOptions;
  /** Non-empty queues in round-robin order, next source first. */
  readonly #queues = new Map<string, Waiter[]>();
  #runningCount = 0;
  #waitingCount = 0;

  constructor(options: FairQueueOptions) {
    this.#options = options;
  }

  /**
   * Runs `work` once it is scheduled. Rejects with ABORTED if the signal aborts first. On overflow,
   * the newest job in the longest queue is rejected with OVERLOADED.
   */
  async run<T>(requester: Requester, work: () => Promise<T>): Promise<T> {
    if (requester.signal?.aborted === true) throw cancelledError(requester.signal);
    if (this.#runningCount < this.#options.maxRunning) this.#runningCount++;
    else await this.#wait(requester);
    try {
      return await work();
    } finally {
      this.#startNext();
    }
  }

  #wait({ source, signal }: Requester): Promise<void> {
    return new Promise((resolve, reject) => {
      const onAbort = (): void => waiter(cancelledError(signal!));
      const waiter: Waiter = (error) => {
        signal?.removeEventListener("abort", onAbort);
        const position = queue.indexOf(waiter);
        assert(position >= 0, "a job leaves its queue once");
        queue.splice(position, 1);
        if (queue.length === 0) this.#queues.delete(source);
        this.#waitingCount--;
        if (error === undefined) resolve();
        else reject(error);
      };
      const queue = this.#queues.getOrInsert(source, []);
      queue.push(waiter);
      signal?.addEventListener("abort", onAbort);
      if (++this.#waitingCount > this.#options.maxWaiting) this.#shedLoad(queue);
    });
  }

  #shedLoad(newest: readonly Waiter[]): void {
    let longest = newest;
    for (const queue of this.#queues.values()) if (queue.length > longest.length) longest = queue;
    longest.at(-1)!(limitReachedError(this.#options.limit, this.#options.maxWaiting));
  }

  #startNext(): void {
    const [next] = this.#queues;
    if (next === undefined) {
      this.#runningCount--;
      return;
    }
    const [source, queue] = next;
    this.#queues.delete(source);
    this.#queues.set(source, queue);
    queue[0]!();
  }
}

export function limitReachedError(limit: string, max: number): EngineError<"OVERLOADED"> {
  return overLimitError(`limit ${limit} reached (${max})`, limit, max, FAIR_QUEUE_RETRY_AFTER_MS);
}

function cancelledError({ reason }: AbortSignal): EngineError<"ABORTED"> {
  return new EngineError("ABORTED", "request was cancelled while queued", { reason });
}
