/**
 * The events in history, oldest first, stored as four-byte references in chunks. Chunks are
 * appended at the back and dropped from the front.
 */
import type { DeletionCause } from "./table.ts";
import { assert } from "../../assert.ts";

const CHUNK_LOG2 = 13;
const CHUNK_EVENTS = 1 << CHUNK_LOG2;

/** A queue of references. Positions are absolute, counted from the first event ever added. */
export class EventQueue {
  /** The position of the oldest retained event. */
  first = 0;
  /** The position just past the last event. */
  end = 0;
  #chunks: Uint32Array[] = [];
  /** The position at which the first chunk starts, a multiple of CHUNK_EVENTS. */
  #base = 0;
  #spare: Uint32Array | undefined;

  get memoryBytes(): number {
    return (this.#chunks.length + (this.#spare === undefined ? 0 : 1)) * CHUNK_EVENTS * 4;
  }

  push(ref: number): void {
    const at = this.end - this.#base;
    if (at === this.#chunks.length * CHUNK_EVENTS) {
      this.#chunks.push(this.#spare ?? new Uint32Array(CHUNK_EVENTS));
      this.#spare = undefined;
    }
    this.#chunks[at >>> CHUNK_LOG2]![at & (CHUNK_EVENTS - 1)] = ref;
    this.end++;
  }

  at(position: number): number {
    assert(position >= this.first && position < this.end, "the event position must be within the queue");
    const at = position - this.#base;
    return this.#chunks[at >>> CHUNK_LOG2]![at & (CHUNK_EVENTS - 1)]!;
  }

  /** Drops the first event. */
  shift(): void {
    assert(this.first < this.end, "the event queue must not be empty on shift()");
    this.first++;
    if (this.first - this.#base === CHUNK_EVENTS) {
      this.#spare = this.#chunks.shift();
      this.#base += CHUNK_EVENTS;
    }
  }
}

/** Deletion causes. Snapshots and watch events encode a cause as its position, so the list is append-only. */
export const CAUSES: readonly DeletionCause[] = ["request", "expiry", "revocation"];
