/**
 * Prompts garbage collection in a thread that handles large buffers. V8 waits for 64 MB of new
 * buffers, which is too late for a process limited to 300 MB. No flag is needed to cross that
 * threshold early: V8 counts a buffer's length, but pages that are never touched use no memory.
 *
 * It is only for our own threads and the standalone server, never for a thread of the application.
 */
import { getHeapStatistics } from "node:v8";
import { usableMemory } from "./node-memory.ts";
import { bestEffort } from "../best-effort.ts";

/** A collection is forced after new buffers take a sixteenth of the usable memory. */
const BUFFER_GC_MEMORY_DIVISOR = 16;
/** Larger heaps are left to V8's incremental GC, because a forced collection blocks the thread until it completes. */
const BUFFER_GC_HEAP_BYTES_MAX = 96 << 20;

const V8_THRESHOLD_BYTES = 64 << 20;

/**
 * Returns a function to call frequently, which takes a microsecond and collects when due. Returns
 * undefined if the process has enough memory for V8's own threshold to suffice.
 */
export function createBufferCollector(maxBytes: number = usableMemory() / BUFFER_GC_MEMORY_DIVISOR): (() => void) | undefined {
  if (maxBytes >= V8_THRESHOLD_BYTES) return undefined;
  let baselineBytes = Number.POSITIVE_INFINITY;
  return () => {
    const { external_memory: bytes, used_heap_size: heapBytes } = getHeapStatistics();
    baselineBytes = Math.min(baselineBytes, bytes);
    if (bytes - baselineBytes < maxBytes || heapBytes > BUFFER_GC_HEAP_BYTES_MAX) return;
    // Reading the length keeps bundlers from removing the allocation as unused. If the address space is limited, it fails, but
    // V8 collects garbage before it gives up.
    bestEffort(() => new ArrayBuffer(2 * V8_THRESHOLD_BYTES).byteLength);
    baselineBytes = getHeapStatistics().external_memory;
  };
}
