/**
 * Instruments methods with call counters. A server may handle 100,000 calls per second, so each
 * count is a plain addition, and the clock is read once for all calls that start or finish in the
 * same event-loop tick.
 */
import { nextTick } from "node:process";
import type { ServedMethod } from "../api/index.ts";
import { Later, RpcError, type LaterListener } from "../rpc/index.ts";
import type { CallCounts } from "./call-counts.ts";

/** gRPC status code names, as the Go implementation spells them in metrics. */
export const CODE_NAMES: readonly string[] = [
  "OK",
  "Canceled",
  "Unknown",
  "InvalidArgument",
  "DeadlineExceeded",
  "NotFound",
  "AlreadyExists",
  "PermissionDenied",
  "ResourceExhausted",
  "FailedPrecondition",
  "Aborted",
  "OutOfRange",
  "Unimplemented",
  "Internal",
  "Unavailable",
  "DataLoss",
  "Unauthenticated",
];
const UNKNOWN = 2;

/** A millisecond clock that is read at most once per event-loop tick. */
class TurnClock {
  #now = 0;
  #isFresh = false;
  readonly #forget = (): void => {
    this.#isFresh = false;
  };

  now(): number {
    if (!this.#isFresh) {
      this.#now = performance.now();
      this.#isFresh = true;
      nextTick(this.#forget);
    }
    return this.#now;
  }
}

const clock = new TurnClock();

/** A call that completes asynchronously. */
class CountedCall implements LaterListener {
  readonly #counts: CallCounts;
  readonly #method: number;
  /** Undefined for streams, whose duration is up to the client. */
  readonly #beganAt: number | undefined;

  constructor(counts: CallCounts, method: number, beganAt: number | undefined) {
    this.#counts = counts;
    this.#method = method;
    this.#beganAt = beganAt;
  }

  onResponse(): void {
    this.#end(0);
  }

  onError(error: unknown): void {
    this.#end(RpcError.is(error) && error.code < CODE_NAMES.length ? error.code : UNKNOWN);
  }

  #end(code: number): void {
    this.#counts.handled(this.#method, code);
    if (this.#beganAt !== undefined) this.#counts.took(this.#method, clock.now() - this.#beganAt);
  }
}

/** Wraps a method so that its calls are counted under this index. */
export function countedMethod(served: ServedMethod, number: number, counts: CallCounts): ServedMethod {
  const { handler, method, kind } = served;
  const isUnary = kind === "unary";
  return {
    ...served,
    method: {
      ...method,
      decodeRequest: (bytes: Uint8Array): unknown => {
        counts.received(bytes.byteLength);
        return method.decodeRequest(bytes);
      },
      encodeResponse: (answer: unknown): Uint8Array => {
        const bytes = method.encodeResponse(answer);
        counts.sent(bytes.byteLength);
        return bytes;
      },
      onEncoded: (bytes) => counts.sent(bytes),
    },
    handler: (first, call) => {
      counts.started(number);
      const counted = new CountedCall(counts, number, isUnary ? clock.now() : undefined);
      let result: unknown;
      try {
        result = handler(first, call);
      } catch (error) {
        counted.onError(error);
        throw error;
      }
      if (result instanceof Later) {
        result.observe(counted);
        return result;
      }
      if (result instanceof Promise) {
        return result.then(
          (answer: unknown) => {
            counted.onResponse();
            return answer;
          },
          (error: unknown) => {
            counted.onError(error);
            throw error;
          },
        );
      }
      if (isUnary) counted.onResponse();
      return result;
    },
  };
}
