/** Fails unless a worker thread that starts late, after a step of the wall clock, has the main thread's monotonic time. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, Worker } from "node:worker_threads";

/** Threads may align their clocks through the wall clock, which counts whole milliseconds. */
const TOLERANCE_MS = 50;
const STEP_MS = 3_600_000;

/** Setting the machine's clock would disturb other tests, so each thread steps its own view of it. */
function stepWallClock(): void {
  const now = Date.now.bind(Date);
  Date.now = () => now() + STEP_MS;
}

if (parentPort !== null) stepWallClock();
const { monotonicMs } = await import("../../src/host/time/node-timers.ts");
const { threadEnvironment } = await import("../../src/host/threads/node-thread-environment.ts");

if (parentPort === null) {
  await sleep(1_000);
  stepWallClock();
  const before = monotonicMs();
  const worker = new Worker(new URL(import.meta.url), { env: threadEnvironment() });
  const [reading] = (await once(worker, "message")) as [number];
  const after = monotonicMs();
  await worker.terminate();
  assert.ok(before - TOLERANCE_MS <= reading && reading <= after + TOLERANCE_MS, `${before} <= ${reading} <= ${after}`);
} else {
  parentPort.postMessage(monotonicMs(), []);
}
