/**
 * A closed-loop load generator: each caller issues its next call when the previous one completes.
 * The clock is read once per call, an overhead that is the same for the engine and the floors.
 * Latency is measured at the caller, from call to response.
 */

export interface LoadResult {
  readonly operations: number;
  readonly seconds: number;
  readonly p50Us: number;
  readonly p99Us: number;
  readonly maxUs: number;
  /** CPU time used by all threads of this process during the load. */
  readonly cpuUs: number;
  /** Number of rejected or failed calls. */
  readonly failures: number;
}

/** Maximum number of latency samples. Later calls are not sampled. */
const SAMPLES_MAX = 4_000_000;
/**
 * Reused across loads. Allocating a buffer this large would trigger a full GC, whose pause would be
 * attributed to the calls.
 */
let reusableSamples: Float64Array | undefined;

export async function runLoad(
  options: { readonly clients: number; readonly seconds: number },
  operation: (client: number, count: number) => Promise<unknown>,
): Promise<LoadResult> {
  const samples = reusableSamples ?? new Float64Array(SAMPLES_MAX);
  reusableSamples = undefined;
  let operations = 0;
  let failures = 0;
  const cpu = process.cpuUsage();
  const startedAt = performance.now();
  const deadline = startedAt + options.seconds * 1000;
  const caller = async (client: number): Promise<void> => {
    let last = performance.now();
    for (let count = 0; last < deadline; count += 1) {
      try {
        await operation(client, count);
      } catch (error) {
        failures += 1;
        if (failures === 1) process.stderr.write(`first failed call: ${String(error)}\n`);
      }
      const now = performance.now();
      if (operations < SAMPLES_MAX) samples[operations] = now - last;
      operations += 1;
      last = now;
    }
  };
  await Promise.all(Array.from({ length: options.clients }, (_, client) => caller(client)));
  const seconds = (performance.now() - startedAt) / 1000;
  const { user, system } = process.cpuUsage(cpu);
  const sorted = samples.subarray(0, Math.min(operations, SAMPLES_MAX)).sort();
  const percentileUs = (quantile: number): number =>
    (sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * quantile))] ?? 0) * 1000;
  reusableSamples = samples;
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

/** Returns an 8-byte key. */
export function formatKey(number: number): string {
  return String(number).padStart(8, "0");
}

/** Generates all 8-byte keys up front. */
export function createKeys(count: number): readonly string[] {
  return Array.from({ length: count }, (_, i) => formatKey(i));
}

/** Spreads the callers over the keys deterministically. */
export function keyIndex(client: number, count: number, keys: number): number {
  return (client * 7919 + count * 31) % keys;
}
