/**
 * Records when recent log entries were written and committed. Recording allocates nothing, and the records are searched only
 * for a request that turns out to be slow.
 */

/**
 * Number of log writes, and of commits, whose times are retained. If a request's records are gone, its wait
 * counts as replication.
 */
const TIMELINE_RECORDS = 4_096;

/** A period on the node's clock. `to` is Infinity until it ends. */
export interface Period {
  readonly from: number;
  readonly to: number;
}

export class LogTimeline {
  commitIndex = 0;
  /** Ring buffers. Writes complete in the order in which they start. */
  readonly #writeFirstIndexes = new Float64Array(TIMELINE_RECORDS);
  readonly #writeLastIndexes = new Float64Array(TIMELINE_RECORDS);
  readonly #writeStartTimes = new Float64Array(TIMELINE_RECORDS);
  readonly #writeEndTimes = new Float64Array(TIMELINE_RECORDS);
  readonly #commitIndexes = new Float64Array(TIMELINE_RECORDS);
  readonly #commitTimes = new Float64Array(TIMELINE_RECORDS);
  #writeCount = 0;
  #commitCount = 0;

  /** Returns the write's number, for onWriteEnded(). */
  onWriteStarted(firstIndex: number, lastIndex: number, now: number): number {
    const slot = this.#writeCount % TIMELINE_RECORDS;
    this.#writeFirstIndexes[slot] = firstIndex;
    this.#writeLastIndexes[slot] = lastIndex;
    this.#writeStartTimes[slot] = now;
    this.#writeEndTimes[slot] = Number.POSITIVE_INFINITY;
    return this.#writeCount++;
  }

  onWriteEnded(write: number, now: number): void {
    if (this.#writeCount - write <= TIMELINE_RECORDS) this.#writeEndTimes[write % TIMELINE_RECORDS] = now;
  }

  onCommitted(index: number, now: number): void {
    const slot = this.#commitCount++ % TIMELINE_RECORDS;
    this.#commitIndexes[slot] = index;
    this.commitIndex = index;
    this.#commitTimes[slot] = now;
  }

  /** Returns when this member's disk was writing the entry, or undefined if that is unknown. */
  findWrite(index: number): Period | undefined {
    for (let write = this.#writeCount - 1; write >= Math.max(0, this.#writeCount - TIMELINE_RECORDS); write--) {
      const slot = write % TIMELINE_RECORDS;
      if (this.#writeFirstIndexes[slot]! <= index && index <= this.#writeLastIndexes[slot]!)
        return { from: this.#writeStartTimes[slot]!, to: this.#writeEndTimes[slot]! };
    }
    return undefined;
  }

  /** Returns when this member learned that the entry is committed, or Infinity if it has not. */
  findCommitTime(index: number): number {
    let time = Number.POSITIVE_INFINITY;
    for (let commit = this.#commitCount - 1; commit >= Math.max(0, this.#commitCount - TIMELINE_RECORDS); commit--) {
      if (this.#commitIndexes[commit % TIMELINE_RECORDS]! < index) break;
      time = this.#commitTimes[commit % TIMELINE_RECORDS]!;
    }
    return time;
  }
}
