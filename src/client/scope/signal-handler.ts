/** Implements `handleSignals` and onShutdown() for one engine or remote client. */
import type { ShutdownHandler, ShutdownServer } from "../background-work.ts";
import type { Client } from "../client.ts";
import { CLOSE_TIMEOUT_MS_DEFAULT } from "../limits.ts";
import { checkSignal } from "../validation.ts";
import type { SignalHandling } from "../work-control.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { Cancellation, onAbort } from "../../host/async/cancellation.ts";
import { raceTimer } from "../../host/time/clock.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { printAtExit } from "../../host/process/node-exit.ts";
import { addStoppable, onceIdle, type Stoppable } from "../../host/process/node-stop-signals.ts";
import { sweepIdleConnections } from "../../host/network/idle-connections.ts";
import { closedError } from "./feature-errors.ts";
import { scopeOf, type Scope } from "./scope.ts";

/**
 * What follows the grace period has three equal parts: aborted functions settle, the cleanup runs if it has not yet, and it
 * reacts to its signal.
 */
const ABORT_WAIT_PARTS = 3;
/** Their total under a file watcher, where a developer waits for the restart. */
const WATCH_ABORT_WAIT_MS = 150;
/** The grace period under a file watcher. */
const WATCH_GRACE_MS = 50;
/**
 * @message the onShutdown functions did not run
 * Your own signal handler ended the process. Call those functions from that handler.
 */
const SKIPPED_CLEANUP =
  "the onShutdown functions did not run, because the application's own signal handler ended the process; call them from there";

/** Call open() in the tick in which it is created. */
export class SignalHandler implements Stoppable, SignalHandling {
  /** How long a signal waits for a client that is still opening. */
  openingTimeoutMs: number = CLOSE_TIMEOUT_MS_DEFAULT;
  isSignaled = false;
  /**
   * This thread's engines on the same data directory. They are closed too, or one would take over the node and
   * then exit without leaving the cluster.
   */
  siblings: Iterable<{ readonly engine: Client }> = [];
  readonly #signals = addStoppable(this);
  readonly #clock = createNodeClock();
  readonly #abortOpening = new AbortController();
  readonly #cleanups: ShutdownHandler[] = [];
  readonly #servers: ShutdownServer[] = [];
  readonly #frameworks: (() => unknown)[] = [];
  /** The servers and frameworks that have been told to close. */
  readonly #closing: Promise<void>[] = [];
  readonly #graceOver = new Cancellation();
  readonly #cleanupOver = new Cancellation();
  #hasCleanedUp = false;
  #opening: Promise<Client> | undefined;
  #client: Client | undefined;

  get isStopping(): boolean {
    return this.#signals.isStopping;
  }

