/**
 * Streams a revision that is too large to buffer to a client that needs it as a single message.
 * Messages are length-prefixed, so this takes two passes: the caller reads the revision once to
 * compute its size, and this class reads it from the node again, part by part, as it is sent.
 *
 * The second pass starts before the first ends, because the node retains a revision only while a
 * watch is reading its parts.
 */
import type { Backend, BackendWatch, WatchSelection, PackedEvents, WatchSink } from "./backend.ts";
import { RpcError, GrpcStatus } from "../../rpc/index.ts";
import { etcdError } from "./etcd-errors.ts";
import { encodedBytes, encodeEvents } from "./watch-responses.ts";
import { assert } from "../../core/assert.ts";

/** Maximum number of large revisions that a server sends concurrently. Each holds one part in memory. */
const LARGE_REVISIONS_IN_FLIGHT_MAX = 8;

/**
 * The second pass over a large revision. Its encoded events can be iterated once, after all have
 * been counted.
 */
export class LargeRevision implements WatchSink, AsyncIterable<Uint8Array> {
  readonly revision: number;
  /** Encoded size of the events counted so far. */
  bytes = 0;
  isBeingSent = false;
  readonly #watch: BackendWatch;
  /** Buffered parts, bounded by the watch's credit. */
  readonly #parts: PackedEvents[] = [];
  #failure: Error | undefined;
  #wake: (() => void) | undefined;

  /** `selection` starts at the large revision. */
  constructor(backend: Backend, selection: WatchSelection & { readonly fromRevision: number }) {
    this.revision = selection.fromRevision;
    this.#watch = backend.watch({ ...selection, progressMs: 0 }, this);
  }

  count(events: PackedEvents): void {
    this.bytes += encodedBytes(events);
  }

  close(): void {
    this.#watch.close();
    this.#fail(etcdError("cancelled"));
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Uint8Array, void> {
    for (;;) {
      const part = this.#parts.shift();
      if (part !== undefined) {
        yield encodeEvents([part]);
        this.#watch.acknowledge();
        if (!part.more) return;
      } else if (this.#failure !== undefined) {
        throw this.#failure;
      } else {
        await new Promise<void>((resolve) => (this.#wake = resolve));
      }
    }
  }

  onEvents(events: PackedEvents): void {
    this.#parts.push(events);
    this.#wake?.();
  }

  /** The client was too slow for the node to retain the revision. It gets an error and starts over. */
  onCompacted(): void {
    this.#fail(new RpcError(GrpcStatus.UNAVAILABLE, "etcdserver: revision was compacted while it was being sent"));
  }

  onEnd(error: unknown): void {
    this.#fail(new RpcError(GrpcStatus.UNAVAILABLE, "etcdserver: failed to reread revision", { cause: error }));
  }

  #fail(error: Error): void {
    this.#failure ??= error;
    this.#wake?.();
  }
}

type Waiter = { wake(): void };

/** Limits the number of large revisions in flight on one server. */
export class LargeRevisionLimiter {
  readonly #waiters = new Set<Waiter>();
  #inFlightCount = 0;

  /** Acquires a slot. If none is free, returns false and wakes the waiter once one is. */
  tryAcquire(waiter: Waiter): boolean {
    if (this.#inFlightCount >= LARGE_REVISIONS_IN_FLIGHT_MAX) {
      this.#waiters.add(waiter);
      return false;
    }
    this.#waiters.delete(waiter);
    this.#inFlightCount++;
    return true;
  }

  /** Releases a slot. Must be called after every successful tryAcquire(). */
  release(): void {
    assert(this.#inFlightCount > 0, "only an acquired slot is released");
    this.#inFlightCount--;
    // A waiter whose client has stalled does not take the slot, which then goes to the next one.
    for (const waiter of this.#waiters) {
      if (this.#inFlightCount >= LARGE_REVISIONS_IN_FLIGHT_MAX) return;
      this.#waiters.delete(waiter);
      waiter.wake();
    }
  }

  removeWaiter(waiter: Waiter): void {
    this.#waiters.delete(waiter);
  }
}
