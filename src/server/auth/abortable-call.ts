/**
 * A call that the server can abort when its permission is revoked or its token expires. The handler
 * sees an ordinary cancellation and cleans up as usual.
 */
import type { CallContext, DuplexStream, LongMessage, RpcError } from "../../rpc/index.ts";

type AnyStream = DuplexStream<unknown, unknown>;

export class AbortableCall implements AnyStream {
  /** Resolves when the call ends, for any reason. */
  readonly ended: Promise<void>;
  /** A unary call has only the methods of CallContext, and its handler uses no others. */
  readonly #call: AnyStream;
  readonly #isStream: boolean;
  /** Must be called when the handler's promise has settled. */
  finish: () => void = () => {};
  #callbacks: ((reason: RpcError) => void)[] = [];
  /** Why the call was canceled or aborted. */
  reason: RpcError | undefined;

  constructor(call: CallContext, isStream: boolean) {
    this.#call = call as AnyStream;
    this.#isStream = isStream;
    this.ended = new Promise((resolve) => (this.finish = resolve));
    call.onCancel((reason) => this.#cancel(reason));
  }

  /** Cancels the handler and, for a stream, fails it immediately with this error. */
  abort(reason: RpcError): void {
    if (this.#isStream) this.#call.fail(reason);
    this.#cancel(reason);
  }

  #cancel(reason: RpcError): void {
    this.reason ??= reason;
    this.finish();
    for (const callback of this.#callbacks.splice(0)) callback(reason);
  }

  get isCancelled(): boolean {
    return this.reason !== undefined;
  }

  get peer(): CallContext["peer"] {
    return this.#call.peer;
  }

  header(name: string): string | undefined {
    return this.#call.header(name);
  }

  onCancel(callback: (reason: RpcError) => void): void {
    if (this.reason === undefined) this.#callbacks.push(callback);
    else callback(this.reason);
  }

  sendHeaders(): void {
    this.#call.sendHeaders();
  }

  send(message: unknown): boolean {
    return this.#call.send(message);
  }

  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): boolean {
    return this.#call.sendParts(first, second, third);
  }

  sendLong(message: LongMessage): Promise<void> {
    return this.#call.sendLong(message);
  }

  writable(): Promise<void> {
    return this.#call.writable();
  }

  drained(): Promise<void> {
    return this.#call.drained();
  }

  end(): void {
    this.#call.end();
    this.finish();
  }

  fail(error: unknown): void {
    this.#call.fail(error);
    this.finish();
  }

  listen(listener: Parameters<AnyStream["listen"]>[0]): void {
    this.#call.listen(listener);
  }

  [Symbol.asyncIterator](): AsyncIterator<unknown> {
    return this.#call[Symbol.asyncIterator]();
  }
}
