/**
 * Counts the bytes of answers that clients of HTTP/1.1 and WebSockets have not read. node:http and
 * ws keep everything that they are given in memory. When all clients together leave too much, the
 * connection that leaves the most is ended.
 */

/** The share of one connection or one answer. */
export class UnsentAnswer {
  bytes = 0;
  readonly #all: UnsentAnswers;
  /** Ends the connection. */
  readonly cut: () => void;

  constructor(all: UnsentAnswers, cut: () => void) {
    this.#all = all;
    this.cut = cut;
  }

  /** Must be called before bytes are written. */
  add(bytes: number): void {
    this.#all.change(this, bytes);
  }

  /** Must be called when bytes were sent, or will never be sent. */
  taken(bytes: number = this.bytes): void {
    this.#all.change(this, -Math.min(bytes, this.bytes));
  }
}

/** The unread answers of one front end. */
export class UnsentAnswers {
  readonly bytesMax: number;
  bytes = 0;
  readonly #holders = new Set<UnsentAnswer>();
  readonly #onAdded: (() => void) | undefined;

  /** `onAdded` is called before each write to a client. */
  constructor(bytesMax: number, onAdded?: () => void) {
    this.bytesMax = bytesMax;
    this.#onAdded = onAdded;
  }

  change(answer: UnsentAnswer, bytes: number): void {
    if (bytes > 0) this.#onAdded?.();
    answer.bytes += bytes;
    this.bytes += bytes;
    if (answer.bytes === 0) this.#holders.delete(answer);
    else this.#holders.add(answer);
    while (this.bytes > this.bytesMax && this.#holders.size > 0) this.#cutLargest();
  }

  #cutLargest(): void {
    let largest: UnsentAnswer | undefined;
    for (const answer of this.#holders) if (largest === undefined || answer.bytes > largest.bytes) largest = answer;
    largest!.taken();
    largest!.cut();
  }
}
