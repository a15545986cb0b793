/**
 * Frees large intermediate buffers without a garbage collection. V8 lets about 64 MB of dead buffers accumulate, and we may not
 * prompt it on a thread of the application.
 */
import { bestEffort } from "../best-effort.ts";

/** Smaller buffers are not worth the call. */
const FREED_BUFFER_BYTES_MIN = 32 << 10;

/**
 * Frees the memory behind `bytes`, after which every view of it is empty. The caller must own it, and no socket or file may
 * still read it. Does nothing for shared memory, or for the inner part of a buffer.
 */
export function freeBuffer({ buffer, byteOffset, length }: Uint8Array): void {
  if (length < FREED_BUFFER_BYTES_MIN || byteOffset > 0) return;
  // It may be the first slice of the runtime's shared pool, whose size the application can set.
  if (length < Buffer.poolSize / 2) return;
  if ("transfer" in buffer) bestEffort(() => buffer.transfer(0));
}
