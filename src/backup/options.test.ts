import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../index.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

test("a weak encryption key is rejected without being repeated", async () => {
  for (const encryptionKey of ["hunter2", "hunter2 ".repeat(10)])
    await assert.rejects(Engine.open({ dataDir: temporaryDirectory(), backup: { url: "s3://bucket", encryptionKey } }), {
      code: "INVALID_ARGUMENT",
      message: /^(?!.*hunter2).*encryptionKey.*openssl rand/,
    });
});
