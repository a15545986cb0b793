/**
 * The disk server's scheduler. Log requests come first, in order, with queued appends written as
 * one group. Other requests follow one at a time, and an idle server performs slices of background
 * work. The order is the same in the disk thread and in the caller's thread.
 *
 * A log write that a full disk has no space for blocks the log requests behind it, like a stalled
 * sync. It is repeated whenever the node probes for space.
 *
 * The queue needs no limit of its own, because callers wait for their responses and appends are
 * batched before they are sent.
 */
import {
  isLogRequest,
  type AppendRequest,
  type DiskReply,
  type DiskRequest,
  type LogRequest,
  type LogWrites,
  type OtherRequest,
} from "./disk-protocol.ts";
import type { Eventually } from "../eventually.ts";
import type { DiskServer } from "./disk-server.ts";

/**
 * Queued appends are merged into one group up to this many bytes of records. It stays below
 * GROUP_BUFFER_RETAINED_BYTES_MAX, so that the buffer is reused.
 */
const GROUP_COMMIT_BYTES_MAX = 4 * 1024 * 1024;

export class DiskQueue {
  /** Whether an asynchronous request of each kind is in flight. Those of the other kind continue in the meantime. */
  readonly #inFlight = { log: false, other: false };
  readonly #server: DiskServer;
  readonly #respond: (reply: DiskReply) => void;
  #logRequests: LogRequest[] = [];
  #otherRequests: OtherRequest[] = [];
  /** The log write that waits for space. */
  #blocked: LogWrites | undefined;
  /** Whether background work has changed the file sizes since they were last reported. */
  #hasSizeChanged = false;
  readonly #onSettled: () => void;

  /** `onSettled` is called when an asynchronous request completes and the queue can continue. */
  constructor(server: DiskServer, respond: (reply: DiskReply) => void, onSettled: () => void = () => {}) {
    this.#server = server;
    this.#respond = respond;
    this.#onSettled = onSettled;
  }

  push(request: DiskRequest): void {
    if (isLogRequest(request)) this.#logRequests.push(request);
    else this.#otherRequests.push(request);
  }

  /** Whether a backend needs the event loop to finish a request. */
  get isWaiting(): boolean {
    return this.#inFlight.log || this.#inFlight.other;
  }

  /** Whether there is nothing to run. Requests that wait for space do not count. */
  get isEmpty(): boolean {
    return (this.#logRequests.length === 0 || this.#blocked !== undefined) && this.#otherRequests.length === 0;
  }

  /**
   * Handles the queued appends or one other request. After a log request, also performs a slice of
   * urgent background work. Returns false if there was nothing to do.
   */
  runOne(): boolean {
    if (this.runLogRequest()) {
      this.#runBackgroundSlice(true);
      return true;
    }
    const other = this.#otherRequests[0];
    // Closing must follow every append, and a write that waits for space is repeated only once the last attempt has ended.
    const needsIdleLog = other?.kind === "close" || (other?.kind === "restoreReserve" && this.#blocked !== undefined);
    if (other === undefined || this.#inFlight.other || (needsIdleLog && this.#inFlight.log)) return false;
    this.#otherRequests.shift();
    if (other.kind === "restoreReserve" && this.#blocked !== undefined) this.#write(this.#blocked);
    this.#whenDone("other", this.#server.handle(other), this.#respond);
    return true;
  }

  /** Handles the queued appends or one other log request. Returns false if there was none. */
  runLogRequest(): boolean {
    const first = this.#logRequests[0];
    if (first === undefined || this.#blocked !== undefined || this.#inFlight.log) return false;
    if (first.kind === "append") {
      this.#write(this.#takeAppends());
      return true;
    }
    this.#logRequests.shift();
    if (first.kind === "activateStore") this.#write([first]);
    else this.#whenDone("log", this.#server.handle(first), this.#respond);
    return true;
  }

  #write(requests: LogWrites): void {
    this.#whenDone("log", this.#server.handleLogWrites(requests), (replies) => {
      this.#blocked = replies === undefined ? requests : undefined;
      for (const reply of replies ?? [{ id: 0, gauges: this.#server.gauges }]) this.#respond(reply);
    });
  }

  #whenDone<T>(kind: "log" | "other", result: Eventually<T>, respond: (result: T) => void): void {
    if (!(result instanceof Promise)) return respond(result);
    this.#inFlight[kind] = true;
    void result.then((settled) => {
      this.#inFlight[kind] = false;
      respond(settled);
      this.#onSettled();
    });
  }

  /** Performs one slice of background work and returns whether more may remain. */
  runIdle(): boolean {
    const hasMore = this.#runBackgroundSlice(false);
    this.#hasSizeChanged ||= hasMore;
    return hasMore;
  }

  /** Reports the new file sizes if background work has changed them. Called when that work is done. */
  reportSize(): void {
    if (this.#hasSizeChanged && this.#server.failure === undefined) this.#respond({ id: 0, gauges: this.#server.gauges });
    this.#hasSizeChanged = false;
  }

  #runBackgroundSlice(onlyUrgent: boolean): boolean {
    if (this.#server.failure !== undefined) return false;
    const { full } = this.#server;
    const hasMore = this.#server.runBackgroundSlice(onlyUrgent);
    // The node must learn that the disk is full before its next write.
    if (this.#server.full !== full) this.#respond({ id: 0, gauges: this.#server.gauges });
    if (this.#server.failure !== undefined) this.#respond({ id: 0, error: this.#server.failure, fatal: true });
    return hasMore;
  }

  #takeAppends(): AppendRequest[] {
    const merged: AppendRequest[] = [];
    let bytes = 0;
    for (const request of this.#logRequests) {
      if (request.kind !== "append") break;
      bytes += request.records.byteLength;
      if (merged.length > 0 && bytes > GROUP_COMMIT_BYTES_MAX) break;
      merged.push(request);
    }
    this.#logRequests.splice(0, merged.length);
    return merged;
  }
}
