/** Maps the Go cipher suite names of etcd's configuration to the OpenSSL names that Node.js uses. */
import { getCiphers } from "node:tls";
import { usageError } from "../exit.ts";

/** Not configurable in Go. They are always added, because Node.js disables TLS 1.3 without them. */
const TLS_1_3_CIPHERS: readonly string[] = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/**
 * Returns the cipher list for node:tls. Throws ExitError (usage) for a cipher that this Node.js
 * does not support.
 */
export function cipherList(names: readonly string[]): string {
  const supported = new Set(getCiphers());
  const chosen = names
    .filter((name) => !TLS_1_3_CIPHERS.includes(name))
    .map((name) => {
      const cipher = opensslName(name);
      if (!supported.has(cipher.toLowerCase()))
        throw usageError(`cipher-suites: ${JSON.stringify(name)} is not supported by this version of Node.js`);
      return cipher;
    });
  return [...TLS_1_3_CIPHERS, ...chosen].join(":");
}

/** Turns "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256" into "ECDHE-RSA-AES128-GCM-SHA256". */
function opensslName(name: string): string {
  return name
    .replace(/^TLS_(?:RSA_WITH_)?/, "")
    .replace("_WITH_", "-")
    .replace(/AES_(\d+)/, "AES$1")
    .replace("_CBC", "")
    .replace(/(CHACHA20_POLY1305)(?:_SHA256)?$/, "$1")
    .replaceAll("_", "-");
}
