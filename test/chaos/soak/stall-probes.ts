/** Measures the stalls that soak-incidents.ts correlates with errors. As a worker thread, this module probes the machine. */
import { fdatasyncSync, openSync, writeSync } from "node:fs";
import { cpus } from "node:os";
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads";
import { now } from "./replica-load.ts";
import { STALL_MS_MIN, type Disturbance } from "./soak-incidents.ts";

type Report = (disturbance: Disturbance) => void;

const PROBE_INTERVAL_MS = 100;
const CPU_INTERVAL_MS = 1_000;
const SATURATED_IDLE_FRACTION = 0.02;

/** Reports whenever a timer of this thread is late. */
export function probeEventLoop(cause: Disturbance["cause"], report: Report): NodeJS.Timeout {
  let lastMs = now();
  return setInterval(() => {
    const [fromMs, toMs] = [lastMs + PROBE_INTERVAL_MS, now()];
    if (toMs - fromMs >= STALL_MS_MIN) report({ cause, fromMs, toMs });
    lastMs = toMs;
  }, PROBE_INTERVAL_MS);
}

/** Reports when an otherwise idle thread cannot run, when a sync of one sector of `file` is slow, and when no CPU is idle. */
export function probeMachine(file: string, report: Report): { close(): Promise<unknown> } {
  // Two threads, because a sync blocks its own.
  const workers = [{}, { file }].map((data) => new Worker(new URL(import.meta.url), { workerData: data }).on("message", report));
  return { close: () => Promise.all(workers.map((worker) => worker.terminate())) };
}

function probeDisk(file: string, report: Report): void {
  const descriptor = openSync(file, "w");
  const sector = Buffer.alloc(4_096);
  setInterval(() => {
    const fromMs = now();
    writeSync(descriptor, sector, 0, sector.length, 0);
    fdatasyncSync(descriptor);
    const toMs = now();
    if (toMs - fromMs >= STALL_MS_MIN) report({ cause: "the disk stalled", fromMs, toMs });
  }, PROBE_INTERVAL_MS);
}

function probeCpus(report: Report): void {
  const read = () => ({ atMs: now(), idleMs: cpus().reduce((sum, { times }) => sum + times.idle, 0) });
  let last = read();
  setInterval(() => {
    const next = read();
    if (next.idleMs - last.idleMs < SATURATED_IDLE_FRACTION * (next.atMs - last.atMs))
      report({ cause: "saturated CPUs", fromMs: last.atMs, toMs: next.atMs });
    last = next;
  }, CPU_INTERVAL_MS);
}

if (!isMainThread) {
  const { file } = workerData as { readonly file?: string };
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- a thread's port has no origin
  const report: Report = (disturbance) => parentPort!.postMessage(disturbance);
  if (file !== undefined) probeDisk(file, report);
  else {
    probeEventLoop("the machine stalled", report);
    probeCpus(report);
  }
}
