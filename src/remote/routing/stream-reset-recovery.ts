/**
 * Recovers from a proxy that resets the stream of calls. A proxy treats the stream as one request,
 * so a limit on the request body (nginx's client_max_body_size) applies to the sum of all calls.
 *
 * Resending everything at once would exceed the limit again before any response arrives, so the
 * calls that were in flight at the reset are resent a few at a time. If a large one causes
 * another reset at the start of a new stream, it can never succeed, and only that call fails.
 */
import { EngineError } from "../../errors.ts";
import { GrpcStatus, RpcError } from "../../rpc/grpc/status.ts";
import type { RoutedCall } from "./routed-call.ts";

/** Maximum bytes of resent calls in flight. A larger request is sent alone. */
const STREAM_RESET_WINDOW_BYTES = 64 << 10;
/** A request is blamed only if it is this many times larger than everything before it on the stream. */
const STREAM_RESET_DOMINANCE_FACTOR = 16;

export class StreamResetRecovery {
  /** The calls that a reset has interrupted, each with its offset in the current stream, or undefined until it is resent. */
  readonly #interrupted = new Map<RoutedCall, number | undefined>();
  #streamBytes = 0;
  #inFlightBytes = 0;

  /** Returns whether the call may be sent now. Small reads and lease renewals never wait. */
  admits(routed: RoutedCall): boolean {
    if (this.#interrupted.size === 0) return true;
    const bytes = requestBytesOf(routed);
    if (this.#interrupted.has(routed))
      return this.#inFlightBytes === 0 || this.#inFlightBytes + bytes <= STREAM_RESET_WINDOW_BYTES;
    return this.#inFlightBytes === 0 || (!routed.isChange && bytes <= STREAM_RESET_WINDOW_BYTES);
  }

  onSent(routed: RoutedCall): void {
    const bytes = requestBytesOf(routed);
    if (this.#interrupted.has(routed)) {
      if (this.#interrupted.get(routed) === undefined) this.#inFlightBytes += bytes;
      this.#interrupted.set(routed, this.#streamBytes);
    }
    this.#streamBytes += bytes;
  }

  /** Must be called when a call has completed, has failed, or must be resent for another reason. */
  forget(routed: RoutedCall): void {
    if (this.#interrupted.size === 0) return;
    if (this.#interrupted.get(routed) !== undefined) this.#inFlightBytes -= requestBytesOf(routed);
    this.#interrupted.delete(routed);
  }

  /** Returns the calls in flight that must not be resent, each with its error. */
  onConnectionLost({ cause }: EngineError, inFlight: Iterable<RoutedCall>): ReadonlyMap<RoutedCall, EngineError> {
    // A lost connection or a server shutdown is reported as UNAVAILABLE instead.
    const isReset = RpcError.is(cause) && cause.code === GrpcStatus.INTERNAL;
    const rejected = new Map<RoutedCall, EngineError>();
    for (const routed of inFlight) {
      const offset = this.#interrupted.get(routed);
      const bytes = requestBytesOf(routed);
      if (isReset && offset !== undefined && bytes > STREAM_RESET_WINDOW_BYTES && offset * STREAM_RESET_DOMINANCE_FACTOR <= bytes)
        rejected.set(routed, createTooLargeError(bytes));
      if (isReset || offset !== undefined) this.#interrupted.set(routed, undefined);
    }
    this.#streamBytes = 0;
    this.#inFlightBytes = 0;
    return rejected;
  }
}

function requestBytesOf({ call }: RoutedCall): number {
  if (call.kind === "write") return call.record.length;
  if (call.kind === "read") return call.reads.length;
  return call.kind === "readTxn" ? call.txn.length : 0;
}

function createTooLargeError(bytes: number): EngineError {
  const reason =
    `a request of ${bytes} bytes caused a stream reset twice; ` +
    "if a proxy limits request bodies, remove the limit (nginx: client_max_body_size 0)";
  return new EngineError("REJECTED", reason, { reason });
}
