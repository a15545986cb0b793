/**
 * The block cipher Speck64/128 (Beaulieu et al., "The SIMON and SPECK Families of Lightweight Block
 * Ciphers", 2013). The state machine needs a keyed permutation of 64-bit IDs, and cannot use
 * node:crypto.
 */
const ROUNDS = 27;

export class SpeckCipher {
  readonly #roundKeys = new Int32Array(ROUNDS);

  /** `key` has 32 hex digits, the most significant word first. */
  constructor(key: string) {
    const [first, ...words] = [24, 16, 8, 0].map((at) => Number.parseInt(key.slice(at, at + 8), 16));
    let roundKey = first!;
    for (let round = 0; round < ROUNDS; round++) {
      this.#roundKeys[round] = roundKey;
      const word = mix(words[round]!, roundKey, round);
      words.push(word);
      roundKey = rotateLeft(roundKey, 3) ^ word;
    }
  }

  encrypt(high: number, low: number): { readonly high: number; readonly low: number } {
    let x = high;
    let y = low;
    for (let round = 0; round < ROUNDS; round++) {
      x = mix(x, y, this.#roundKeys[round]!);
      y = rotateLeft(y, 3) ^ x;
    }
    return { high: x >>> 0, low: y >>> 0 };
  }

  decrypt(high: number, low: number): { readonly high: number; readonly low: number } {
    let x = high;
    let y = low;
    for (let round = ROUNDS - 1; round >= 0; round--) {
      y = rotateLeft(y ^ x, 29);
      x = rotateLeft((x ^ this.#roundKeys[round]!) - y, 8);
    }
    return { high: x >>> 0, low: y >>> 0 };
  }
}

function mix(x: number, y: number, key: number): number {
  return (rotateLeft(x, 24) + y) ^ key;
}

function rotateLeft(word: number, bits: number): number {
  return (word << bits) | (word >>> (32 - bits));
}
