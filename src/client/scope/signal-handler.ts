/** Implements `handleSignals` and onShutdown() for one engine or remote client. */
import type { ShutdownHandler } from "../background-work.ts";
import type { Client } from "../client.ts";
import { CLOSE_TIMEOUT_MS_DEFAULT } from "../limits.ts";
import { checkSignal } from "../validation.ts";
import type { SignalHandling } from "../work-control.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { Cancellation, onAbort } from "../../host/cancellation.ts";
import { raceTimer } from "../../host/clock.ts";
import { createNodeClock } from "../../host/node-clock.ts";
import { getStopSignals, printStopProblem, type Stoppable } from "../../host/node-stop-signals.ts";
import { closedError } from "./feature-errors.ts";
import { scopeOf } from "./scope.ts";

export class SignalHandler implements Stoppable, SignalHandling {
  /** How long a signal waits for a client that is still opening. */
  openingTimeoutMs: number = CLOSE_TIMEOUT_MS_DEFAULT;
  /**
   * This thread's engines on the same data directory. They are closed too, or one would take over the node and
   * then exit without leaving the cluster.
   */
  siblings: Iterable<{ readonly engine: Client }> = [];
  readonly #signals = getStopSignals();
  readonly #clock = createNodeClock();
  readonly #abortOpening = new AbortController();
  readonly #cleanups: ShutdownHandler[] = [];
  readonly #graceOver = new Cancellation();
  #opening: Promise<Client> | undefined;
  #client: Client | undefined;

  get isStopping(): boolean {
    return this.#signals.isStopping;
  }

  /**
   * Settles like `open`, unless a signal has arrived. It then never settles, so that the application neither starts nor crashes
   * while the process stops.
   */
  async open<T extends Client>(signal: AbortSignal | undefined, open: (signal: AbortSignal) => Promise<T>): Promise<T> {
    checkSignal(signal);
    if (this.isStopping) await new Promise(() => {});
    this.#signals.add(this);
    const undo = onAbort(signal, () => this.#abortOpening.abort(signal!.reason));
    try {
      const opening = open(this.#abortOpening.signal);
      this.#opening = opening;
      const client = await opening;
      // Beyond ENGINES_PER_PROCESS_MAX, Engine.open returns an engine that is already open and may have a handler of its own.
      const scope = scopeOf(client);
      scope.signals ??= this;
      if (scope.signals === this) this.#client = client;
      else this.#signals.delete(this);
      return client;
    } catch (error) {
      this.#signals.delete(this);
      throw error;
    } finally {
      undo();
      if (this.#signals.isStopping) await new Promise(() => {});
    }
  }

  addCleanup(cleanup: ShutdownHandler): void {
    if (this.isStopping) void this.#run(cleanup);
    else this.#cleanups.push(cleanup);
  }

  /** Keeps handling signals if there are onShutdown() functions, because the application's server must still be stopped. */
  onClosed(): void {
    if (this.#cleanups.length === 0) this.#signals.delete(this);
  }

  onCrash(): Promise<void> | undefined {
    return this.#client && scopeOf(this.#client).host.resign?.();
  }

  onFailed(reason: string): void {
    this.#signals.fail?.(reason);
  }

  async drain(hurry: AbortSignal): Promise<void> {
    if (this.#client === undefined) return this.#abortOpening.abort();
    const deadline = scopeOf(this.#client).deadline!;
    deadline.start();
    const createReason = (): EngineError => closedError("client");
    this.#graceOver.cancelAfter(this.#clock, deadline.graceMs, createReason);
    this.#graceOver.cancelOnAbort(hurry, createReason);
    const finished = Promise.all(this.#cleanups.map((cleanup) => this.#run(cleanup)));
    await Promise.race([finished, this.#graceOver.wait()]);
    if ((await raceTimer(this.#clock, deadline.abortWaitMs, finished)) === undefined)
      printStopProblem("an onShutdown function has not finished in time; it must stop when its signal aborts");
  }

  async #run(cleanup: ShutdownHandler): Promise<void> {
    const { signal } = this.#graceOver;
    try {
      await cleanup({ signal });
    } catch (error) {
      const isAbort = signal.aborted && (error === signal.reason || (error as Error | undefined)?.cause === signal.reason);
      if (!isAbort)
        printStopProblem(`an onShutdown function failed: ${(error instanceof Error && error.stack) || messageOf(error)}`);
    }
  }

  async close(drained: Promise<unknown>, hurry: AbortSignal): Promise<void> {
    if (this.#client !== undefined) {
      const clients = new Set([this.#client, ...[...this.siblings].map(({ engine }) => engine)]);
      for (const client of clients) scopeOf(client).prepareExit(drained);
      const results = await Promise.allSettled([...clients].map((client) => client.close({ signal: hurry })));
      for (const result of results) if (result.status === "rejected") throw result.reason;
      return;
    }
    // The cluster may already depend on a replica that is still opening, so an aborted Engine.open leaves or seals the cluster
    // before it rejects. Wait for that.
    const closed = this.#opening!
      .then((client) => client.close())
      .catch((error: unknown) => {
        if (!EngineError.is(error, "ABORTED")) throw error;
      });
    const hasClosed = closed.then(() => true);
    if ((await raceTimer(this.#clock, this.openingTimeoutMs, hasClosed)) === undefined)
      throw new Error(`still opening after closeTimeoutMs (${this.openingTimeoutMs} ms); exiting without closing`);
  }
}
