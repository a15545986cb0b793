/**
 * Randomness, as a node sees it. It comes from a seed in the simulator, and from the operating
 * system otherwise.
 */
import { hexOfWords } from "../core/bytes.ts";

export interface Random {
  /** Returns an integer x with 0 <= x < 2^32. */
  uint32(): number;
}

/** Makes an id of 64 random bits, as 16 lower-case hex digits. The id is never zero. */
export function randomId(random: Random): string {
  for (;;) {
    const id = hexOfWords(random.uint32(), random.uint32());
    if (id !== "0000000000000000") return id;
  }
}

/** Makes a positive id of 63 random bits, as etcd's clients expect of a lease. */
export function randomLeaseId(random: Random): string {
  for (;;) {
    const id = hexOfWords(random.uint32() & 0x7fff_ffff, random.uint32());
    if (id !== "0000000000000000") return id;
  }
}
