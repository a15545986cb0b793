/**
 * Accounts for response bytes that HTTP/1.1 and WebSocket clients have not read, which node:http
 * and ws buffer without limit. When the total exceeds the budget, the connection with the largest
 * backlog is closed.
 */
import { ByteBudget } from "../../host/memory/byte-budget.ts";

/** The backlog of one connection or response. */
export class ResponseBacklog {
  bytes = 0;
  readonly #budget: ResponseBacklogBudget;
  readonly close: () => void;

  constructor(budget: ResponseBacklogBudget, close: () => void) {
    this.#budget = budget;
    this.close = close;
  }

  /** Must be called before bytes are written. */
  add(bytes: number): void {
    this.#budget.adjust(this, bytes);
  }

  /** Must be called when bytes have been sent or discarded. */
  release(bytes: number = this.bytes): void {
    try {
      this.#budget.adjust(this, -Math.min(bytes, this.bytes));
    } catch {
      // The callers are socket callbacks, in which a failed assertion would crash the process.
      this.close();
    }
  }
}

/** The unread responses of one server thread. */
export class ResponseBacklogBudget {
  readonly budget: ByteBudget;
  readonly #backlogs = new Set<ResponseBacklog>();
  readonly #onAdded: (() => void) | undefined;

  /** `onAdded` is called before each write to a client. */
  constructor(maxBytes: number, onAdded?: () => void) {
    this.budget = new ByteBudget(maxBytes);
    this.#onAdded = onAdded;
  }

  adjust(backlog: ResponseBacklog, bytes: number): void {
    if (bytes > 0) this.#onAdded?.();
    backlog.bytes += bytes;
    if (bytes > 0) this.budget.forceReserve(bytes);
    else this.budget.release(-bytes);
    if (backlog.bytes === 0) this.#backlogs.delete(backlog);
    else this.#backlogs.add(backlog);
    while (this.budget.freeBytes < 0 && this.#backlogs.size > 0) this.#closeLargest();
  }

  #closeLargest(): void {
    let largest: ResponseBacklog | undefined;
    for (const backlog of this.#backlogs) if (largest === undefined || backlog.bytes > largest.bytes) largest = backlog;
    largest!.release();
    largest!.close();
  }
}
