import assert from "node:assert/strict";
import { test } from "node:test";
import { createTable } from "./packed-table.ts";
import { prefaultSlabs, releasePrefaultedSlabs } from "./slab-buffers.ts";

/** The key, header and framing of a record in a store. */
const STORED_OVERHEAD_BYTES = 80;
const STORED_BYTES = 8 << 20;

test("loading small records uses every slab that was prefaulted for them", () => {
  for (const valueBytes of [200, 400, 16_000]) {
    prefaultSlabs(STORED_BYTES);
    const table = createTable({ hashSeed: { low: 1, high: 2 } });
    const value = new Uint8Array(valueBytes).fill(1);
    for (let stored = 0; stored < STORED_BYTES; stored += valueBytes + STORED_OVERHEAD_BYTES)
      assert.equal(table.value(table.put(new TextEncoder().encode(`key/${stored}`), value, 2)).at(-1), 1);
    assert.equal(releasePrefaultedSlabs(), 0, `${valueBytes} bytes`);
  }
});

test("prefaulting is bounded, whatever size is announced", () => {
  for (const [storedBytes, slabs] of [
    [Number.NaN, 0],
    [STORED_BYTES, 7],
    [Number.POSITIVE_INFINITY, 256],
  ] as const) {
    prefaultSlabs(storedBytes);
    assert.equal(releasePrefaultedSlabs(), slabs);
  }
});
