/**
 * Rules that a certificate must meet in addition to being signed by the right authority: the names
 * in it, and a list of revoked certificates. A listener checks them when a connection begins.
 * Members also check the certificate of a member that they dial.
 */
// oxlint-disable-next-line no-restricted-imports -- it reads certificates, and draws nothing.
import type { X509Certificate } from "node:crypto";
import { isIP } from "node:net";

/** The rules for a certificate. This is plain data that can be sent to other threads. */
export interface CertificateRules {
  /** The common names that are allowed. undefined allows any. */
  readonly names: readonly string[] | undefined;
  /** The hosts and IP addresses of which the certificate must name one. undefined allows any. */
  readonly hosts: readonly string[] | undefined;
  /** The URIs of which the certificate must have one. "PREFIX/*" matches all below it. undefined allows any. */
  readonly uris?: readonly string[] | undefined;
  /**
   * The revoked serial numbers, as Node.js writes them. They also apply to the certificates that
   * have signed this one.
   */
  readonly revoked: ReadonlySet<string>;
}

/**
 * Returns the rules, or undefined if they allow every certificate. Then no certificate has to be
 * looked at.
 */
export function certificateRules(rules: CertificateRules): CertificateRules | undefined {
  return (rules.names ?? rules.hosts ?? rules.uris) === undefined && rules.revoked.size === 0 ? undefined : rules;
}

/**
 * Returns why a certificate is refused, or undefined if it is accepted. `certificate` is undefined
 * if none was shown. Only the rules about names refuse that.
 */
export function refusalByRules(
  certificate: X509Certificate | undefined,
  { names, hosts, uris, revoked }: CertificateRules,
): string | undefined {
  if (certificate === undefined) return (names ?? hosts ?? uris) === undefined ? undefined : "no certificate was shown";
  if (names !== undefined && !names.includes(commonNameOf(certificate)))
    return "the common name of its certificate is not allowed";
  if (hosts !== undefined && !hosts.some((host) => isNamed(certificate, host)))
    return "its certificate names no host that is allowed";
  if (uris !== undefined && !uris.some((uri) => hasUri(certificate, uri))) return "its certificate has no URI that is allowed";
  for (let each: X509Certificate | undefined = certificate; each !== undefined; each = above(each))
    if (revoked.has(each.serialNumber)) return `its certificate is revoked: serial number ${each.serialNumber}`;
  return undefined;
}

/**
 * Returns the common name. It returns an empty text if there is none or if there are several,
 * because another program might read a different one.
 */
export function commonNameOf(certificate: X509Certificate): string {
  // A SPIFFE certificate may have no subject.
  const { CN } = (certificate.toLegacyObject().subject ?? {}) as { readonly CN?: string | readonly string[] };
  return typeof CN === "string" ? CN : "";
}

/** Matches one name of a list. Node.js writes a name as JSON if it has a comma or a quote in it. */
const ALT_NAME = /([^:,]+):(?:("(?:[^"\\]|\\.)*")|([^,]*))(?:, |$)/gy;

/** Returns the subject alternative names with their kinds, such as "DNS:a" and "URI:spiffe://b". */
export function altNamesOf({ subjectAltName = "" }: X509Certificate): readonly string[] {
  return [...subjectAltName.matchAll(ALT_NAME)].map(
    ([, kind, quoted, plain]) => `${kind}:${quoted === undefined ? plain : (JSON.parse(quoted) as string)}`,
  );
}

function hasUri(certificate: X509Certificate, allowed: string): boolean {
  const wanted = `URI:${allowed}`;
  return altNamesOf(certificate).some((name) => (wanted.endsWith("/*") ? name.startsWith(wanted.slice(0, -1)) : name === wanted));
}

/** Tells whether the certificate names this host. Its common name does not count, as in etcd. */
function isNamed(certificate: X509Certificate, host: string): boolean {
  if (isIP(host) !== 0) return certificate.checkIP(host) !== undefined;
  return certificate.checkHost(host, { subject: "never", partialWildcards: false }) !== undefined;
}

/**
 * Returns the certificate that signed this one, if it was shown. An authority signs its own
 * certificate.
 */
function above(certificate: X509Certificate): X509Certificate | undefined {
  const { issuerCertificate } = certificate;
  return issuerCertificate?.fingerprint256 === certificate.fingerprint256 ? undefined : issuerCertificate;
}
