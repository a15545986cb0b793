/**
 * Certificate checks beyond the CA signature: allowed names and revocation. Listeners apply them to
 * each new connection, and members also apply them to the peers that they dial.
 */
// oxlint-disable-next-line no-restricted-imports -- only parses certificates and uses no randomness
import type { X509Certificate } from "node:crypto";
import { EngineError } from "../../errors.ts";
import { isIP } from "../node-builtins.ts";
import { RUNTIME } from "../node-runtime.ts";

/** Certificate rules, as plain data that can be sent to other threads. */
export interface CertificateRules {
  /** Allowed common names, or undefined to allow any. */
  readonly names: readonly string[] | undefined;
  /**
   * Hostnames and IP addresses of which the certificate must name at least one, or undefined to
   * allow any.
   */
  readonly hosts: readonly string[] | undefined;
  /** Allowed URIs, or undefined to allow any. "PREFIX/*" matches every URI under PREFIX. */
  readonly uris?: readonly string[] | undefined;
  /** Revoked serial numbers, in Node.js's format. They also apply to the certificate's issuers. */
  readonly revoked: ReadonlySet<string>;
}

/** Throws UNSUPPORTED in Deno, which does not report alternative names exactly enough to grant access by them. */
export function checkAltNamesSupported(feature: string): void {
  if (RUNTIME === "Deno")
    throw new EngineError(
      "UNSUPPORTED",
      `${feature} is not supported on Deno; identify certificates by their common name, or use Node.js or Bun`,
      { feature, server: RUNTIME },
    );
}

/** Returns the rules, or undefined if they allow everything and certificates need not be inspected. Throws UNSUPPORTED. */
export function certificateRules(rules: CertificateRules): CertificateRules | undefined {
  if (rules.hosts !== undefined) checkAltNamesSupported("certHosts");
  if (rules.uris !== undefined) checkAltNamesSupported("certUris");
  return (rules.names ?? rules.hosts ?? rules.uris) === undefined && rules.revoked.size === 0 ? undefined : rules;
}

/**
 * Returns the reason for rejecting a certificate, or undefined to accept it. `certificate` is
 * undefined if none was presented, which only the name rules reject.
 */
export function checkCertificateRules(
  certificate: X509Certificate | undefined,
  { names, hosts, uris, revoked }: CertificateRules,
): string | undefined {
  if (certificate === undefined) return (names ?? hosts ?? uris) === undefined ? undefined : "no certificate was presented";
  if (names !== undefined && !names.includes(commonNameOf(certificate))) return "certificate common name is not allowed";
  if (hosts !== undefined && !hosts.some((host) => matchesHost(certificate, host)))
    return "certificate does not match any allowed host";
  if (uris !== undefined && !uris.some((uri) => hasUri(certificate, uri))) return "certificate does not match any allowed URI";
  for (let current: X509Certificate | undefined = certificate; current !== undefined; current = issuerOf(current))
    if (revoked.has(current.serialNumber)) return `certificate is revoked: serial number ${current.serialNumber}`;
  return undefined;
}

/**
 * Returns the common name, or "" if there is none. Multiple common names also yield "", because
 * other software might pick a different one.
 */
export function commonNameOf(certificate: X509Certificate): string {
  // A SPIFFE certificate may have no subject.
  const { CN } = (certificate.toLegacyObject().subject ?? {}) as { readonly CN?: string | readonly string[] };
  return typeof CN === "string" ? CN : "";
}

/** Matches one subject alternative name in a list. Node.js JSON-encodes a name that contains a comma or a quote. */
const ALT_NAME = /([^:,]+):(?:("(?:[^"\\]|\\.)*")|([^,]*))(?:, |$)/gy;

/** Returns the subject alternative names with their kinds, such as "DNS:a" and "URI:spiffe://b". */
export function altNamesOf({ subjectAltName = "" }: X509Certificate): readonly string[] {
  return [...subjectAltName.matchAll(ALT_NAME)].map(
    ([, kind, quoted, plain]) => `${kind}:${quoted === undefined ? plain : (JSON.parse(quoted) as string)}`,
  );
}

function hasUri(certificate: X509Certificate, allowed: string): boolean {
  const pattern = `URI:${allowed}`;
  return altNamesOf(certificate).some((name) =>
    pattern.endsWith("/*") ? name.startsWith(pattern.slice(0, -1)) : name === pattern,
  );
}

/** Returns whether the certificate names this host. As in etcd, the common name is ignored. */
function matchesHost(certificate: X509Certificate, host: string): boolean {
  if (isIP(host) !== 0) return certificate.checkIP(host) !== undefined;
  return certificate.checkHost(host, { subject: "never", partialWildcards: false }) !== undefined;
}

/** Returns the issuer's certificate, if it was presented. A root CA is self-signed. */
function issuerOf(certificate: X509Certificate): X509Certificate | undefined {
  const { issuerCertificate } = certificate;
  return issuerCertificate?.fingerprint256 === certificate.fingerprint256 ? undefined : issuerCertificate;
}
