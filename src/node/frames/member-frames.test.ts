import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import {
  decodeChangeMember,
  decodeDataHash,
  encodeChangeMember,
  encodeDataHash,
  snapshotRequestFrame,
  repairedFrame,
} from "./member-frames.ts";

const join = (parts: readonly Uint8Array[]): Uint8Array => new Uint8Array(Buffer.concat(parts));
const number = fc.integer({ min: 0, max: Number.MAX_SAFE_INTEGER });

test("data check and repair frames round-trip", async () => {
  const hashes = fc.record({ term: number, round: number, index: number, hash: fc.option(number, { nil: undefined }) });
  await fc.assert(fc.property(hashes, (hash) => assert.deepEqual(decodeDataHash(join(encodeDataHash(hash))), { ...hash })));
  await fc.assert(
    fc.property(number, (index) =>
      assert.equal(snapshotRequestFrame.decode(join(snapshotRequestFrame.encode({ index })))?.index, index),
    ),
  );
  const repaired = { bootId: 3, request: 4 };
  assert.deepEqual(repairedFrame.decode(join(repairedFrame.encode(repaired))), repaired);
  const change = { ...repaired, change: { what: "repair", id: "0123456789abcdef" } } as const;
  assert.deepEqual(decodeChangeMember(join(encodeChangeMember(change))), change);
});

test("malformed frames are ignored", async () => {
  const garbage = fc.uint8Array({ maxLength: 100 });
  await fc.assert(
    fc.property(garbage, (bytes) => {
      assert.deepEqual(
        [decodeDataHash(bytes), repairedFrame.decode(bytes), snapshotRequestFrame.decode(bytes)?.index],
        [undefined, undefined, undefined],
      );
    }),
  );
  const otherVersion = new TextEncoder().encode(`,${JSON.stringify({ version: 2, term: 1, round: 1, revision: 1, hash: 1 })}`);
  assert.equal(decodeDataHash(otherVersion), undefined, "a hash of another version is not compared");
});
