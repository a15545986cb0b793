/**
 * Lease IDs. An ID has 64 bits, is formatted as 16 lowercase hex digits, and is encoded as two
 * words, high word first. ID 0 means no lease.
 */
import { wordsToHex, ByteWriter, wordAt } from "../../bytes.ts";

/** Pads an ID to 16 digits. Returns undefined if the string is not 1 to 16 hex digits or the ID is zero. */
export function canonicalLease(id: string): string | undefined {
  if (id.length > 16) return undefined;
  let isZero = true;
  for (let at = 0; at < id.length; at++) {
    const code = id.charCodeAt(at);
    if (!(code >= 0x30 && code <= 0x39) && !(code >= 0x61 && code <= 0x66)) return undefined;
    isZero &&= code === 0x30;
  }
  if (isZero) return undefined;
  return id.length === 16 ? id : id.padStart(16, "0");
}

/** leaseHigh() and leaseLow() require a 16-digit ID. */
export function leaseHigh(id: string): number {
  return parseWord(id, 0);
}

export function leaseLow(id: string): number {
  return parseWord(id, 8);
}

/** Several times faster than slice() and parseInt(), which matters because every write with a lease calls this repeatedly. */
function parseWord(id: string, start: number): number {
  let word = 0;
  for (let at = start; at < start + 8; at++) {
    const code = id.charCodeAt(at);
    word = (word << 4) | (code > 0x39 ? code - 0x57 : code - 0x30);
  }
  return word >>> 0;
}

/** Formats an ID from its two words. Returns undefined for ID 0. */
export function leaseFromWords(high: number, low: number): string | undefined {
  if (high === 0 && low === 0) return undefined;
  return wordsToHex(high, low);
}

/** Writes the two words of a 16-digit ID, or zeros for no lease. */
export function writeLease(writer: ByteWriter, id: string | undefined): void {
  writer.u32(id === undefined ? 0 : leaseHigh(id));
  writer.u32(id === undefined ? 0 : leaseLow(id));
}

export const LEASE_ID_BYTES = 8;

/** Encodes the IDs of a renewal, so that one small command renews many leases. Returns undefined if any is invalid. */
export function packLeaseIds(ids: readonly string[]): Uint8Array | undefined {
  const writer = new ByteWriter(ids.length * LEASE_ID_BYTES);
  for (const id of ids) {
    const canonical = canonicalLease(id);
    if (canonical === undefined) return undefined;
    writeLease(writer, canonical);
  }
  return writer.take();
}

/** Returns the ID at 0-based position `at` of a renewal, or undefined if the ID is 0. */
export function leaseIdAt(ids: Uint8Array, at: number): string | undefined {
  return leaseFromWords(wordAt(ids, at * LEASE_ID_BYTES), wordAt(ids, at * LEASE_ID_BYTES + 4));
}

/**
 * Returns the ID of a lease that a command creates implicitly. The ID is the command's position in
 * the log (48 bits for the entry, 16 for the command within it), so it is the same on all members
 * and is never reused.
 *
 * A transaction can create several leases. `ordinal` numbers them from 0 and is mixed into the 14 bits
 * below the sign bit. Such an ID can recur after 2 ** 33 entries. If its lease is still alive by
 * then, it is treated like an ID that a client has chosen.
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
