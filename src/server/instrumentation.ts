/**
 * Instruments methods with call counters. A server may handle 100,000 calls per second, so each
 * count is a plain addition, and the clock is read once for all calls that start or finish in the
 * same event-loop tick.
 */
import type { ServedMethod } from "./grpc/handlers.ts";
import { GrpcStatus, DeferredResponse, RpcError, type DeferredResponseListener } from "../rpc/index.ts";
import { Total, STATUS_CODE_COUNT, type CallCounters } from "./call-counters.ts";

let cachedNow = 0;
let isFresh = false;
const invalidate = (): void => {
  isFresh = false;
};

/** A millisecond clock that is read at most once per event-loop tick. */
function now(): number {
  if (isFresh) return cachedNow;
  isFresh = true;
  process.nextTick(invalidate);
  cachedNow = performance.now();
  return cachedNow;
}

/** A call that completes asynchronously. */
class CallObserver implements DeferredResponseListener {
  readonly #counters: CallCounters;
  readonly #method: number;
  /** Undefined for streams, whose duration is up to the client. */
  readonly #startedAt: number | undefined;

  constructor(counters: CallCounters, method: number, startedAt: number | undefined) {
    this.#counters = counters;
    this.#method = method;
    this.#startedAt = startedAt;
  }

  onResponse(): void {
    this.#finish(0);
  }

  onError(error: unknown): void {
    this.#finish(RpcError.is(error) && error.code < STATUS_CODE_COUNT ? error.code : GrpcStatus.UNKNOWN);
  }

  #finish(code: number): void {
    this.#counters.recordHandled(this.#method, code);
    if (this.#startedAt !== undefined) this.#counters.recordLatency(this.#method, now() - this.#startedAt);
  }
}

/** Wraps a method so that its calls are counted under this index. */
export function instrumentMethod(served: ServedMethod, methodIndex: number, counters: CallCounters): ServedMethod {
  const { handler, method, kind } = served;
  const isUnary = kind === "unary";
  return {
    ...served,
    method: {
      ...method,
      decodeRequest: (bytes: Uint8Array): unknown => {
        counters.add(Total.receivedBytes, bytes.byteLength);
        return method.decodeRequest(bytes);
      },
      encodeResponse: (response: unknown): Uint8Array => {
        const bytes = method.encodeResponse(response);
        counters.add(Total.sentBytes, bytes.byteLength);
        return bytes;
      },
      onEncoded: (bytes) => counters.add(Total.sentBytes, bytes),
    },
    handler: (input, call) => {
      counters.recordStarted(methodIndex);
      const observer = new CallObserver(counters, methodIndex, isUnary ? now() : undefined);
      let result: unknown;
      try {
        result = handler(input, call);
      } catch (error) {
        observer.onError(error);
        throw error;
      }
      if (result instanceof DeferredResponse) result.observe(observer);
      else if (result instanceof Promise)
        result.then(
          () => observer.onResponse(),
          (error: unknown) => observer.onError(error),
        );
      else if (isUnary) observer.onResponse();
      return result;
    },
  };
}
