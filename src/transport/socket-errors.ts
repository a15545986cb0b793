/** Human-readable explanations of why a peer connection failed or broke. */
import { RUNTIME } from "../host/node-runtime.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import { otherProblem, type ConnectionProblem } from "./connection-problem.ts";
import { formatHandshakeRejection } from "./handshake-rejection.ts";

/** Reported when the peer gives no reason. */
export const CLOSED_BY_PEER = "the peer closed the connection";
const UNTRUSTED_CA = "the peer's certificate is not signed by a trusted CA";
const MISSING_JOIN_KEY = "the peer rejected the TLS handshake: it may require a join key that this member lacks";
export const JOIN_KEY_MISMATCH = "check that both have the same join key, or without one, the same user and home directory";
const RUNTIME_MISMATCH = "members on Node.js cannot share a join key with members on Bun or Deno, so use certificates on all";
const CERTIFICATE_REJECTED = "it may have rejected this member's certificate";
/** Matches the error codes, in all runtimes, of a handshake that one side aborted or could not verify. */
const TLS_REJECTION = /ALERT|CERT|UNABLE_TO_/;
/** Messages for socket and TLS errors, by code. */
const PROBLEMS: Readonly<Record<string, string>> = {
  ECONNREFUSED: "connection refused",
  ENOENT: "no such socket",
  ECONNRESET: CLOSED_BY_PEER,
  EPIPE: CLOSED_BY_PEER,
  EHOSTUNREACH: "host unreachable",
  ENETUNREACH: "network unreachable",
  ETIMEDOUT: "connection timed out",
  CERT_HAS_EXPIRED: "the peer's certificate has expired",
  CERT_NOT_YET_VALID: "the peer's certificate is not yet valid",
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED_CA,
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED_CA,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED_CA,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED_CA,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED_CA,
  ERR_SSL_WRONG_VERSION_NUMBER: "the peer does not use TLS",
  ERR_SSL_SSLV3_ALERT_HANDSHAKE_FAILURE: MISSING_JOIN_KEY,
  "ERR_SSL_SSL/TLS_ALERT_HANDSHAKE_FAILURE": MISSING_JOIN_KEY,
  ERR_SSL_TLSV1_ALERT_UNKNOWN_CA: "the peer does not trust this member's certificate",
  ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED: "the peer requires a client certificate",
};

/** Describes the problem, followed by the error code for searchability. */
export function describeSocketError(error: NodeJS.ErrnoException & { readonly host?: string }): string {
  const { code, message, host } = error;
  if (code === undefined) return message;
  const problem =
    code === "ERR_TLS_CERT_ALTNAME_INVALID"
      ? `the peer's certificate is not valid for ${host ?? "this address"}`
      : PROBLEMS[code];
  return problem === undefined ? `${code}: ${message}` : `${problem} (${code})`;
}

/** The runtime's error, "end" if the peer has closed the connection in order, or undefined if this side has closed it. */
export type CloseCause = NodeJS.ErrnoException | "end" | undefined;

/**
 * Classifies why a connection closed, and adds a hint if that was during its handshake. With TLS, a side that
 * rejects a certificate often closes silently.
 */
export function explainClosed(
  reason: string,
  cause: CloseCause,
  { isTlsHandshake, hasJoinKey }: { readonly isTlsHandshake: boolean; readonly hasJoinKey: boolean },
): ConnectionProblem {
  if (cause === undefined) return otherProblem(reason);
  if (cause === "end" || cause.code === "ECONNRESET" || cause.code === "EPIPE")
    return isTlsHandshake ? { code: "tls", message: `${reason}: ${CERTIFICATE_REJECTED}` } : { code: "closed", message: reason };
  // Not every runtime puts the alert in the code.
  const runtimeText = `${cause.code} ${cause.message}`;
  const isRejection = TLS_REJECTION.test(runtimeText);
  if (!isRejection && !runtimeText.includes("ERR_SSL_")) return otherProblem(reason);
  if (!isRejection || !isTlsHandshake || !hasJoinKey) return { code: "tls", message: reason };
  const peer = describeOtherCredentials(runtimeText);
  return peer === undefined
    ? { code: "joinKey", message: `${reason}: ${JOIN_KEY_MISMATCH}` }
    : { code: "tls", message: `${reason}: ${peer}; ${RUNTIME_MISMATCH}` };
}

/**
 * Returns undefined if the peer merely has another join key. With a join key, a listener on Node.js has no certificate, and one
 * on Bun or Deno always presents one.
 */
function describeOtherCredentials(runtimeText: string): string | undefined {
  if (RUNTIME !== "Node.js") return /HANDSHAKE_?FAILURE/i.test(runtimeText) ? "the peer runs on Node.js" : undefined;
  return runtimeText.includes("ALERT")
    ? undefined
    : "the peer either has certificates instead of a join key, or runs on Bun or Deno";
}

export function wrongMemberRejection(found: { readonly memberId: MemberId; readonly name: string }, dialed: MemberId): string {
  return formatHandshakeRejection("otherMember", `${found.memberId} (${found.name}) at the address of member ${dialed}`);
}
