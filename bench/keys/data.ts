/** Measures increments of one hot key against plain puts, and reads from a view. */
import { Engine } from "d-engine";
import { startEngine } from "../harness/engine.ts";
import type { BenchContext } from "../context.ts";
import { keyIndex, createKeys } from "../harness/load.ts";
import { measure } from "../harness/measure.ts";
import { median, round, rowsTable, summarize, type Row } from "../report.ts";
import { VALUE_BYTES } from "../harness/protocol.ts";

const KEYS = 10_000;
const CALLERS = 500;
const VIEW_READS = 5_000_000;

/** Alternates puts and increments on one cluster. The first pair is a warm-up and is discarded. */
export async function measureIncrements({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const cluster = await startEngine({ directoryPrefix, nodes: 3, mode: "durable", keys: KEYS });
  const load = { clients: CALLERS, keys: KEYS, seconds: quick ? 0.7 : 2 };
  const pairs: { readonly share: number; readonly rows: readonly Row[] }[] = [];
  for (let pair = 0; pair <= (quick ? 3 : 5); pair++) {
    const put = { name: "put, many keys", ...(await measure(cluster.nodes, { ...load, operation: "put" })) };
    const increment = { name: "increment, one key", ...(await measure(cluster.nodes, { ...load, operation: "increment" })) };
    if (put.failures + increment.failures > 0) throw new Error("some calls failed, so the measurement is invalid");
    if (pair > 0) pairs.push({ share: (100 * increment.perSecond) / put.perSecond, rows: [put, increment] });
  }
  await cluster.close();
  print(`\nThree nodes, durable, ${CALLERS} callers`);
  print(rowsTable(pairs.toSorted((a, b) => a.share - b.share)[pairs.length >> 1]!.rows));
  const shares = pairs.map(({ share }) => share);
  goals.push(
    summarize(`${CALLERS} concurrent increments of one key`, shares, { unit: "% of puts", required: 60, comparison: "atLeast" }),
  );
}

export async function measureViewReads({ print, goals }: BenchContext): Promise<void> {
  const engine = await Engine.open({ dataDir: "memory:" });
  const keys = createKeys(KEYS);
  await Promise.all(keys.map((key) => engine.put(key, new Uint8Array(VALUE_BYTES))));
  const view = await engine.view({ all: true });
  const throughputs = Array.from({ length: 5 }, () => {
    const startedAt = performance.now();
    let hits = 0;
    for (let count = 0; count < VIEW_READS; count++) hits += view.get(keys[keyIndex(0, count, KEYS)]!)?.version ?? 0;
    if (hits !== VIEW_READS) throw new Error("the view is missing keys");
    return (1_000 * VIEW_READS) / (performance.now() - startedAt);
  });
  await engine.close();
  print(`\nview.get() among ${round(KEYS)} keys: ${round(median(throughputs))} per second`);
  goals.push(summarize("view.get()", throughputs, { unit: "per s", required: 5_000_000, comparison: "atLeast" }));
}
