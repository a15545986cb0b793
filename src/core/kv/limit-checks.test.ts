import assert from "node:assert/strict";
import { test } from "node:test";
import { contains, singleKeyInterval } from "../bytes.ts";
import { KEY_BYTES_MAX } from "../limits.ts";
import { truncateBounds } from "./limit-checks.ts";

test("an interval with shortened bounds contains the same keys", () => {
  const bytes = (length: number, last: number): Uint8Array => new Uint8Array(length).fill(5).fill(last, length - 1);
  const lengths = [1, KEY_BYTES_MAX - 1, KEY_BYTES_MAX];
  const keys = lengths.flatMap((length) => [4, 5, 6].map((last) => bytes(length, last)));
  const bounds = [KEY_BYTES_MAX, KEY_BYTES_MAX + 1, KEY_BYTES_MAX + 2, 100_000].flatMap((length) =>
    [4, 5, 6].map((last) => bytes(length, last)),
  );
  const intervals = bounds.flatMap((start) => [
    singleKeyInterval(start),
    { start, end: undefined },
    ...bounds.map((end) => ({ start, end })),
  ]);
  intervals.push(...bounds.map((end) => ({ start: new Uint8Array(0), end })));
  for (const interval of intervals) {
    const short = truncateBounds(interval);
    assert.ok(short.start.length <= KEY_BYTES_MAX + 1 && (short.end?.length ?? 0) <= KEY_BYTES_MAX + 1);
    for (const key of keys) assert.equal(contains(short, key), contains(interval, key));
  }
});
