import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { test } from "node:test";
import { makeCertificate, makeKey, type KeyPair } from "../../cli/certificates/x509.ts";
import { revocationList } from "../../cli/test/revocation-list.ts";
import { EngineError } from "../../errors.ts";
import { revocationsText } from "../../host/node-pem.ts";
import { revokedSerials } from "./revocations.ts";

function authority(): KeyPair {
  const key = makeKey();
  return { key, cert: makeCertificate({ name: "ca", kind: "authority", hosts: [], lifeMs: 3_600_000 }, key) };
}

function certificate(issuer: KeyPair): string {
  return makeCertificate({ name: "a", kind: "client", hosts: [], lifeMs: 3_600_000 }, makeKey(), issuer);
}

test("a file can contain several CRLs, in PEM or DER, and all of them apply", () => {
  const ca = authority();
  const certificates = Array.from({ length: 8 }, () => certificate(ca));
  const [long, short, empty] = [certificates.slice(1), certificates.slice(0, 1), []].map((each) =>
    revocationsText(revocationList(each, ca)),
  );
  const serials = certificates.map((each) => new X509Certificate(each).serialNumber);
  assert.deepEqual([...revokedSerials(`${long}\n# more\n${short}${empty}`, ca.cert, "crl")].toSorted(), serials.toSorted());
  assert.equal(revocationsText(Buffer.from(long!)), long, "PEM is returned unchanged");
  assert.deepEqual([...revokedSerials(empty!, ca.cert, "crl")], []);
});

test("a file that is truncated or has no CRL is rejected with INVALID_ARGUMENT", () => {
  const ca = authority();
  const der = revocationList([certificate(ca)], ca);
  const text = revocationsText(der);
  const broken = ["", "nonsense", ca.cert, text.slice(0, -20), text + text.slice(0, 100), revocationsText(der.subarray(0, 60))];
  for (const each of broken)
    assert.throws(
      () => revokedSerials(each, ca.cert, "crl"),
      (error) => EngineError.is(error, "INVALID_ARGUMENT"),
      each,
    );
});
