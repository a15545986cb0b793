import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { test } from "node:test";
// If toLegacyObject() is the first to load it, Node.js leaves the module without createSecureContext(), which later tests need.
import "node:tls";
import { createCertificate, generatePrivateKey } from "./node-x509.ts";
import { certificateRules, checkCertificateRules, type CertificateRules } from "./certificate-rules.ts";

const NONE: CertificateRules = { names: undefined, hosts: undefined, revoked: new Set() };
const HOSTS: readonly string[] = ["db-1.test", "*.apps.test", "10.0.0.1"];
const certificate = new X509Certificate(
  createCertificate({ name: "cn.test", kind: "client", hosts: HOSTS, validityMs: 3_600_000 }, generatePrivateKey()),
);

const isAdmitted = (rules: Partial<CertificateRules>): boolean =>
  checkCertificateRules(certificate, { ...NONE, ...rules }) === undefined;

test("a certificate matches any of its hosts, addresses and wildcards, but not its common name", () => {
  for (const host of ["db-1.test", "DB-1.test", "a.apps.test", "10.0.0.1"])
    assert.ok(isAdmitted({ hosts: ["other.test", host] }), host);
  for (const host of ["cn.test", "db-2.test", "apps.test", "a.b.apps.test", "10.0.0.2", "test"])
    assert.ok(!isAdmitted({ hosts: [host] }), host);
});

test("a common name must match exactly", () => {
  assert.ok(isAdmitted({ names: ["x", "cn.test"] }));
  for (const name of ["cn", "CN=cn.test", "db-1.test", ""]) assert.ok(!isAdmitted({ names: [name] }), name);
});

test("a revoked certificate is rejected, as is a missing one if a name is required", () => {
  assert.ok(!isAdmitted({ revoked: new Set(["01", certificate.serialNumber]) }));
  assert.ok(isAdmitted({ revoked: new Set(["01"]) }));
  assert.notEqual(checkCertificateRules(undefined, { ...NONE, names: ["a"] }), undefined);
  assert.notEqual(checkCertificateRules(undefined, { ...NONE, hosts: ["a"] }), undefined);
  assert.equal(checkCertificateRules(undefined, { ...NONE, revoked: new Set(["01"]) }), undefined);
  assert.equal(certificateRules(NONE), undefined);
});
