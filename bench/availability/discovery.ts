/**
 * Measures how long three processes take from their start to their first writes, with a bucket and with a
 * `bootstrap` list. Both use a join key. The S3 server runs in this process.
 */
import { mkdtempSync } from "node:fs";
import path from "node:path";
import type { EngineOptions } from "d-engine";
import { S3_ENVIRONMENT, startMemoryS3 } from "../../test/support/memory-s3.ts";
import { NodeProcess } from "../../test/support/process-cluster.ts";
import type { BenchContext } from "../context.ts";
import { median, round, summarize } from "../report.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

const program = new URL("./discovery-member.ts", import.meta.url);

/** Returns when each member's write was acknowledged, in milliseconds and in ascending order. */
async function start(directoryPrefix: string, usesBucket: boolean): Promise<readonly number[]> {
  const [addresses, s3] = [await freeAddresses(["n1", "n2", "n3"]), await startMemoryS3()];
  const directory = mkdtempSync(directoryPrefix);
  const members = Object.entries(addresses).map(([name, listen]) => {
    const options: EngineOptions = {
      dataDir: path.join(directory, name),
      peer: { listen, joinKey: "k".repeat(32) },
      ...(usesBucket ? { role: "voter" as const, discovery: s3.url } : { name, bootstrap: addresses }),
    };
    return new NodeProcess(name, { program, env: S3_ENVIRONMENT, args: [JSON.stringify(options)] });
  });
  try {
    const startedAt = performance.now();
    const times = await Promise.all(members.map((member) => member.start().then(() => performance.now() - startedAt)));
    return times.toSorted((a, b) => a - b);
  } finally {
    await Promise.all(members.map((member) => member.kill()));
    s3.close();
  }
}

export async function measureDiscovery({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const pairs: (readonly [list: readonly number[], bucket: readonly number[]])[] = [];
  for (let pair = 0; pair <= (quick ? 3 : 9); pair++)
    pairs.push([await start(directoryPrefix, false), await start(directoryPrefix, true)]);
  // The first pair fills the compile cache.
  pairs.shift();
  print("\nthree replicas, from their start");
  for (const [what, at] of [
    ["the first write", 0],
    ["a write by each", 2],
  ] as const) {
    const [list, bucket] = [0, 1].map((side) => round(median(pairs.map((pair) => pair[side]![at]!))));
    print(`  to ${what}: ${bucket} ms with a bucket, ${list} ms with a bootstrap list`);
    const ratios = pairs.map((pair) => pair[1][at]! / pair[0][at]!);
    goals.push(
      summarize(`three replicas with a bucket, start to ${what} vs. a list`, ratios, {
        unit: "x",
        required: 1.5,
        comparison: "atMost",
      }),
    );
  }
}
