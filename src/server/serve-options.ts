/** The options of serve(): what they mean, how they are checked, and which defaults they have. */
import { resolveLoginOptions, type AuthOptions, type LoginOptions } from "../api/logins/login-options.ts";
import { checkChoice, checkOptions, describeValue } from "../client/checks.ts";
import { availableParallelism } from "node:os";
import { createSecureContext, type TlsOptions as NodeTlsOptions } from "node:tls";
import { readCertificate, type Certificate, type CertificateSource } from "../client/certificates/certificate.ts";
import { checkCertNames, checkCertUris } from "../client/certificates/link-certificate.ts";
import { memoryBounds } from "../client/options/memory-bounds.ts";
import { invalidArgument, messageOf } from "../errors.ts";
import { certificateRules, type CertificateRules } from "../host/certificate-rules.ts";
import { TIMER_MS_MAX } from "../host/clock.ts";
import { usableMemory } from "../host/node-memory.ts";
import { checkAdvertised } from "./advertised.ts";
import { isLocal, parsePlace, type ListenPlace } from "./listen-addresses.ts";

/** The certificates of a server. */
export interface ServerTlsOptions {
  /**
   * Paths, or the PEM text itself. The server looks at the files every 5 seconds, and uses new
   * certificates without a restart.
   */
  readonly cert: string | Uint8Array;
  readonly key: string | Uint8Array;
  /** The authorities whose client certificates are accepted. */
  readonly ca?: string | Uint8Array | undefined;
  /** Refuses clients that show no certificate. It needs `ca`. */
  readonly requireClientCert?: boolean | undefined;
  /**
   * Lists of revoked certificates, as files or as PEM. A client whose certificate is on a list is
   * refused. Replaced files are read again. It needs `ca`.
   */
  readonly crl?: string | Uint8Array | undefined;
  /**
   * A client's certificate must name one of these hosts or IP addresses. Default: any. It needs
   * `requireClientCert`.
   */
  readonly certHosts?: readonly string[] | undefined;
  /**
   * A client's certificate must have one of these common names. Default: any. It needs
   * `requireClientCert`.
   */
  readonly certNames?: readonly string[] | undefined;
  /**
   * A client's certificate must have one of these URIs, such as a SPIFFE ID. One that ends in "/*"
   * matches every URI below it. Default: any. It needs `requireClientCert`.
   */
  readonly certUris?: readonly string[] | undefined;
  /** Lists the ciphers as node:tls does. Default: what Node.js prefers, from TLS 1.2 on. */
  readonly ciphers?: string | undefined;
  readonly minVersion?: "TLSv1.2" | "TLSv1.3" | undefined;
  readonly maxVersion?: "TLSv1.2" | "TLSv1.3" | undefined;
}

/** These options say what is served besides gRPC, and who may use it. */
export interface HttpOptions {
  readonly allowedHosts?: readonly string[] | undefined;
  readonly allowedOrigins?: readonly string[] | undefined;
  readonly gateway?: boolean | undefined;
  /** Says who may read /metrics while auth is on. Default "open". */
  readonly metrics?: MetricsAccess | undefined;
}

/** "open" needs no login. "user" needs any user, and "root" one with the role root. */
export type MetricsAccess = "open" | "user" | "root";

/** The options of serve(). */
export interface ServeOptions {
  /**
   * One or several places to listen at. Default "127.0.0.1:2379".
   *
   * "host:port" is a TCP address. Port 0 takes a free port. An address that other machines can
   * reach needs `tls` or `insecure`. "unix:PATH" is a socket in the file system, in clear text.
   * Every process that may write to the file may use it. "unixs:PATH" is a socket that uses `tls`.
   * With `tls`, "http://host:port" is still in clear text.
   */
  readonly listen?: string | readonly string[] | undefined;
  /**
   * The URLs at which clients reach this member. Every member tells them to clients. There are at
   * most 16 URLs of 256 bytes. Default: the addresses where the server listens. The host of a
   * wildcard address is replaced by the host at which other members find this one.
   */
  readonly advertise?: readonly string[] | undefined;
  readonly tls?: ServerTlsOptions | undefined;
  /** How clients log in once auth is enabled: tokens, passwords and certificates. */
  readonly auth?: AuthOptions | undefined;
  /** Allows clear text for everybody who reaches the port. They can read and write everything. */
  readonly insecure?: true | undefined;
  /**
   * Serves etcd's JSON gateway, /kv, /health, /livez, /readyz, /version and /metrics. Default true.
   *
   * Requests with a foreign Host or Origin are refused, so that other web pages cannot use the
   * server. `allowedHosts` and `allowedOrigins` name those that are allowed although they are not
   * addresses of this machine. "*" allows all. Under TLS every Host is allowed, because the browser
   * compares it with the certificate. `gateway: false` leaves out etcd's JSON gateway.
   */
  readonly http?: boolean | HttpOptions | undefined;
  /**
   * The size of the largest message of a client. Default 2 MiB, which is etcd's largest request and
   * 512 KiB.
   */
  readonly requestBytesMax?: number | undefined;
  /** The number of connections. Default 20,000. Several front ends share it evenly. */
  readonly connectionsMax?: number | undefined;
  /**
   * The number of calls and streams at a time on one connection. Default 10,000, because some
   * clients open a stream for each watch.
   */
  readonly concurrentStreamsMax?: number | undefined;
  /**
   * How long a watch may get nothing until it is told its progress, in milliseconds, if it has
   * asked for such notices. Default 600,000.
   */
  readonly watchProgressNotifyMs?: number | undefined;
  /**
   * A client that sends nothing for this long gets a ping, in milliseconds. 0 means never. Default
   * 60,000.
   */
  readonly keepaliveMs?: number | undefined;
  /** The connection ends if the ping is not answered within this time. Default 20,000. */
  readonly keepaliveTimeoutMs?: number | undefined;
  /**
   * The number of threads that read requests and write answers, including the caller's own: 1 to
   * 32. The system distributes the connections.
   *
   * Default: the processor's cores minus two, at least 1, at most 8, and at most one for each 256
   * MiB that the process may use. More than one needs Linux, Node 22.12 or later, and an engine
   * whose node has its own thread. Otherwise there is only one. `Server.frontEnds` tells the
   * number.
   */
  readonly frontEnds?: number | undefined;
}

