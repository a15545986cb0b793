/**
 * Reads the node thread's stall statistics, which the timed worker (timed/worker.ts) writes to
 * shared memory.
 */
import { setEnvironmentData } from "node:worker_threads";
import { STALLS, type Stalls } from "./protocol.ts";

const memory = new Float64Array(new SharedArrayBuffer(24));

/** Shares the memory with the worker. Must be called before the engine is opened. */
export function watchStalls(): void {
  setEnvironmentData(STALLS, memory.buffer);
}

/** Returns the stalls since the last call. */
export function takeStalls(): Stalls {
  const [longestMs = 0, longestCpuMs = 0, waitsMs = 0] = memory;
  memory.fill(0);
  return { longestMs, longestCpuMs, waitsMs };
}
