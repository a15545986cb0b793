/**
 * Runs the regular worker with event-loop instrumentation. Records the duration of each iteration,
 * including GC pauses, and the time the thread spends waiting for a CPU. Results go to memory
 * shared with the caller's thread (stalls.ts).
 */
import { openSync, readSync } from "node:fs";
import { getEnvironmentData } from "node:worker_threads";
import { STALLS } from "../work.ts";

/** Event-loop sampling interval. */
const INTERVAL_MS = 1;

const text = Buffer.alloc(128);
const schedule = process.platform === "linux" ? openSync("/proc/thread-self/schedstat", "r") : -1;

/**
 * Returns this thread's cumulative CPU time and run-queue wait time, or zeros if the OS does not
 * report them.
 */
function processorMs(): { readonly had: number; readonly waited: number } {
  if (schedule < 0) return { had: 0, waited: 0 };
  const [had, waited] = text.toString("latin1", 0, readSync(schedule, text, 0, text.length, 0)).split(" ");
  return { had: Number(had) / 1e6, waited: Number(waited) / 1e6 };
}

/** The fields of Stalls, in the same order. */
const stalls = new Float64Array(getEnvironmentData(STALLS) as SharedArrayBuffer);
let at = performance.now();
let processor = processorMs();

setInterval(() => {
  const now = performance.now();
  const { had, waited } = processorMs();
  const waits = waited - processor.waited;
  stalls[0] = Math.max(stalls[0] ?? 0, now - at - INTERVAL_MS - waits);
  stalls[1] = Math.max(stalls[1] ?? 0, had - processor.had);
  stalls[2] = (stalls[2] ?? 0) + waits;
  at = now;
  processor = { had, waited };
}, INTERVAL_MS).unref();

await import("d-engine/worker");
