/** Implements `handleSignals` and onShutdown() for one engine or remote client. */
import type { ShutdownHandler } from "../background-work.ts";
import type { Client } from "../client.ts";
import { CLOSE_TIMEOUT_MS_DEFAULT } from "../limits.ts";
import { checkSignal } from "../validation.ts";
import type { SignalHandling } from "../work-control.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { Cancellation, onAbort } from "../../host/async/cancellation.ts";
import { raceTimer, withUnrefTimers } from "../../host/time/clock.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { getStopSignals, printStopProblem, type Stoppable } from "../../host/process/node-stop-signals.ts";
import { closedError } from "./feature-errors.ts";
import { scopeOf, type Scope } from "./scope.ts";

/**
 * What follows the grace period has three equal parts: aborted functions settle, the cleanup runs if it has not yet, and it
 * reacts to its signal.
 */
const ABORT_WAIT_PARTS = 3;
/** Their total under a file watcher, where a developer waits for the restart. */
const WATCH_ABORT_WAIT_MS = 150;
/** How long an uncaught exception may wait for a replica that is still opening to leave or seal its cluster. */
const CRASH_WHILE_OPENING_MS_MAX = 5_000;

export class SignalHandler implements Stoppable, SignalHandling {
  /** How long a signal waits for a client that is still opening. */
  openingTimeoutMs: number = CLOSE_TIMEOUT_MS_DEFAULT;
  /** Whether a cluster may depend on the client before it has opened. */
  usesDiscovery = false;
  /**
   * This thread's engines on the same data directory. They are closed too, or one would take over the node and
   * then exit without leaving the cluster.
   */
  siblings: Iterable<{ readonly engine: Client }> = [];
  readonly #signals = getStopSignals();
  readonly #clock = createNodeClock();
  readonly #abortOpening = new AbortController();
  readonly #cleanups: ShutdownHandler[] = [];
  readonly #servers: (() => unknown)[] = [];
  readonly #graceOver = new Cancellation();
  readonly #cleanupOver = new Cancellation();
  #hasCleanedUp = false;
  #opening: Promise<Client> | undefined;
  #client: Client | undefined;

  get isStopping(): boolean {
    return this.#signals.isStopping;
  }

  /** Whether a file watcher is stopping the process, usually to start the next. */
  get isRestarting(): boolean {
    return this.isStopping && this.#signals.isWatched === true;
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
      const deadline = scope.deadline!;
      if (this.#signals.isWatched === true) deadline.abortWaitMs = Math.min(deadline.abortWaitMs, WATCH_ABORT_WAIT_MS);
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

  addServer(close: () => unknown): void {
    if (this.isStopping) void this.#closeServer(close);
    else this.#servers.push(close);
  }

  addCleanup(cleanup: ShutdownHandler): void {
    if (this.#hasCleanedUp) void this.#runCleanup(cleanup);
    else this.#cleanups.push(cleanup);
  }

  /** Keeps handling signals if onShutdown() was used, because the application must still be stopped. */
  onClosed(): void {
    if (this.#servers.length + this.#cleanups.length === 0) this.#signals.delete(this);
  }

  onCrash(): Promise<void> | undefined {
    if (this.#client !== undefined) return scopeOf(this.#client).host.resign?.();
    return this.usesDiscovery ? this.#cancelOpening(CRASH_WHILE_OPENING_MS_MAX) : undefined;
  }

  onFailed(reason: string): void {
    this.#signals.fail?.(reason);
  }

  async finishWork(hurry: AbortSignal): Promise<void> {
    if (this.#client === undefined) return;
    const deadline = scopeOf(this.#client).deadline!;
    deadline.start();
    // The timer must not hide that the other handlers have nothing left to do.
    this.#graceOver.cancelAfter(withUnrefTimers(this.#clock), deadline.graceMs, createAbortReason);
    this.#graceOver.cancelOnAbort(hurry, createAbortReason);
    const servers = this.#servers.map((close) => this.#closeServer(close));
    const work = this.#scopes().map((scope) => {
      scope.references = 1;
      return scope.closeWork({ signal: hurry });
    });
    await Promise.all([...servers, ...work]);
  }

  /** The handler of version 1.0.0-rc.2 passes no `finished`. */
  async drain(hurry: AbortSignal, finished: Promise<unknown> = this.finishWork(hurry)): Promise<void> {
    if (this.#client === undefined) return;
    const partMs = scopeOf(this.#client).deadline!.abortWaitMs / ABORT_WAIT_PARTS;
    await Promise.race([finished, this.#graceOver.wait()]);
    await raceTimer(this.#clock, partMs, finished);
    this.#clock.setTimer(partMs, () => this.#cleanupOver.cancelWith(this.#graceOver));
    // Like destructors, the functions run in reverse order. Once time is up, they no longer wait for each other.
    const running: Promise<void>[] = [];
    for (let cleanup; (cleanup = this.#cleanups.pop()) !== undefined;) {
      running.push(this.#runCleanup(cleanup));
      await Promise.race([running.at(-1), this.#cleanupOver.wait()]);
    }
    this.#hasCleanedUp = true;
    if ((await raceTimer(this.#clock, partMs, Promise.all(running))) === undefined)
      printStopProblem("an onShutdown function has not finished in time; it must stop when its signal aborts");
  }

  async #closeServer(close: () => unknown): Promise<void> {
    const undo = this.#graceOver.onCancel(() => printStopProblem("a server has not closed within the grace period"));
    try {
      await close();
    } catch (error) {
      printStopProblem(`failed to close a server: ${describeError(error)}`);
    }
    undo();
  }

  async #runCleanup(cleanup: ShutdownHandler): Promise<void> {
    const { signal } = this.#cleanupOver;
    try {
      await cleanup({ signal });
    } catch (error) {
      const isAbort = signal.aborted && (error === signal.reason || (error as Error | undefined)?.cause === signal.reason);
      if (!isAbort) printStopProblem(`an onShutdown function failed: ${describeError(error)}`);
    }
  }

  async close(drained: Promise<unknown>, hurry: AbortSignal): Promise<void> {
    if (this.#client === undefined) return await this.#cancelOpening(this.openingTimeoutMs);
    // Until then, the application may call close() itself, which would deadlock if it had to wait for `drained`.
    await Promise.race([drained, this.#graceOver.wait()]);
    const scopes = this.#scopes();
    for (const scope of scopes) scope.prepareExit(drained);
    const results = await Promise.allSettled(scopes.map(({ client }) => client.close({ signal: hurry })));
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }

  remainingMs(): number {
    return this.#client === undefined ? this.openingTimeoutMs / 2 : scopeOf(this.#client).deadline!.endsAt - this.#clock.now();
  }

  #scopes(): Scope[] {
    return [...new Set([this.#client!, ...[...this.siblings].map(({ engine }) => engine)])].map((client) => scopeOf(client));
  }

  /** The cluster may already depend on the replica, so an aborted Engine.open leaves or seals it before it rejects. */
  async #cancelOpening(timeoutMs: number): Promise<void> {
    this.#abortOpening.abort();
    const closed = this.#opening!
      .then((client) => client.close())
      .catch((error: unknown) => {
        if (!EngineError.is(error, "ABORTED")) throw error;
      });
    const hasClosed = closed.then(() => true);
    if ((await raceTimer(this.#clock, timeoutMs, hasClosed)) === undefined)
      throw new Error(`still opening after closeTimeoutMs (${timeoutMs} ms); exiting without closing`);
  }
}

function createAbortReason(): EngineError {
  return closedError("client");
}

function describeError(error: unknown): string {
  return (error instanceof Error && error.stack) || messageOf(error);
}
