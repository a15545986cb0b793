import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { mapKey } from "../../../core/bytes.ts";
import { parseHex, parseKey, showKey, textToKey, toHex } from "./bytes.ts";
import { decodeKubernetes } from "./kubernetes.ts";
import { indentJson } from "./values.ts";
import { formatDuration } from "./units.ts";

test("every key and value survives being shown and parsed", async () => {
  const unit = fc.constantFrom("\\", "x", "4", "f", "é", "\n", "\uFEFF", "/", " ", "\u200d", "👩");
  const keys = fc.oneof(fc.uint8Array().map(mapKey), fc.string({ unit }).map(textToKey));
  await fc.assert(
    fc.property(keys, (key) => parseKey(showKey(key)) === key),
    { numRuns: 2_000 },
  );
  await fc.assert(fc.property(fc.uint8Array(), (bytes) => assert.deepEqual(parseHex(toHex(bytes)), bytes)));
});

test("ordinary accents are shown, and stacked ones are escaped", () => {
  assert.equal(showKey(textToKey("e\u0301")), "e\u0301");
  assert.equal(showKey(textToKey(`e${"\u0301".repeat(9)}`)), `e${String.raw`\xcc\x81`.repeat(9)}`);
});

test("keys that differ in spaces look different, and joined emoji and Persian stay text", () => {
  const shown = ["c d", "c  d", "c d ", "c\u00a0d", "a\u200db"].map((key) => showKey(textToKey(key)));
  assert.deepEqual(shown, ["c d", "c\\x20\\x20d", "c d\\x20", "c\\xc2\\xa0d", "a\\xe2\\x80\\x8db"]);
  for (const key of ["👩\u200d💻", "می\u200cخواهم"]) assert.equal(showKey(textToKey(key)), key);
});

test("a duration is not cut down to whole minutes", () => {
  assert.deepEqual([60_000, 90_000, 100_000, 5_400_000].map(formatDuration), ["1 min", "1.5 min", "1.7 min", "1 h 30 min"]);
});

test("indenting JSON changes only white space", async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ maxDepth: 5 }), (value) =>
      assert.equal(indentJson(JSON.stringify(value)), JSON.stringify(value, undefined, 2)),
    ),
  );
  assert.equal(indentJson('{"2":1.0, "1":12345678901234567890}'), '{\n  "2": 1.0,\n  "1": 12345678901234567890\n}');
});

test("a Kubernetes object of an unknown kind is decoded by field number, and a truncated one is rejected", () => {
  const field = (number: number, content: string) => String.fromCharCode(8 * number + 2, content.length) + content;
  const bytes = Buffer.from(`k8s\0${field(1, field(1, "v9") + field(2, "Widget"))}${field(2, field(2, field(1, "on")))}`);
  const schema = { kinds: {}, messages: [{}] };
  assert.deepEqual(decodeKubernetes(bytes, schema), { apiVersion: "v9", kind: "Widget", field2: [{ field1: ["on"] }] });
  assert.throws(() => decodeKubernetes(bytes.subarray(0, -1), schema), /not valid protobuf/);
});
