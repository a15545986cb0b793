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

test("server-side encryption parameters that a server would reject are rejected at startup", async () => {
  for (const query of ["serverSideEncryption=kms", "kmsKeyId=", "kmsKeyId=a%0Ab", "serverSideEncryption=AES256&kmsKeyId=key"])
    await assert.rejects(Engine.open({ dataDir: temporaryDirectory(), backup: { url: `s3://bucket?${query}` } }), {
      code: "INVALID_ARGUMENT",
      message: /(?:serverSideEncryption|kmsKeyId) (?:must|does not apply)/,
    });
});
