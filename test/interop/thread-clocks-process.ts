/** Fails unless a worker thread that starts late has the main thread's monotonic time, whenever the wall clock is stepped. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, Worker, workerData } from "node:worker_threads";

/** Threads may align their clocks through the wall clock, which counts whole milliseconds. */
const TOLERANCE_MS = 50;
const HOUR_MS = 3_600_000;

/** Steps of the wall clock, in milliseconds, by when they occur in the life of the worker thread. */
interface Steps {
  readonly before?: number;
  readonly whileCreated?: number;
  readonly whileLoading?: number;
}

const CASES: readonly Steps[] = [
  {},
  { before: HOUR_MS },
  { whileCreated: HOUR_MS },
  { whileCreated: 5_000 },
  { whileCreated: -HOUR_MS },
  { whileLoading: 500 },
  { whileLoading: -500 },
];

const systemNow = Date.now.bind(Date);

/** Setting the machine's clock would disturb other tests, so each thread shifts its own view of it. */
function shiftWallClock(offsetMs: number): void {
  Date.now = () => systemNow() + offsetMs;
}

if (parentPort !== null) {
  const { before = 0, whileCreated = 0, whileLoading = 0 } = workerData as Steps;
  Object.defineProperty(performance, "timeOrigin", { value: performance.timeOrigin + before + whileCreated });
  shiftWallClock(before + whileCreated + whileLoading);
}
const { monotonicMs } = await import("../../src/host/time/node-timers.ts");
const { threadEnvironment } = await import("../../src/host/threads/node-thread-environment.ts");

async function checkWorker(steps: Steps): Promise<void> {
  shiftWallClock(steps.before ?? 0);
  const env = threadEnvironment();
  // A thread that is slow to start must not be mistaken for a step.
  if (steps.whileCreated === undefined) await sleep(300);
  const earliest = monotonicMs();
  const worker = new Worker(new URL(import.meta.url), { env, workerData: steps });
  const [reading] = (await once(worker, "message")) as [number];
  const latest = monotonicMs();
  await worker.terminate();
  const isAligned = earliest - TOLERANCE_MS <= reading && reading <= latest + TOLERANCE_MS;
  assert.ok(isAligned, `${JSON.stringify(steps)}: ${earliest} <= ${reading} <= ${latest}`);
}

if (parentPort === null) {
  await sleep(1_000);
  for (const steps of CASES) await checkWorker(steps);
} else {
  parentPort.postMessage(monotonicMs(), []);
}
