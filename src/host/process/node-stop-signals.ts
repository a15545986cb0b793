/**
 * Listens for stop signals on behalf of all clients that have `handleSignals`.
 *
 * If the application listens for the signal too, it decides when the process ends, and the clients keep serving it. Otherwise the
 * process is stopped here, in steps that each wait for all clients, because a request or a job may use several:
 *
 *   1. Stop accepting work, and finish requests and jobs.
 *   2. Run the application's cleanup.
 *   3. Close the clients, and exit.
 */
import { constants } from "node:os";
import { isatty } from "node:tty";
import { isMainThread } from "node:worker_threads";
import { messageOf } from "../../errors.ts";
import { DUPLICATE_SIGNAL_WINDOW_MS } from "../limits.ts";
import { raceTimer } from "../time/clock.ts";
import { createNodeClock } from "../time/node-clock.ts";
import { printAtExit } from "./node-exit.ts";
import { detectFileWatcher } from "./node-file-watchers.ts";

/** How long a terminal stays silent after Ctrl+C. An idle engine closes sooner. */
const STOP_HINT_DELAY_MS = 1_000;
/** When a process says that it is waiting for the application's handler. Docker kills it after ten seconds. */
const STILL_SERVING_HINT_DELAY_MS = 8_000;
/** How long the exit waits for a slow reader of the process's output. */
const EXIT_FLUSH_MS_MAX = 100;

/** Other copies and versions of the package in the process share these, so the shape may only grow. */
export interface Stoppable {
  /** Returns whether the process is meant to run until it is stopped. Otherwise it may be a script that has not finished. */
  isService(): boolean;
  /** Called instead of the steps if the application handles the signal. They follow if it passes the signal on. */
  prepare(): void;
  /** Step 1. `hurry` ends the grace period early. Never rejects. */
  finishWork(hurry: AbortSignal): Promise<void>;
  /** Step 2, which waits for `finished`, the first step of all clients. Never rejects. */
  drain(finished: Promise<unknown>): Promise<void>;
  /** Step 3, which waits for `drained`, the second step of all clients. */
  close(drained: Promise<unknown>, hurry: AbortSignal): Promise<void>;
}

interface StopSignals {
  /** Whether the steps have begun. */
  readonly isStopping: boolean;
  /** Whether a file watcher runs this process in development. */
  readonly isWatched: boolean;
  add(stoppable: Stoppable): void;
  delete(stoppable: Stoppable): void;
  /** Takes the steps, and exits with status 1, unless the process is already stopping. */
  fail(reason: string): void;
}

const REGISTRY = Symbol.for("d-engine.stopSignals");
const globals = globalThis as { [REGISTRY]?: StopSignals };

/** Adds to the process's only instance, so that it exits once. That exists, and listens, only while it is not empty. */
export function addStoppable(stoppable: Stoppable): StopSignals {
  /**
   * @message handleSignals has no effect in a worker thread
   * Only the main thread receives signals. Have it notify the worker thread, and call `close()` there.
   */
  if (!isMainThread) printAtExit("handleSignals has no effect in a worker thread; call close() when the process stops");
  const signals = (globals[REGISTRY] ??= new ProcessStopSignals());
  signals.add(stoppable);
  return signals;
}

/** Calls `onIdle` when the event loop is first empty, and `onExit` when the process exits, whether or not it was. */
export function onceIdle({ onIdle, onExit }: { onIdle(): void; onExit(): void }): void {
  process.once("beforeExit", onIdle).once("exit", onExit);
}

class ProcessStopSignals implements StopSignals {
  // oxlint-disable-next-line node/no-process-env -- some watchers announce themselves only here
  readonly #watcher = detectFileWatcher(process.env);
  // oxlint-disable-next-line node/no-process-env -- the convention of the ecosystem
  readonly isWatched = this.#watcher !== undefined && process.env["NODE_ENV"] !== "production";
  isStopping = false;
  readonly #stoppables = new Set<Stoppable>();
  readonly #hurry = new AbortController();
  #signaledAt: number | undefined;
  #hintTimer: NodeJS.Timeout | undefined;
  #hasFailed = false;

