/**
 * Finds out who is at the other end of a client's connection: its address, and the names in its
 * certificate.
 */
import type { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { altNamesOf, commonNameOf } from "../../host/certificate-rules.ts";

/** The names in a certificate that an accepted authority has signed. */
export interface PeerCertificate {
  /** It is undefined if the certificate has no common name, or several. */
  readonly commonName: string | undefined;
  /** The alternative names with their kinds, such as "DNS:a", "URI:spiffe://b" and "email:c@d". */
  readonly altNames: readonly string[];
}

/** The other end of a connection. */
export interface CallPeer {
  /** The IP address without the port. It is "local" for a socket in the file system. */
  readonly address: string;
  /** It is undefined if the client has shown no certificate, or one that was not verified. */
  readonly certificate: PeerCertificate | undefined;
}

const peers = new WeakMap<Socket, CallPeer>();

/**
 * Returns the same object for each call of a connection. The first call must come as soon as the
 * connection is accepted. Later the system may have forgotten the address, and a second handshake
 * may have brought a certificate that nobody has checked.
 */
export function callPeerOf(socket: Socket): CallPeer {
  let peer = peers.get(socket);
  if (peer === undefined) peers.set(socket, (peer = new SocketPeer(socket)));
  return peer;
}

/** Reads the names only when somebody asks for them. */
class SocketPeer implements CallPeer {
  readonly address: string;
  #unread: X509Certificate | undefined;
  #certificate: PeerCertificate | undefined;

  constructor(socket: Socket) {
    this.address = socket.remoteAddress?.replace(/^::ffff:(?=\d+\.)/, "") ?? "local";
    if (socket instanceof TLSSocket && socket.authorized) this.#unread = socket.getPeerX509Certificate();
  }

  get certificate(): PeerCertificate | undefined {
    if (this.#unread !== undefined) {
      this.#certificate = { commonName: commonNameOf(this.#unread) || undefined, altNames: altNamesOf(this.#unread) };
      this.#unread = undefined;
    }
    return this.#certificate;
  }
}
