/** A plain HTTP request, as seen by the guard and by method handlers. */
import type { Caller } from "../../core/kv/auth/caller.ts";
import { GrpcStatus, RpcError, type CallContext } from "../../rpc/index.ts";
import { HttpCredentials } from "./credentials.ts";
import type { HttpCall } from "./http-call.ts";

/** An admitted request. `context` is canceled if the client disconnects or loses permission. */
export interface AdmittedRequest {
  readonly call: HttpCall;
  readonly context: CallContext;
  readonly caller: Caller;
}

/** A call context that is canceled when the client disconnects. */
export class GuardedCall extends HttpCredentials implements CallContext {
  readonly isTranslated = true;
  readonly requestBytes: number;
  #reason: RpcError | undefined;
  readonly #callbacks: ((reason: RpcError) => void)[] = [];

  constructor(call: HttpCall) {
    super(call);
    this.requestBytes = call.body.length;
    call.onDisconnect(() => {
      const reason = new RpcError(GrpcStatus.CANCELLED, "client disconnected");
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

  /** Routes send their own headers. */
  sendHeaders(): void {}
}