/** The certificate for clients, its source, and the terms for clients. */
export interface ClientCertificate {
  readonly source: CertificateSource;
  readonly current: Certificate;
  readonly terms: TlsTerms;
}

/** The terms on which clients are accepted. They stay the same when the certificate is renewed. */
export interface TlsTerms extends Pick<NodeTlsOptions, "ciphers" | "minVersion" | "maxVersion"> {
  readonly requireClientCert: boolean;
  readonly certNames: readonly string[] | undefined;
  readonly certHosts: readonly string[] | undefined;
  readonly certUris: readonly string[] | undefined;
}

/** The options for node:tls. `rules` refuse some clients after their certificate was verified. */
export interface ListenerTls extends NodeTlsOptions {
  readonly rules?: CertificateRules | undefined;
}

/** The options after all checks, with defaults. */
export interface ResolvedServeOptions {
  readonly listen: readonly ListenPlace[];
  readonly advertise: readonly string[] | undefined;
  readonly tls: ListenerTls | undefined;
  readonly certificate: ClientCertificate | undefined;
  readonly auth: LoginOptions;
  readonly http: { readonly [K in keyof HttpOptions]-?: NonNullable<HttpOptions[K]> } | undefined;
  readonly requestBytesMax: number;
  readonly connectionsMax: number;
  readonly concurrentStreamsMax: number;
  readonly watchProgressNotifyMs: number;
  readonly keepaliveMs: number;
  readonly keepaliveTimeoutMs: number;
  /** The number of threads that the caller has asked for. There may be fewer. */
  readonly frontEnds: number;
  /**
   * The memory of all front ends together. The first bound is for requests that are incomplete or
   * not answered, the second for answers that clients have not read.
   */
  readonly requestsBytesMax: number;
  readonly answersBytesMax: number;
}

const KNOWN = new Set([
  "listen",
  "advertise",
  "tls",
  "auth",
  "insecure",
  "http",
  "requestBytesMax",
  "connectionsMax",
  "concurrentStreamsMax",
  "watchProgressNotifyMs",
  "keepaliveMs",
  "keepaliveTimeoutMs",
  "frontEnds",
]);
const KNOWN_TLS = new Set([
  "cert",
  "key",
  "ca",
  "crl",
  "requireClientCert",
  "certNames",
  "certHosts",
  "certUris",
  "ciphers",
  "minVersion",
  "maxVersion",
]);
const KNOWN_HTTP = new Set(["allowedHosts", "allowedOrigins", "gateway", "metrics"]);
const WIRE_REQUEST_BYTES_MAX = 2_097_152;
const LISTENERS_MAX = 16;
/** The largest value of `concurrentStreamsMax`. */
export const STREAMS_CEILING = 1_000_000;
/** The largest number of threads of one server. */
export const FRONT_ENDS_MAX = 32;
/** The largest number of threads without the option `frontEnds`. */
const FRONT_ENDS_DEFAULT_MAX = 8;
/** Etcd has the same default. */
const WATCH_PROGRESS_NOTIFY_MS = 600_000;

