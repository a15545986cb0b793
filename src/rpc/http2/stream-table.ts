/**
 * The open streams of a connection, keyed by ID.
 *
 * A Map would retain closed streams. V8 allocates a new backing table after many insertions and
 * deletions, and each old table points to its successor. Once one is promoted to the old
 * generation, young-generation collections must keep all later tables and their streams. With a
 * Map, each call promoted 480 bytes.
 */
import type { Stream } from "./stream.ts";

/** The peer chooses stream IDs, so a secret factor prevents it from forcing hash collisions. */
const SECRET_FACTOR = (Math.random() * 2 ** 32) | 1;
const BUCKETS_LOG2_MIN = 2;

const createBuckets = (log2: number): (Stream | undefined)[] => Array.from({ length: 1 << log2 }, () => undefined);

/** A hash table with intrusive chains. It doubles when full and never shrinks. */
export class StreamTable {
  size = 0;
  #log2 = BUCKETS_LOG2_MIN;
  #buckets = createBuckets(BUCKETS_LOG2_MIN);

  get(id: number): Stream | undefined {
    let stream = this.#buckets[this.#bucketOf(id)];
    while (stream !== undefined && stream.id !== id) stream = stream.nextInBucket;
    return stream;
  }

  /** Adds a stream. Its ID must not already be in the table. */
  add(stream: Stream): void {
    if (this.size === this.#buckets.length) {
      const streams = this.values();
      this.#buckets = createBuckets(++this.#log2);
      for (const existing of streams) this.#link(existing);
    }
    this.#link(stream);
    this.size++;
  }

  delete(stream: Stream): void {
    if (this.get(stream.id) !== stream) return;
    const bucket = this.#bucketOf(stream.id);
    let previous = this.#buckets[bucket]!;
    if (previous === stream) this.#buckets[bucket] = stream.nextInBucket;
    else {
      while (previous.nextInBucket !== stream) previous = previous.nextInBucket!;
      previous.nextInBucket = stream.nextInBucket;
    }
    stream.nextInBucket = undefined;
    this.size--;
  }

  /** Returns a new list of the streams, in the order in which they were opened. */
  values(): Stream[] {
    const streams: Stream[] = [];
    if (this.size === 0) return streams;
    for (const first of this.#buckets)
      for (let stream = first; stream !== undefined; stream = stream.nextInBucket) streams.push(stream);
    return streams.sort((a, b) => a.id - b.id);
  }

  clear(): void {
    this.#buckets.fill(undefined);
    this.size = 0;
  }

  #bucketOf(id: number): number {
    // Consecutive IDs map to consecutive buckets. Only the high bits are mixed.
    const number = id >>> 1;
    const start = Math.imul(number >>> this.#log2, SECRET_FACTOR) >>> (32 - this.#log2);
    return (start + number) & (this.#buckets.length - 1);
  }

  #link(stream: Stream): void {
    const bucket = this.#bucketOf(stream.id);
    stream.nextInBucket = this.#buckets[bucket];
    this.#buckets[bucket] = stream;
  }
}
