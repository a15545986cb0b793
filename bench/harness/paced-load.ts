/**
 * An open-loop load generator: issues `perSecond` calls per second without waiting for earlier
 * ones. A stall therefore shows up in the latency of every call that falls due during it, whereas a
 * closed loop would hide it (coordinated omission).
 */
import type { LoadResult } from "./load.ts";

/** Maximum number of calls in flight. At this limit the load falls below its target rate. */
const PENDING_MAX = 20_000;
const SAMPLES_MAX = 4_000_000;

/** Runs the load. Latency is measured from call to response. */
export async function runPacedLoad(
  perSecond: number,
  minSeconds: number,
  operation: (count: number) => Promise<unknown>,
): Promise<LoadResult> {
  const samples = new Float64Array(SAMPLES_MAX);
  let issued = 0;
  let operations = 0;
  let failures = 0;
  const call = async (count: number): Promise<void> => {
    const startedAt = performance.now();
    try {
      await operation(count);
    } catch (error) {
      failures += 1;
      if (failures === 1) process.stderr.write(`first failed call: ${String(error)}\n`);
    }
    if (operations < SAMPLES_MAX) samples[operations] = performance.now() - startedAt;
    operations += 1;
  };
  const cpu = process.cpuUsage();
  const startedAt = performance.now();
  for (let now = startedAt; now < startedAt + minSeconds * 1000; now = performance.now()) {
    const due = Math.min(Math.floor(((now - startedAt) / 1000) * perSecond), operations + PENDING_MAX);
    for (; issued < due; issued += 1) void call(issued);
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
  while (operations < issued) await new Promise((resolve) => setTimeout(resolve, 1));
  const seconds = (performance.now() - startedAt) / 1000;
  const { user, system } = process.cpuUsage(cpu);
  const sorted = samples.subarray(0, Math.min(operations, SAMPLES_MAX)).sort();
  const percentileUs = (quantile: number): number =>
    (sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * quantile))] ?? 0) * 1000;
  return {
    operations,
    seconds,
    p50Us: percentileUs(0.5),
    p99Us: percentileUs(0.99),
    maxUs: percentileUs(1),
    cpuUs: user + system,
    failures,
  };
}
