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
const RUNNING_MAX = 64;
/** Estimated memory cost of a queued request. */
const WAITING_BYTES = 4_096;
/**
 * A disconnect goes unnoticed while requests are queued, so the connection is closed if no response
 * completes within this time.
 */
const WAITING_MS_MAX = 60_000;

/** The request pipeline of one connection. */
export class Pipeline {
  readonly #socket: Socket;
  readonly #bodies: BodyBudget;
  readonly #onResponseEnd: () => void;
  /** Responses that have not been fully sent. */
  readonly #running = new Set<ServerResponse>();
  #waiting: { readonly response: ServerResponse; readonly run: () => void }[] = [];
  #timer: NodeJS.Timeout | undefined;

  /** Queued requests are charged to `bodies`. */
  constructor(socket: Socket, bodies: BodyBudget, onFault: (error: unknown, path: string) => void) {
    this.#socket = socket;
    this.#bodies = bodies;
    this.#onResponseEnd = withFaultBarrier(socket, onFault, () => this.#continue());
    // Each running call may listen for the connection to close.
    socket.setMaxListeners(socket.getMaxListeners() + RUNNING_MAX);
    // Reading a running request's body makes node:http resume the connection.
    socket.on("resume", () => {
      if (this.#waiting.length > 0) socket.pause();
    });
    const onClose = (): void => {
      clearTimeout(this.#timer);
      setImmediate(() => this.#tellOthers());
      for (const _ of this.#waiting.splice(0)) bodies.giveBack(WAITING_BYTES);
    };
    socket.once("close", withFaultBarrier(socket, onFault, onClose));
  }

  /**
   * Runs a request now, or once enough others have completed. Closes the connection if there is no
   * budget to queue it.
   */
  add(response: ServerResponse, run: () => void): void {
    if (this.#socket.destroyed) return;
    if (this.#running.size < RUNNING_MAX) {
      this.#run(response, run);
    } else if (this.#bodies.grow(0, WAITING_BYTES)) {
      this.#waiting.push({ response, run });
      if (this.#waiting.length > 1) return;
      this.#socket.pause();
      this.#timer = setTimeout(() => this.#socket.destroy(), WAITING_MS_MAX).unref();
    } else {
      this.#socket.destroy();
    }
  }

  #run(response: ServerResponse, run: () => void): void {
    assert(this.#running.size < RUNNING_MAX, "a connection runs a bounded number of requests");
    this.#running.add(response);
    response.once("close", () => {
      this.#running.delete(response);
      this.#onResponseEnd();
    });
    run();
  }

  #continue(): void {
    if (this.#waiting.length === 0 || this.#socket.destroyed) return;
    this.#timer?.refresh();
    const { response, run } = this.#waiting.shift()!;
    this.#bodies.giveBack(WAITING_BYTES);
    this.#run(response, run);
    if (this.#waiting.length > 0) return;
    clearTimeout(this.#timer);
    this.#socket.resume();
  }

  /**
   * When a connection closes, node:http notifies only the first pending response. Notify the others
   * here, or their memory would leak.
   */
  #tellOthers(): void {
    for (const response of this.#running) response.destroy().emit("close");
  }
}
