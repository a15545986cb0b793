import assert from "node:assert/strict";
import { GCProfiler, getHeapStatistics } from "node:v8";
import { test } from "node:test";
import { createBufferCollector } from "./buffer-collector.ts";

test("a thread that discards many large buffers retains few of them", () => {
  const collect = createBufferCollector(8 << 20)!;
  const before = getHeapStatistics().external_memory;
  let most = 0;
  let last: Uint8Array | undefined;
  for (let i = 0; i < 2_000; i++) {
    last = new Uint8Array(100_000);
    collect();
    most = Math.max(most, getHeapStatistics().external_memory - before);
  }
  // V8 frees some of them slightly later.
  assert.ok(last !== undefined && most < 32 << 20, `${most} bytes`);
  assert.equal("gc" in globalThis, false);
});

test("nothing is collected if memory is plentiful", () => {
  assert.equal(createBufferCollector(100 << 20), undefined);
});

test("a large heap is left to V8", () => {
  const collect = createBufferCollector(1 << 20)!;
  const heap = Array.from({ length: 16 }, () => Array.from({ length: 1 << 20 }, () => 0));
  const kept: Uint8Array[] = [];
  const profiler = new GCProfiler();
  profiler.start();
  for (let i = 0; i < 40; i++) {
    kept.push(new Uint8Array(500_000));
    collect();
  }
  const full = profiler.stop().statistics.filter(({ gcType }) => gcType === "MarkSweepCompact");
  assert.ok(heap.length > 0 && full.length <= 2, `${full.length} collections`);
});
