/**
 * TLS between members that share a secret, the join key, instead of having certificates. It serves
 * as a TLS 1.3 pre-shared key (RFC 8446, section 2.2): it is never transmitted, and each side
 * proves that it has it. It therefore protects every peer connection, not just a join request.
 */
import type { ConnectionOptions, TlsOptions } from "node:tls";
import { createHmac } from "../host/node-builtins.ts";

/** A member dials with the first key and accepts all of them, so keys can be rotated without downtime. */
export interface JoinKeys {
  readonly joinKeys: readonly string[];
  /** Set if none is configured. Members on loopback then use the *user key*, the secret of their operating system user. */
  readonly isUserKey?: true | undefined;
}

/** OpenSSL uses keys from the Node.js callbacks only with SHA-256 cipher suites. */
const SUITE = { minVersion: "TLSv1.3", ciphers: "TLS_AES_128_GCM_SHA256" } as const;

/** Derives 32 bytes for one purpose. */
export function deriveFromJoinKey(joinKey: string, label: string): Buffer {
  return createHmac("sha256", joinKey).update(`d-engine ${label}`).digest();
}

/** Derives the TLS secret, and an identity for it that is safe to send in plaintext. */
function derive(joinKey: string): { readonly psk: Buffer; readonly identity: string } {
  return {
    psk: deriveFromJoinKey(joinKey, "link secret"),
    identity: deriveFromJoinKey(joinKey, "key name").toString("hex", 0, 8),
  };
}

/** Returns listener options. There is no certificate, so no handshake succeeds without a key. */
export function joinKeyServerOptions({ joinKeys }: JoinKeys): TlsOptions {
  const keys = joinKeys.map(derive);
  return { ...SUITE, pskCallback: (_, name) => keys.find(({ identity }) => identity === name)?.psk ?? null };
}

/** Returns dial options, which reject a peer that presents a certificate instead of the key. */
export function joinKeyClientOptions({ joinKeys }: JoinKeys): ConnectionOptions {
  return {
    ...SUITE,
    pskCallback: () => derive(joinKeys[0]!),
    ca: [],
    rejectUnauthorized: true,
    checkServerIdentity: () => new Error("the peer presented a certificate instead of the join key"),
  };
}
