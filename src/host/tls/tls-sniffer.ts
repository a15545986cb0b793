/** Detects whether a new connection starts with a TLS handshake, for ports that also accept plaintext. */
import type { Socket } from "node:net";

/**
 * A ClientHello starts with record type 22 and version 3.1 to 3.3 (RFC 8446, section 5.1). No HTTP
 * request does, and a peer frame that did would be longer than a handshake frame may be.
 */
const PREFIX_BYTES = 3;

/**
 * Calls one callback, with the inspected bytes put back into the socket. Neither is called if the
 * connection closes first. The caller limits how long that may take.
 */
export function sniffTls(socket: Socket, onTls: () => void, onPlaintext: () => void): void {
  let received: Buffer = Buffer.alloc(0);
  const onData = (chunk: Buffer): void => {
    received = Buffer.concat([received, chunk]);
    if (received.length < PREFIX_BYTES) return;
    socket.off("data", onData).pause().unshift(received);
    if (received[0] === 22 && received[1] === 3 && received[2] !== 0) return onTls();
    onPlaintext();
    socket.resume();
  };
  socket.on("data", onData);
}
