/**
 * Lets a call wait for a data change. Its watches are closed when the call, the server or the
 * engine ends.
 */
import type { KeyInterval } from "../../../core/bytes.ts";
import type { CallContext } from "../../../rpc/index.ts";
import type { BackendWatch, PackedEvents } from "../../../server/grpc/backend.ts";
import { etcdError } from "../../../server/grpc/etcd-errors.ts";
import type { ServiceContext } from "../../../server/grpc/service-context.ts";
import { assert } from "../../../core/assert.ts";

/** If it returns "continue", it receives no more events until it calls `acknowledge`. */
export type CallWatchHandler = (events: PackedEvents, acknowledge: () => void) => "stop" | "continue";

/** The watches of one call. close() must be called once the call is done waiting. */
export class CallWatches {
  readonly close: () => void;
  readonly #context: ServiceContext;
  /** Why the call ended. No more watches are opened once this is set. */
  #abortReason: Error | undefined;
  /** Rejects the promise that the call is waiting on. */
  #reject: ((error: Error) => void) | undefined;

  constructor(context: ServiceContext, call: CallContext) {
    this.#context = context;
    this.close = context.onEnd(call, (reason = etcdError("stopped")) => {
      this.#abortReason ??= reason;
      this.#reject?.(reason);
    });
  }

  /**
   * Watches the intervals after `revision`, until `onEvents` returns "stop". Also resolves if the history was compacted, in
   * which case the caller must read the data again. Rejects when the call ends.
   */
  watchUntil(
    intervals: KeyInterval[],
    revision: number,
    only?: "deletes",
    onEvents: CallWatchHandler = () => "stop",
  ): Promise<void> {
    if (this.#abortReason !== undefined) return Promise.reject(this.#abortReason);
    assert(this.#reject === undefined, "a call waits for one change at a time");
    return new Promise((resolve, reject) => {
      const watches: BackendWatch[] = [];
      let isSettled = false;
      const settle = (action: () => void): void => {
        isSettled = true;
        this.#reject = undefined;
        for (const watch of watches) watch.close();
        action();
      };
      this.#reject = (error): void => settle(() => reject(error));
      for (const interval of intervals) {
        // The engine may have ended in the meantime.
        if (isSettled) return;
        const watch = this.#context.backend.watch(
          { interval, fromRevision: revision + 1, only, prevKv: false, progressMs: 0 },
          {
            onEvents: (events) => {
              if (onEvents(events, () => watch.acknowledge()) === "stop") settle(resolve);
            },
            onCompacted: () => settle(resolve),
            onEnd: (error) => settle(() => reject(error as Error)),
          },
        );
        watches.push(watch);
      }
    });
  }
}
