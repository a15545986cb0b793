/**
 * Decides what a disk server does next. Requests of the log come first, in their order, and waiting
 * appends are written as one group. Then come the other requests, one at a time. An idle server
 * does small pieces of work for which nobody waits. The order is the same in the disk thread and in
 * the caller's thread.
 *
 * The queue needs no limit of its own. The callers wait for their answers, and appends are gathered
 * before they are sent.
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

/**
 * How often an idle disk calls runIdle(). This also notices files that were deleted while the node
 * runs.
 */
export const LOOK_MS = 1_000;
/** Waiting appends are joined up to this many bytes of records. */
const JOINED_BYTES_MAX = 4 * 1024 * 1024;

export class DiskQueue {
  readonly #server: DiskServer;
  readonly #answer: (reply: DiskReply) => void;
  #log: LogRequest[] = [];
  #others: OtherRequest[] = [];
  #isWaiting = false;
  /**
   * It is true if background work has changed the size of the files, and this was not reported
   * yet.
   */
  #isSizeNews = false;
  readonly #onSettled: () => void;

  /**
   * `onSettled` is called after a request that took longer was answered. Then the queue can go on.
   */
  constructor(server: DiskServer, answer: (reply: DiskReply) => void, onSettled: () => void = () => {}) {
    this.#server = server;
    this.#answer = answer;
    this.#onSettled = onSettled;
  }

  /**
   * Tells whether the server works on a request that it will answer later. Requests of the log go
   * on in the meantime.
   */
  get isWaiting(): boolean {
    return this.#isWaiting;
  }

  push(request: DiskRequest): void {
    if (isLogRequest(request)) this.#log.push(request);
    else this.#others.push(request);
  }

  get isEmpty(): boolean {
    return this.#log.length === 0 && this.#others.length === 0;
  }

  /**
   * Handles the appends that wait, or one other request. After a request of the log it also does a
   * piece of background work, if that is urgent. Returns false if there was nothing to do.
   */
  runOne(): boolean {
    const first = this.#log[0];
    if (first !== undefined) {
      if (first.kind === "append") this.#append();
      else {
        this.#log.shift();
        this.#take(this.#server.handle(first));
      }
      this.#background(true);
      return true;
    }
    const other = this.#isWaiting ? undefined : this.#others.shift();
    if (other === undefined) return false;
    this.#take(this.#server.handle(other));
    return true;
  }

  #take(reply: DiskReply | Promise<DiskReply>): void {
    if (!(reply instanceof Promise)) {
      this.#answer(reply);
      return;
    }
    this.#isWaiting = true;
    void reply.then((settled) => {
      this.#isWaiting = false;
      this.#answer(settled);
      this.#onSettled();
    });
  }

  /** Does a small piece of background work. Returns true if there may be more. */
  runIdle(): boolean {
    const more = this.#background(false);
    this.#isSizeNews ||= more;
    return more;
  }

  /**
   * Reports the new size of the files, if background work has changed it. It is called when that
   * work is done.
   */
  tellSize(): void {
    if (this.#isSizeNews && this.#server.failure === undefined) this.#answer({ id: 0, gauges: this.#server.gauges });
    this.#isSizeNews = false;
  }

  #background(onlyUrgent: boolean): boolean {
    if (this.#server.failure !== undefined) return false;
    const { full } = this.#server;
    const more = this.#server.background(onlyUrgent);
    // The node must know this before its next write.
    if (this.#server.full !== full) this.#answer({ id: 0, gauges: this.#server.gauges });
    if (this.#server.failure !== undefined) this.#answer({ id: 0, error: this.#server.failure, fatal: true });
    return more;
  }

  #append(): void {
    const joined: AppendRequest[] = [];
    let bytes = 0;
    for (const request of this.#log) {
      if (request.kind !== "append") break;
      bytes += request.records.byteLength;
      if (joined.length > 0 && bytes > JOINED_BYTES_MAX) break;
      joined.push(request);
    }
    this.#log.splice(0, joined.length);
    for (const reply of this.#server.handleAppends(joined)) this.#answer(reply);
  }
}
