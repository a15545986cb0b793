import assert from "node:assert/strict";
import { test } from "node:test";
import { createKeyValue } from "./decoded-kv.ts";

test("json() names the key whose value is not JSON", () => {
  const meta = { createRevision: 1, modRevision: 1, version: 1, lease: undefined };
  const kv = createKeyValue({ ...meta, key: "invoices/694d7a1c", value: Buffer.from("host/17") });
  assert.throws(() => kv.json(), { code: "INVALID_ARGUMENT", message: /not valid JSON in key "invoices\/694d7a1c"/ });
});
