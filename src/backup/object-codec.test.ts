import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { ObjectCodec } from "./object-codec.ts";

const METADATA = { featureLevel: 1, writtenBy: "test" };

for (const key of [undefined, "0f".repeat(32)]) {
  test(`freeing the copies of a large ${key === undefined ? "plain" : "encrypted"} object spares it and its payload`, () => {
    const codec = new ObjectCodec(key);
    // The compressor returns a view of its own buffer for the first size, and a copy for the second.
    for (const bytes of [100_000, 1_000_000]) {
      const payload = new Uint8Array(randomBytes(bytes));
      const object = codec.encode("part", METADATA, [payload]);
      assert.equal(payload.length, bytes);
      assert.deepEqual(codec.decode("part", object), { metadata: METADATA, payload });
    }
  });
}
