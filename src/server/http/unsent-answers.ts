/**
 * Accounts for response bytes that HTTP/1.1 and WebSocket clients have not read, which node:http
 * and ws buffer without limit. When the total exceeds the budget, the connection with the largest
 * backlog is closed.
 */
import { ByteBudget } from "../../host/byte-budget.ts";

/** The backlog of one connection or response. */
export class UnsentAnswer {
  bytes = 0;
  readonly #all: UnsentAnswers;
  /** Closes the connection. */
  readonly cut: () => void;

  constructor(all: UnsentAnswers, cut: () => void) {
    this.#all = all;
    this.cut = cut;
  }

  /** Must be called before bytes are written. */
  add(bytes: number): void {
    this.#all.change(this, bytes);
  }

  /** Must be called when bytes have been sent or discarded. */
  taken(bytes: number = this.bytes): void {
    try {
      this.#all.change(this, -Math.min(bytes, this.bytes));
    } catch {
      // The callers are socket callbacks, in which a failed assertion would crash the process.
      this.cut();
    }
  }
}

/** The unread responses of one server thread. */
export class UnsentAnswers {
  readonly budget: ByteBudget;
  readonly #holders = new Set<UnsentAnswer>();
  readonly #onAdded: (() => void) | undefined;

  /** `onAdded` is called before each write to a client. */
  constructor(bytesMax: number, onAdded?: () => void) {
    this.budget = new ByteBudget(bytesMax);
    this.#onAdded = onAdded;
  }

  change(answer: UnsentAnswer, bytes: number): void {
    if (bytes > 0) this.#onAdded?.();
    answer.bytes += bytes;
    if (bytes > 0) this.budget.forceReserve(bytes);
    else this.budget.release(-bytes);
    if (answer.bytes === 0) this.#holders.delete(answer);
    else this.#holders.add(answer);
    while (this.budget.freeBytes < 0 && this.#holders.size > 0) this.#cutLargest();
  }

  #cutLargest(): void {
    let largest: UnsentAnswer | undefined;
    for (const answer of this.#holders) if (largest === undefined || answer.bytes > largest.bytes) largest = answer;
    largest!.taken();
    largest!.cut();
  }
}
