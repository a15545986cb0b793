/**
 * The simulator's only source of randomness: small seeded generators (sfc32). Each concern has its
 * own generator, so an extra draw in one, for a new fault or another client, does not affect the
 * others.
 */
import type { Random } from "../../host/random.ts";

/** FNV-1a over a string's UTF-16 code units, starting from `basis`. */
function hashText(text: string, basis: number = 0x811c9dc5): number {
  let hash = basis;
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return hash >>> 0;
}

export class SimRandom implements Random {
  #a: number;
  #b: number;
  #c: number;
  #counter = 1;
  readonly #seed: number;

  /** `seed` must be a safe integer. The same seed gives the same sequence. */
  constructor(seed: number) {
    this.#seed = seed;
    this.#a = seed >>> 0;
    this.#b = Math.floor(seed / 4294967296) >>> 0;
    this.#c = 0x9e3779b9;
    for (let round = 0; round < 12; round++) this.uint32();
  }

  /** Derives a generator for one concern. It depends only on the seed and the label, not on earlier draws. */
  split(label: string): SimRandom {
    return new SimRandom(hashText(label, (this.#seed ^ 0x5bd1e995) >>> 0) * 1048576 + (hashText(label) & 0xfffff));
  }

  uint32(): number {
    const mixed = (this.#a + this.#b + this.#counter) | 0;
    this.#counter = (this.#counter + 1) | 0;
    this.#a = this.#b ^ (this.#b >>> 9);
    this.#b = (this.#c + (this.#c << 3)) | 0;
    this.#c = ((this.#c << 21) | (this.#c >>> 11)) + mixed;
    return mixed >>> 0;
  }

  /** Returns a number x with 0 <= x < 1. */
  fraction(): number {
    return this.uint32() / 4294967296;
  }

  /** Returns an integer x with 0 <= x < limit. */
  below(limit: number): number {
    return Math.floor(this.fraction() * limit);
  }

  /** Returns a number x with low <= x < high. */
  between(low: number, high: number): number {
    return low + this.fraction() * (high - low);
  }

  chance(probability: number): boolean {
    return this.fraction() < probability;
  }

  /** Returns one of the items. Throws a RangeError if there are none. */
  pick<T>(items: readonly T[]): T {
    const item = items[this.below(items.length)];
    if (item === undefined) throw new RangeError("cannot pick from an empty list");
    return item;
  }

  /** Returns a new array with the same items in a random order. */
  shuffle<T>(items: readonly T[]): T[] {
    const shuffled = [...items];
    for (let i = shuffled.length - 1; i > 0; i--) {
      const j = this.below(i + 1);
      [shuffled[i], shuffled[j]] = [shuffled[j] as T, shuffled[i] as T];
    }
    return shuffled;
  }
}
