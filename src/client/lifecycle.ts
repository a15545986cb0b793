/** Closes a client within a time limit, and reports an unexpected exit of its node's thread. */
import { EngineError } from "../errors.ts";
import type { NodePort } from "../protocol/messages.ts";
import type { ClientContext } from "./calls/client-context.ts";
import type { StatusTracker } from "./cluster/status-tracker.ts";
import { raceTimer } from "../host/time/clock.ts";

/**
 * Portion of closeTimeoutMs, at most a quarter, that is reserved for terminating a node thread that
 * does not exit on its own.
 */
const NODE_TERMINATE_MS_MAX = 250;

export interface LifecycleOptions {
  readonly port: Pick<NodePort, "post" | "terminate">;
  readonly context: ClientContext;
  readonly status: StatusTracker;
  /** Called when closing starts, after the last calls have been sent. */
  onClosing(): void;
  /** Closes watches and everything else that is not a call. */
  closeStreams(error: EngineError): void;
  /** Called last, with the time that remains of `closeTimeoutMs`. */
  finishClosing?(remainingMs: number): Promise<void> | undefined;
}

function engineClosedError(mayHaveApplied = false): EngineError {
  const message = mayHaveApplied ? "was closed while the write was in flight; it may have been applied" : "is closed";
  return new EngineError("CLOSED", `engine ${message}`, {}, { mayHaveApplied });
}

export class Lifecycle {
  readonly #options: LifecycleOptions;
  #closing: Promise<void> | undefined;
  #onClosed: (() => void) | undefined;
  #hasExited = false;

  constructor(options: LifecycleOptions) {
    this.#options = options;
    const { name, memberId, clusterId: cluster, durable, listening } = options.status.node;
    const fields = { name, memberId, cluster, durable };
    options.status.logStatus("info", "opened", listening === undefined ? fields : { ...fields, listening });
  }

  get isClosing(): boolean {
    return this.#closing !== undefined;
  }

  /** Called when the node reports that it has closed. */
  onClosed(): void {
    if (this.#closing === undefined) {
      // Another thread closed the engine that this one is attached to.
      this.#hasExited = true;
      this.close().catch(() => {}); // close() does not reject.
    } else this.#onClosed?.();
  }

  /** Called when the node's thread has exited. */
  onExit(reason: string | undefined): void {
    const { context, status, closeStreams } = this.#options;
    this.#hasExited = true;
    context.isClosed = true;
    this.#onClosed?.();
    if (this.#closing !== undefined) return;
    const error = new EngineError("INTERNAL", `node thread exited unexpectedly: ${reason ?? "unknown reason"}`, {
      invariant: "node thread exits only when closed",
    });
    status.logStatus("error", "node thread exited unexpectedly", { reason: reason ?? "" });
    status.fail(error);
    context.calls.close(
      (mayHaveApplied) => new EngineError("UNAVAILABLE", error.message, { reason: "failed" }, { mayHaveApplied, cause: error }),
    );
    closeStreams(new EngineError("CLOSED", error.message, {}, { cause: error }));
  }

  /** Settles within the timeout, whatever the node does. */
  close(timeoutMs: number = this.#options.context.settings.closeTimeoutMs): Promise<void> {
    return (this.#closing ??= this.#options.context.processRef.retainUntil(this.#close(timeoutMs)));
  }

  async #close(closeTimeoutMs: number): Promise<void> {
    const { port, context, status, closeStreams } = this.#options;
    const { calls, clock } = context;
    context.isClosed = true;
    context.onClosing?.();
    // This tick's calls must be sent before the close message.
    calls.flush();
    calls.rejectNewCalls(engineClosedError());
    this.#options.onClosing();
    const deadline = clock.now() + closeTimeoutMs;
    const waitMs = closeTimeoutMs - Math.min(NODE_TERMINATE_MS_MAX, closeTimeoutMs / 4);
    if (!this.#hasExited) {
      await new Promise<void>((resolve) => {
        const timer = clock.setTimer(waitMs, resolve);
        this.#onClosed = () => {
          timer.cancel();
          resolve();
        };
        port.post([{ kind: "close", timeoutMs: waitMs }]);
      });
    }
    calls.close(engineClosedError);
    closeStreams(engineClosedError());
    status.close();
    // If the disk hangs in the kernel, so does the thread waiting on it, and terminate() never
    // settles.
    const terminated = port.terminate().catch(() => {});
    await raceTimer(clock, Math.max(0, deadline - clock.now()), terminated);
    const finished = this.#options.finishClosing?.(Math.max(0, deadline - clock.now()));
    if (finished !== undefined) await finished;
    status.logStatus("info", "closed", {});
  }
}
