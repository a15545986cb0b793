/**
 * Lets a call wait for a data change. Its watches are closed when the call, the server or the
 * engine ends.
 */
import type { KeyInterval } from "../../core/bytes.ts";
import type { CallContext } from "../../rpc/index.ts";
import type { BackendWatch, EventOrder, PackedEvents } from "../backend.ts";
import { etcdError, wireError } from "../etcd-errors.ts";
import type { ServiceContext } from "../service-context.ts";

/** The watches of one call. close() must be called once the call is done waiting. */
export class CallWatches {
  readonly #context: ServiceContext;
  readonly #forgetStop: () => void;
  /** Why the call ended. No more watches are opened once this is set. */
  #ended: Error | undefined;
  /** Rejects the promise that the call is waiting on. */
  #reject: ((error: Error) => void) | undefined;

  constructor(context: ServiceContext, call: CallContext) {
    this.#context = context;
    this.#forgetStop = context.onStop(() => this.#end(etcdError("stopped")));
    call.onCancel((reason) => this.#end(reason));
  }

  #end(reason: Error): void {
    this.#ended ??= reason;
    this.#reject?.(reason);
  }

  close(): void {
    this.#forgetStop();
  }

  /**
   * Watches the intervals until `onEvents` returns "stop". Also resolves if the history was
   * compacted, in which case the caller must read the data again. Rejects when the call ends. If
   * `onEvents` returns "go on", it must call `taken` after consuming the events, and receives no
   * more until then.
   */
  until(
    order: { readonly intervals: readonly KeyInterval[] } & Pick<EventOrder, "fromRevision" | "only">,
    onEvents: (events: PackedEvents, taken: () => void) => "stop" | "continue",
  ): Promise<void> {
    if (this.#ended !== undefined) return Promise.reject(this.#ended);
    const { intervals, fromRevision, only } = order;
    return new Promise((resolve, reject) => {
      const watches: BackendWatch[] = [];
      let isSettled = false;
      const settle = (act: () => void): void => {
        isSettled = true;
        this.#reject = undefined;
        for (const watch of watches) watch.close();
        act();
      };
      this.#reject = (error): void => settle(() => reject(error));
      for (const interval of intervals) {
        // The engine may have ended in the meantime.
        if (isSettled) return;
        const watch = this.#context.backend.watch(
          { interval, fromRevision, only, prevKv: false, progressMs: 0 },
          {
            onRegistered: () => {},
            onProgress: () => {},
            onEvents: (events) => {
              if (onEvents(events, () => watch.taken()) === "stop") settle(resolve);
            },
            onCompacted: () => settle(resolve),
            onEnd: (error) => settle(() => reject(wireError(error) as Error)),
          },
        );
        watches.push(watch);
      }
    });
  }
}
