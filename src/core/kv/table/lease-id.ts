/**
 * The id of a lease has 64 bits. It is written as 16 lower-case hex digits, and packed as two
 * words, the high one first. The id 0 means that there is no lease.
 */
import { hexOfWords } from "../../bytes.ts";

/**
 * Returns the id with all its 16 digits. Returns undefined if the text is not 1 to 16 hex digits
 * or if the id is zero.
 */
export function canonicalLease(id: string): string | undefined {
  if (!/^[0-9a-f]{1,16}$/.test(id)) return undefined;
  const padded = id.padStart(16, "0");
  return padded === "0000000000000000" ? undefined : padded;
}

/** These two functions take an id of 16 digits. */
export function leaseHigh(id: string): number {
  return Number.parseInt(id.slice(0, 8), 16);
}

export function leaseLow(id: string): number {
  return Number.parseInt(id.slice(8), 16);
}

/** Makes the text from the two words. Returns undefined for the id 0. */
export function leaseFromWords(high: number, low: number): string | undefined {
  if (high === 0 && low === 0) return undefined;
  return hexOfWords(high, low);
}

/**
 * Returns the id of a lease that a command makes for itself. It is the place of the command in the
 * log: 48 bits for the entry, 16 for the command in it. So the id is equal on all members and is
 * never given twice.
 *
 * A transaction may make several leases. `nth` counts them from 0, and changes the 14 bits below
 * the sign. Such an id can come again after 2 ** 33 entries. If its lease still lives then, the
 * later command is refused, as it is for an id that a client has chosen.
 */
export function leaseOfCommand(index: number, command: number, nth = 0): string {
  const { high, low } = wordsOfCommand(index, command);
  return leaseFromWords((high ^ (nth << 17)) >>> 0, low)!;
}

/** The highest `nth` that leaves the sign of an id as it is. */
export const NTH_LEASE_MAX = 16_383;

/**
 * Returns the same id as two words. A session that a command opens gets its id in the same way.
 */
export function wordsOfCommand(index: number, command: number): { readonly high: number; readonly low: number } {
  const high = Math.floor(index / 0x1_0000) >>> 0;
  const low = (((index % 0x1_0000) << 16) | command) >>> 0;
  return { high, low };
}
