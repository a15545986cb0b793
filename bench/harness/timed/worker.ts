/**
 * Runs the regular worker with event-loop instrumentation. Records the duration of each iteration,
 * including GC pauses, and the time the thread spends waiting for a CPU. Results go to memory
 * shared with the caller's thread (stalls.ts).
 */
import { openSync, readSync } from "node:fs";
import { getEnvironmentData } from "node:worker_threads";
import { STALLS } from "../protocol.ts";

/** Event-loop sampling interval. */
const INTERVAL_MS = 1;

const text = Buffer.alloc(128);
const schedstat = process.platform === "linux" ? openSync("/proc/thread-self/schedstat", "r") : -1;

/**
 * Returns this thread's cumulative CPU time and run-queue wait time, or zeros if the OS does not
 * report them.
 */
function readSchedstat(): { readonly cpuMs: number; readonly waitMs: number } {
  if (schedstat < 0) return { cpuMs: 0, waitMs: 0 };
  const [cpuMs, waitMs] = text.toString("latin1", 0, readSync(schedstat, text, 0, text.length, 0)).split(" ");
  return { cpuMs: Number(cpuMs) / 1e6, waitMs: Number(waitMs) / 1e6 };
}

/** The fields of Stalls, in the same order. */
const stalls = new Float64Array(getEnvironmentData(STALLS) as SharedArrayBuffer);
let sampledAt = performance.now();
let previous = readSchedstat();

setInterval(() => {
  const now = performance.now();
  const { cpuMs, waitMs } = readSchedstat();
  const waits = waitMs - previous.waitMs;
  stalls[0] = Math.max(stalls[0] ?? 0, now - sampledAt - INTERVAL_MS - waits);
  stalls[1] = Math.max(stalls[1] ?? 0, cpuMs - previous.cpuMs);
  stalls[2] = (stalls[2] ?? 0) + waits;
  sampledAt = now;
  previous = { cpuMs, waitMs };
}, INTERVAL_MS).unref();

await import("d-engine/worker");
