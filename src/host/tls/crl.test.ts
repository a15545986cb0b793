import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { test } from "node:test";
import { createCertificate, generatePrivateKey, type KeyPair } from "./node-x509.ts";
import { revocationList } from "../../cli/test/revocation-list.ts";
import { EngineError } from "../../errors.ts";
import { crlToPem } from "./node-pem.ts";
import { parseRevokedSerials } from "./crl.ts";

function createCa(): KeyPair {
  const key = generatePrivateKey();
  return { key, cert: createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs: 3_600_000 }, key) };
}

function issueCertificate(issuer: KeyPair): string {
  return createCertificate({ name: "a", kind: "client", hosts: [], validityMs: 3_600_000 }, generatePrivateKey(), issuer);
}

test("a file can contain several CRLs, in PEM or DER, and all of them apply", () => {
  const ca = createCa();
  const certificates = Array.from({ length: 8 }, () => issueCertificate(ca));
  const [long, short, empty] = [certificates.slice(1), certificates.slice(0, 1), []].map((revoked) =>
    crlToPem(revocationList(revoked, ca)),
  );
  const serials = certificates.map((pem) => new X509Certificate(pem).serialNumber);
  assert.deepEqual([...parseRevokedSerials(`${long}\n# more\n${short}${empty}`, ca.cert, "crl")].toSorted(), serials.toSorted());
  assert.equal(crlToPem(Buffer.from(long!)), long, "PEM is returned unchanged");
  assert.deepEqual([...parseRevokedSerials(empty!, ca.cert, "crl")], []);
});

test("a file that is truncated or has no CRL is rejected with INVALID_ARGUMENT", () => {
  const ca = createCa();
  const der = revocationList([issueCertificate(ca)], ca);
  const text = crlToPem(der);
  const broken = ["", "nonsense", ca.cert, text.slice(0, -20), text + text.slice(0, 100), crlToPem(der.subarray(0, 60))];
  for (const content of broken)
    assert.throws(
      () => parseRevokedSerials(content, ca.cert, "crl"),
      (error) => EngineError.is(error, "INVALID_ARGUMENT"),
      content,
    );
});
