/**
 * Measures sequential embedded writes for the `npm run bench -- etcd` table, alternating between this
 * build and an earlier one in short slices. Prints the rows as JSON.
 *
 *   node sequential-writes.ts '{ "directory": "/tmp", "quick": true, "against": "../before" }'
 */
import path from "node:path";
import { createCheckoutHome } from "../harness/compare-builds.ts";
import { HOME, startEngine, type Mode } from "../harness/engine.ts";
import { measure, type Measurement } from "../harness/measure.ts";

const { directory, quick, against } = JSON.parse(process.argv[2] ?? "{}") as {
  readonly directory: string;
  readonly quick?: boolean;
  readonly against?: string;
};
const directoryPrefix = path.join(directory, "embedded-");
const homes = new Map([["this", HOME]]);
if (against !== undefined) homes.set("before", createCheckoutHome(against, directoryPrefix));

const SLICE = { operation: "put", clients: 1, keys: 1_000, seconds: 0.2 } as const;
/** Time for V8 to JIT-compile one node. */
const WARMUP_SECONDS = quick === true ? 3 : 4;
const SLICES = 21;

type Slices = Map<string, Measurement[]>;

async function measureSlices(nodes: 1 | 3, mode: Mode): Promise<Slices> {
  const slices: Slices = new Map([...homes.keys()].map((name) => [name, []]));
  for (let start = 0; start < (quick === true ? 1 : 3); start += 1) {
    const sides = [];
    for (const [name, home] of homes)
      sides.push({ name, cluster: await startEngine({ directoryPrefix, nodes, mode, keys: SLICE.keys, home }) });
    // Alternate during warm-up too. A side that had been idle for long would run a GC while being
    // measured.
    for (let second = 0; second < WARMUP_SECONDS * nodes; second += 1)
      for (const { cluster } of sides) await measure(cluster.nodes, { ...SLICE, seconds: 1 });
    for (let slice = 0; slice < SLICES; slice += 1) {
      for (const { name, cluster } of slice % 2 === 0 ? sides : sides.toReversed()) {
        const measured = await measure(cluster.nodes, SLICE);
        if (measured.failures > 0) throw new Error(`${measured.failures} writes failed on ${name}`);
        slices.get(name)!.push(measured);
      }
    }
    await Promise.all(sides.map(({ cluster }) => cluster.close()));
  }
  return slices;
}

function row(name: string, max: number, slices: Slices, metric: "p50Us" | "cpuPerOperationUs"): unknown {
  const rounds = Object.fromEntries([...slices].map(([side, results]) => [side, results.map((slice) => slice[metric])]));
  return { heading: { name, against: "before", max }, rounds };
}

const [durable, relaxed, three] = [
  await measureSlices(1, "durable"),
  await measureSlices(1, "relaxed"),
  await measureSlices(3, "durable"),
];
process.stdout.write(
  JSON.stringify([
    row("sequential embedded writes, one node, p50 us", 0.65, durable, "p50Us"),
    row("the same with `unsafeNoFsync`", 0.6, relaxed, "p50Us"),
    row("sequential embedded writes, three nodes, p50 us", 0.8, three, "p50Us"),
    row("the same, CPU us of all three nodes", 0.65, three, "cpuPerOperationUs"),
  ]),
);
