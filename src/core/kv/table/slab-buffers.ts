/**
 * Allocates the shared buffers of slabs. Page faults take an eighth of the time of loading a state, so a node that is waiting for
 * its disk thread to recover the log takes them in advance.
 */
import { SLAB_BYTES } from "./layout.ts";

const PAGE_BYTES = 4_096;
/** A record takes a little less space in a slab than in a store. Buffers that stay unused would be freed late. */
const PREFAULT_FRACTION = 7 / 8;
/** More would take longer than the recovery of the log, and so gain nothing. */
const PREFAULT_BYTES_MAX = 256 << 20;

/** They hold only zeros, so any table of this thread can take them. */
const prefaulted: SharedArrayBuffer[] = [];

export function createSlabBuffer(bytes: number): SharedArrayBuffer {
  return (bytes === SLAB_BYTES ? prefaulted.pop() : undefined) ?? new SharedArrayBuffer(bytes);
}

/** Makes slabs resident for small records that take this many bytes in a store. */
export function prefaultSlabs(storedBytes: number): void {
  const slabs = Math.floor(Math.min(PREFAULT_FRACTION * storedBytes, PREFAULT_BYTES_MAX) / SLAB_BYTES);
  while (prefaulted.length < slabs) {
    const bytes = new Uint8Array(new SharedArrayBuffer(SLAB_BYTES));
    for (let at = 0; at < bytes.length; at += PAGE_BYTES) bytes[at] = 0;
    prefaulted.push(bytes.buffer);
  }
}

/** Returns the number of slabs that were not used. */
export function releasePrefaultedSlabs(): number {
  return prefaulted.splice(0).length;
}
