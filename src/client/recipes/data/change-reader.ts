/** Buffers a view's changes for one consumer of changes(), so that a slow consumer never blocks the view. */
import { invalidArgument } from "../../../errors.ts";
import type { ViewChange } from "../../view.ts";
import { Ending } from "../ending.ts";
import { closingIterator } from "./closing-iterator.ts";
import { closedError } from "../failures.ts";

/** Maximum buffered events. Beyond this they are dropped and the consumer gets a reset. */
const EVENTS_MAX = 10_000;

export class ChangeReader implements AsyncIterable<ViewChange> {
  /** Ends the iteration, which throws the reason unless it is CLOSED or ABORTED. */
  readonly ending: Ending = new Ending();
  readonly #present: () => ViewChange;
  #waiting: ViewChange[] = [];
  #events = 0;
  #isBehind = false;
  #isIterated = false;
  #wake: (() => void) | undefined;

  /** `present` returns a reset with the view's current contents. */
  constructor(present: () => ViewChange) {
    this.#present = present;
    this.ending.onEnd(() => this.#wake?.());
  }

  add(change: ViewChange): void {
    if (this.#isBehind) return;
    this.#events += weightOf(change);
    this.#waiting.push(change);
    if (this.#events > EVENTS_MAX && this.#waiting.length > 1) {
      this.#isBehind = true;
      this.#waiting = [];
      this.#events = 0;
    }
    this.#wake?.();
  }

  [Symbol.asyncIterator](): AsyncIterator<ViewChange> {
    if (this.#isIterated) throw invalidArgument("changes", "can be iterated only once");
    this.#isIterated = true;
    return closingIterator(this.#changes(), () => this.close());
  }

  close(): void {
    this.ending.end(() => closedError("iterator"));
  }

  async *#changes(): AsyncGenerator<ViewChange, void> {
    while (!this.ending.isOver()) {
      const change = this.#waiting.shift();
      if (change !== undefined) {
        this.#events -= weightOf(change);
        yield change;
      } else if (this.#isBehind) {
        this.#isBehind = false;
        yield this.#present();
      } else await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    const code = this.ending.reason?.code;
    if (code !== "CLOSED" && code !== "ABORTED") this.ending.throwIfOver();
  }
}

function weightOf(change: ViewChange): number {
  return change.kind === "events" ? change.events.length : change.kvs.length + 1;
}
