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
  return rules.names === undefined && rules.hosts === undefined && rules.revoked.size === 0 ? undefined : rules;
}

/**
 * Returns why a certificate is refused, or undefined if it is accepted. `certificate` is undefined
 * if none was shown. Only the rules about names refuse that.
 */
export function refusalByRules(
  certificate: X509Certificate | undefined,
  { names, hosts, revoked }: CertificateRules,
): string | undefined {
  if (certificate === undefined) return names === undefined && hosts === undefined ? undefined : "no certificate was shown";
  if (names !== undefined && !names.includes(commonNameOf(certificate)))
    return "the common name of its certificate is not allowed";
  if (hosts !== undefined && !hosts.some((host) => isNamed(certificate, host)))
    return "its certificate names no host that is allowed";
  for (let each: X509Certificate | undefined = certificate; each !== undefined; each = above(each))
    if (revoked.has(each.serialNumber)) return `its certificate is revoked: serial number ${each.serialNumber}`;
  return undefined;
}

/**
 * Returns the common name. It returns an empty text if there is none or if there are several,
 * because another program might read a different one.
 */
export function commonNameOf(certificate: X509Certificate): string {
  const { CN } = certificate.toLegacyObject().subject as { readonly CN?: string | readonly string[] };
  return typeof CN === "string" ? CN : "";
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
