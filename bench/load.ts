/**
 * A closed loop: each caller begins its next call when the one before has ended. For each call the
 * load reads the clock once. This costs the same for the engine and for the floors. The latency of
 * a call is the time from the call to its answer, as the caller sees it.
 */

export interface LoadResult {
  readonly operations: number;
  readonly seconds: number;
  readonly p50Us: number;
  readonly p99Us: number;
  readonly maxUs: number;
  /** The processor time that all threads of this process used while the load ran. */
  readonly cpuUs: number;
  /** The number of calls that were refused or failed. */
  readonly failures: number;
}

/** If there are more calls than this, only the latencies of the first ones count. */
const SAMPLES_MAX = 4_000_000;
/**
 * Each load uses the memory of the one before. A new buffer of this size would start a full garbage
 * collection, and its time would count as that of the calls.
 */
let spareSamples: Float64Array | undefined;

export async function runLoad(
  options: { readonly clients: number; readonly seconds: number },
  operation: (client: number, count: number) => Promise<unknown>,
): Promise<LoadResult> {
  const samples = spareSamples ?? new Float64Array(SAMPLES_MAX);
  spareSamples = undefined;
  let operations = 0;
  let failures = 0;
  const cpu = process.cpuUsage();
  const started = performance.now();
  const deadline = started + options.seconds * 1000;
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
  const seconds = (performance.now() - started) / 1000;
  const { user, system } = process.cpuUsage(cpu);
  const sorted = samples.subarray(0, Math.min(operations, SAMPLES_MAX)).sort();
  const at = (share: number): number => (sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0) * 1000;
  spareSamples = samples;
  return { operations, seconds, p50Us: at(0.5), p99Us: at(0.99), maxUs: at(1), cpuUs: user + system, failures };
}

/** Returns a key of 8 bytes. */
export function makeKey(number: number): string {
  return String(number).padStart(8, "0");
}

/** Makes all keys in advance. Each has 8 bytes. */
export function makeKeys(count: number): readonly string[] {
  return Array.from({ length: count }, (_, i) => makeKey(i));
}

/** Spreads the callers over the keys without randomness. */
export function keyIndex(client: number, count: number, keys: number): number {
  return (client * 7919 + count * 31) % keys;
}
