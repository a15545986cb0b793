/** Creates certificate revocation lists (CRLs) like those that CAs publish. */
import { sign, X509Certificate } from "node:crypto";
import { AsnConvert } from "@peculiar/asn1-schema";
import {
  AlgorithmIdentifier,
  Certificate,
  CertificateList,
  RevokedCertificate,
  TBSCertList,
  Time,
  Version,
} from "@peculiar/asn1-x509";
import type { KeyPair } from "../../host/tls/node-x509.ts";

const ECDSA_WITH_SHA256 = "1.2.840.10045.4.3.2";
const DAY_MS = 86_400_000;

/** Returns a DER-encoded CRL whose next update was due yesterday. `certificates` are PEM. */
export function revocationList(certificates: readonly string[], issuer: KeyPair): Buffer {
  const revokedCertificates = certificates.map((certificate) => {
    const { serialNumber } = AsnConvert.parse(new X509Certificate(certificate).raw, Certificate).tbsCertificate;
    return new RevokedCertificate({ userCertificate: serialNumber, revocationDate: new Time(new Date()) });
  });
  const signature = new AlgorithmIdentifier({ algorithm: ECDSA_WITH_SHA256 });
  const tbsCertList = new TBSCertList({
    version: Version.v2,
    signature,
    issuer: AsnConvert.parse(new X509Certificate(issuer.cert).raw, Certificate).tbsCertificate.subject,
    thisUpdate: new Time(new Date(Date.now() - 2 * DAY_MS)),
    nextUpdate: new Time(new Date(Date.now() - DAY_MS)),
    ...(revokedCertificates.length === 0 ? {} : { revokedCertificates }),
  });
  const signed = sign("sha256", Buffer.from(AsnConvert.serialize(tbsCertList)), issuer.key);
  const list = new CertificateList({ tbsCertList, signatureAlgorithm: signature, signature: new Uint8Array(signed).buffer });
  return Buffer.from(AsnConvert.serialize(list));
}
