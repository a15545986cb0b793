/** A request of plain HTTP, as the guard and the handlers of methods see it. */
import type { Caller } from "../../api/index.ts";
import { GrpcStatus, RpcError, type CallContext } from "../../rpc/index.ts";
import { HttpCredentials } from "./credentials.ts";
import type { HttpCall } from "./http-call.ts";

/** A request that was admitted. `context` is cancelled if the client leaves or its right ends. */
export interface Admitted {
  readonly call: HttpCall;
  readonly context: CallContext;
  readonly caller: Caller;
}

/** It is cancelled when its client leaves. */
export class GuardedCall extends HttpCredentials implements CallContext {
  readonly isTranslated = true;
  readonly requestBytes: number;
  #reason: RpcError | undefined;
  readonly #callbacks: ((reason: RpcError) => void)[] = [];

  constructor(call: HttpCall) {
    super(call);
    this.requestBytes = call.body.length;
    call.onGone(() => {
      const reason = new RpcError(GrpcStatus.CANCELLED, "the client is gone");
      this.#reason = reason;
      for (const callback of this.#callbacks.splice(0)) callback(reason);
    });
  }

  get isCancelled(): boolean {
    return this.#reason !== undefined;
  }

  onCancel(callback: (reason: RpcError) => void): void {
    if (this.#reason === undefined) this.#callbacks.push(callback);
    else callback(this.#reason);
  }

  /** A route sends its head itself. */
  sendHead(): void {}
}
