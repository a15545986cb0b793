import assert from "node:assert/strict";
import { test } from "node:test";
import { createKeyValue } from "../decoded-kv.ts";
import { SortedKeyValues } from "./sorted-key-values.ts";

/** ASCII, two characters that UTF-16 and UTF-8 order differently, and a byte that is not UTF-8. */
const PREFIXES = [Buffer.from("a"), Buffer.from("\uffee"), Buffer.from("😀"), Buffer.of(0xff)];

/** @guarantee views */
test("ranges are in byte order while the list grows to many chunks and shrinks to nothing", () => {
  const count = 3_001;
  const keyAt = (index: number): Buffer => Buffer.concat([PREFIXES[index % PREFIXES.length]!, Buffer.from(String(index))]);
  const entries = new SortedKeyValues<number>();
  const model = new Map<number, number | undefined>();
  const compare = (step: number): void => {
    const expected = [...model].map(([index, document]) => ({ key: keyAt(index), document }));
    expected.sort((a, b) => a.key.compare(b.key));
    const [start, end] = [keyAt(step), keyAt(step + 6)];
    const list = (...args: Parameters<typeof entries.list>): unknown =>
      entries.list(...args).map(({ kv, document }) => ({ key: Buffer.from(kv.keyBytes), document }));
    assert.deepEqual(list(), expected);
    assert.deepEqual(
      list({ start, end }),
      expected.filter(({ key }) => key.compare(start) >= 0 && key.compare(end) < 0),
    );
    assert.equal(entries.documentCount, expected.filter(({ document }) => document !== undefined).length);
    for (const { key, document } of expected) assert.equal(entries.get(key)!.document, document);
  };
  for (const [round, operation] of ["insert", "overwrite", "delete"].entries()) {
    for (let step = 1; step <= count; step++) {
      // The count is a prime, so each round visits every key once, in an order of its own.
      const index = (step * (1_237 + round)) % count;
      const meta = { createRevision: 1, modRevision: 1, version: 1, lease: undefined };
      const kv = createKeyValue({ key: keyAt(index), value: new Uint8Array(), ...meta });
      if (operation === "delete") {
        entries.delete(kv);
        model.delete(index);
      } else {
        model.set(index, step % 3 === 0 ? undefined : step);
        entries.put(kv, model.get(index));
      }
      if (step % 1_499 === 0 || step === count) compare(step);
    }
  }
  assert.equal(entries.size, 0);
});
