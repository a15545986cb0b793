/**
 * The join key on runtimes whose TLS library has no pre-shared keys. Each key determines the private
 * key of a CA, so every member can issue itself a certificate that the others trust, and no one
 * else can. The rest is ordinary mutual TLS.
 */
// oxlint-disable-next-line no-restricted-imports -- type-only import
import type { KeyObject } from "node:crypto";
import { loadCrypto } from "../host/node-builtins.ts";
import { deriveFromJoinKey, type JoinKeys } from "./join-key.ts";

/** The name in every member's certificate. Members are not told apart by host. */
const MEMBER_NAME = "member.d-engine.invalid";

/** ASN.1 tags (X.690), and the context-specific ones of RFC 5280. */
const TAG = {
  boolean: 0x01,
  integer: 0x02,
  bits: 0x03,
  bytes: 0x04,
  oid: 0x06,
  text: 0x0c,
  utcTime: 0x17,
  time: 0x18,
  sequence: 0x30,
  set: 0x31,
  dnsName: 0x82,
  version: 0xa0,
  extensions: 0xa3,
} as const;

/** Encoded object identifiers. */
const OID = {
  ecdsaWithSha256: "2a8648ce3d040302",
  commonName: "550403",
  subjectAltName: "551d11",
  basicConstraints: "551d13",
} as const;

interface Subject {
  readonly name: string;
  readonly privateKey: KeyObject;
}

export interface JoinKeyCertificate {
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
  readonly serverName: string;
  readonly isFromJoinKey: true;
}

/** Returns a certificate issued by the first key's CA, and trusts the CAs of all keys. */
export function createJoinKeyCertificate({ joinKeys }: JoinKeys): JoinKeyCertificate {
  const authorities = joinKeys.map(deriveAuthority);
  const { privateKey } = loadCrypto().generateKeyPairSync("ec", { namedCurve: "P-256" });
  const isAuthority = extension(OID.basicConstraints, der(TAG.boolean, Buffer.of(0xff)));
  const hasName = extension(OID.subjectAltName, der(TAG.dnsName, MEMBER_NAME));
  return {
    cert: issue({ name: MEMBER_NAME, privateKey }, authorities[0]!, hasName),
    key: privateKey.export({ type: "pkcs8", format: "pem" }).toString(),
    ca: authorities.map((authority) => issue(authority, authority, isAuthority)).join(""),
    serverName: MEMBER_NAME,
    isFromJoinKey: true,
  };
}

function deriveAuthority(joinKey: string): Subject {
  const { createECDH, createPrivateKey } = loadCrypto();
  const scalar = deriveFromJoinKey(joinKey, "authority key");
  // With the top bits 01, the scalar is positive and less than the order of the curve.
  scalar[0] = (scalar[0]! & 0x3f) | 0x40;
  const curve = createECDH("prime256v1");
  curve.setPrivateKey(scalar);
  const point = curve.getPublicKey();
  const [d, x, y] = [scalar, point.subarray(1, 33), point.subarray(33)].map((bytes) => bytes.toString("base64url"));
  return {
    name: `d-engine join key ${deriveFromJoinKey(joinKey, "key name").toString("hex", 0, 8)}`,
    privateKey: createPrivateKey({ format: "jwk", key: { kty: "EC", crv: "P-256", d: d!, x: x!, y: y! } }),
  };
}

/** Returns an X.509 certificate (RFC 5280, section 4.1) in PEM. Like the join key, it never expires. */
function issue(subject: Subject, issuer: Subject, onlyExtension: Buffer): string {
  const { createPublicKey, sign, X509Certificate } = loadCrypto();
  const algorithm = der(TAG.sequence, oid(OID.ecdsaWithSha256));
  const serialNumber = der(TAG.integer, Buffer.of(subject === issuer ? 1 : 2));
  const body = der(
    TAG.sequence,
    der(TAG.version, der(TAG.integer, Buffer.of(2))),
    serialNumber,
    algorithm,
    distinguishedName(issuer),
    der(TAG.sequence, der(TAG.utcTime, "700101000000Z"), der(TAG.time, "99991231235959Z")),
    distinguishedName(subject),
    createPublicKey(subject.privateKey).export({ type: "spki", format: "der" }),
    der(TAG.extensions, der(TAG.sequence, onlyExtension)),
  );
  const signature = der(TAG.bits, Buffer.of(0), sign("sha256", body, issuer.privateKey));
  return new X509Certificate(der(TAG.sequence, body, algorithm, signature)).toString();
}

const oid = (hex: string): Buffer => der(TAG.oid, Buffer.from(hex, "hex"));

const extension = (id: string, item: Buffer): Buffer => der(TAG.sequence, oid(id), der(TAG.bytes, der(TAG.sequence, item)));

const distinguishedName = ({ name }: Subject): Buffer =>
  der(TAG.sequence, der(TAG.set, der(TAG.sequence, oid(OID.commonName), der(TAG.text, name))));

/** Encodes a DER value of less than 64 KiB. */
function der(tag: number, ...parts: readonly (Buffer | string)[]): Buffer {
  const content = Buffer.concat(parts.map((part) => Buffer.from(part)));
  const { length } = content;
  const header = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
  return Buffer.concat([Buffer.of(tag, ...header), content]);
}
