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
import type { DiskServer } from "./disk-server.ts";

/**
 * Queued appends are merged into one group up to this many bytes of records. It stays below
 * GROUP_BUFFER_RETAINED_BYTES_MAX, so that the buffer is reused.
 */
const GROUP_COMMIT_BYTES_MAX = 4 * 1024 * 1024;

export class DiskQueue {
  /** Whether an asynchronous request is in flight. Log requests continue in the meantime. */
  isWaiting = false;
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
    const other = this.isWaiting ? undefined : this.#otherRequests.shift();
    if (other === undefined) return false;
    if (other.kind === "restoreReserve" && this.#blocked !== undefined) this.#write(this.#blocked);
    this.#deliver(this.#server.handle(other));
    return true;
  }

  /** Handles the queued appends or one other log request. Returns false if there was none. */
  runLogRequest(): boolean {
    const first = this.#logRequests[0];
    if (first === undefined || this.#blocked !== undefined) return false;
    if (first.kind === "append") {
      this.#write(this.#takeAppends());
      return true;
    }
    this.#logRequests.shift();
    if (first.kind === "activateStore") this.#write([first]);
    else this.#deliver(this.#server.handle(first));
    return true;
  }

  #write(requests: LogWrites): void {
    const replies = this.#server.handleLogWrites(requests);
    this.#blocked = replies === undefined ? requests : undefined;
    for (const reply of replies ?? [{ id: 0, gauges: this.#server.gauges }]) this.#respond(reply);
  }

  #deliver(reply: DiskReply | Promise<DiskReply>): void {
    if (!(reply instanceof Promise)) return this.#respond(reply);
    this.isWaiting = true;
    void reply.then((settled) => {
      this.isWaiting = false;
      this.#respond(settled);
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
