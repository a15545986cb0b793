import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import type { Stream } from "./stream.ts";
import { StreamTable } from "./stream-table.ts";

test("the table matches a Map, whichever IDs the peer skips", async () => {
  const step = fc.record({ skipped: fc.constantFrom(0, 0, 3, 63, 1_023), closes: fc.option(fc.nat()) });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 300, size: "max" }), (steps) => {
      const table = new StreamTable();
      const map = new Map<number, Stream>();
      const streams: Stream[] = [];
      for (const { skipped, closes } of steps) {
        const stream = { id: (streams.at(-1)?.id ?? -1) + 2 + 2 * skipped, nextInBucket: undefined } as Stream;
        streams.push(stream);
        table.add(stream);
        map.set(stream.id, stream);
        // The stream may already be closed.
        const closed = closes === null ? undefined : streams[closes % streams.length]!;
        if (closed !== undefined) table.delete(closed);
        map.delete(closed?.id ?? 0);
        assert.equal(table.size, map.size);
      }
      for (const { id } of streams) assert.equal(table.get(id), map.get(id));
      assert.deepEqual(
        table.values().map(({ id }) => id),
        [...map.keys()],
      );
    }),
  );
});
