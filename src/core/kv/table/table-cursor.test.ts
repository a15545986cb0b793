import assert from "node:assert/strict";
import { test } from "node:test";
import { createTable } from "./packed-table.ts";

/** Enough for a tree of three levels. */
const KEYS = 12_000;
const keyOf = (number: number): Uint8Array => Uint8Array.of(number >>> 8, number & 0xff);

test("a cursor at a revision skips exactly the keys deleted by then, while nodes split and merge", () => {
  const table = createTable({ hashSeed: { low: 1, high: 2 } });
  let state = 1;
  const random = (limit: number): number => ((state = (Math.imul(state, 1664525) + 1013904223) >>> 0) >>> 8) % limit;
  /** Infinity for a live key, and 0 for one that never existed. */
  const deletedAt = new Float64Array(KEYS);
  let revision = 2 ** 32 - 100;
  let compactRevision = revision;
  const writeRun = (): void => {
    const [from, stride, isPut] = [random(KEYS), 1 + random(2) * random(200), random(2) === 0];
    const to = Math.min(KEYS, from + random(KEYS / 3));
    revision++;
    for (let number = from; number < to; number += stride) {
      if (isPut === (deletedAt[number] === Number.POSITIVE_INFINITY)) continue;
      if (isPut) table.put(keyOf(number), new Uint8Array(0), revision);
      else table.delete(table.find(keyOf(number)), revision, "request");
      deletedAt[number] = isPut ? Number.POSITIVE_INFINITY : revision;
    }
    table.publish(revision);
    table.compact(compactRevision, random(3_000));
  };
  for (let round = 0; round < 150; round++) {
    writeRun();
    compactRevision = Math.max(compactRevision, revision - 20);
    const at = revision - random(revision - compactRevision + 1);
    const [start, end, step] = [random(KEYS / 2), KEYS - random(KEYS / 2), random(2) * 2 - 1];
    const cursor = table.cursor({ start: keyOf(start), end: keyOf(end) }, step > 0 ? "ascending" : "descending", at);
    for (let number = step > 0 ? start : end - 1; number >= start && number < end; number += step) {
      if (deletedAt[number]! <= at) continue;
      assert.equal(cursor.next(), table.find(keyOf(number)));
      if (random(4_000) === 0) writeRun();
    }
    assert.equal(cursor.next(), 0);
  }
});
