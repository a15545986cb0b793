/**
 * An incremental, stable merge sort that can pause after any number of comparisons, so that sorting
 * a million keys does not delay a heartbeat.
 */

/** Sorts positions, not values, so that the caller's data does not move. */
export class IncrementalSort {
  /** The positions in sorted order, once step() has returned true. */
  order: Uint32Array;
  /** The extra cost of the last comparison, in comparisons. `compare` sets it after an expensive one. */
  extraCost = 0;
  readonly #compare: (left: number, right: number) => number;
  #scratch: Uint32Array;
  /** Runs of this length are sorted. The two runs starting at `#start` are being merged. */
  #width = 1;
  #start = 0;
  #left = 0;
  #right = 0;

  /** Sorts the positions from 0 to `length` - 1. `compare` takes two of them. */
  constructor(length: number, compare: (left: number, right: number) => number) {
    this.order = new Uint32Array(length);
    for (let i = 0; i < length; i++) this.order[i] = i;
    this.#scratch = new Uint32Array(length);
    this.#compare = compare;
    this.#right = Math.min(1, length);
  }

  /** Makes up to `maxComparisons` comparisons. Returns true when everything is sorted. */
  step(maxComparisons: number): boolean {
    const length = this.order.length;
    let budget = maxComparisons;
    while (this.#width < length) {
      const middle = Math.min(this.#start + this.#width, length);
      const end = Math.min(this.#start + this.#width * 2, length);
      for (let to = this.#left + this.#right - middle; to < end; to++) {
        if (budget-- <= 0) return false;
        const takeLeft =
          this.#left < middle && (this.#right >= end || this.#compare(this.order[this.#left]!, this.order[this.#right]!) <= 0);
        budget -= this.extraCost;
        this.extraCost = 0;
        this.#scratch[to] = this.order[takeLeft ? this.#left++ : this.#right++]!;
      }
      this.#beginRuns(end);
    }
    return true;
  }

  #beginRuns(at: number): void {
    const length = this.order.length;
    this.#start = at;
    if (at >= length) {
      const sorted = this.#scratch;
      this.#scratch = this.order;
      this.order = sorted;
      this.#width *= 2;
      this.#start = 0;
    }
    this.#left = this.#start;
    this.#right = Math.min(this.#start + this.#width, length);
  }
}