/** Throws INVALID_ARGUMENT. */
export function resolveServeOptions(options: ServeOptions): ResolvedServeOptions {
  checkOptions(options, KNOWN, "options");
  const { listen = "127.0.0.1:2379", advertise, tls, insecure, http = true } = options;
  if (typeof listen !== "string" && !Array.isArray(listen))
    throw invalidArgument("listen", `it must be an address or an array of addresses, not ${describeValue(listen)}`);
  const texts: readonly string[] = typeof listen === "string" ? [listen] : listen;
  if (texts.length === 0 || texts.length > LISTENERS_MAX)
    throw invalidArgument("listen", `it must have 1 to ${LISTENERS_MAX} addresses`);
  const addresses = texts.map((text) => {
    const place = typeof text === "string" ? parsePlace(text, tls !== undefined) : undefined;
    if (place === undefined)
      throw invalidArgument("listen", `it must be "host:port" or "unix:PATH", not ${JSON.stringify(text)}`);
    if (!place.isSecure && insecure !== true && !isLocal(place)) {
      throw invalidArgument("listen", `${text} can be reached from other machines, so it needs tls or insecure: true`);
    }
    if (place.isSecure && tls === undefined) throw invalidArgument("listen", `${text} needs tls`);
    return place;
  });
  checkAdvertised(advertise ?? []);
  if (typeof http === "object") checkOptions(http, KNOWN_HTTP, "http");
  const { allowedHosts = [], allowedOrigins = [], gateway = true, metrics = "open" } = typeof http === "object" ? http : {};
  checkChoice(metrics, "http.metrics", ["open", "user", "root"]);
  const certificate = tls === undefined ? undefined : resolveTls(tls);
  const memory = memoryBounds(usableMemory());
  return {
    listen: addresses,
    advertise,
    tls: certificate === undefined ? undefined : listenerTls(certificate.current, certificate.terms),
    certificate,
    auth: resolveLoginOptions(options.auth),
    http: http === false ? undefined : { allowedHosts, allowedOrigins, gateway, metrics },
    requestBytesMax: count(options.requestBytesMax, "requestBytesMax", WIRE_REQUEST_BYTES_MAX, 64 << 20),
    connectionsMax: count(options.connectionsMax, "connectionsMax", 20_000, 1_000_000),
    concurrentStreamsMax: count(options.concurrentStreamsMax, "concurrentStreamsMax", 10_000, STREAMS_CEILING),
    watchProgressNotifyMs: count(options.watchProgressNotifyMs, "watchProgressNotifyMs", WATCH_PROGRESS_NOTIFY_MS, TIMER_MS_MAX),
    keepaliveMs: options.keepaliveMs === 0 ? 0 : count(options.keepaliveMs, "keepaliveMs", 60_000, TIMER_MS_MAX),
    keepaliveTimeoutMs: count(options.keepaliveTimeoutMs, "keepaliveTimeoutMs", 20_000, TIMER_MS_MAX),
    frontEnds: count(options.frontEnds, "frontEnds", Math.min(defaultFrontEnds(), memory.frontEndsMax), FRONT_ENDS_MAX),
    requestsBytesMax: memory.clientRequestsBytesMax,
    answersBytesMax: memory.clientAnswersBytesMax,
  };
}

/** Checks the options of TLS and reads the certificate. Throws INVALID_ARGUMENT. */
function resolveTls(tls: ServerTlsOptions): ClientCertificate {
  checkOptions(tls, KNOWN_TLS, "tls");
  const {
    cert,
    key,
    ca,
    crl,
    requireClientCert = false,
    certNames,
    certHosts,
    certUris,
    ciphers,
    minVersion = "TLSv1.2",
    maxVersion,
  } = tls;
  if (requireClientCert && ca === undefined)
    throw invalidArgument("tls.ca", "requireClientCert needs it, to know which certificates to accept");
  if (crl !== undefined && ca === undefined)
    throw invalidArgument("tls.ca", "crl needs it, to know whose certificates are revoked");
  checkCertNames(certNames, "tls.certNames");
  checkCertNames(certHosts, "tls.certHosts");
  checkCertUris(certUris, "tls.certUris");
  if ((certNames ?? certHosts ?? certUris) !== undefined && !requireClientCert)
    throw invalidArgument("tls.requireClientCert", "it must be true if certNames, certHosts or certUris are given");
  // Clients may trust any authority and use any name, so neither is checked here.
  const source: CertificateSource = {
    option: "tls",
    cert,
    key,
    ca,
    crl,
    isOfOwnAuthority: false,
    uses: ["server"],
    host: undefined,
  };
  const versions = { minVersion, maxVersion, ciphers };
  try {
    createSecureContext(versions);
  } catch (cause) {
    throw invalidArgument("tls", messageOf(cause));
  }
  return { source, current: readCertificate(source), terms: { requireClientCert, certNames, certHosts, certUris, ...versions } };
}

/** Returns the options for node:tls: the certificate that is in use, and the terms for clients. */
export function listenerTls({ cert, key, ca, revoked }: Certificate, terms: TlsTerms): ListenerTls {
  const { requireClientCert, certNames: names, certHosts: hosts, certUris: uris, ...versions } = terms;
  const clients = ca === undefined ? {} : { ca, requestCert: true, rejectUnauthorized: requireClientCert };
  return { cert, key, ...clients, ...versions, rules: certificateRules({ names, hosts, uris, revoked }) };
}

/** Leaves one core for the node, and one for its disk and everything else. */
function defaultFrontEnds(): number {
  return Math.min(FRONT_ENDS_DEFAULT_MAX, Math.max(1, availableParallelism() - 2));
}

function count(value: number | undefined, argument: string, otherwise: number, max: number): number {
  if (value === undefined) return otherwise;
  if (!Number.isInteger(value) || value < 1 || value > max)
    throw invalidArgument(argument, `it must be an integer from 1 to ${max}`);
  return value;
}
