/** The header fields that carry a failed call's status. */
import { encodeStatusMessage, GrpcStatus, type RpcError } from "./status.ts";

/** Maximum length of an error message before percent-encoding, to stay within the peer's header size limit. */
const GRPC_STATUS_MESSAGE_LENGTH_MAX = 2048;
/**
 * Maximum length of `grpc-message` after percent-encoding, which can expand a character to nine
 * bytes. It keeps trailers within the peer's header size limit.
 */
export const GRPC_STATUS_ENCODED_LENGTH_MAX = 4096;

/** Returns alternating names and values. */
export function statusFields(error: Pick<RpcError, "code" | "message">): string[] {
  // An error with code OK or an invalid code would confuse the client, so send UNKNOWN instead.
  const code = Number.isInteger(error.code) && error.code > 0 ? error.code : GrpcStatus.UNKNOWN;
  let message = encodeStatusMessage(error.message.slice(0, GRPC_STATUS_MESSAGE_LENGTH_MAX));
  // A character encodes to at most nine bytes, so this loop runs at most three times.
  for (let length = GRPC_STATUS_MESSAGE_LENGTH_MAX / 2; message.length > GRPC_STATUS_ENCODED_LENGTH_MAX; length /= 2) {
    message = encodeStatusMessage(error.message.slice(0, length));
  }
  return ["grpc-status", String(code), "grpc-message", message];
}
