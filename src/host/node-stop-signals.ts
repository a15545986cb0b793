/** Stops the process on a signal, after everything that has asked for that has closed. */
import { isatty } from "node:tty";
import { inspect } from "node:util";
import { isMainThread } from "node:worker_threads";
import { EngineError, messageOf } from "../errors.ts";
import { raceTimer } from "./clock.ts";
import { DUPLICATE_SIGNAL_WINDOW_MS } from "./limits.ts";
import { createNodeClock } from "./node-clock.ts";

/** The grace period under `node --watch`, where a developer waits for the restart. */
const WATCH_GRACE_MS = 100;
/** How long a terminal stays silent after Ctrl+C. An idle engine closes sooner. */
const STOP_HINT_DELAY_MS = 1_000;
/** How long the exit waits for a slow reader of the process's output. */
const EXIT_FLUSH_MS_MAX = 100;

/** Other copies and versions of the package in the process share these, so the shape may only grow. */
export interface Stoppable {
  /** Runs the application's cleanup. `hurry` ends the grace period early. Never rejects. */
  drain(hurry: AbortSignal): Promise<void>;
  /** `drained` resolves when every drain() has, because a request may use several clients. */
  close(drained: Promise<unknown>, hurry: AbortSignal): Promise<void>;
  /** Called on a fatal exception. The process ends once the result has settled. */
  onCrash?(): Promise<void> | undefined;
}

interface StopSignals {
  readonly isStopping: boolean;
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
  readonly #stoppables = new Set<Stoppable>();
  readonly #hurry = new AbortController();
  #signaledAt: number | undefined;

  get isStopping(): boolean {
    return this.#signaledAt !== undefined;
  }

  add(stoppable: Stoppable): void {
    if (this.#stoppables.size === 0) this.#listen("on");
    this.#stoppables.add(stoppable);
  }

  delete(stoppable: Stoppable): void {
    if (!this.isStopping && this.#stoppables.delete(stoppable) && this.#stoppables.size === 0) this.#listen("off");
  }

  #listen(method: "on" | "off"): void {
    const emitter: NodeJS.EventEmitter = process;
    // Windows reports Ctrl+Break and a closed console with these two.
    for (const signal of ["SIGINT", "SIGTERM", ...(process.platform === "win32" ? ["SIGBREAK", "SIGHUP"] : [])])
      emitter[method](signal, this.#onSignal);
    emitter[method]("uncaughtExceptionMonitor", this.#onUncaught);
    // Listen only under pm2, because a listener would keep any other child process alive.
    // oxlint-disable-next-line node/no-process-env -- pm2 exports its settings
    if (process.env["shutdown_with_message"] === "true") emitter[method]("message", this.#onMessage);
  }

  readonly #onMessage = (message: unknown): void => {
    if (message === "shutdown") this.#onSignal();
  };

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
    printStopProblem(`exiting after an uncaught exception: ${inspect(exception)}`);
    process.on("uncaughtException", () => {});
    void Promise.allSettled(pending).then(() => exit(1));
  };

  fail(reason: string): void {
    if (this.isStopping) return;
    process.exitCode = 1;
    printStopProblem(`stopping the process, because ${reason}`);
    this.#onSignal();
  }

  readonly #onSignal = (signal?: string): void => {
    const isInteractive = signal === "SIGINT" && isatty(0);
    if (this.#signaledAt === undefined) {
      this.#signaledAt = performance.now();
      void this.#stop(isInteractive);
    } else if (isInteractive && performance.now() - this.#signaledAt > DUPLICATE_SIGNAL_WINDOW_MS) this.#hurry.abort();
  };

  async #stop(isInteractive: boolean): Promise<void> {
    const fail = (message: string): void => {
      process.exitCode = 1;
      printStopProblem(message);
    };
    // Ignore EPIPE: Ctrl+C also stops the process that reads this one's output.
    for (const stream of [process.stdout, process.stderr]) stream.on("error", () => {});
    // Calls fail once the cluster is sealed. If the application does not catch such an error, it must not abort the final upload.
    process.on("uncaughtException", (error: unknown) => {
      if (EngineError.is(error, "CLOSED") || EngineError.is(error, "UNAVAILABLE")) return;
      fail(`uncaught exception during shutdown: ${(error instanceof Error && error.stack) || messageOf(error)}`);
    });
    // oxlint-disable-next-line node/no-process-env -- `node --watch` announces itself only here
    if (process.env["WATCH_REPORT_DEPENDENCIES"] !== undefined) setTimeout(() => this.#hurry.abort(), WATCH_GRACE_MS);
    else if (isInteractive)
      setTimeout(() => printStopProblem("closing; press Ctrl+C again to abort running work"), STOP_HINT_DELAY_MS);
    const { signal } = this.#hurry;
    const stoppables = [...this.#stoppables];
    const drained = Promise.all(stoppables.map((each) => each.drain(signal)));
    const closed = stoppables.map((each) => each.close(drained, signal).catch((error: unknown) => fail(messageOf(error))));
    await Promise.all([drained, ...closed]);
    await exit();
  }
}

async function exit(status?: number): Promise<void> {
  const flushed = [process.stdout, process.stderr].map((stream) => new Promise((resolve) => stream.write("", resolve)));
  await raceTimer(createNodeClock(), EXIT_FLUSH_MS_MAX, Promise.all(flushed));
  // oxlint-disable-next-line no-restricted-properties -- the application has opted in
  process.exit(status ?? process.exitCode);
}
