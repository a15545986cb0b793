/**
 * The payloads of lease commands.
 *
 * A grant carries an ID and a TTL, and a revocation carries an ID, both in the same fields as a
 * put. A renewal carries a list of 8-byte IDs as its value, so one small command renews every lease
 * that a node keeps alive. machine/lease-changes.ts applies these commands.
 */
import { canonicalLease, leaseFromWords, leaseHigh, leaseLow } from "../table/lease-id.ts";

export const LEASE_ID_BYTES = 8;

/** Encodes the IDs of a renewal. Returns undefined if any of them is invalid. */
export function packLeaseIds(ids: readonly string[]): Uint8Array | undefined {
  const bytes = new Uint8Array(ids.length * LEASE_ID_BYTES);
  const view = new DataView(bytes.buffer);
  for (const [at, id] of ids.entries()) {
    const canonical = canonicalLease(id);
    if (canonical === undefined) return undefined;
    view.setUint32(at * LEASE_ID_BYTES, leaseHigh(canonical), true);
    view.setUint32(at * LEASE_ID_BYTES + 4, leaseLow(canonical), true);
  }
  return bytes;
}

/** Returns the ID at 0-based position `at`, or undefined if the ID is 0. */
export function leaseIdAt(ids: Uint8Array, at: number): string | undefined {
  const from = at * LEASE_ID_BYTES;
  return leaseFromWords(readWord(ids, from), readWord(ids, from + 4));
}

function readWord(bytes: Uint8Array, at: number): number {
  return ((bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16)) + bytes[at + 3]! * 0x1_00_00_00) >>> 0;
}
