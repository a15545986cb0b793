/** Applies the commands' changes to a tracked state, and keeps those since the stored snapshot, from which a delta is encoded. */
import { GraphEncoder } from "./graph-encoder.ts";
import { parseValue, stringifyValue } from "./machine-values.ts";
import { Change } from "./state-changes.ts";
import { Tracked } from "./tracked-objects.ts";

const CHANGE_BYTES = 32;

/** A position from which a delta can start. */
export interface ChangeMark {
  readonly index: number;
  readonly bytes: number;
  /** Objects from this ID on were created later. */
  readonly nextId: number;
}

export class ChangeLog {
  nextId: number;
  /** Beyond this, the changes are dropped, because a base is about as cheap as their delta, and they keep garbage alive. */
  maxBytes = 0;
  /** The snapshot that is being written. */
  #encoder: GraphEncoder | undefined;
  /** Four items for each change: its kind, the target's ID, the key and the value. */
  #changes: unknown[] = [];
  /** The position of the first of them, and the bytes of all changes so far. */
  #start = { index: 0, bytes: 0 };
  #bytes = 0;
  /** A delta has the whole of any object that was created after the last mark. 0 while there is no valid mark. */
  #firstUnloggedId = 0;

  constructor(nextId: number) {
    this.nextId = nextId;
  }

  apply(target: object, change: Change, key: unknown, value: unknown): void {
    this.#encoder?.preserve(target, key);
    Tracked.change(target, change, key, value);
    this.#record(target, change, key, value);
  }

  /** Reports that a date or bytes have changed in place. `before` is a copy from before that. */
  onFilled(target: object, before: object): void {
    this.#encoder?.preserveLeaf(target, before);
    this.#record(target, Change.FILL, 0, target);
  }

  /** Call it before a command gets an object whose changes no journal sees. */
  onExposed(target: object): void {
    this.#encoder?.preserveLeaf(target, parseValue(stringifyValue(target)) as object);
  }

  /** `addedBytes` estimates the values that the command has stored. */
  onCommit(nextId: number, addedBytes: number): void {
    this.nextId = nextId;
    this.#bytes += addedBytes;
    if (this.#changes.length > 0 && this.#bytes - this.#start.bytes > this.maxBytes) this.forget();
  }

  #record(target: object, change: Change, key: unknown, value: unknown): void {
    const id = Tracked.idOf(target);
    // Only a query that has escaped its check can have put an untracked object into the state.
    if (id === 0) return this.forget();
    if (id >= this.#firstUnloggedId) return;
    this.#changes.push(change, id, key, value);
    this.#bytes += CHANGE_BYTES;
  }

  mark(): ChangeMark {
    if (this.#firstUnloggedId === 0) this.#start.bytes = this.#bytes;
    this.#firstUnloggedId = this.nextId;
    return { index: this.#start.index + this.#changes.length, bytes: this.#bytes, nextId: this.nextId };
  }

  hasChangesSince(mark: ChangeMark): boolean {
    return mark.index >= this.#start.index;
  }

  /** Drops the changes before `mark`. */
  trim(mark: ChangeMark): void {
    if (!this.hasChangesSince(mark)) return;
    this.#changes = this.#changes.slice(mark.index - this.#start.index);
    this.#start = { index: mark.index, bytes: mark.bytes };
  }

  /** Invalidates all marks, so that the next snapshot is a base. */
  forget(): void {
    this.#start = { index: this.#start.index + this.#changes.length + 1, bytes: this.#bytes };
    this.#changes = [];
    this.#firstUnloggedId = 0;
  }

  /** Returns the lines of a base of `state` as it is now, or of a delta. Commands may go on until release(). */
  capture(state: object, since: ChangeMark | undefined): Iterable<string> {
    const encoder = (this.#encoder = new GraphEncoder({ ids: { first: since?.nextId ?? 1, end: this.nextId } }));
    return since === undefined
      ? encoder.encodeValue(state)
      : encoder.encode(this.#changes.slice(since.index - this.#start.index));
  }

  release(): void {
    this.#encoder = undefined;
  }
}
