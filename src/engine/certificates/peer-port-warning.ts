/**
 * Detects whether users could bypass RBAC through the peer port. Anyone admitted there can rewrite
 * the log, regardless of permissions.
 */
import type { X509Certificate } from "node:crypto";
import type { PeerAdmission } from "../../options/peer-certificate.ts";
import { parseCertificates } from "../../host/tls/certificate.ts";

/** The CAs trusted for peers and for clients, as PEM. */
export interface TrustedCas {
  readonly members: string;
  readonly clients: string;
}

const BYPASS_WARNING = "access to it bypasses all permissions";

/** Returns the warning to show while auth is enabled, or undefined if the port is safe. */
export function getPeerPortWarning(admission: PeerAdmission, cas: TrustedCas): string | undefined {
  /**
   * @message authentication is enabled, but the peer port
   * @message any client certificate from this CA is accepted as a peer
   * A client could pose as a member, and so bypass its permissions. Give the members a join key, a certificate authority of
   * their own, or a list of allowed names.
   */
  if (admission === "anyone")
    return (
      `authentication is enabled, but the peer port does not verify certificates, and ${BYPASS_WARNING}. ` +
      "Configure peer certificates or a join key"
    );
  if (admission === "ca" && areCasRelated(cas))
    return (
      `authentication is enabled, but the peer port also trusts the client CA, and ${BYPASS_WARNING}. ` +
      "Use a separate peer CA, a join key, or allowed names (certNames, --peer-tls-cert-names)"
    );
  return undefined;
}

/** Returns whether the two sides share a CA, or one side's CA signed the other's. */
function areCasRelated(cas: TrustedCas): boolean {
  const members = parseCas(cas.members);
  return parseCas(cas.clients).some((client) =>
    members.some((member) => member.publicKey.equals(client.publicKey) || hasSigned(member, client) || hasSigned(client, member)),
  );
}

function hasSigned(ca: X509Certificate, certificate: X509Certificate): boolean {
  return certificate.checkIssued(ca) && certificate.verify(ca.publicKey);
}

/** The PEM was validated when it was read. */
function parseCas(pem: string): readonly X509Certificate[] {
  return pem === "" ? [] : parseCertificates(pem, "ca");
}
