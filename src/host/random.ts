/** A node's source of randomness: seeded in the simulator, and from the OS otherwise. */
import { wordsToHex } from "../core/bytes.ts";

export interface Random {
  /** Returns an integer x with 0 <= x < 2^32. */
  uint32(): number;
}

/** Returns a random, nonzero 64-bit ID as 16 lower-case hex digits. */
export function randomId(random: Random): string {
  for (;;) {
    const id = wordsToHex(random.uint32(), random.uint32());
    if (id !== "0000000000000000") return id;
  }
}

/** Returns a random, positive 63-bit ID, as etcd clients expect for a lease. */
export function randomLeaseId(random: Random): string {
  for (;;) {
    const id = wordsToHex(random.uint32() & 0x7fff_ffff, random.uint32());
    if (id !== "0000000000000000") return id;
  }
}

/** Returns 128 random bits as 32 hex digits. */
export function randomSecret(random: Random): string {
  return randomId(random) + randomId(random);
}
