/** Fails unless a worker thread that starts late reads the same monotonic time as the main thread. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, Worker } from "node:worker_threads";
import { monotonicMs } from "../../src/host/time/node-timers.ts";

/** Threads may align their clocks through the wall clock, which counts whole milliseconds. */
const TOLERANCE_MS = 50;

if (parentPort === null) {
  await sleep(1_000);
  const before = monotonicMs();
  const worker = new Worker(new URL(import.meta.url));
  const [reading] = (await once(worker, "message")) as [number];
  const after = monotonicMs();
  await worker.terminate();
  assert.ok(before - TOLERANCE_MS <= reading && reading <= after + TOLERANCE_MS, `${before} <= ${reading} <= ${after}`);
} else {
  parentPort.postMessage(monotonicMs(), []);
}
