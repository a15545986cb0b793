/**
 * Self-signed certificates for `--auto-tls` and `--peer-auto-tls`. They are stored in the data
 * directory, at the same path as etcd's, and reused. Clients trust such a certificate by its file.
 * Members do not verify each other's.
 */
import { X509Certificate } from "node:crypto";
import { existsSync } from "node:fs";
import { hostname } from "node:os";
import path from "node:path";
import { isWildcard } from "../../host/network/address.ts";
import { machineAddresses } from "../../host/network/node-listener.ts";
import { writePem } from "./pem-file.ts";
import type { KeyPair } from "../../host/tls/node-x509.ts";
import { readFileSync } from "../../host/files/node-files.ts";

/**
 * A self-signed certificate is renewed at startup once only this fraction of its validity remains,
 * so that it is unlikely to expire while the server runs.
 */
const SELF_SIGNED_RENEWAL_FRACTION = 0.25;

export interface SelfSignedCertificateRequest {
  readonly use: "client" | "peer";
  /** The server's listen and advertised hosts. */
  readonly hosts: readonly string[];
  readonly validityMs: number;
}

/** Name of the subdirectory of the data directory. */
export const SELF_SIGNED_DIRECTORY = "fixtures";

/**
 * Returns the paths of the certificate and key, or PEM text if `dataDir` is undefined and nothing
 * is stored. Creates a missing certificate, and renews one that expires soon with the same key.
 * Rejects with ExitError (EXIT.rejected) if the files cannot be written.
 */
export async function ensureSelfSignedCertificate(
  { use, hosts, validityMs }: SelfSignedCertificateRequest,
  dataDir: string | undefined,
): Promise<KeyPair> {
  const directory = path.join(dataDir ?? "", SELF_SIGNED_DIRECTORY, use);
  const files: KeyPair = { cert: path.join(directory, "cert.pem"), key: path.join(directory, "key.pem") };
  if (dataDir !== undefined && isUsable(files)) return files;
  // Loaded lazily, since a server that already has its certificate does not need the library.
  const { createCertificate, generatePrivateKey } = await import("../../host/tls/node-x509.ts");
  const key = dataDir !== undefined && existsSync(files.key) ? readFileSync(files.key, "utf8") : generatePrivateKey();
  const cert = createCertificate({ name: "d-engine", kind: "server", hosts: expandHosts(hosts), validityMs }, key);
  if (dataDir === undefined) return { cert, key };
  writePem(files.key, key);
  writePem(files.cert, cert);
  return files;
}

function isUsable({ cert, key }: KeyPair): boolean {
  try {
    const { validFrom, validTo } = new X509Certificate(readFileSync(cert));
    const expiresAtMs = Date.parse(validTo);
    return existsSync(key) && expiresAtMs - Date.now() > (expiresAtMs - Date.parse(validFrom)) * SELF_SIGNED_RENEWAL_FRACTION;
  } catch {
    return false; // The certificate is missing or truncated.
  }
}

/** Expands a wildcard to all addresses of this machine. */
function expandHosts(hosts: readonly string[]): readonly string[] {
  const all = [...hosts, ...(hosts.some(isWildcard) ? machineAddresses() : []), hostname(), "localhost", "127.0.0.1", "::1"];
  return [...new Set(all)].filter((host) => !isWildcard(host));
}
