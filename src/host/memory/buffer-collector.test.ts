import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { GCProfiler } from "node:v8";
import { test } from "node:test";
import { repoUrl } from "../../../test/support/paths.ts";
import { createBufferCollector } from "./buffer-collector.ts";

test("in a small process, discarded buffers are collected long before V8's threshold, at no cost in memory", () => {
  const program = `
    import { GCProfiler } from "node:v8";
    import { createBufferCollector } from ${JSON.stringify(repoUrl("src/host/memory/buffer-collector.ts"))};
    const collect = createBufferCollector(2 << 20);
    const profiler = new GCProfiler();
    profiler.start();
    for (let i = 0; i < 300; i++) {
      new Uint8Array(100_000).fill(1);
      collect();
    }
    const full = profiler.stop().statistics.filter(({ gcType }) => gcType === "MarkSweepCompact");
    console.log(JSON.stringify({ collections: full.length, residentBytes: process.memoryUsage.rss() }));`;
  const output = execFileSync(process.execPath, ["--max-old-space-size=200", "--input-type=module", "-e", program]);
  const { collections, residentBytes } = JSON.parse(String(output)) as { collections: number; residentBytes: number };
  assert.ok(collections >= 5, `${collections} collections`);
  assert.ok(residentBytes < 150 << 20, `${residentBytes} bytes`);
});

test("nothing is collected if memory is plentiful", () => {
  assert.equal(createBufferCollector(100 << 20), undefined);
});

test("a large heap is left to V8", () => {
  const collect = createBufferCollector(1 << 20)!;
  const block = Array.from({ length: 1 << 20 }, () => 0);
  const heap = Array.from({ length: 16 }, () => block.slice());
  const retained: Uint8Array[] = [];
  const profiler = new GCProfiler();
  profiler.start();
  for (let i = 0; i < 40; i++) {
    retained.push(new Uint8Array(500_000));
    collect();
  }
  const full = profiler.stop().statistics.filter(({ gcType }) => gcType === "MarkSweepCompact");
  assert.ok(heap.length > 0 && full.length <= 2, `${full.length} collections`);
});
