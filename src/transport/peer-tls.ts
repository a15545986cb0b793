/**
 * Mutual TLS between members. Both sides present certificates from the same CA. A certificate only
 * proves that a process may be a member; the peer handshake then identifies which one. The dialing
 * side also verifies that the certificate matches the dialed host, unless members are identified by
 * URI.
 */
import type { Socket } from "node:net";
import type { PeerCertificate, SecureContext, SecureContextOptions, TlsOptions, TLSSocket } from "node:tls";
import { checkServerIdentity, connectTcp, connectTls, createSecureContext, parseX509 } from "../host/node-builtins.ts";
import { messageOf, invalidArgument } from "../errors.ts";
import type { SocketPath } from "../host/network/address.ts";
import { checkCertificateRules, type CertificateRules } from "../host/tls/certificate-rules.ts";
import { allowsPurpose } from "../host/tls/der.ts";
import { InvariantError } from "../core/assert.ts";
import { joinKeyClientOptions, joinKeyServerOptions, type JoinKeys } from "./join-key.ts";
import { describeSocketError, JOIN_KEY_MISMATCH } from "./socket-errors.ts";

/** Certificates and keys, as PEM contents rather than paths. */
export interface TlsConfig {
  readonly cert: string | Uint8Array;
  readonly key: string | Uint8Array;
  /** The CAs to trust instead of the system's. */
  readonly ca: string | Uint8Array;
  /** The certificate that this member presents when dialing. Default: `cert`. */
  readonly client?: { readonly cert: string | Uint8Array; readonly key: string | Uint8Array } | undefined;
  /** The name expected in other members' certificates, if it is not the host of their address. */
  readonly serverName?: string | undefined;
  /** Additional rules for other members' certificates. Default: none. */
  readonly rules?: CertificateRules | undefined;
  /** If false, connections are encrypted but the peer is not verified. */
  readonly rejectUnauthorized?: boolean | undefined;
  /** Also accepts plaintext connections, and falls back to plaintext when dialing. */
  readonly optional?: boolean | undefined;
  /** Set if the certificates are derived from a join key, which is then what a rejected peer lacks. */
  readonly isFromJoinKey?: true | undefined;
  /** As in JoinKeys. */
  readonly isUserKey?: true | undefined;
}

/** Members authenticate with either certificates or a join key. */
export type PeerSecurity = TlsConfig | JoinKeys;

/** Returns whether the operator configured a join key, however this runtime uses it. */
export function usesJoinKey(config: PeerSecurity | undefined): boolean {
  return config !== undefined && ("joinKeys" in config || config.isFromJoinKey === true);
}

/** Returns whether this member also uses plaintext, as it must while a cluster migrates to or from TLS. */
function isTlsOptional(config: PeerSecurity | undefined): boolean {
  return config !== undefined && "optional" in config && config.optional === true;
}

/** Returns whether a member with TLS accepts plaintext, and falls back to it. Versions at feature level 1 have no user key. */
export function mayUsePlaintext(config: PeerSecurity | undefined, mayHaveLevel1Peers: boolean): boolean {
  return isTlsOptional(config) || (config?.isUserKey === true && mayHaveLevel1Peers);
}

/**
 * Returns why a peer may not use this plaintext connection. If members with different user keys could, they would lose each
 * other only when the upgrade is finalized, and can no longer be rolled back.
 */
export function checkPlaintextPeer(config: PeerSecurity | undefined, featureLevel: number): string | undefined {
  return config?.isUserKey === true && featureLevel > 1 ? `the connection is not encrypted; ${JOIN_KEY_MISMATCH}` : undefined;
}

export function listenerOptions(config: PeerSecurity): TlsOptions {
  // verifyInboundPeer() verifies the certificate, because Node.js would not report whose it rejected.
  return "joinKeys" in config
    ? joinKeyServerOptions(config)
    : { ...contextOptions(config), requestCert: true, rejectUnauthorized: false };
}

/** Returns whether accepted inbound peers have proved that they may be members. */
export function verifiesInboundPeers(config: PeerSecurity | undefined): boolean {
  return config !== undefined && !isTlsOptional(config) && ("joinKeys" in config || config.rejectUnauthorized !== false);
}

