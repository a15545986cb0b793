/**
 * Backpressure for pipelined HTTP/1.1 requests. node:http would start them all immediately, however
 * slowly the client reads. Here only a few run concurrently, and the connection is paused while the
 * others are queued.
 */
import type { ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { assert } from "../../core/assert.ts";
import type { BodyBudget } from "./body-budget.ts";
import { withFaultBarrier } from "./fault-barrier.ts";

/** Maximum number of concurrent requests per connection. */
const HTTP_PIPELINE_RUNNING_MAX = 64;
/** Estimated memory cost of a queued pipelined request. */
const HTTP_PIPELINE_QUEUED_REQUEST_BYTES = 4_096;
/**
 * A disconnect goes unnoticed while pipelined requests are queued, so the connection is closed if
 * no response completes within this time.
 */
const HTTP_PIPELINE_STALL_MS_MAX = 60_000;

export class Pipeline {
  readonly #socket: Socket;
  readonly #bodyBudget: BodyBudget;
  readonly #onResponseEnd: () => void;
  /** Responses that have not been fully sent. */
  readonly #running = new Set<ServerResponse>();
  #queued: { readonly response: ServerResponse; readonly run: () => void }[] = [];
  #timer: NodeJS.Timeout | undefined;

  /** Queued requests are charged to `bodies`. */
  constructor(socket: Socket, bodies: BodyBudget, onFault: (error: unknown, path: string) => void) {
    this.#socket = socket;
    this.#bodyBudget = bodies;
    this.#onResponseEnd = withFaultBarrier(socket, onFault, () => this.#runNext());
    // Each running call may listen for the connection to close.
    socket.setMaxListeners(socket.getMaxListeners() + HTTP_PIPELINE_RUNNING_MAX);
    // Reading a running request's body makes node:http resume the connection.
    socket.on("resume", () => {
      if (this.#queued.length > 0) socket.pause();
    });
    const onClose = (): void => {
      clearTimeout(this.#timer);
      setImmediate(() => this.#closePending());
      for (const _ of this.#queued.splice(0)) bodies.release(HTTP_PIPELINE_QUEUED_REQUEST_BYTES);
    };
    socket.once("close", withFaultBarrier(socket, onFault, onClose));
  }

  /**
   * Runs a request now, or once enough others have completed. Closes the connection if there is no
   * budget to queue it.
   */
  add(response: ServerResponse, run: () => void): void {
    if (this.#socket.destroyed) return;
    if (this.#running.size < HTTP_PIPELINE_RUNNING_MAX) {
      this.#run(response, run);
    } else if (this.#bodyBudget.grow(0, HTTP_PIPELINE_QUEUED_REQUEST_BYTES)) {
      this.#queued.push({ response, run });
      if (this.#queued.length > 1) return;
      this.#socket.pause();
      this.#timer = setTimeout(() => this.#socket.destroy(), HTTP_PIPELINE_STALL_MS_MAX).unref();
    } else {
      this.#socket.destroy();
    }
  }

  #run(response: ServerResponse, run: () => void): void {
    assert(this.#running.size < HTTP_PIPELINE_RUNNING_MAX, "a connection runs a bounded number of requests");
    this.#running.add(response);
    response.once("close", () => {
      this.#running.delete(response);
      this.#onResponseEnd();
    });
    run();
  }

  #runNext(): void {
    if (this.#queued.length === 0 || this.#socket.destroyed) return;
    this.#timer?.refresh();
    const { response, run } = this.#queued.shift()!;
    this.#bodyBudget.release(HTTP_PIPELINE_QUEUED_REQUEST_BYTES);
    this.#run(response, run);
    if (this.#queued.length > 0) return;
    clearTimeout(this.#timer);
    this.#socket.resume();
  }

  /**
   * When a connection closes, node:http notifies only the first pending response. Notify the others
   * here, or their memory would leak.
   */
  #closePending(): void {
    for (const response of this.#running) response.destroy().emit("close");
  }
}
