/** Runs the join key's certificates on Node.js. test/interop/runtimes.interop.test.ts runs them where they are used. */
import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { test } from "node:test";
import { createJoinKeyCertificate } from "./join-key-certificate.ts";

const [OLD, NEW] = ["o".repeat(32), "n".repeat(32)];

test("a member's certificate verifies against the CA that another member derives from the same key, and no other", () => {
  const leaf = new X509Certificate(createJoinKeyCertificate({ joinKeys: [OLD, NEW] }).cert);
  const isIssuedBy = (joinKey: string): boolean =>
    leaf.verify(new X509Certificate(createJoinKeyCertificate({ joinKeys: [joinKey] }).ca).publicKey);
  assert.deepEqual([isIssuedBy(OLD), isIssuedBy(NEW), leaf.ca], [true, false, false]);
  assert.match(`${leaf.validFrom} ${leaf.validTo}`, /1970 GMT .* 9999 GMT/);
});
