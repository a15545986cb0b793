/**
 * Triggers garbage collection in a thread that handles large buffers. V8 waits for 64 MB of new
 * buffers, which is too late for a process limited to 300 MB, and there is no other way to lower
 * that threshold for a single thread.
 */
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { usableMemory } from "./node-memory.ts";

/** V8's own threshold. */
const V8_BYTES = 64 << 20;
/** Collect after allocating a sixteenth of the usable memory. */
const SHARE = 16;
/**
 * Larger heaps are left to V8's incremental GC. The heap may be the application's, and a forced
 * collection blocks the thread until it completes.
 */
const HEAP_BYTES_MAX = 96 << 20;

type Gc = (options?: { readonly type: "minor" }) => void;

/**
 * Returns a function to call frequently, which takes a microsecond and collects when due. Returns
 * undefined if the process has enough memory for V8's own threshold to suffice.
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
    // V8 frees dead buffers on a background thread, which may have to wait for a core. A minor
    // collection completes that work.
    collect?.({ type: "minor" });
    least = getHeapStatistics().external_memory;
  };
}

/** Returns V8's `gc` function, or undefined if another thread reset the flag concurrently. */
function findGc(): Gc | undefined {
  // The flag only affects contexts created while it is set.
  setFlagsFromString("--expose-gc");
  const gc = runInNewContext("globalThis.gc") as Gc | undefined;
  setFlagsFromString("--no-expose-gc");
  return gc;
}
