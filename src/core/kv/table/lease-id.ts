/**
 * Lease IDs. An ID has 64 bits, is formatted as 16 lowercase hex digits, and is encoded as two
 * words, high word first. ID 0 means no lease.
 */
import { wordsToHex } from "../../bytes.ts";

/** Pads an ID to 16 digits. Returns undefined if the string is not 1 to 16 hex digits or the ID is zero. */
export function canonicalLease(id: string): string | undefined {
  if (!/^[0-9a-f]{1,16}$/.test(id)) return undefined;
  const padded = id.padStart(16, "0");
  return padded === "0000000000000000" ? undefined : padded;
}

/** This function and the next require a 16-digit ID. */
export function leaseHigh(id: string): number {
  return Number.parseInt(id.slice(0, 8), 16);
}

export function leaseLow(id: string): number {
  return Number.parseInt(id.slice(8), 16);
}

/** Formats an ID from its two words. Returns undefined for ID 0. */
export function leaseFromWords(high: number, low: number): string | undefined {
  if (high === 0 && low === 0) return undefined;
  return wordsToHex(high, low);
}

/**
 * Returns the ID of a lease that a command creates implicitly. The ID is the command's position in
 * the log (48 bits for the entry, 16 for the command within it), so it is the same on all members
 * and is never reused.
 *
 * A transaction can create several leases. `ordinal` numbers them from 0 and is mixed into the 14 bits
 * below the sign bit. Such an ID can recur after 2 ** 33 entries. If its lease is still alive by
 * then, the later command is rejected, just as if a client had chosen that ID.
 */
export function implicitLeaseId(index: number, command: number, ordinal = 0): string {
  const { high, low } = commandIdWords(index, command);
  return leaseFromWords((high ^ (ordinal << 17)) >>> 0, low)!;
}

/** The highest `ordinal` that leaves an ID's sign bit unchanged. */
export const LEASE_ORDINAL_MAX = 16_383;

/** Returns the same ID as two words. Session IDs are derived the same way. */
export function commandIdWords(index: number, command: number): { readonly high: number; readonly low: number } {
  const high = Math.floor(index / 0x1_0000) >>> 0;
  const low = (((index % 0x1_0000) << 16) | command) >>> 0;
  return { high, low };
}
