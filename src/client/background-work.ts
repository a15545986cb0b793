/**
 * What singletons, schedules, distributors, queue workers and presence keys have in common. See
 * docs/lifecycle.md#background-work.
 */

/** The options of close(), for a client and for everything that runs your functions. */
export interface CloseOptions {
  /**
   * How long running functions have to finish, from 0 to Infinity. Defaults to 5,000. If a client's `closeTimeoutMs` is set,
   * also by the platform, its close() allows them just under half of that, by default and at most.
   */
  readonly graceMs?: number | undefined;
  /** Ends the grace period early. close() still resolves. */
  readonly signal?: AbortSignal | undefined;
}

/** The application's own cleanup. `signal` aborts when time is up, less than a second before the client closes. */
export type ShutdownHandler = (context: { readonly signal: AbortSignal }) => unknown;

/** A server of `node:http`, `node:https`, `node:http2` or `node:net`. */
export interface ShutdownServer {
  readonly listening: boolean;
  close(callback: () => void): unknown;
}

/** Where an error in background work occurred. */
export interface ErrorContext {
  readonly kind: "singleton" | "schedule" | "distribution" | "queue" | "scheduleSet" | "outbox" | "presence" | "machine";
  readonly name: string;
  /** Set if the error concerns one job of a queue. */
  readonly jobId?: string;
  /** Set if the error concerns one item of a distribution. */
  readonly item?: string;
}

export interface BackgroundOptions {
  /**
   * Receives what your function throws, LOST if it loses its lock, item or job while it runs, and whatever keeps the work
   * from starting. An outage is reported only once it has lasted for a minute. A function that merely propagates the abort
   * of its signal has not failed.
   *
   * By default, errors go to the client's `log`, or without one become process warnings named `DEngineWarning`. Both are
   * rate limited.
   */
  readonly onError?: ((error: unknown, context: ErrorContext) => unknown) | undefined;
  /** Calls close() when aborted. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * This replica's handle on work that continues, through errors and outages, until it is closed.
 *
 * Declaring work again replaces the earlier declaration of the same client, or of another engine of this thread on the
 * same directory. With NODE_ENV=development, so it does among `connect()` clients with the same endpoints.
 */
export interface BackgroundWork extends AsyncDisposable {
  /** The name of the task, distribution or queue, or the presence key. */
  readonly name: string;
  /**
   * "waiting" covers starting, standing by for another replica, backing off, and the time between the runs of a task.
   * "closing" lasts until the last function has settled.
   */
  readonly state: "waiting" | "running" | "closing" | "closed";
  /**
   * Starts no more work, and gives running functions `graceMs` to finish before their signals abort. The signal of a
   * singleton or an item aborts at once, because such a function runs until then.
   *
   * Resolves once the work has been handed over, or a second after the grace period. A function that is still running by
   * then is reported to `onError`. Rejects only with INVALID_ARGUMENT. A later call can shorten the grace period.
   */
  close(options?: CloseOptions): Promise<void>;
}
