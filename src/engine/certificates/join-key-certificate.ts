/**
 * The join key on runtimes whose TLS library has no pre-shared keys. Each key determines the private
 * key of a CA, so every member can issue itself a certificate that the others trust, and no one
 * else can. The rest is ordinary mutual TLS.
 */
import { createECDH, createPrivateKey } from "node:crypto";
import { createCertificate, generatePrivateKey, type KeyPair } from "../../host/tls/node-x509.ts";
import type { TlsConfig } from "../../transport/peer-tls.ts";
import { deriveFromJoinKey, type JoinKeys } from "../../transport/join-key.ts";

/** The name in every member's certificate. Certificates do not name hosts. */
const MEMBER_NAME = "member.d-engine.invalid";
/** Like the join key, the certificates never expire. */
const validityMs = Number.POSITIVE_INFINITY;

/** Returns a certificate issued by the first key's CA, and trusts the CAs of all keys. */
export function createJoinKeyCertificate({ joinKeys }: JoinKeys): TlsConfig {
  const authorities = joinKeys.map(deriveAuthority);
  const key = generatePrivateKey();
  return {
    cert: createCertificate({ name: MEMBER_NAME, kind: "server", hosts: [MEMBER_NAME], validityMs }, key, authorities[0]),
    key,
    ca: authorities.map(({ cert }) => cert).join(""),
    serverName: MEMBER_NAME,
    isFromJoinKey: true,
  };
}

function deriveAuthority(joinKey: string): KeyPair {
  const scalar = deriveFromJoinKey(joinKey, "authority key");
  // With the top bits 01, the scalar is positive and less than the order of the curve.
  scalar[0] = (scalar[0]! & 0x3f) | 0x40;
  const curve = createECDH("prime256v1");
  curve.setPrivateKey(scalar);
  const point = curve.getPublicKey();
  const [d, x, y] = [scalar, point.subarray(1, 33), point.subarray(33)].map((bytes) => bytes.toString("base64url"));
  const privateKey = createPrivateKey({ format: "jwk", key: { kty: "EC", crv: "P-256", d: d!, x: x!, y: y! } });
  const key = privateKey.export({ type: "pkcs8", format: "pem" }).toString();
  const name = `d-engine join key ${deriveFromJoinKey(joinKey, "key name").toString("hex", 0, 8)}`;
  return { cert: createCertificate({ name, kind: "ca", hosts: [], validityMs }, key), key };
}
