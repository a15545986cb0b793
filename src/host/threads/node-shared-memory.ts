/** Copies bytes into a SharedArrayBuffer at the speed of memcpy(). */
import { RUNTIME } from "../node-runtime.ts";

/** Below this length, the call to fill() costs more than it saves. Deno's fill() is a loop that never saves anything. */
const FILL_BYTES_MIN = RUNTIME === "Deno" ? Number.POSITIVE_INFINITY : 1_024;

/** Like `to.set(from, offset)`, which copies byte by byte unless both sides are aligned. */
export function copyToShared(from: Uint8Array, to: Uint8Array, offset: number): void {
  if (from.length < FILL_BYTES_MIN) to.set(from, offset);
  else Buffer.from(to.buffer, to.byteOffset + offset, from.length).fill(from);
}
