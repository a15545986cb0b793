import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeJson, decodeText, encodeJson, encodeText } from "./text.ts";

test("text and JSON are decoded unchanged, and invalid bytes yield undefined", () => {
  for (const text of ["", "ä\u0000\u{1f600}", "\ufeffbehind a mark"]) assert.equal(decodeText(encodeText(text)), text);
  assert.equal(decodeText(Uint8Array.of(0xc3)), undefined);
  assert.deepEqual(decodeJson(encodeJson({ a: ["ä"] })), { a: ["ä"] });
  for (const text of ["", "{", "null", "5", '"text"']) assert.equal(decodeJson(encodeText(text)), undefined, text);
  assert.equal(decodeJson(Uint8Array.of(0x7b, 0xff, 0x7d)), undefined);
});
