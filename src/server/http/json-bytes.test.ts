import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { messageToJson } from "../../wire/codec/json-codec.ts";
import { toJsonBytes } from "./json-bytes.ts";

test("a message's JSON bytes match its JSON text for fields of any length", () => {
  const name = "etcdserverpb.RangeResponse";
  const kvs = [0, 1, 1_023, 1_024, 1_025, 1_026, 49_152, 100_000].map((bytes) => ({
    key: randomBytes(bytes),
    value: randomBytes(bytes + 1),
  }));
  for (const message of [{ kvs: [] }, { kvs: kvs.slice(0, 2) }, { kvs, count: 7 }]) {
    const bytes = toJsonBytes((embed) => JSON.stringify(messageToJson(name, message, embed)));
    assert.equal(Buffer.from(bytes).toString(), JSON.stringify(messageToJson(name, message)));
  }
});

test("large text is escaped as JSON.stringify() escapes it", () => {
  const text = `\uFEFF${String.fromCharCode(...Array.from({ length: 300 }, (_, code) => code))}\u2028€😀`;
  const texts = ["", text, text.repeat(10), "é", "\0".repeat(100_000)];
  const bytes = toJsonBytes((embed) => JSON.stringify(texts.map((each) => embed(Buffer.from(each), "utf8"))));
  assert.deepEqual(bytes, Buffer.from(JSON.stringify(texts)));
});
