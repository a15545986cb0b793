/**
 * TLS between members that share a secret, the join key, and have no certificates. The key is a
 * pre-shared key of TLS 1.3 (RFC 8446, section 2.2). It never travels, and each side proves that it
 * has the key. So it protects every link, and not only the question of a node that joins.
 */
// oxlint-disable-next-line no-restricted-imports -- it derives keys, and draws nothing.
import { createHmac } from "node:crypto";
import type { ConnectionOptions, TlsOptions } from "node:tls";

/** A member dials with the first key, and accepts all. So a key can be changed without a stop. */
export interface JoinKeys {
  readonly joinKeys: readonly string[];
}

/** OpenSSL uses the keys of Node's callbacks only with suites of SHA-256. */
const SUITE = { minVersion: "TLSv1.3", ciphers: "TLS_AES_128_GCM_SHA256" } as const;

/** Returns the secret for TLS, and a name for it that may travel in clear text. */
function derive(joinKey: string): { readonly psk: Buffer; readonly identity: string } {
  const digest = (use: string): Buffer => createHmac("sha256", joinKey).update(`d-engine ${use}`).digest();
  return { psk: digest("link secret"), identity: digest("key name").toString("hex", 0, 8) };
}

/** Returns a listener's options. It has no certificate, so no handshake succeeds without a key. */
export function listeningWithKeys({ joinKeys }: JoinKeys): TlsOptions {
  const known = joinKeys.map(derive);
  return { ...SUITE, pskCallback: (_, name) => known.find(({ identity }) => identity === name)?.psk ?? null };
}

/** Returns the options of a dial. They refuse whoever shows a certificate in place of the key. */
export function diallingWithKeys({ joinKeys }: JoinKeys): ConnectionOptions {
  return {
    ...SUITE,
    pskCallback: () => derive(joinKeys[0]!),
    ca: [],
    rejectUnauthorized: true,
    checkServerIdentity: () => new Error("it shows a certificate, and not the join key"),
  };
}
