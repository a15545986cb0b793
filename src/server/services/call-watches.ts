/**
 * Lets a call wait for a data change. Its watches are closed when the call, the server or the
 * engine ends.
 */
import type { KeyInterval } from "../../core/bytes.ts";
import type { CallContext } from "../../rpc/index.ts";
import type { BackendWatch, WatchSelection, PackedEvents } from "../grpc/backend.ts";
import { etcdError } from "../grpc/etcd-errors.ts";
import type { ServiceContext } from "../grpc/service-context.ts";

/** The watches of one call. close() must be called once the call is done waiting. */
export class CallWatches {
  readonly #context: ServiceContext;
  readonly #unregisterStop: () => void;
  /** Why the call ended. No more watches are opened once this is set. */
  #abortReason: Error | undefined;
  /** Rejects the promise that the call is waiting on. */
  #reject: ((error: Error) => void) | undefined;

  constructor(context: ServiceContext, call: CallContext) {
    this.#context = context;
    this.#unregisterStop = context.onStop(() => this.#abort(etcdError("stopped")));
    call.onCancel((reason) => this.#abort(reason));
  }

  #abort(reason: Error): void {
    this.#abortReason ??= reason;
    this.#reject?.(reason);
  }

  close(): void {
    this.#unregisterStop();
  }

  /**
   * Watches the intervals until `onEvents` returns "stop". Also resolves if the history was
   * compacted, in which case the caller must read the data again. Rejects when the call ends. If
   * `onEvents` returns "continue", it must call `acknowledge` after consuming the events, and receives no
   * more until then.
   */
  watchUntil(
    selection: { readonly intervals: readonly KeyInterval[] } & Pick<WatchSelection, "fromRevision" | "only">,
    onEvents: (events: PackedEvents, acknowledge: () => void) => "stop" | "continue",
  ): Promise<void> {
    if (this.#abortReason !== undefined) return Promise.reject(this.#abortReason);
    const { intervals, fromRevision, only } = selection;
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
          { interval, fromRevision, only, prevKv: false, progressMs: 0 },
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
