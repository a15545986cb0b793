/**
 * A memory-constrained process whose node deletes a huge number of keys in one revision while a
 * watch reads all the events.
 *
 * Takes the number of keys as its argument, needs --expose-gc, and prints the outcome as JSON.
 */
import { Engine } from "d-engine";

const CALLS = 2_000;

const keys = Number(process.argv[2]);
// With this little memory, history is compacted right after this revision, before it is read.
const engine = await Engine.open({ dataDir: "memory:" });
await engine.waitReady();
for (let from = 0; from < keys; from += CALLS) {
  const calls = Array.from({ length: Math.min(CALLS, keys - from) }, (_, i) =>
    engine.put(`k${String(from + i).padStart(7, "0")}`, "v"),
  );
  await Promise.all(calls);
}

const watch = engine.watch({ all: true }, { only: "deletes" });
await watch.ready();
(globalThis as { gc?: () => void }).gc?.();
const before = process.memoryUsage.rss();
let peak = before;
const sampler = setInterval(() => (peak = Math.max(peak, process.memoryUsage.rss())), 5);
let events = 0;
let largest = 0;
let batches = 0;
let iterations = 0;
let lastKey = "";
let isOrdered = true;
const countIteration = (): void => {
  iterations++;
  immediate = setImmediate(countIteration);
};
let immediate = setImmediate(countIteration);
/**
 * Number of events delivered without yielding to the event loop, as a measure of how long they
 * blocked it.
 */
let burst = 0;
let maxTogether = 0;
let lastIteration = 0;
const reading = (async () => {
  for await (const batch of watch) {
    if (batch.kind !== "events") continue;
    burst = iterations === lastIteration ? burst + batch.events.length : batch.events.length;
    maxTogether = Math.max(maxTogether, burst);
    lastIteration = iterations;
    events += batch.events.length;
    largest = Math.max(largest, batch.events.length);
    batches++;
    for (const event of batch.events) {
      const key = event.kind === "delete" ? event.key : "";
      isOrdered &&= key > lastKey;
      lastKey = key;
    }
    peak = Math.max(peak, process.memoryUsage.rss());
    if (batch.more !== true) return;
  }
})();
const { deleted } = await engine.delete({ all: true }, { timeoutMs: 60_000 });
await reading;
clearInterval(sampler);
clearImmediate(immediate);
const grownMb = (peak - before) / 2 ** 20;
process.stdout.write(`${JSON.stringify({ deleted, events, batches, largest, maxTogether, isOrdered, grownMb })}\n`);
await engine.close();