  add(stoppable: Stoppable): void {
    if (this.#stoppables.size === 0) this.#listen("prependListener");
    this.#stoppables.add(stoppable);
  }

  delete(stoppable: Stoppable): void {
    if (this.isStopping || !this.#stoppables.delete(stoppable) || this.#stoppables.size > 0) return;
    this.#listen("off");
    clearTimeout(this.#hintTimer);
    delete globals[REGISTRY];
  }

  fail(reason: string): void {
    if (this.isStopping || this.#signaledAt !== undefined) return;
    this.#reportFailure(`stopping the process, because ${reason}`);
    void this.#stop("SIGTERM", false);
  }

  /** Our listeners come first, so that they see the others before those remove themselves. */
  #listen(method: "prependListener" | "off"): void {
    const emitter: NodeJS.EventEmitter = process;
    // Windows reports Ctrl+Break and a closed console with these two.
    for (const signal of ["SIGINT", "SIGTERM", ...(process.platform === "win32" ? ["SIGBREAK", "SIGHUP"] : [])])
      emitter[method](signal, this.#onSignal);
    if (this.#watcher === "nodemon") emitter[method]("SIGUSR2", this.#onSignal);
    // Listen only under pm2, because a listener would keep any other child process alive.
    // oxlint-disable-next-line node/no-process-env -- pm2 exports its settings
    if (process.env["shutdown_with_message"] === "true") emitter[method]("message", this.#onMessage);
  }

  /** pm2 sends this message in place of SIGINT. Its own agent listens for messages, so those listeners prove nothing. */
  readonly #onMessage = (message: unknown): void => {
    if (message === "shutdown") this.#onSignal("SIGINT");
  };

  readonly #onSignal = (signal: NodeJS.Signals = "SIGTERM"): void => {
    const isFirst = this.#signaledAt === undefined;
    this.#signaledAt ??= performance.now();
    const isInteractive = signal === "SIGINT" && isatty(0);
    const isSecondCtrlC = isInteractive && performance.now() - this.#signaledAt > DUPLICATE_SIGNAL_WINDOW_MS;
    if (this.isStopping) {
      if (isSecondCtrlC) this.#hurry.abort();
    } else if (!isHandledByApplication(signal)) void this.#stop(signal, isInteractive);
    else if (isFirst) this.#leaveToApplication(signal);
    // The other listener may act only when it is the last, as ours does.
    else if (isSecondCtrlC) process.off(signal, this.#onSignal);
  };

  #leaveToApplication(signal: NodeJS.Signals): void {
    /**
     * @message still serving after
     * Your application listens for the signal, but has not exited after eight seconds. Unless a long job is finishing, make
     * your handler call `process.exit()`.
     */
    const hint = `still serving after ${signal}: the application listens for that signal, so it decides when the process ends`;
    this.#hintTimer = setTimeout(() => printAtExit(hint), STILL_SERVING_HINT_DELAY_MS).unref();
    for (const stoppable of this.#stoppables) stoppable.prepare();
  }

  async #stop(signal: NodeJS.Signals, isInteractive: boolean): Promise<void> {
    this.isStopping = true;
    clearTimeout(this.#hintTimer);
    if (isInteractive && !this.isWatched)
      setTimeout(() => printAtExit("closing; press Ctrl+C again to abort running work"), STOP_HINT_DELAY_MS);
    const hurry = this.#hurry.signal;
    const stoppables = [...this.#stoppables];
    // An interrupted migration must not report success. It gets the status that a shell reports for the signal.
    const status = stoppables.some((each) => each.isService()) ? undefined : 128 + constants.signals[signal];
    const finished = Promise.all(stoppables.map((each) => each.finishWork(hurry)));
    const drained = Promise.all(stoppables.map((each) => each.drain(finished)));
    const onError = (error: unknown): void => this.#reportFailure(messageOf(error));
    await Promise.all([drained, ...stoppables.map((each) => each.close(drained, hurry).catch(onError))]);
    await flushOutput();
    // oxlint-disable-next-line no-restricted-properties -- the application has opted in
    process.exit(this.#hasFailed ? 1 : (status ?? process.exitCode));
  }

  #reportFailure(message: string): void {
    this.#hasFailed = true;
    printAtExit(message);
  }
}

/**
 * Exit hooks such as signal-exit, on which many packages depend, do nothing while anyone else listens, so waiting for one would
 * deadlock. They listen for every fatal signal, including SIGVTALRM, which nobody sends to stop an application.
 */
function isHandledByApplication(signal: NodeJS.Signals): boolean {
  const exitHooks = process.listenerCount("SIGVTALRM");
  return process.listenerCount(signal) > 1 + exitHooks;
}

async function flushOutput(): Promise<void> {
  const pending = [process.stdout, process.stderr].filter((stream) => stream.writableLength > 0);
  const flushed = pending.map((stream) => new Promise((resolve) => stream.write("", resolve)));
  await raceTimer(createNodeClock(), EXIT_FLUSH_MS_MAX, Promise.all(flushed));
}
