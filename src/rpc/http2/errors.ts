/** Why an HTTP/2 connection ended. For streams, a code of RFC 9113, section 7, is reported. */
import { errorCodeName } from "./protocol.ts";

/** Reports that a connection ended without being asked to. */
export class Http2Error extends Error {
  override readonly name = "Http2Error";
  /** A code of RFC 9113, section 7. */
  readonly code: number;
  /**
   * Says who has ended the connection: this side because of the peer, the peer with a GOAWAY, or
   * the network.
   */
  readonly by: "us" | "peer" | "network";
  /** The message without the code. The code says nothing if the network was the cause. */
  readonly reason: string;

  constructor(code: number, by: "us" | "peer" | "network", reason: string, options?: { readonly cause?: unknown }) {
    super(`${errorCodeName(code)}: ${reason}`, options);
    this.code = code;
    this.by = by;
    this.reason = reason;
  }
}
