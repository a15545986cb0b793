/**
 * A write workload with watches open in the callers' process. It lasts until every watch has
 * received all its events.
 */
import type { Engine, Watch } from "d-engine";
import { runLoad, type LoadResult } from "./load.ts";
import type { Watchers } from "./protocol.ts";

/** Opens the watches, writes, waits for the last event, and closes the watches. */
export async function runWatchedLoad(
  engine: Engine,
  load: { readonly clients: number; readonly seconds: number },
  { count, target }: Watchers,
  put: (client: number, count: number) => Promise<unknown>,
): Promise<LoadResult> {
  let delivered = 0;
  let onDelivered = (): void => {};
  const consume = async (watch: Watch): Promise<void> => {
    for await (const batch of watch) {
      if (batch.kind !== "events") continue;
      delivered += batch.events.length;
      onDelivered();
    }
  };
  const watches = Array.from({ length: count }, (_, i) => engine.watch(target === "the key" ? "00000000" : `other/${i}`));
  const consumers = Promise.all(watches.map(consume));
  await Promise.all(watches.map((watch) => watch.ready()));
  const startedAt = performance.now();
  const result = await runLoad(load, put);
  const expected = target === "the key" ? result.operations * count : 0;
  await new Promise<void>((resolve) => {
    onDelivered = () => {
      if (delivered >= expected) resolve();
    };
    onDelivered();
  });
  const seconds = (performance.now() - startedAt) / 1000;
  await Promise.all(watches.map((watch) => watch.close()));
  await consumers;
  return { ...result, seconds };
}
