/** Buffers a view's changes for one consumer of watchChanges(), so that a slow consumer never blocks the view. */
import { invalidArgument } from "../../errors.ts";
import type { ViewChange } from "../view.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { closingIterator } from "./closing-iterator.ts";
import { closedError } from "../scope/recipe-errors.ts";

/**
 * Maximum number of events buffered for one consumer of watchChanges(). Beyond it they are dropped and
 * the consumer gets a reset, so a slow consumer never blocks the view.
 */
const VIEW_BUFFERED_EVENTS_MAX = 10_000;

export class ChangeReader implements AsyncIterable<ViewChange> {
  /** Ends the iteration, which throws the reason unless it is CLOSED. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #createReset: () => ViewChange;
  #buffer: ViewChange[] = [];
  #bufferedEvents = 0;
  #hasOverflowed = false;
  #isIterated = false;
  #wake: (() => void) | undefined;

  /** `createReset` returns a reset with the view's current contents. */
  constructor(createReset: () => ViewChange) {
    this.#createReset = createReset;
    this.cancellation.onCancel(() => this.#wake?.());
  }

  add(change: ViewChange): void {
    if (this.#hasOverflowed) return;
    this.#bufferedEvents += countEvents(change);
    this.#buffer.push(change);
    if (this.#bufferedEvents > VIEW_BUFFERED_EVENTS_MAX && this.#buffer.length > 1) {
      this.#hasOverflowed = true;
      this.#buffer = [];
      this.#bufferedEvents = 0;
    }
    this.#wake?.();
  }

  [Symbol.asyncIterator](): AsyncIterator<ViewChange> {
    if (this.#isIterated) throw invalidArgument("watchChanges", "can be iterated only once");
    this.#isIterated = true;
    return closingIterator(this.#changes(), () => this.close());
  }

  close(): void {
    this.cancellation.cancel(() => closedError("iterator"));
  }

  async *#changes(): AsyncGenerator<ViewChange, void> {
    while (!this.cancellation.isCancelled()) {
      const change = this.#buffer.shift();
      if (change !== undefined) {
        this.#bufferedEvents -= countEvents(change);
        yield change;
      } else if (this.#hasOverflowed) {
        this.#hasOverflowed = false;
        yield this.#createReset();
      } else await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    if (this.cancellation.reason?.code !== "CLOSED") this.cancellation.throwIfCancelled();
  }
}

function countEvents(change: ViewChange): number {
  return change.kind === "events" ? change.events.length : change.kvs.length + 1;
}
