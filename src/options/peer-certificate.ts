/**
 * Certificates for peer connections. Converts the `peer.tls` option into the transport's TLS
 * configuration, at startup and on every renewal.
 */
import { invalidArgument } from "../errors.ts";
import { certificateRules } from "../host/tls/certificate-rules.ts";
import type { TlsConfig } from "../transport/peer-tls.ts";
import { describeValue } from "../client/validation.ts";
import {
  readCertificate,
  type CertificateSource,
  type LoadedCertificate,
  type CertificatePems,
} from "../host/tls/certificate.ts";

/** The `peer.tls` option. */
export interface PeerTlsOptions {
  /**
   * This member's certificate, as a path or PEM. Files are polled every 5 seconds, and renewed certificates are
   * reloaded without a restart.
   */
  readonly cert: string | Uint8Array;
  /** The private key of `cert`, as a path or PEM. */
  readonly key: string | Uint8Array;
  /**
   * The CA that must have signed the peers' certificates. Defaults to `cert` itself, in which case
   * all members share one certificate.
   */
  readonly ca?: string | Uint8Array | undefined;
  /**
   * The client certificate that this member presents when it connects to a peer. Defaults to `cert`
   * and `key`, which must then be valid for both server and client authentication. Set it on all
   * members or none. When it is set, any holder of a client certificate from `ca` can connect as a
   * member, unless `certNames` or `certHosts` restrict that.
   */
  readonly client?: { readonly cert: string | Uint8Array; readonly key: string | Uint8Array } | undefined;
  /**
   * Certificate revocation lists (CRLs), as a path or PEM. Listed certificates are rejected until
   * the file is replaced.
   */
  readonly crl?: string | Uint8Array | undefined;
  /**
   * Allowed common names for peer certificates. By default any name is accepted. Rejected in
   * combination with `rejectUnauthorized: false`, where it would have no effect.
   */
  readonly certNames?: readonly string[] | undefined;
  /** A peer's certificate must cover one of these hosts or IP addresses. By default any is accepted. */
  readonly certHosts?: readonly string[] | undefined;
  /**
   * Allowed URIs for peer certificates, such as the SPIFFE ID "spiffe://example.org/d-engine". A
   * URI ending in "/*" matches every URI under that prefix. When this is set, certificates need no
   * host name unless `serverName` is also set. By default any URI is accepted.
   */
  readonly certUris?: readonly string[] | undefined;
  /**
   * If true, this member also accepts plaintext connections, and falls back to plaintext for
   * members without TLS. This mode provides no security; it is the intermediate step for enabling
   * or disabling TLS on a running cluster. Listening beyond loopback requires `insecure: true`.
   * Defaults to false.
   */
  readonly optional?: boolean | undefined;
  /** The name expected in peer certificates, if it differs from the host in their address. */
  readonly serverName?: string | undefined;
  /**
   * If false, peer connections are encrypted but unauthenticated: anyone who can reach the port can
   * connect as a member. Requires `insecure: true`.
   */
  readonly rejectUnauthorized?: boolean | undefined;
}

/** The validated option with its files loaded, as plain data. */
export interface PeerCertificateConfig extends LoadedCertificate, Omit<PeerTlsOptions, keyof CertificatePems | "client"> {
  /** The certificate for outgoing peer connections, if it is a separate one. */
  readonly client: LoadedCertificate | undefined;
}

/**
 * Who is admitted on the peer port:
 *
 *   - "anyone": there is no check.
 *   - "ca": any holder of a certificate from the peer CA.
 *   - "members": only holders of an allowed name or the join key. Also used for a node without a
 *     peer port.
 */
export type PeerAdmission = "anyone" | "ca" | "members";

export interface CertificateSettings {
  /** The peer certificate. The thread that opened the node watches its files. */
  readonly peerCertificate: PeerCertificateConfig | undefined;
  /** Who is admitted on the peer port. Set only on the thread that opened the node. */
  readonly peerAdmission?: PeerAdmission | undefined;
}

/** `host` is the host at which peers reach this member, if they do. Throws INVALID_ARGUMENT. */
export function readPeerCertificate(tls: PeerTlsOptions, host: string | undefined): PeerCertificateConfig {
  const { cert, key, ca, crl, client } = tls;
  const { certNames, certHosts, certUris, serverName, rejectUnauthorized = true, optional = false } = tls;
  if ((optional || !rejectUnauthorized) && (crl ?? certNames ?? certHosts ?? certUris) !== undefined)
    throw invalidArgument(
      optional ? "peer.tls.optional" : "peer.tls.rejectUnauthorized",
      `${optional} admits any peer, so it cannot be combined with crl, certNames, certHosts or certUris`,
    );
  const source: CertificateSource = {
    option: "peer.tls",
    cert,
    key,
    ca: ca ?? cert,
    crl,
    mustChainToCa: rejectUnauthorized,
    uses: !rejectUnauthorized ? [] : client === undefined ? ["server", "client"] : ["server"],
    host: rejectUnauthorized ? (serverName ?? (certUris === undefined ? host : undefined)) : undefined,
  };
  const current = readCertificate(source);
  return {
    certNames,
    certHosts,
    certUris,
    serverName,
    optional,
    rejectUnauthorized,
    source,
    current,
    client: readClientCertificate(client, source),
  };
}

function readClientCertificate(client: PeerTlsOptions["client"], server: CertificateSource): LoadedCertificate | undefined {
  if (client === undefined) return undefined;
  const { ca, mustChainToCa } = server;
  const uses = mustChainToCa ? (["client"] as const) : [];
  // Used only for outgoing connections, so it need not cover this host.
  const source = { option: "peer.tls.client", cert: client.cert, key: client.key, ca, mustChainToCa, uses, host: undefined };
  return { source, current: readCertificate(source) };
}

/** Throws INVALID_ARGUMENT unless given a list of names. An empty list would lock out everyone. */
export function checkCertNames(names: readonly string[] | undefined, argument: string): void {
  if (names === undefined) return;
  if (!Array.isArray(names) || names.length === 0 || !names.every((name) => typeof name === "string" && name !== ""))
    throw invalidArgument(argument, `must be a non-empty array of names, got ${describeValue(names)}`);
}

/** Throws INVALID_ARGUMENT for anything but a list of URIs, each of which may end in "/*". */
export function checkCertUris(uris: readonly string[] | undefined, argument: string): void {
  checkCertNames(uris, argument);
  const invalid = uris?.find((uri) => !/^[a-z][a-z\d+.-]*:(?:\/\/)?[^\s*/][^\s*]*?(?:\/\*)?$/i.test(uri));
  if (invalid !== undefined)
    throw invalidArgument(
      argument,
      `${JSON.stringify(invalid)} is not a URI such as spiffe://example.org/name or spiffe://example.org/path/*`,
    );
}

export function toPeerTlsConfig(config: PeerCertificateConfig): TlsConfig {
  const { current, client, serverName, optional, rejectUnauthorized } = config;
  const { cert, key, ca, revoked } = current;
  const rules = certificateRules({ names: config.certNames, hosts: config.certHosts, uris: config.certUris, revoked });
  const clientPems = client && { cert: client.current.cert, key: client.current.key };
  return { cert, key, ca: ca ?? cert, client: clientPems, rules, optional, serverName, rejectUnauthorized };
}
