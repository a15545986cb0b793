/**
 * A counter that is safe under concurrent increments. Each caller reads the value, writes the next
 * one with a compare-and-swap and retries on conflict, so no increment is lost.
 */
import { Engine } from "d-engine";

const engine = await Engine.open({ dataDir: "./data" });

async function increment(key: string): Promise<number> {
  for (;;) {
    const current = await engine.get(key);
    const next = Number(current?.text() ?? 0) + 1;
    if (await engine.compareAndSwap(key, current?.value, String(next))) return next;
  }
}

const before = Number((await engine.get("visits"))?.text() ?? 0);
await Promise.all(Array.from({ length: 20 }, () => increment("visits")));
console.log("incremented by", Number((await engine.get("visits"))?.text()) - before);

await engine.close();
