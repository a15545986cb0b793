/**
 * Random numbers from the OS, fetched a kilobyte at a time. The call is synchronous and bypasses
 * libuv's thread pool.
 */
import { randomFillSync } from "./node-builtins.ts";
import type { Random } from "./random.ts";

const WORDS = 256;

/**
 * Creates a source suitable for IDs and secrets. Each source has a private buffer, so every thread
 * needs its own.
 */
export function createNodeRandom(): Random {
  const words = new Uint32Array(WORDS);
  let next = WORDS;
  return {
    uint32(): number {
      if (next === WORDS) {
        randomFillSync(words);
        next = 0;
      }
      const word = words[next] as number;
      // Erase the word, since it may become part of a secret ID.
      words[next] = 0;
      next += 1;
      return word;
    },
  };
}
