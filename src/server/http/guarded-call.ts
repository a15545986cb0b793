/** A plain HTTP request, as seen by the guard and by method handlers. It is canceled when the client disconnects. */
import { GrpcStatus, RpcError, type CallContext } from "../../rpc/index.ts";
import { HttpCredentials } from "./credentials.ts";
import type { HttpCall } from "./http-call.ts";
import { bestEffort } from "../../host/best-effort.ts";

export class GuardedCall extends HttpCredentials implements CallContext {
  readonly isTranslated = true;
  readonly requestBytes: number;
  protected reason: RpcError | undefined;
  readonly #callbacks: ((reason: RpcError) => void)[] = [];

  constructor(call: HttpCall) {
    super(call);
    this.requestBytes = call.body.length;
    call.onDisconnect(() => this.onDisconnect());
  }

  protected onDisconnect(): void {
    this.cancel(new RpcError(GrpcStatus.CANCELLED, "client disconnected"));
  }

  protected cancel(reason: RpcError): void {
    this.reason ??= reason;
    // If a callback throws, the remaining ones must still run.
    for (const callback of this.#callbacks.splice(0)) bestEffort(() => callback(reason));
  }

  get isCancelled(): boolean {
    return this.reason !== undefined;
  }

  onCancel(callback: (reason: RpcError) => void): void {
    if (this.reason === undefined) this.#callbacks.push(callback);
    else callback(this.reason);
  }

  /** Routes send their own headers. */
  sendHeaders(): void {}
}
