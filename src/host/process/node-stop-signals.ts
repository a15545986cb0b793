/**
 * Stops the process on a signal, in steps that each wait for all clients, because a request or a job may use several:
 *
 *   1. Stop accepting work, and finish requests and jobs. Other handlers of the signal run meanwhile.
 *   2. Run the application's cleanup.
 *   3. Close the clients, and exit.
 */
import { isatty } from "node:tty";
import { inspect } from "node:util";
import { isMainThread } from "node:worker_threads";
import { EngineError, messageOf } from "../../errors.ts";
import { raceTimer, withUnrefTimers } from "../time/clock.ts";
import { bestEffort } from "../best-effort.ts";
import { DUPLICATE_SIGNAL_WINDOW_MS } from "../limits.ts";
import { createNodeClock } from "../time/node-clock.ts";
import { noteCrash, printAtExit } from "./node-exit.ts";
import { detectFileWatcher } from "./node-file-watchers.ts";
import { closeConnectionsAfterResponses, OtherHandlers } from "./node-other-handlers.ts";

/** The grace period under a file watcher, where a developer waits for the restart. */
const WATCH_GRACE_MS = 50;
/** How long a terminal stays silent after Ctrl+C. An idle engine closes sooner. */
const STOP_HINT_DELAY_MS = 1_000;
/** How long the exit waits for a slow reader of the process's output. */
const EXIT_FLUSH_MS_MAX = 100;
const SPIN_MESSAGE =
  "exiting without finishing requests and jobs, because a loop that calls process.exit() blocks the event loop; " +
  "that call returns during a stop, so leave the loop after it";

/** Other copies and versions of the package in the process share these, so the shape may only grow. */
export interface Stoppable {
  /** Step 1. `hurry` ends the grace period early. Never rejects. */
  finishWork?(hurry: AbortSignal): Promise<void>;
  /** Step 2, which waits for `finished`, the first step of all clients and other handlers. Never rejects. */
  drain(hurry: AbortSignal, finished?: Promise<unknown>): Promise<void>;
  /** Step 3, which waits for `drained`, the second step of all clients. */
  close(drained: Promise<unknown>, hurry: AbortSignal): Promise<void>;
  /** Returns the time until the platform may kill the process. */
  remainingMs?(): number;
  /** Called on a fatal exception. The process ends once the result has settled. */
  onCrash?(): Promise<void> | undefined;
}

interface StopSignals {
  readonly isStopping: boolean;
  /** Whether a file watcher runs this process in development. */
  readonly isWatched?: boolean;
  add(stoppable: Stoppable): void;
  delete(stoppable: Stoppable): void;
  /** Stops as on a signal, with status 1. */
  fail?(reason: string): void;
}

const REGISTRY = Symbol.for("d-engine.stopSignals");

/** Returns the process's only instance, so that it exits once. It listens for signals only while it is not empty. */
export function getStopSignals(): StopSignals {
  if (!isMainThread) printStopProblem("handleSignals has no effect in a worker thread; call close() when the process stops");
  return ((globalThis as { [REGISTRY]?: StopSignals })[REGISTRY] ??= new ProcessStopSignals());
}

/** A process warning is printed on a later tick, by when the process may have exited. */
export function printStopProblem(message: string): void {
  process.stderr.write(`d-engine: ${message}\n`);
}

class ProcessStopSignals implements StopSignals {
  // oxlint-disable-next-line node/no-process-env -- some watchers announce themselves only here
  readonly #watcher = detectFileWatcher(process.env);
  // oxlint-disable-next-line node/no-process-env -- the convention of the ecosystem
  readonly isWatched = this.#watcher !== undefined && process.env["NODE_ENV"] !== "production";
  readonly #stoppables = new Set<Stoppable>();
  readonly #hurry = new AbortController();
  #signaledAt: number | undefined;
  #hasFailed = false;

  get isStopping(): boolean {
    return this.#signaledAt !== undefined;
  }

