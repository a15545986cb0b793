/** The views returned to callers: read-only facades over a followed range. */
import { toInterval } from "../../calls/arguments.ts";
import type { CallOptions, Key, KeyRange, KeyValue, Revision } from "../../kv.ts";
import type { View, ViewChange } from "../../view.ts";
import type { FollowedRange } from "./followed-range.ts";

/** Methods shared by key and document views. See the LiveCopy interface for documentation. */
export abstract class RangeView {
  readonly #followed: FollowedRange;

  constructor(followed: FollowedRange) {
    this.#followed = followed;
  }

  get revision(): Revision {
    return this.#followed.revision;
  }

  stalenessMs(): number {
    return this.#followed.stalenessMs();
  }

  at(revision: Revision, options?: CallOptions): Promise<void> {
    return this.#followed.at(revision, options);
  }

  close(): Promise<void> {
    return this.#followed.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

export class KeyView extends RangeView implements View {
  readonly #followed: FollowedRange;

  constructor(followed: FollowedRange) {
    super(followed);
    this.#followed = followed;
  }

  get size(): number {
    return this.#followed.copy.size;
  }

  get(key: Key): KeyValue | undefined {
    return this.#followed.copy.get(key);
  }

  has(key: Key): boolean {
    return this.get(key) !== undefined;
  }

  range(range: KeyRange): IterableIterator<KeyValue> {
    return this.#followed.copy.list(toInterval(range)).values();
  }

  [Symbol.iterator](): Iterator<KeyValue> {
    return this.#followed.copy.list().values();
  }

  changes(options?: Pick<CallOptions, "signal">): AsyncIterable<ViewChange> {
    return this.#followed.changes(options);
  }
}
