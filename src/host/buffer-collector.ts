/**
 * Collects the garbage of a thread that handles large buffers. V8 begins to do so after 64 MB of
 * new buffers, which is too late if the whole process may use 300 MB. Nothing else makes it begin
 * earlier in one thread only.
 */
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { usableMemory } from "./node-memory.ts";

/** V8's own bound. */
const V8_BYTES = 64 << 20;
/** The thread collects after a sixteenth of the usable memory. */
const SHARE = 16;
/**
 * A larger heap is left to V8, which collects it in small steps. The heap may be the application's,
 * and a collection from here stops the thread until it is done.
 */
const HEAP_BYTES_MAX = 96 << 20;

type Gc = (options?: { readonly type: "minor" }) => void;

/**
 * Returns a function that must be called often. It takes a microsecond, and collects when it is
 * time. Returns undefined if the process has so much memory that V8 does this early enough.
 */
export function createBufferCollector(bytesMax: number = usableMemory() / SHARE): (() => void) | undefined {
  if (bytesMax >= V8_BYTES) return undefined;
  let collect: Gc | undefined;
  let least = Number.POSITIVE_INFINITY;
  return () => {
    const { external_memory: bytes, used_heap_size: heapBytes } = getHeapStatistics();
    least = Math.min(least, bytes);
    if (bytes - least < bytesMax || heapBytes > HEAP_BYTES_MAX) return;
    collect ??= findGc();
    collect?.();
    // V8 frees dead buffers in another thread, which may have to wait for a core. A small collection finishes that work.
    collect?.({ type: "minor" });
    least = getHeapStatistics().external_memory;
  };
}

/** Returns V8's function `gc`, or undefined if another thread has reset the flag in between. */
function findGc(): Gc | undefined {
  // The flag matters only to contexts that are created while it is set.
  setFlagsFromString("--expose-gc");
  const gc = runInNewContext("globalThis.gc") as Gc | undefined;
  setFlagsFromString("--no-expose-gc");
  return gc;
}
