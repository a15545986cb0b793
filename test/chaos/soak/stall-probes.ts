/** Measures the stalls that soak-incidents.ts correlates with errors. As a worker thread, this module probes the machine. */
import { fdatasyncSync, openSync, readFileSync, writeSync } from "node:fs";
import { cpus } from "node:os";
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads";
import { now } from "./replica-load.ts";
import { STALL_MS_MIN, type Disturbance } from "./soak-incidents.ts";

type Report = (disturbance: Disturbance) => void;

const PROBE_INTERVAL_MS = 100;
const CPU_INTERVAL_MS = 1_000;
/** Fractions of all CPU time. The kernel's own work for the replicas counts as others', but is far less than this. */
const SATURATED_BUSY_MIN = 0.95;
const OTHERS_BUSY_MIN = 1 / 3;
/** The unit of CPU time in /proc. */
const TICK_MS = 10;

/** Reports whenever a timer of this thread is late. */
export function probeEventLoop(cause: Disturbance["cause"], report: Report): NodeJS.Timeout {
  let lastMs = now();
  return setInterval(() => {
    const [fromMs, toMs] = [lastMs + PROBE_INTERVAL_MS, now()];
    if (toMs - fromMs >= STALL_MS_MIN) report({ cause, fromMs, toMs });
    lastMs = toMs;
  }, PROBE_INTERVAL_MS);
}

/** Reports when an otherwise idle thread cannot run, and when a sync of one sector of `file` is slow. */
export function probeMachine(file: string, report: Report): { close(): Promise<unknown> } {
  // Two threads, because a sync blocks its own.
  const workers = [{}, { file }].map((data) => new Worker(new URL(import.meta.url), { workerData: data }).on("message", report));
  return { close: () => Promise.all(workers.map((worker) => worker.terminate())) };
}

/** Reports when no CPU is idle, and whether that is due to processes other than those of `listPids`. */
export function probeCpus(listPids: () => readonly number[], report: Report): NodeJS.Timeout {
  const read = () => ({
    atMs: now(),
    idleMs: cpus().reduce((sum, { times }) => sum + times.idle, 0),
    busyMs: cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys + times.irq, 0),
    ownMs: new Map(listPids().map((pid) => [pid, readCpuMs(pid)])),
  });
  let last = read();
  return setInterval(() => {
    const next = read();
    const [busyMs, idleMs] = [next.busyMs - last.busyMs, next.idleMs - last.idleMs];
    const ownMs = [...next.ownMs].reduce((sum, [pid, ms]) => sum + Math.max(0, ms - (last.ownMs.get(pid) ?? 0)), 0);
    const others = (busyMs - ownMs) / (busyMs + idleMs);
    const cause = others >= OTHERS_BUSY_MIN ? "other processes took the CPUs" : "saturated CPUs";
    const text = `no CPU was idle, and other processes took ${Math.round(100 * Math.max(0, others))}%`;
    if (busyMs >= SATURATED_BUSY_MIN * (busyMs + idleMs)) report({ cause, text, fromMs: last.atMs, toMs: next.atMs });
    last = next;
  }, CPU_INTERVAL_MS);
}

/** Returns 0 if the process has exited. */
function readCpuMs(pid: number): number {
  try {
    const [user, system] = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1)!.split(" ").slice(11, 13);
    return TICK_MS * (Number(user) + Number(system));
  } catch {
    return 0;
  }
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

if (!isMainThread) {
  const { file } = workerData as { readonly file?: string };
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- a thread's port has no origin
  const report: Report = (disturbance) => parentPort!.postMessage(disturbance);
  if (file !== undefined) probeDisk(file, report);
  else probeEventLoop("the machine stalled", report);
}
