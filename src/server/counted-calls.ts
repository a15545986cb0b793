/**
 * Methods whose calls are counted. A server may answer a hundred thousand calls a second. So each
 * count is a plain addition, and the clock is read only once for all calls that begin or end in the
 * same turn of the event loop.
 */
import { nextTick } from "node:process";
import type { ServedMethod } from "../api/index.ts";
import { Later, RpcError, type LaterListener } from "../rpc/index.ts";
import type { CallCounts } from "./call-counts.ts";

/** The names of gRPC's codes, as its Go implementation writes them in metrics. */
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

/** A clock that is read once in each turn of the event loop. Returns milliseconds. */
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

/** One call that is answered later. */
class CountedCall implements LaterListener {
  readonly #counts: CallCounts;
  readonly #method: number;
  /** It is undefined for streams, because their clients decide how long they take. */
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

/** Returns the same method, whose calls are counted under this number. */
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
