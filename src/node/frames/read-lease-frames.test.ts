import assert from "node:assert/strict";
import { test } from "node:test";
import { COVERAGE_EXCEPTIONS_MAX, decodeReadLeaseFrame, encodeReadLeaseFrame } from "./read-lease-frames.ts";

test("a read lease's frame survives encoding, and a malformed one is rejected", () => {
  const message = { step: "published", id: 2 ** 52, index: 9, except: [7, 8] } as const;
  const encode = (fields: object): Uint8Array => encodeReadLeaseFrame({ ...message, ...fields })[0]!;
  assert.deepEqual(decodeReadLeaseFrame(encode({})), message);
  const tooMany = Array.from({ length: COVERAGE_EXCEPTIONS_MAX + 1 }, () => 1);
  for (const fields of [{ step: "" }, { id: -1 }, { index: Number.NaN }, { except: [0.5] }, { except: tooMany }])
    assert.equal(decodeReadLeaseFrame(encode(fields)), undefined);
  for (const bytes of [0, 1, 2, 10, 17, 19]) assert.equal(decodeReadLeaseFrame(encode({}).subarray(0, bytes)), undefined);
});
