/**
 * The disk server's scheduler. Log requests come first, in order, with queued appends written as
 * one group. Other requests follow one at a time, and an idle server performs slices of background
 * work. The order is the same in the disk thread and in the caller's thread.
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
  type OtherRequest,
} from "./disk-protocol.ts";
import type { DiskServer } from "./disk-server.ts";
import { GROUP_COMMIT_BYTES_MAX } from "../limits.ts";

export class DiskQueue {
  readonly #server: DiskServer;
  readonly #respond: (reply: DiskReply) => void;
  #logRequests: LogRequest[] = [];
  #otherRequests: OtherRequest[] = [];
  #isWaiting = false;
  /** Whether background work has changed the file sizes since they were last reported. */
  #hasSizeChanged = false;
  readonly #onSettled: () => void;

  /** `onSettled` is called when an asynchronous request completes and the queue can continue. */
  constructor(server: DiskServer, respond: (reply: DiskReply) => void, onSettled: () => void = () => {}) {
    this.#server = server;
    this.#respond = respond;
    this.#onSettled = onSettled;
  }

  /** Whether an asynchronous request is in flight. Log requests continue in the meantime. */
  get isWaiting(): boolean {
    return this.#isWaiting;
  }

  push(request: DiskRequest): void {
    if (isLogRequest(request)) this.#logRequests.push(request);
    else this.#otherRequests.push(request);
  }

  get isEmpty(): boolean {
    return this.#logRequests.length === 0 && this.#otherRequests.length === 0;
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
    const other = this.#isWaiting ? undefined : this.#otherRequests.shift();
    if (other === undefined) return false;
    this.#deliver(this.#server.handle(other));
    return true;
  }

  /** Handles the queued appends or one other log request. Returns false if there was none. */
  runLogRequest(): boolean {
    const first = this.#logRequests[0];
    if (first === undefined) return false;
    if (first.kind === "append") this.#append();
    else this.#deliver(this.#server.handle(this.#logRequests.shift()!));
    return true;
  }

  #deliver(reply: DiskReply | Promise<DiskReply>): void {
    if (!(reply instanceof Promise)) {
      this.#respond(reply);
      return;
    }
    this.#isWaiting = true;
    void reply.then((settled) => {
      this.#isWaiting = false;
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

  #append(): void {
    const merged: AppendRequest[] = [];
    let bytes = 0;
    for (const request of this.#logRequests) {
      if (request.kind !== "append") break;
      bytes += request.records.byteLength;
      if (merged.length > 0 && bytes > GROUP_COMMIT_BYTES_MAX) break;
      merged.push(request);
    }
    this.#logRequests.splice(0, merged.length);
    for (const reply of this.#server.handleAppends(merged)) this.#respond(reply);
  }
}
