import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { messageToJson, messageToJsonBytes } from "./json-codec.ts";

test("a message's JSON bytes match its JSON text for fields of any length", () => {
  const kvs = [0, 1, 1_023, 1_024, 1_025, 1_026, 100_000].map((bytes) => ({
    key: randomBytes(bytes),
    value: randomBytes(bytes + 1),
  }));
  for (const message of [{ kvs: [] }, { kvs: kvs.slice(0, 2) }, { kvs, count: 7 }]) {
    const text = JSON.stringify(messageToJson("etcdserverpb.RangeResponse", message));
    assert.equal(Buffer.from(messageToJsonBytes("etcdserverpb.RangeResponse", message)).toString(), text);
  }
});

test("a string field is not mistaken for the placeholder of a large field", () => {
  const name = "etcdserverpb.WatchResponse";
  const message = { cancel_reason: "~", events: [{ kv: { value: randomBytes(2_000) } }] };
  assert.equal(Buffer.from(messageToJsonBytes(name, message)).toString(), JSON.stringify(messageToJson(name, message)));
});