  /**
   * Settles like `open`, unless `handleSignals` is stopping the process. It then never settles, so that the application neither
   * starts nor crashes meanwhile.
   */
  async open<T extends Client>(signal: AbortSignal | undefined, open: (signal: AbortSignal) => Promise<T>): Promise<T> {
    if (this.isStopping) await new Promise(() => {});
    let undo: (() => void) | undefined;
    try {
      checkSignal(signal);
      undo = onAbort(signal, () => this.#abortOpening.abort(signal!.reason));
      const opening = open(this.#abortOpening.signal);
      this.#opening = opening;
      const client = await opening;
      // Beyond ENGINES_PER_PROCESS_MAX, Engine.open returns an engine that is already open and may have a handler of its own.
      const scope = scopeOf(client);
      const deadline = scope.deadline!;
      if (this.#signals.isWatched) deadline.abortWaitMs = Math.min(deadline.abortWaitMs, WATCH_ABORT_WAIT_MS);
      scope.signals ??= this;
      if (scope.signals === this) this.#client = client;
      else this.#signals.delete(this);
      return client;
    } catch (error) {
      this.#signals.delete(this);
      throw error;
    } finally {
      undo?.();
      if (this.#signals.isStopping) await new Promise(() => {});
    }
  }

  addServer(server: ShutdownServer): void {
    this.#servers.push(server);
    if (this.isStopping || this.isSignaled) this.#closeServers();
  }

  addFramework(close: () => unknown): void {
    if (this.isStopping) void this.#closeServer(close);
    else this.#frameworks.push(close);
  }

  addCleanup(cleanup: ShutdownHandler): void {
    if (this.#hasCleanedUp) void this.#runCleanup(cleanup);
    else this.#cleanups.push(cleanup);
  }

  /** Keeps handling signals if onShutdown() was used, because the application must still be stopped. */
  onClosed(): void {
    if (this.#servers.length + this.#cleanups.length === 0) this.#signals.delete(this);
  }

  onFailed(reason: string): void {
    this.#signals.fail(reason);
  }

  isService(): boolean {
    if (this.#client === undefined) return false;
    const hasRegistered = this.#servers.length + this.#frameworks.length + this.#closing.length + this.#cleanups.length > 0;
    return hasRegistered || this.#scopes().some(({ hasWork, host }) => hasWork || host.processRef.mode === "always");
  }

  prepare(): void {
    this.isSignaled = true;
    if (this.#client === undefined) return;
    this.#shortenGraceIfWatched();
    for (const { host } of this.#scopes()) host.prepareToStop?.();
    this.#closeServers();
    if (this.#cleanups.length === 0) return;
    // Only an empty event loop shows that the application's handler no longer needs what these functions close.
    onceIdle({
      onIdle: () => void this.#cleanUp(),
      onExit: () => {
        if (this.#cleanups.length > 0) printAtExit(SKIPPED_CLEANUP);
      },
    });
  }

  async finishWork(hurry: AbortSignal): Promise<void> {
    if (this.#client === undefined) return;
    this.#shortenGraceIfWatched();
    const { graceMs } = scopeOf(this.#client).deadline!.limitGrace({});
    this.#graceOver.cancelAfter(this.#clock, graceMs, createAbortReason);
    this.#graceOver.cancelOnAbort(hurry, createAbortReason);
    this.#closeServers();
    for (const close of this.#frameworks) this.#closing.push(this.#closeServer(close));
    await Promise.all([...this.#closing, ...this.#scopes().map((scope) => scope.closeAllWork({ signal: hurry }))]);
  }

  /** The first grace period also applies to later calls of close(), such as a framework's. */
  #shortenGraceIfWatched(): void {
    if (this.#signals.isWatched) for (const { deadline } of this.#scopes()) deadline!.limitGrace({ graceMs: WATCH_GRACE_MS });
  }

  async drain(finished: Promise<unknown>): Promise<void> {
    if (this.#client === undefined) return;
    const partMs = scopeOf(this.#client).deadline!.abortWaitMs / ABORT_WAIT_PARTS;
    await Promise.race([finished, this.#graceOver.wait()]);
    await raceTimer(this.#clock, partMs, finished);
    this.#clock.setTimer(partMs, () => this.#cleanupOver.cancelWith(this.#graceOver));
    const running = await this.#cleanUp();
    if ((await raceTimer(this.#clock, partMs, Promise.all(running))) === undefined)
      printAtExit("an onShutdown function has not finished in time; it must stop when its signal aborts");
  }

  /** Like destructors, the functions run in reverse order. Once time is up, they no longer wait for each other. */
  async #cleanUp(): Promise<Promise<void>[]> {
    const running: Promise<void>[] = [];
    for (let cleanup; (cleanup = this.#cleanups.pop()) !== undefined;) {
      running.push(this.#runCleanup(cleanup));
      await Promise.race([running.at(-1), this.#cleanupOver.wait()]);
    }
    this.#hasCleanedUp = true;
    return running;
  }

  #closeServers(): void {
    for (const server of this.#servers.splice(0)) {
      // The only error says that the application has closed the server too.
      const closed = this.#closeServer(() => new Promise<void>((resolve) => server.close(() => resolve())));
      this.#closing.push(closed.finally(sweepIdleConnections(this.#clock, server)));
    }
  }

  async #closeServer(close: () => unknown): Promise<void> {
    /**
     * @message a server has not closed within the grace period
     * A long request or a WebSocket is still open, and will be cut off. End such connections when the stop begins.
     */
    const undo = this.#graceOver.onCancel(() => printAtExit("a server has not closed within the grace period"));
    try {
      await close();
    } catch (error) {
      printAtExit(`failed to close a server: ${describeError(error)}`);
    }
    undo();
  }

  async #runCleanup(cleanup: ShutdownHandler): Promise<void> {
    const { signal } = this.#cleanupOver;
    try {
      await cleanup({ signal });
    } catch (error) {
      const isAbort = signal.aborted && (error === signal.reason || (error as Error | undefined)?.cause === signal.reason);
      /**
       * @message an onShutdown function failed
       * @message failed to close a server
       * Your cleanup threw, and the stop went on without it. Fix the error that follows.
       */
      if (!isAbort) printAtExit(`an onShutdown function failed: ${describeError(error)}`);
    }
  }

  async close(drained: Promise<unknown>, hurry: AbortSignal): Promise<void> {
    if (this.#client === undefined) return await this.#cancelOpening();
    // Until then, the application may call close() itself, which would deadlock if it had to wait for `drained`.
    await Promise.race([drained, this.#graceOver.wait()]);
    const scopes = this.#scopes();
    for (const scope of scopes) scope.prepareExit(drained);
    const results = await Promise.allSettled(scopes.map(({ client }) => client.close({ signal: hurry })));
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }

  #scopes(): Scope[] {
    return [...new Set([this.#client!, ...[...this.siblings].map(({ engine }) => engine)])].map((client) => scopeOf(client));
  }

  /** The cluster may already depend on the replica, so an aborted Engine.open leaves or seals it before it rejects. */
  async #cancelOpening(): Promise<void> {
    const timeoutMs = this.openingTimeoutMs;
    this.#abortOpening.abort();
    const closed = this.#opening!.then((client) => client.close()).catch((error: unknown) => {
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
