/**
 * Implements watchQuery(). One loop runs the functions of all watchers after a change, and wakes only those whose result differs.
 * A watcher takes part only while its consumer waits for the next result, so a slow consumer gets only the latest.
 */
import type { Revision } from "../../../client/kv.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { blameArgument, EngineError } from "../../../errors.ts";
import type { Cancellation } from "../../../host/async/cancellation.ts";
import type { QueryUpdate } from "../api.ts";
import { encodeGraph } from "./graph-encoder.ts";
import type { MachineWaits } from "./machine-waits.ts";

type Read = (state: object) => unknown;

export interface WatchedState {
  readonly revision: Revision;
  /** Returns a copy of the result. */
  run(read: Read): unknown;
}

export interface WatcherHost {
  /** Canceled when the handle is closed. */
  readonly ended: Cancellation;
  /** Returns a text that changes whenever the state may have. */
  mark(): string;
  /** Returns why calls are rejected, if they are. */
  problem(): EngineError | undefined;
  /** Resolves once no verdict can retract what `read` has seen. It calls `read` again if one has. */
  whenCurrent<T>(read: (state: WatchedState) => T): Promise<T>;
  /** Throws OVERLOADED if no more may wait. */
  checkWaiters(count: number): void;
}

interface Result extends QueryUpdate<unknown> {
  readonly text: string;
  readonly mark: string;
}

interface Watcher extends PromiseWithResolvers<Result> {
  readonly read: Read;
  readonly last: Result | undefined;
}

export class QueryWatchers {
  readonly #waits: MachineWaits;
  readonly #host: WatcherHost;
  readonly #waiting = new Set<Watcher>();
  /** The waiting watchers that have not seen the state at `#mark`, which all others have. */
  readonly #behind = new Set<Watcher>();
  #mark: string | undefined;
  #isRunning = false;

  constructor(waits: MachineWaits, host: WatcherHost) {
    this.#waits = waits;
    this.#host = host;
  }

  /** Ends quietly if `ended` is canceled with CLOSED, and throws any other reason. */
  async *updates(read: Read, ended: Cancellation, signal: AbortSignal | undefined): AsyncGenerator<QueryUpdate<unknown>, void> {
    ended.onCancel(ended.cancelWith(this.#host.ended));
    ended.onCancel(ended.cancelOnAbort(signal));
    let watcher: Watcher | undefined;
    ended.onCancel(() => watcher && this.#remove(watcher).reject(ended.reason));
    try {
      for (let last: Result | undefined; !ended.isCancelled();) {
        watcher = this.#add(read, last);
        last = await watcher.promise;
        watcher = undefined;
        yield { value: last.value, revision: last.revision };
      }
    } catch (error) {
      if (!ended.isCancelled()) throw error;
    } finally {
      ended.cancel(() => closedError("iterator"));
    }
    if (!EngineError.is(ended.reason, "CLOSED")) ended.throwIfCancelled();
  }

  #add(read: Read, last: Result | undefined): Watcher {
    this.#host.checkWaiters(this.#waiting.size);
    const { promise, resolve, reject } = Promise.withResolvers<Result>();
    const watcher = { read, last, promise, resolve, reject };
    this.#waiting.add(watcher);
    if (last === undefined || last.mark !== this.#mark) {
      this.#behind.add(watcher);
      if (this.#behind.size === 1) this.#waits.notify();
    }
    if (!this.#isRunning) void this.#run();
    return watcher;
  }

  #remove(watcher: Watcher): Watcher {
    this.#waiting.delete(watcher);
    this.#behind.delete(watcher);
    return watcher;
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    this.#isRunning = true;
    while (this.#waiting.size > 0) {
      try {
        await this.#step();
      } catch (error) {
        for (const watcher of this.#waiting) this.#remove(watcher).reject(error);
      }
    }
    this.#isRunning = false;
  }

  async #step(): Promise<void> {
    const host = this.#host;
    const isDiverged = (): boolean => host.problem()?.code === "UNAVAILABLE";
    await this.#waits.until(() => this.#behind.size > 0 || host.mark() !== this.#mark || host.problem() !== undefined);
    try {
      for (const settle of await host.whenCurrent((state) => this.#evaluate(state))) settle();
    } catch (error) {
      // What the watchers have seen may not have been delivered.
      this.#mark = undefined;
      if (!isDiverged()) throw error;
      // A process that has diverged serves again once it has reloaded.
      await this.#waits.until(() => !isDiverged());
    }
  }

  /** Returns the functions that deliver the new results and errors. If a reload discards them, it also changes the mark. */
  #evaluate(state: WatchedState): (() => void)[] {
    const mark = this.#host.mark();
    const watchers = [...(mark === this.#mark ? this.#behind : this.#waiting)];
    const deliveries: (() => void)[] = [];
    this.#mark = mark;
    this.#behind.clear();
    for (const watcher of watchers) {
      try {
        const result = toNewResult(watcher, state, mark);
        if (result !== undefined) deliveries.push(() => this.#remove(watcher).resolve(result));
      } catch (error) {
        deliveries.push(() => this.#remove(watcher).reject(error));
      }
    }
    return deliveries;
  }
}

/** Returns undefined if the result equals the watcher's last. */
function toNewResult({ read, last }: Watcher, state: WatchedState, mark: string): Result | undefined {
  const value = state.run(read);
  // An object is a new copy each time, so this spares only primitives the encoding.
  if (last !== undefined && Object.is(value, last.value)) return undefined;
  const text = blameArgument("read", () => encodeGraph(value), "its results cannot be compared");
  return text === last?.text ? undefined : { value, revision: state.revision, text, mark };
}
