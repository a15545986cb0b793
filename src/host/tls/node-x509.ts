/**
 * Creates CA, CA-signed and self-signed certificates. Node.js generates the keys and signatures and
 * can parse certificates, but cannot encode them, so a library does that. This module is loaded
 * only when a certificate is needed.
 */
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  randomBytes,
  sign,
  X509Certificate,
} from "node:crypto";
import { isIP } from "node:net";
import { AsnConvert, OctetString } from "@peculiar/asn1-schema";
import {
  AlgorithmIdentifier,
  AttributeTypeAndValue,
  AttributeValue,
  AuthorityKeyIdentifier,
  BasicConstraints,
  Certificate,
  ExtendedKeyUsage,
  Extension,
  Extensions,
  GeneralName,
  id_ce_authorityKeyIdentifier,
  id_ce_basicConstraints,
  id_ce_extKeyUsage,
  id_ce_keyUsage,
  id_ce_subjectAltName,
  id_ce_subjectKeyIdentifier,
  id_kp_clientAuth,
  id_kp_serverAuth,
  KeyIdentifier,
  KeyUsage,
  KeyUsageFlags,
  Name,
  RelativeDistinguishedName,
  SubjectAlternativeName,
  SubjectKeyIdentifier,
  SubjectPublicKeyInfo,
  TBSCertificate,
  Validity,
  Version,
} from "@peculiar/asn1-x509";

/** Certificates are backdated by this much to tolerate clock skew. */
const CERTIFICATE_BACKDATE_MS = 300_000;

export interface CertificateRequest {
  readonly name: string;
  /**
   * A "ca" certificate signs other certificates. A "server" certificate is for listeners and peer
   * connections. A "client" certificate is only for outgoing connections.
   */
  readonly kind: "ca" | "server" | "client";
  /** The host names and IP addresses of a server. */
  readonly hosts: readonly string[];
  /** Further subject alternative names, such as a SPIFFE ID. */
  readonly uris?: readonly string[];
  /** Infinity makes the certificate valid whatever the clocks say. */
  readonly validityMs: number;
}

/** A certificate and its key, both as PEM. */
export interface KeyPair {
  readonly cert: string;
  readonly key: string;
}

const ECDSA_WITH_SHA256 = "1.2.840.10045.4.3.2";
const COMMON_NAME = "2.5.4.3";

export function generatePrivateKey(): string {
  return generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey.export({ type: "pkcs8", format: "pem" }).toString();
}

/** Returns a PEM certificate for the key, signed by `issuer`, or self-signed if that is omitted. */
export function createCertificate(request: CertificateRequest, key: string, issuer?: KeyPair): string {
  const { name, kind, hosts, uris = [], validityMs } = request;
  const subject = createName(name);
  const publicKey = derivePublicKey(key);
  const issuerKey = issuer?.key ?? key;
  const algorithm = new AlgorithmIdentifier({ algorithm: ECDSA_WITH_SHA256 });
  const usage = kind === "ca" ? KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign : KeyUsageFlags.digitalSignature;
  const extensions = [
    extension(id_ce_basicConstraints, new BasicConstraints(kind === "ca" ? { cA: true, pathLenConstraint: 0 } : {}), true),
    extension(id_ce_keyUsage, new KeyUsage(usage), true),
    extension(id_ce_subjectKeyIdentifier, new SubjectKeyIdentifier(computeKeyId(publicKey))),
    extension(
      id_ce_authorityKeyIdentifier,
      new AuthorityKeyIdentifier({ keyIdentifier: new KeyIdentifier(computeKeyId(derivePublicKey(issuerKey))) }),
    ),
  ];
  if (kind !== "ca")
    extensions.push(
      extension(id_ce_extKeyUsage, new ExtendedKeyUsage([id_kp_clientAuth, ...(kind === "server" ? [id_kp_serverAuth] : [])])),
    );
  const names = [...hosts.map(toGeneralName), ...uris.map((uri) => new GeneralName({ uniformResourceIdentifier: uri }))];
  if (names.length > 0) extensions.push(extension(id_ce_subjectAltName, new SubjectAlternativeName(names)));
  const tbsCertificate = new TBSCertificate({
    version: Version.v3,
    serialNumber: serialNumber(),
    signature: algorithm,
    issuer: issuer === undefined ? subject : parseSubject(issuer.cert),
    validity: createValidity(validityMs),
    subject,
    subjectPublicKeyInfo: publicKey,
    extensions: new Extensions(extensions),
  });
  const signatureValue = sign("sha256", Buffer.from(AsnConvert.serialize(tbsCertificate)), issuerKey);
  const certificate = new Certificate({
    tbsCertificate,
    signatureAlgorithm: algorithm,
    signatureValue: toArrayBuffer(signatureValue),
  });
  return new X509Certificate(Buffer.from(AsnConvert.serialize(certificate))).toString();
}

function createValidity(validityMs: number): Validity {
  // RFC 5280, 4.1.2.5 reserves this date for certificates that do not expire.
  if (validityMs === Number.POSITIVE_INFINITY)
    return new Validity({ notBefore: new Date(0), notAfter: new Date("9999-12-31T23:59:59Z") });
  return new Validity({ notBefore: new Date(Date.now() - CERTIFICATE_BACKDATE_MS), notAfter: new Date(Date.now() + validityMs) });
}

function createName(commonName: string): Name {
  const value = new AttributeValue({ utf8String: commonName });
  return new Name([new RelativeDistinguishedName([new AttributeTypeAndValue({ type: COMMON_NAME, value })])]);
}

/** Returns the subject exactly as encoded in the certificate, because verifiers compare it bytewise. */
function parseSubject(cert: string): Name {
  return AsnConvert.parse(new X509Certificate(cert).raw, Certificate).tbsCertificate.subject;
}

function derivePublicKey(key: string): SubjectPublicKeyInfo {
  return AsnConvert.parse(createPublicKey(createPrivateKey(key)).export({ type: "spki", format: "der" }), SubjectPublicKeyInfo);
}

/** The SHA-1 key identifier of RFC 5280, 4.2.1.2. The hash is not security-relevant. */
function computeKeyId({ subjectPublicKey }: SubjectPublicKeyInfo): ArrayBuffer {
  return toArrayBuffer(createHash("sha1").update(new Uint8Array(subjectPublicKey)).digest());
}

/** Returns 16 random bytes that form a positive integer with no leading zero byte. */
function serialNumber(): ArrayBuffer {
  const bytes = randomBytes(16);
  bytes[0] = (bytes[0]! & 0x7f) | 0x40;
  return toArrayBuffer(bytes);
}

function toGeneralName(host: string): GeneralName {
  return new GeneralName(isIP(host) === 0 ? { dNSName: host } : { iPAddress: host });
}

function extension(extnID: string, value: object, critical = false): Extension {
  return new Extension({ extnID, critical, extnValue: new OctetString(AsnConvert.serialize(value)) });
}

function toArrayBuffer(bytes: Uint8Array): ArrayBuffer {
  return new Uint8Array(bytes).buffer;
}
