/**
 * The open streams of a connection, by their ids.
 *
 * A Map would keep closed streams alive. V8 gives it a new table whenever many entries have come
 * and gone, and each old table points to the next one. Once one of them is in the old generation,
 * collections of the young generation must keep all later tables and their streams. With a Map, each
 * call moved 480 bytes to the old generation.
 */
import type { Stream } from "./stream.ts";

/** The peer chooses the ids. It does not know this factor, so it cannot make them share a bucket. */
const SECRET_FACTOR = (Math.random() * 2 ** 32) | 1;
const BUCKETS_LOG2_MIN = 2;

const bucketsOf = (log2: number): (Stream | undefined)[] => Array.from({ length: 1 << log2 }, () => undefined);

/** A hash table whose chains go through the streams. It doubles when it is full, and never shrinks. */
export class StreamTable {
  size = 0;
  #log2 = BUCKETS_LOG2_MIN;
  #buckets = bucketsOf(BUCKETS_LOG2_MIN);

  get(id: number): Stream | undefined {
    let stream = this.#buckets[this.#bucketOf(id)];
    while (stream !== undefined && stream.id !== id) stream = stream.nextInBucket;
    return stream;
  }

  /** Adds a stream whose id is not in the table. */
  add(stream: Stream): void {
    if (this.size === this.#buckets.length) {
      const streams = this.values();
      this.#buckets = bucketsOf(++this.#log2);
      for (const each of streams) this.#link(each);
    }
    this.#link(stream);
    this.size++;
  }

  delete(stream: Stream): void {
    if (this.get(stream.id) !== stream) return;
    const bucket = this.#bucketOf(stream.id);
    let before = this.#buckets[bucket]!;
    if (before === stream) this.#buckets[bucket] = stream.nextInBucket;
    else {
      while (before.nextInBucket !== stream) before = before.nextInBucket!;
      before.nextInBucket = stream.nextInBucket;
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
    return streams.sort((one, other) => one.id - other.id);
  }

  clear(): void {
    this.#buckets.fill(undefined);
    this.size = 0;
  }

  #bucketOf(id: number): number {
    // Ids that follow each other get buckets that follow each other. Only the higher bits are mixed.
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
