/** Closes a client within a time limit, and reports an unexpected exit of its node's thread. */
import { EngineError } from "../../errors.ts";
import type { NodePort } from "../../node/context/boundary.ts";
import type { EngineContext } from "../calls/call-context.ts";
import type { EngineStatus } from "../cluster/state-and-members.ts";

/** Portion of closeTimeoutMs reserved for terminating a thread that does not exit on its own. */
const TERMINATE_MS_MAX = 250;

export interface LifecycleOptions {
  readonly port: NodePort;
  readonly context: EngineContext;
  readonly status: EngineStatus;
  /** Called when closing starts, after the last calls have been sent. */
  beginClosing(): void;
  /** Closes watches and everything else that is not a call. */
  endStreams(error: EngineError): void;
  /** Called last, with the time that remains of `closeTimeoutMs`. */
  finishClosing?(remainingMs: number): Promise<void> | undefined;
}

/** Closes a client and its node. */
export class Lifecycle {
  readonly #options: LifecycleOptions;
  #closing: Promise<void> | undefined;
  #onClosed: (() => void) | undefined;
  #gone = false;

  constructor(options: LifecycleOptions) {
    this.#options = options;
    const { name, memberId: member, clusterId: cluster, durable, listening } = options.status.node;
    options.status.log("info", "opened", { name, member, cluster, durable, ...(listening === undefined ? {} : { listening }) });
  }

  get isClosing(): boolean {
    return this.#closing !== undefined;
  }

  /** Called when the node reports that it has closed. */
  onClosed(): void {
    if (this.#closing === undefined) {
      // Another thread closed the engine that this one is attached to.
      this.#gone = true;
      this.close().catch(() => {}); // close() does not reject.
    } else this.#onClosed?.();
  }

  /** Called when the node's thread has exited. */
  onGone(reason: string | undefined): void {
    const { context, status, endStreams } = this.#options;
    this.#gone = true;
    context.ended = true;
    this.#onClosed?.();
    if (this.#closing !== undefined) return;
    const error = new EngineError("INTERNAL", `node thread exited unexpectedly: ${reason ?? "unknown reason"}`, {
      invariant: "node thread exits only when closed",
    });
    status.log("error", "node thread exited unexpectedly", { reason: reason ?? "" });
    status.fail(error);
    context.calls.end(
      (mayHaveApplied) => new EngineError("UNAVAILABLE", error.message, { reason: "failed" }, { mayHaveApplied, cause: error }),
    );
    endStreams(new EngineError("CLOSED", error.message, {}, { cause: error }));
  }

  /** Settles within closeTimeoutMs, whatever the node does. `spentMs` of that has already elapsed. */
  close(spentMs = 0): Promise<void> {
    this.#closing ??= this.#close(spentMs);
    return this.#closing;
  }

  async #close(spentMs: number): Promise<void> {
    const { port, context, status, endStreams } = this.#options;
    const { calls, clock, settings } = context;
    context.ended = true;
    // This tick's calls must be sent before the close message.
    calls.flush();
    calls.refuse(new EngineError("CLOSED", "engine is closed", {}));
    this.#options.beginClosing();
    port.ref();
    const closeTimeoutMs = Math.max(settings.closeTimeoutMs / 2, settings.closeTimeoutMs - spentMs);
    const closeBy = clock.now() + closeTimeoutMs;
    const waitMs = closeTimeoutMs - Math.min(TERMINATE_MS_MAX, closeTimeoutMs / 4);
    if (!this.#gone) {
      await new Promise<void>((resolve) => {
        const timer = clock.setTimer(waitMs, resolve);
        this.#onClosed = () => {
          timer.cancel();
          resolve();
        };
        port.post([{ kind: "close", timeoutMs: waitMs }]);
      });
    }
    calls.end(
      (mayHaveApplied) =>
        new EngineError(
          "CLOSED",
          mayHaveApplied ? "engine was closed while the write was in flight; it may have been applied" : "engine is closed",
          {},
          { mayHaveApplied },
        ),
    );
    endStreams(new EngineError("CLOSED", "engine is closed", {}));
    status.end();
    // If the disk hangs in the kernel, so does the thread waiting on it, and terminate() never
    // settles.
    const terminated = port.terminate();
    await new Promise<void>((resolve) => {
      const timer = clock.setTimer(Math.max(0, closeBy - clock.now()), resolve);
      const end = (): void => {
        timer.cancel();
        resolve();
      };
      terminated.then(end, end);
    });
    const finished = this.#options.finishClosing?.(Math.max(0, closeBy - clock.now()));
    if (finished !== undefined) await finished;
    status.log("info", "closed", {});
  }
}
