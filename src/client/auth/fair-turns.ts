/**
 * Runs costly work for strangers, a few pieces at a time. Each source, such as the address of a
 * client, has a queue of its own, and the queues take turns. So a source that sends thousands of
 * pieces delays each other source by one piece.
 */
import { EngineError } from "../../errors.ts";

/** An asker is somebody who waits for a piece of work. */
export interface Asker {
  readonly source: string;
  /** Takes the work out of its queue. Work that has begun goes on. */
  readonly signal?: AbortSignal | undefined;
}

export interface FairTurnsOptions {
  /** The name of the bound in the error OVERLOADED. */
  readonly limit: string;
  readonly runningMax: number;
  /** The pieces that wait, of all sources together. */
  readonly waitingMax: number;
}

interface Waiter {
  begin(): void;
  refuse(error: EngineError): void;
}

const RETRY_AFTER_MS = 1_000;

export class FairTurns {
  readonly #options: FairTurnsOptions;
  /** No queue is empty. The source whose turn is next comes first. */
  readonly #queues = new Map<string, Waiter[]>();
  #running = 0;
  #waiting = 0;

  constructor(options: FairTurnsOptions) {
    this.#options = options;
  }

  /**
   * Runs `work` in its turn. Rejects with ABORTED if the signal comes first. If too many pieces
   * wait, the newest piece of the longest queue is rejected with OVERLOADED.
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

/** Makes the error of work that is refused because of the bound with this name. */
export function tooMany(limit: string, max: number): EngineError<"OVERLOADED"> {
  return new EngineError("OVERLOADED", `the limit ${limit} of ${max} is reached`, { limit, max, retryAfterMs: RETRY_AFTER_MS });
}

function abandoned({ reason }: AbortSignal): EngineError<"ABORTED"> {
  return new EngineError("ABORTED", "nobody waits for the answer any more", { reason });
}
