/**
 * The error for an HTTP/2 connection that has ended. Streams report only an error code (RFC 9113,
 * section 7).
 */
import { errorCodeName } from "./protocol.ts";

/** Reports that a connection ended unexpectedly. */
export class Http2Error extends Error {
  override readonly name = "Http2Error";
  /** An error code from RFC 9113, section 7. */
  readonly code: number;
  /** Who ended the connection: this side in response to the peer, the peer with a GOAWAY, or the network. */
  readonly by: "us" | "peer" | "network";
  /** The message without the code, which is meaningless for network failures. */
  readonly reason: string;

  constructor(code: number, by: "us" | "peer" | "network", reason: string, options?: { readonly cause?: unknown }) {
    super(`${errorCodeName(code)}: ${reason}`, options);
    this.code = code;
    this.by = by;
    this.reason = reason;
  }
}