/** Returns the options for Node.js. Older TLS versions are disabled, because both sides run d-engine. */
export function contextOptions(config: TlsConfig): SecureContextOptions {
  const pem = (text: string | Uint8Array): string | Buffer => (typeof text === "string" ? text : Buffer.from(text));
  return { cert: pem(config.cert), key: pem(config.key), ca: pem(config.ca), minVersion: "TLSv1.3" };
}

export type DialTls = (TlsConfig & { readonly context: SecureContext }) | JoinKeys;

/** Throws INVALID_ARGUMENT if a certificate or key is malformed, or if they do not match. */
export function createDialTls(config: PeerSecurity): DialTls {
  if ("joinKeys" in config) return config;
  const own = { ...config, ...config.client };
  // Node.js treats an empty string as absent.
  for (const part of ["cert", "key", "ca"] as const)
    if (own[part].length === 0) throw invalidArgument("peer.tls", `\`${part}\` is empty`);
  try {
    return { ...config, context: createSecureContext(contextOptions(own)) };
  } catch (error) {
    throw invalidArgument("peer.tls", messageOf(error), { cause: error });
  }
}

/**
 * Returns why an inbound peer's certificate is rejected, or undefined if it may be a member. If
 * members have separate certificates for dialing, those are client certificates.
 */
export function verifyInboundPeer(socket: TLSSocket, config: PeerSecurity): string | undefined {
  // The TLS handshake has already proved possession of the key.
  if ("joinKeys" in config) return undefined;
  const { rejectUnauthorized, rules, client } = config;
  if (rejectUnauthorized === false) return undefined;
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined) return "the peer presented no certificate";
  // Node.js has verified the certificate against the CA, but has not acted on the result.
  if (!socket.authorized)
    return describeSocketError(Object.assign(new Error("invalid certificate"), { code: String(socket.authorizationError) }));
  // Every member also accepts connections. Rejecting client-only certificates lets clients and members share a CA.
  if (client === undefined && !allowsPurpose(certificate, "server"))
    return "the peer's certificate is valid only for client authentication";
  return rules === undefined ? undefined : checkCertificateRules(certificate, rules);
}

/** The target of a dial: a TCP address or a Unix domain socket. */
export type DialTarget =
  | SocketPath
  | {
      /** An IP address, so that no DNS lookup happens here. */
      readonly ip: string;
      readonly port: number;
      /** The host that the certificate must match, unless another name is configured. */
      readonly host: string;
    };

/** Starts connecting. `onReady` runs once the socket is writable. Errors are emitted by the socket. */
export function dial(target: DialTarget, tls: DialTls | undefined, onReady: () => void): Socket {
  // Unix domain sockets are not encrypted.
  if ("path" in target) return connectTcp({ path: target.path }, onReady);
  const endpoint = { host: target.ip, port: target.port, lookup: neverLookup };
  if (tls === undefined) return connectTcp(endpoint, onReady);
  if ("joinKeys" in tls) return connectTls({ ...endpoint, ...joinKeyClientOptions(tls) }, onReady);
  const name = tls.serverName ?? target.host;
  // A SPIFFE certificate identifies a workload by its URI alone, wherever it runs.
  const checksHost = tls.serverName !== undefined || tls.rules?.uris === undefined;
  return connectTls(
    {
      ...endpoint,
      secureContext: tls.context,
      rejectUnauthorized: tls.rejectUnauthorized ?? true,
      // By default Node.js would match the certificate against the IP address, but it is issued for
      // the host.
      checkServerIdentity: (_, certificate) =>
        (checksHost ? checkServerIdentity(name, certificate) : undefined) ?? checkRules(certificate, tls.rules),
      ...(/[a-z]/i.test(name) && !name.includes(":") ? { servername: name.replace(/\.$/, "") } : {}),
    },
    onReady,
  );
}

function checkRules({ raw }: PeerCertificate, rules: CertificateRules | undefined): Error | undefined {
  const rejection = rules === undefined ? undefined : checkCertificateRules(parseX509(raw), rules);
  return rejection === undefined ? undefined : new Error(rejection);
}

function neverLookup(hostname: string): never {
  throw new InvariantError(`peers are dialed by IP address, not as ${hostname}`);
}
