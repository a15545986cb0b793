/**
 * Detects whether users could bypass RBAC through the peer port. Anyone admitted there can rewrite
 * the log, regardless of permissions.
 */
import type { X509Certificate } from "node:crypto";
import { certificatesOf } from "./certificate.ts";

/**
 * Who is admitted on the peer port:
 *
 *   - "anybody": there is no check.
 *   - "authority": any holder of a certificate from the peer CA.
 *   - "members": only holders of an allowed name or the join key. Also used for a node without a
 *     peer port.
 */
export type PeerAdmission = "anybody" | "authority" | "members";

/** The CAs trusted for peers and for clients, as PEM. */
export interface AcceptedAuthorities {
  readonly members: string;
  readonly clients: string;
}

const ABOVE = "access to it bypasses all permissions";

/** Returns the warning to show while auth is enabled, or undefined if the port is safe. */
export function peerPortWarningOf(admission: PeerAdmission, authorities: AcceptedAuthorities): string | undefined {
  if (admission === "anybody")
    return `authentication is enabled, but the peer port does not verify certificates, and ${ABOVE}. Configure peer certificates or a join key`;
  if (admission === "authority" && areRelated(authorities))
    return `authentication is enabled, but the peer port also trusts the client CA, and ${ABOVE}. Use a separate peer CA, a join key, or allowed names (certNames, --peer-cert-allowed-cn)`;
  return undefined;
}

/** Returns whether the two sides share a CA, or one side's CA signed the other's. */
function areRelated(authorities: AcceptedAuthorities): boolean {
  const members = certificatesIn(authorities.members);
  return certificatesIn(authorities.clients).some((client) =>
    members.some((member) => member.publicKey.equals(client.publicKey) || hasSigned(member, client) || hasSigned(client, member)),
  );
}

function hasSigned(authority: X509Certificate, other: X509Certificate): boolean {
  return other.checkIssued(authority) && other.verify(authority.publicKey);
}

/** The PEM was validated when it was read. */
function certificatesIn(text: string): readonly X509Certificate[] {
  return text === "" ? [] : certificatesOf(text, "ca");
}
