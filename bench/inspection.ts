/** Measures what searching and browsing 1,000,000 keys costs, and how much a search delays writes. */
import { mkdtempSync } from "node:fs";
import { Engine } from "d-engine";
import type { BenchContext } from "./interruptions.ts";
import { median, summarize } from "./report.ts";

const SMALL_KEYS = 1_000;
const LARGE_KEYS = 1_000_000;
const VALUE = "v".repeat(100);
const WRITERS = [1, 100];

/** Both stores have ten top-level directories of ten subdirectories each, and a directory of 100 settings. */
export async function openStore(directoryPrefix: string, keys: number): Promise<Engine> {
  const engine = await Engine.open({ dataDir: mkdtempSync(directoryPrefix), timeoutMs: 60_000 });
  const keyOf = (at: number): string => (at < 100 ? `config/${at}` : `d${at % 10}/s${Math.floor(at / 10) % 10}/${at}`);
  for (let start = 0; start < keys; start += 1_000)
    await Promise.all(Array.from({ length: 1_000 }, (_, at) => engine.put(keyOf(start + at), VALUE)));
  return engine;
}

export async function timeMs(work: () => Promise<unknown>): Promise<number> {
  const startedAt = performance.now();
  await work();
  return performance.now() - startedAt;
}

/** Returns the p99 latency of puts. With `searchTimes`, one search follows another meanwhile, and its duration is added there. */
async function measureWrites(engine: Engine, writers: number, seconds: number, searchTimes?: number[]): Promise<number> {
  const latencies: number[] = [];
  const end = performance.now() + 1_000 * seconds;
  const repeat = async (times: number[], work: () => Promise<unknown>): Promise<void> => {
    while (performance.now() < end) times.push(await timeMs(work));
  };
  await Promise.all([
    ...Array.from({ length: writers }, (_, writer) => repeat(latencies, () => engine.put(`written/${writer}`, VALUE))),
    searchTimes && repeat(searchTimes, () => engine.inspect.search({ all: true }, "absent")),
  ]);
  return latencies.toSorted((a, b) => a - b)[Math.floor(0.99 * latencies.length)]!;
}

export async function measureInspection({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const small = await openStore(directoryPrefix, SMALL_KEYS);
  const large = await openStore(directoryPrefix, LARGE_KEYS);
  print("\nOne node, durable, 1,000,000 keys of 100 bytes");
  for (const [what, prefix, sizes, rounds] of [
    ["the root, without sizes", "", false, 500],
    ["a directory of 100 keys, with sizes", "config/", true, 500],
    ["the root, with the sizes of all keys", "", true, 5],
  ] as const) {
    const pairs: (readonly [number, number])[] = [];
    for (let round = 0; round < rounds; round++)
      pairs.push([
        await timeMs(() => large.inspect.listChildren(prefix, { sizes })),
        await timeMs(() => small.inspect.listChildren(prefix, { sizes })),
      ]);
    const [largeMs, smallMs] = [median(pairs.map((pair) => pair[0])), median(pairs.map((pair) => pair[1]))];
    print(`  opening ${what}: ${largeMs.toFixed(2)} ms, and ${smallMs.toFixed(2)} ms with 1,000 keys`);
    goals.push(summarize(`opening ${what}`, [largeMs / smallMs], { unit: "x 1,000 keys", required: 2, comparison: "atMost" }));
  }
  await small.close();
  print(`  a search on an idle node: ${(await timeMs(() => large.inspect.search({ all: true }, "absent"))).toFixed(0)} ms`);
  for (const writers of WRITERS) {
    const pairs: (readonly [number, number])[] = [];
    const searchTimes: number[] = [];
    // The first pair is a warm-up.
    for (let pair = 0; pair <= (quick ? 3 : 7); pair++)
      pairs.push([await measureWrites(large, writers, 1, searchTimes), await measureWrites(large, writers, 1)]);
    pairs.shift();
    const [during, without] = [median(pairs.map((pair) => pair[0])), median(pairs.map((pair) => pair[1]))];
    const searchMs = median(searchTimes).toFixed(0);
    print(
      `  p99 of ${writers} writers: ${during.toFixed(2)} ms during searches of ${searchMs} ms, ${without.toFixed(2)} ms without`,
    );
    const ratios = pairs.map(([a, b]) => a / b);
    goals.push(
      summarize(`p99 of ${writers} writers during a search`, ratios, { unit: "x without", required: 1.5, comparison: "atMost" }),
    );
  }
  await large.close();
}
