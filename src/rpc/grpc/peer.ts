/** Identifies the client of a connection by its address and the names in its certificate. */
import type { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { isTlsSocket } from "../../host/node-builtins.ts";
import { altNamesOf, commonNameOf } from "../../host/tls/certificate-rules.ts";

/** The names in a certificate signed by a trusted CA. */
export interface PeerCertificate {
  /** Undefined unless the certificate has exactly one common name. */
  readonly commonName: string | undefined;
  /** Subject alternative names with their types, such as "DNS:a", "URI:spiffe://b" and "email:c@d". */
  readonly altNames: readonly string[];
}

export interface CallPeer {
  /** The IP address without the port, or "local" for a Unix domain socket. */
  readonly address: string;
  /** Undefined if the client presented no certificate or an unverified one. */
  readonly certificate: PeerCertificate | undefined;
}

const peers = new WeakMap<Socket, CallPeer>();

/**
 * Returns the connection's peer, cached per socket. Must first be called as soon as the connection
 * is accepted: later the OS may no longer report the address, and a renegotiation may have
 * introduced an unverified certificate.
 */
export function getCallPeer(socket: Socket): CallPeer {
  return peers.getOrInsertComputed(socket, () => new SocketPeer(socket));
}

/** Parses the certificate's names lazily. */
class SocketPeer implements CallPeer {
  readonly address: string;
  #unparsed: X509Certificate | undefined;
  #certificate: PeerCertificate | undefined;

  constructor(socket: Socket) {
    this.address = socket.remoteAddress?.replace(/^::ffff:(?=\d+\.)/, "") ?? "local";
    if (isTlsSocket(socket) && socket.authorized) this.#unparsed = socket.getPeerX509Certificate();
  }

  get certificate(): PeerCertificate | undefined {
    if (this.#unparsed !== undefined) {
      this.#certificate = { commonName: commonNameOf(this.#unparsed) || undefined, altNames: altNamesOf(this.#unparsed) };
      this.#unparsed = undefined;
    }
    return this.#certificate;
  }
}
