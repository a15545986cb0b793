/**
 * The certificates for links between members. This file turns the option `peer.tls` into what the
 * transport needs, when the engine is opened and at each renewal.
 */
import { invalidArgument } from "../../errors.ts";
import { certificateRules } from "../../host/certificate-rules.ts";
import type { TlsConfig } from "../../transport/peer-tls.ts";
import { checkFlag, checkOptions, describeValue } from "../checks.ts";
import { readCertificate, type Certificate, type CertificateSource } from "./certificate.ts";

const KNOWN: ReadonlySet<string> = new Set([
  "cert",
  "key",
  "ca",
  "crl",
  "client",
  "certNames",
  "certHosts",
  "certUris",
  "optional",
  "serverName",
  "rejectUnauthorized",
]);
const KNOWN_OF_CLIENT: ReadonlySet<string> = new Set(["cert", "key"]);

/** The option `peer.tls`. */
export interface TlsOptions {
  /**
   * Paths or PEM text. The engine looks at the files every 5 seconds, and uses new certificates
   * without a stop.
   */
  readonly cert: string | Uint8Array;
  readonly key: string | Uint8Array;
  /**
   * The authority that the others' certificates must have. The default is `cert` itself. Then all
   * members share one certificate.
   */
  readonly ca?: string | Uint8Array | undefined;
  /**
   * The certificate that this member shows when it connects to another. The default is `cert` and
   * `key`, which must then be good for servers and for clients. Give this option to all members or
   * to none. With it, everybody who has a certificate for clients from `ca` can connect as a
   * member, unless `certNames` or `certHosts` say who may.
   */
  readonly client?: { readonly cert: string | Uint8Array; readonly key: string | Uint8Array } | undefined;
  /**
   * Lists of revoked certificates, as a path or PEM text. They are refused until the file is
   * replaced.
   */
  readonly crl?: string | Uint8Array | undefined;
  /**
   * Another member's certificate must have one of these common names. By default any name is
   * accepted. It has no effect with `rejectUnauthorized: false`, and is refused there.
   */
  readonly certNames?: readonly string[] | undefined;
  /**
   * Another member's certificate must name one of these hosts or IP addresses. By default any is
   * accepted.
   */
  readonly certHosts?: readonly string[] | undefined;
  /**
   * Another member's certificate must have one of these URIs, such as the SPIFFE ID
   * "spiffe://example.org/d-engine". One that ends in "/*" matches every URI below it. Certificates
   * then need no host name, unless `serverName` is set. By default any URI is accepted.
   */
  readonly certUris?: readonly string[] | undefined;
  /**
   * With true, this member also accepts plaintext connections, and falls back to plaintext for members
   * without TLS. It protects nothing, and is the intermediate step when a running cluster enables or
   * disables TLS. Beyond loopback it needs `insecure: true`. The default is false.
   */
  readonly optional?: boolean | undefined;
  /** The name in the others' certificates, if it is not the host of their address. */
  readonly serverName?: string | undefined;
  /**
   * With false, links are encrypted, but anybody who reaches the port can connect as a member. It
   * needs `insecure: true`.
   */
  readonly rejectUnauthorized?: boolean | undefined;
}

/** The option after it was checked and its files were read. It is plain data. */
export interface LinkCertificate {
  readonly source: CertificateSource;
  readonly current: Certificate;
  /**
   * The certificate that this member shows when it connects to another, if it is not the same one.
   */
  readonly client: { readonly source: CertificateSource; readonly current: Certificate } | undefined;
  readonly serverName: string | undefined;
  readonly certNames: readonly string[] | undefined;
  readonly certHosts: readonly string[] | undefined;
  readonly certUris: readonly string[] | undefined;
  readonly optional: boolean;
  readonly rejectUnauthorized: boolean;
}

/** `host` is the one at which other members reach this member. Throws INVALID_ARGUMENT. */
export function readLinkCertificate(tls: TlsOptions, host: string): LinkCertificate {
  checkOptions(tls, KNOWN, "peer.tls");
  const {
    cert,
    key,
    ca,
    crl,
    client,
    certNames,
    certHosts,
    certUris,
    serverName,
    rejectUnauthorized = true,
    optional = false,
  } = tls;
  if (serverName !== undefined && (typeof serverName !== "string" || serverName === ""))
    throw invalidArgument("peer.tls.serverName", `it must be a host name, not ${describeValue(serverName)}`);
  checkFlag(rejectUnauthorized, "peer.tls.rejectUnauthorized");
  checkCertNames(certNames, "peer.tls.certNames");
  checkCertNames(certHosts, "peer.tls.certHosts");
  checkCertUris(certUris, "peer.tls.certUris");
  checkFlag(optional, "peer.tls.optional");
  if ((optional || !rejectUnauthorized) && (crl ?? certNames ?? certHosts ?? certUris) !== undefined)
    throw invalidArgument(
      optional ? "peer.tls.optional" : "peer.tls.rejectUnauthorized",
      `${optional} lets everybody in: crl, certNames, certHosts and certUris would change nothing`,
    );
  const source: CertificateSource = {
    option: "peer.tls",
    cert,
    key,
    ca: ca ?? cert,
    crl,
    isOfOwnAuthority: rejectUnauthorized,
    uses: !rejectUnauthorized ? [] : client === undefined ? ["server", "client"] : ["server"],
    host: rejectUnauthorized ? (serverName ?? (certUris === undefined ? host : undefined)) : undefined,
  };
  return {
    source,
    current: readCertificate(source),
    client: client === undefined ? undefined : readClient(client, source),
    serverName,
    certNames,
    certHosts,
    certUris,
    optional,
    rejectUnauthorized,
  };
}

function readClient(
  client: NonNullable<TlsOptions["client"]>,
  { ca, isOfOwnAuthority }: CertificateSource,
): LinkCertificate["client"] {
  checkOptions(client, KNOWN_OF_CLIENT, "peer.tls.client");
  const { cert, key } = client;
  // This certificate is only for connecting to others, so it may name any host.
  const source: CertificateSource = {
    option: "peer.tls.client",
    cert,
    key,
    ca,
    isOfOwnAuthority,
    uses: isOfOwnAuthority ? ["client"] : [],
    host: undefined,
  };
  return { source, current: readCertificate(source) };
}

/**
 * Throws INVALID_ARGUMENT for anything but a list of names. An empty list would keep everybody
 * out.
 */
export function checkCertNames(names: readonly string[] | undefined, argument: string): void {
  if (names === undefined) return;
  if (!Array.isArray(names) || names.length === 0 || !names.every((name) => typeof name === "string" && name !== ""))
    throw invalidArgument(argument, `it must be a list of names, not ${describeValue(names)}`);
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

/** Returns the options for the transport. */
export function linkTls({
  current,
  client,
  serverName,
  certNames: names,
  certHosts: hosts,
  certUris: uris,
  optional,
  rejectUnauthorized,
}: LinkCertificate): TlsConfig {
  const { cert, key, ca, revoked } = current;
  const rules = certificateRules({ names, hosts, uris, revoked });
  return {
    cert,
    key,
    ca: ca ?? cert,
    client: client === undefined ? undefined : { cert: client.current.cert, key: client.current.key },
    rules,
    optional,
    serverName,
    rejectUnauthorized,
  };
}
