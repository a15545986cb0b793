/**
 * Detects a new connection's protocol from its first bytes: HTTP/2 if they are the connection
 * preface (RFC 9113, section 3.4), and HTTP/1.1 otherwise. At most the preface's 24 bytes are
 * buffered while undecided.
 */
import type { Socket } from "node:net";
import { CLIENT_PREFACE } from "../http2/protocol.ts";

/**
 * Calls back once, with the bytes read so far: those after the preface for HTTP/2,
 * and all of them for HTTP/1.1. There is no call if the connection ends before the protocol is
 * known.
 */
export function sniffProtocol(socket: Socket, onDetected: (isHttp2: boolean, received: Buffer) => void): void {
  let buffered: Buffer | undefined;
  const onData = (chunk: Buffer): void => {
    const received = buffered === undefined ? chunk : Buffer.concat([buffered, chunk]);
    const length = Math.min(received.length, CLIENT_PREFACE.length);
    const matches = CLIENT_PREFACE.compare(received, 0, length, 0, length) === 0;
    if (matches && length < CLIENT_PREFACE.length) {
      buffered = received;
      return;
    }
    socket.off("data", onData).off("error", onError);
    onDetected(matches, matches ? received.subarray(CLIENT_PREFACE.length) : received);
  };
  const onError = (): void => void socket.destroy();
  socket.on("data", onData).on("error", onError);
}
