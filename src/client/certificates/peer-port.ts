/**
 * Tells whether users could go round their rights at the port for members. Whoever is let in there
 * can rewrite the log, and so stands above all rights.
 */
import type { X509Certificate } from "node:crypto";
import { certificatesOf } from "./certificate.ts";

/**
 * Says who is let in at the port for members. "anybody" has no check. "authority" is everybody
 * with a certificate of the members' authority. "members" is only those with an allowed name or
 * with the join key, and also stands for a node without such a port.
 */
export type PeerAdmission = "anybody" | "authority" | "members";

/** The authorities whose certificates are accepted from members and from clients, as PEM. */
export interface AcceptedAuthorities {
  readonly members: string;
  readonly clients: string;
}

const ABOVE = "whoever gets in there stands above all rights";

/** Returns the warning for the time in which auth is on, or undefined if the port is safe. */
export function peerPortWarningOf(admission: PeerAdmission, authorities: AcceptedAuthorities): string | undefined {
  if (admission === "anybody")
    return `auth is on, but the peer port checks no certificates, and ${ABOVE}. Give the members certificates or a join key`;
  if (admission === "authority" && areRelated(authorities))
    return (
      `auth is on, but the peer port trusts the authority of clients' certificates too, and ${ABOVE}. ` +
      "Give the members an authority of their own, a join key, or allowed names (certNames, --peer-cert-allowed-cn)"
    );
  return undefined;
}

/** Tells whether the two sides share an authority, or whether one side's has signed the other's. */
function areRelated(authorities: AcceptedAuthorities): boolean {
  const members = certificatesIn(authorities.members);
  return certificatesIn(authorities.clients).some((client) =>
    members.some((member) => member.publicKey.equals(client.publicKey) || hasSigned(member, client) || hasSigned(client, member)),
  );
}

function hasSigned(authority: X509Certificate, other: X509Certificate): boolean {
  return other.checkIssued(authority) && other.verify(authority.publicKey);
}

/** The texts were checked when they were read. */
function certificatesIn(text: string): readonly X509Certificate[] {
  return text === "" ? [] : certificatesOf(text, "ca");
}
