/** Human-readable explanations of why a peer connection failed or broke. */

/** Reported when the peer gives no reason. */
export const CLOSED = "the other side closed the connection";
const AUTHORITY = "its certificate is not from an authority that this member trusts";
const NO_KEY = "it refuses the handshake: it may want a join key that this member lacks";
/** Messages for socket and TLS errors, by code. */
const PROBLEMS: Readonly<Record<string, string>> = {
  ECONNREFUSED: "nobody listens there",
  ENOENT: "nobody listens there",
  ECONNRESET: CLOSED,
  EPIPE: CLOSED,
  EHOSTUNREACH: "it cannot be reached",
  ENETUNREACH: "it cannot be reached",
  ETIMEDOUT: "it does not answer",
  CERT_HAS_EXPIRED: "its certificate has expired",
  CERT_NOT_YET_VALID: "its certificate is not valid yet",
  SELF_SIGNED_CERT_IN_CHAIN: AUTHORITY,
  DEPTH_ZERO_SELF_SIGNED_CERT: AUTHORITY,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: AUTHORITY,
  UNABLE_TO_GET_ISSUER_CERT: AUTHORITY,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: AUTHORITY,
  ERR_SSL_WRONG_VERSION_NUMBER: "it does not use TLS",
  ERR_SSL_SSLV3_ALERT_HANDSHAKE_FAILURE: NO_KEY,
  "ERR_SSL_SSL/TLS_ALERT_HANDSHAKE_FAILURE": NO_KEY,
  ERR_SSL_TLSV1_ALERT_UNKNOWN_CA: "it does not trust the certificate of this member",
  ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED: "it wants a certificate of this member",
};

/** Describes the problem, followed by the error code for searchability. */
export function socketProblem(error: NodeJS.ErrnoException & { readonly host?: string }): string {
  const { code, message, host } = error;
  if (code === undefined) return message;
  const problem =
    code === "ERR_TLS_CERT_ALTNAME_INVALID" ? `its certificate is not for ${host ?? "this address"}` : PROBLEMS[code];
  return problem === undefined ? `${code}: ${message}` : `${problem} (${code})`;
}

/**
 * Adds a hint to the reason why a connection closed during its handshake. With TLS, a side that
 * rejects a certificate often closes silently.
 */
export function explainClosed(reason: string, isTlsHandshake: boolean): string {
  return isTlsHandshake && reason.startsWith(CLOSED) ? `${reason}: it may refuse the certificate of this member` : reason;
}