  add(stoppable: Stoppable): void {
    if (this.#stoppables.size === 0) this.#listen("prependListener");
    this.#stoppables.add(stoppable);
  }

  delete(stoppable: Stoppable): void {
    if (!this.isStopping && this.#stoppables.delete(stoppable) && this.#stoppables.size === 0) this.#listen("off");
  }

  /** Our listeners come first, so that they see the others before those remove themselves or exit. */
  #listen(method: "prependListener" | "off"): void {
    const emitter: NodeJS.EventEmitter = process;
    // Windows reports Ctrl+Break and a closed console with these two.
    for (const signal of ["SIGINT", "SIGTERM", ...(process.platform === "win32" ? ["SIGBREAK", "SIGHUP"] : [])])
      emitter[method](signal, this.#onSignal);
    if (this.#watcher === "nodemon") emitter[method]("SIGUSR2", this.#onSignal);
    emitter[method]("uncaughtExceptionMonitor", this.#onUncaught);
    // Listen only under pm2, because a listener would keep any other child process alive.
    // oxlint-disable-next-line node/no-process-env -- pm2 exports its settings
    if (process.env["shutdown_with_message"] === "true") emitter[method]("message", this.#onMessage);
  }

  readonly #onMessage = (message: unknown): void => {
    if (message === "shutdown") this.#imitateSignal();
  };

  /** The other handlers run too, because one of them may be what finishes the application's requests. */
  #imitateSignal(): void {
    if (this.isStopping) return;
    this.#onSignal("SIGTERM");
    process.emit("SIGTERM", "SIGTERM");
  }

  /**
   * Gives up this replica's vote before an uncaught exception ends the process. A job that crashes one replica moves to the next
   * and may crash it before the first has restarted, so the last replica must get to seal the cluster. This monitor runs before
   * the application's listeners, and does nothing if there are any, because the process may then survive.
   */
  readonly #onUncaught = (exception: unknown): void => {
    if (this.isStopping || process.listenerCount("uncaughtException") > 0 || process.hasUncaughtExceptionCaptureCallback())
      return;
    const pending = [...this.#stoppables].flatMap((each) => each.onCrash?.() ?? []);
    if (pending.length === 0) return;
    this.#signaledAt = performance.now();
    noteCrash();
    printStopProblem(`exiting after an uncaught exception: ${inspect(exception)}`);
    process.on("uncaughtException", () => {});
    void Promise.allSettled(pending).then(async () => {
      await flushOutput();
      // oxlint-disable-next-line no-restricted-properties -- the application has opted in
      process.exit(1);
    });
  };

  fail(reason: string): void {
    if (this.isStopping) return;
    this.#reportFailure(`stopping the process, because ${reason}`);
    this.#imitateSignal();
  }

  #reportFailure(message: string): void {
    this.#hasFailed = true;
    printStopProblem(message);
  }

  readonly #onSignal = (signal: NodeJS.Signals = "SIGTERM"): void => {
    const isInteractive = signal === "SIGINT" && isatty(0);
    if (this.#signaledAt === undefined) {
      this.#signaledAt = performance.now();
      void this.#stop(signal, isInteractive);
    } else if (isInteractive && performance.now() - this.#signaledAt > DUPLICATE_SIGNAL_WINDOW_MS) this.#hurry.abort();
  };

  async #stop(signal: NodeJS.Signals, isInteractive: boolean): Promise<void> {
    const exit = (): never => others.exit(this.#hasFailed ? 1 : (others.status ?? process.exitCode));
    const others: OtherHandlers = new OtherHandlers(signal, () => {
      bestEffort(() => printAtExit(SPIN_MESSAGE));
      exit();
    });
    this.#keepListening();
    bestEffort(closeConnectionsAfterResponses); // Without the channel, they end with their keep-alive timeout.
    // Ignore EPIPE: Ctrl+C also stops the process that reads this one's output.
    for (const stream of [process.stdout, process.stderr]) stream.on("error", () => {});
    // Calls fail once the cluster is sealed. If the application does not catch such an error, it must not abort the final upload.
    process.on("uncaughtException", (error: unknown) => {
      if (EngineError.is(error, "CLOSED") || EngineError.is(error, "UNAVAILABLE")) return;
      this.#reportFailure(`uncaught exception during shutdown: ${(error instanceof Error && error.stack) || messageOf(error)}`);
    });
    if (this.isWatched) setTimeout(() => this.#hurry.abort(), WATCH_GRACE_MS);
    else if (isInteractive)
      setTimeout(() => printStopProblem("closing; press Ctrl+C again to abort running work"), STOP_HINT_DELAY_MS);
    const hurry = this.#hurry.signal;
    const stoppables = [...this.#stoppables];
    const finished = Promise.all([others.finished, ...stoppables.flatMap((each) => each.finishWork?.(hurry) ?? [])]);
    const drained = Promise.all(stoppables.map((each) => each.drain(hurry, finished)));
    const onError = (error: unknown): void => this.#reportFailure(messageOf(error));
    await Promise.all([drained, ...stoppables.map((each) => each.close(drained, hurry).catch(onError))]);
    if (!others.isFinished && !hurry.aborted) {
      printStopProblem(
        `closed while another handler of ${signal} had not ended the process. ` +
          "If it is still waiting for a job or request, raise the grace period. If it is done, it should call process.exit()",
      );
      const hurried = new Promise((resolve) => hurry.addEventListener("abort", resolve));
      const remainingMs = Math.max(0, ...stoppables.map((each) => each.remainingMs?.() ?? 0));
      await raceTimer(withUnrefTimers(createNodeClock()), remainingMs, Promise.race([others.finished, hurried]));
    }
    await flushOutput();
    exit();
  }

  /**
   * A handler may remove all listeners to restore the default action, with which the next signal would kill the process. This
   * runs before Node.js's own listener, which would uninstall the native handler.
   */
  #keepListening(): void {
    const emitter: NodeJS.EventEmitter = process;
    emitter.prependListener("removeListener", (event: string, listener: unknown) => {
      if (listener === this.#onSignal) emitter.on(event, this.#onSignal);
    });
  }
}

async function flushOutput(): Promise<void> {
  const flushed = [process.stdout, process.stderr].map((stream) => new Promise((resolve) => stream.write("", resolve)));
  await raceTimer(createNodeClock(), EXIT_FLUSH_MS_MAX, Promise.all(flushed));
}
