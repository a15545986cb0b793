/** The options of serve(), with their validation and defaults. */
import { resolveAuthOptions, type AuthOptions, type ResolvedAuthOptions, type WithDefaults } from "./auth/auth-options.ts";
import { checkChoice, checkFlag, checkNumber, checkOptions, describeValue } from "../client/validation.ts";
import { availableParallelism } from "node:os";
import { createSecureContext, type TlsOptions as NodeTlsOptions } from "node:tls";
import { readCertificate, type Certificate, type CertificateSource } from "../host/tls/certificate.ts";
import { checkCertNames, checkCertUris } from "../options/peer-certificate.ts";
import { computeMemoryLimits } from "../options/memory-budget.ts";
import { invalidArgument, blameArgument } from "../errors.ts";
import { certificateRules, type CertificateRules } from "../host/tls/certificate-rules.ts";
import { TIMER_MS_MAX } from "../host/time/clock.ts";
import { usableMemory } from "../host/memory/node-memory.ts";
import { HTTP2_LIMITS } from "../rpc/index.ts";
import { validateAdvertisedUrls } from "./advertised-urls.ts";
import { isLocalListenAddress, parseListenAddress, type ListenAddress } from "./listen-addresses.ts";
import { SERVER_THREADS_MAX, SERVER_THREADS_DEFAULT_MAX, CONNECTIONS_DEFAULT, GRPC_OVERHEAD_BYTES } from "./limits.ts";
import {
  CONCURRENT_STREAMS_CEILING,
  CLIENT_ADDRESS_DEFAULT,
  CONCURRENT_STREAMS_DEFAULT,
  WATCH_PROGRESS_NOTIFY_MS_DEFAULT,
} from "../options/limits.ts";
import { findTracing } from "../host/telemetry/node-tracing.ts";
import { REQUEST_BYTES_MAX } from "../core/limits.ts";

/** Maximum number of listen addresses, the same as the number of client URLs that a member can advertise. */
const LISTEN_ADDRESSES_MAX = 16;

/** A server's TLS configuration. */
export interface ServerTlsOptions {
  /**
   * File paths or PEM contents. The server polls the files every 5 seconds and reloads new
   * certificates without a restart.
   */
  readonly cert: string | Uint8Array;
  /** The private key of `cert`, as a path or PEM. */
  readonly key: string | Uint8Array;
  /** The CAs trusted for client certificates. */
  readonly ca?: string | Uint8Array | undefined;
  /** Rejects clients that present no certificate. Requires `ca`. */
  readonly requireClientCert?: boolean | undefined;
  /**
   * Certificate revocation lists, as files or PEM. Clients with a revoked certificate are rejected.
   * Replaced files are reloaded. Requires `ca`.
   */
  readonly crl?: string | Uint8Array | undefined;
  /**
   * A client certificate must match one of these hosts or IP addresses. Default: any. Requires
   * `requireClientCert`.
   */
  readonly certHosts?: readonly string[] | undefined;
  /** A client certificate must have one of these common names. Default: any. Requires `requireClientCert`. */
  readonly certNames?: readonly string[] | undefined;
  /**
   * A client certificate must have one of these URIs, such as a SPIFFE ID. A URI ending in "/*"
   * matches every URI under that prefix. Default: any. Requires `requireClientCert`.
   */
  readonly certUris?: readonly string[] | undefined;
  /** Cipher list in node:tls format. Default: the Node.js preferences, for TLS 1.2 and later. */
  readonly ciphers?: string | undefined;
  /** The oldest TLS version that clients may use. Default: that of Node.js, TLS 1.2. */
  readonly minVersion?: "TLSv1.2" | "TLSv1.3" | undefined;
  /** The newest TLS version that clients may use. Default: that of Node.js, TLS 1.3. */
  readonly maxVersion?: "TLSv1.2" | "TLSv1.3" | undefined;
}

/** The plain HTTP endpoints, and who may access them. */
export interface HttpOptions {
  /**
   * Additional `Host` names, or "*" for any. Always allowed are IP addresses, the hosts in `advertise`, names
   * without a dot, and names ending in .local, .localhost, .internal, .test, .svc or .home.arpa.
   */
  readonly allowedHosts?: readonly string[] | undefined;
  /**
   * Other origins whose pages may call the server (CORS), such as "https://app.example.com". Default: none. Such a page
   * authenticates with a token, never with a cookie or a certificate. With "*" and without auth, every website that a browser
   * on your network opens can read and change all data.
   */
  readonly allowedOrigins?: readonly string[] | undefined;
  /** Whether to serve etcd's JSON gateway. Default true. */
  readonly gateway?: boolean | undefined;
  /** Who may read /metrics while auth is enabled. Default "open". */
  readonly metrics?: MetricsAccess | undefined;
  /**
   * Whether to serve the dashboard at "/". The default, "auto", serves it if the server listens only on loopback,
   * and otherwise only while auth is enabled.
   */
  readonly dashboard?: "auto" | "on" | "off" | undefined;
  /** Hides and denies all changes in the dashboard. The other APIs are unaffected. Default false. */
  readonly dashboardReadOnly?: boolean | undefined;
}

export interface DashboardPolicy {
  readonly availability: "on" | "withAuth" | "off";
  readonly isReadOnly: boolean;
}

/** "open" requires no authentication, "user" any authenticated user, and "root" a user with the root role. */
export type MetricsAccess = "open" | "user" | "root";

/** The options of serve(). */
export interface ServeOptions {
  /**
   * One or more addresses to listen on. Default "127.0.0.1:2379".
   *
   * "host:port" is a TCP address, where port 0 picks a free port. An address reachable from other
   * machines requires `tls` or `insecure`. "unix:PATH" is a plaintext Unix domain socket, open to
   * any process with write access to the file. "unixs:PATH" is a Unix domain socket that uses
   * `tls`. "http://host:port" stays plaintext even with `tls`.
   *
   * At most 16 addresses. "localhost" binds 127.0.0.1 and ::1, "0.0.0.0" also accepts IPv6, and a stale socket file
   * is replaced. A port listed with both "http://" and "https://" accepts both, and its plaintext clients need no
   * certificate.
   */
  readonly listen?: string | readonly string[] | undefined;
  /**
   * The client URLs of this member, which every member reports to clients. At most 16 URLs of up to
   * 256 bytes each. Default: the listen addresses, with a wildcard host replaced by the host of
   * this member's peer address.
   */
  readonly advertise?: readonly string[] | undefined;
  /** TLS for both gRPC and HTTP. */
  readonly tls?: ServerTlsOptions | undefined;
  /** How clients authenticate once auth is enabled: tokens, passwords and certificates. */
  readonly auth?: AuthOptions | undefined;
  /** Allows plaintext access. Anyone who can reach the port can read and write everything. */
  readonly insecure?: true | undefined;
  /**
   * Serves the dashboard, etcd's JSON gateway, /kv, /health, /livez, /readyz, /version and /metrics. Default true.
   *
   * Requests with an unrecognized Host or Origin are rejected, so that other websites cannot use
   * the server. `allowedHosts` and `allowedOrigins` list those to allow in addition to this
   * machine's addresses, and "*" allows all. With TLS any Host is allowed, because the browser
   * verifies it against the certificate. `gateway: false` disables etcd's JSON gateway.
   */
  readonly http?: boolean | HttpOptions | undefined;
  /** Maximum size of a client message. Default 2 MiB: etcd's maximum request size plus 512 KiB. */
  readonly maxRequestBytes?: number | undefined;
  /** Maximum number of connections, split evenly among server threads. Default 20,000. */
  readonly maxConnections?: number | undefined;
  /**
   * Maximum number of concurrent calls and streams per connection. Default 10,000, because some
   * clients open a stream per watch.
   */
  readonly maxConcurrentStreams?: number | undefined;
  /**
   * How long a watch that requested progress notifications may be idle before it is sent one, in
   * milliseconds. Default 600,000.
   */
  readonly watchProgressNotifyMs?: number | undefined;
  /** Idle time after which a client is pinged, in milliseconds. 0 disables pings. Default 60,000. */
  readonly keepAliveMs?: number | undefined;
  /** The connection is closed if a ping is not acknowledged within this time. Default 20,000. */
  readonly keepAliveTimeoutMs?: number | undefined;
  /**
   * Number of server threads that read requests and write responses, including the calling thread:
   * 1 to 32. The kernel distributes connections among them.
   *
   * Default: the number of CPU cores minus two, at least 1, at most 8, and at most one per 256 MiB
   * available to the process; 1 if an OpenTelemetry SDK is registered. More than one requires Linux, an engine whose node
   * runs in its own thread, and a d-engine that is not bundled into the application; otherwise only one is used.
   * `Server.serverThreads` reports the actual number.
   *
   * Each additional thread uses about 27 MB and is restarted if it exits. Metrics cover all threads. A Unix domain
   * socket is served by one.
   */
  readonly serverThreads?: number | undefined;
}

/** The certificate presented to clients, its source, and the requirements on clients. */
export interface ServerCertificate {
  readonly source: CertificateSource;
  readonly current: Certificate;
  readonly policy: TlsPolicy;
}

/** Requirements on clients, which are unaffected by certificate rotation. */
type TlsPolicy = Pick<NodeTlsOptions, "ciphers" | "minVersion" | "maxVersion"> &
  Pick<ServerTlsOptions, "certNames" | "certHosts" | "certUris"> & { readonly requireClientCert: boolean };

/** Options for node:tls. `rules` can reject a client after its certificate has been verified. */
export interface ListenerTls extends NodeTlsOptions {
  readonly rules?: CertificateRules | undefined;
}

/** Validated options, with defaults applied. The actual number of server threads may be lower than `serverThreads`. */
export interface ResolvedServeOptions extends Readonly<Record<IntegerOption, number>> {
  readonly listen: readonly ListenAddress[];
  readonly advertise: readonly string[] | undefined;
  readonly tls: ListenerTls | undefined;
  readonly certificate: ServerCertificate | undefined;
  readonly auth: ResolvedAuthOptions;
  readonly http: WithDefaults<Omit<HttpOptions, `dashboard${string}`>> | undefined;
  readonly dashboard: DashboardPolicy;
  /**
   * Memory limits across all server threads: the first for incomplete or pending requests, the
   * second for responses that clients have not read.
   */
  readonly maxRequestsBytes: number;
  readonly maxResponsesBytes: number;
}

type IntegerOption = Exclude<keyof ServeOptions, "listen" | "advertise" | "tls" | "auth" | "insecure" | "http">;

/** The default, minimum and maximum of each. The default of `serverThreads` depends on the machine. */
const INTEGER_OPTIONS: Readonly<Record<IntegerOption, readonly [fallback: number | undefined, min: number, max: number]>> = {
  // A request is buffered completely before it is decoded.
  maxRequestBytes: [REQUEST_BYTES_MAX + GRPC_OVERHEAD_BYTES, 1, 64 << 20],
  // The maximum is about the most descriptors that Linux allows a process by default.
  maxConnections: [CONNECTIONS_DEFAULT, 1, 1_000_000],
  maxConcurrentStreams: [CONCURRENT_STREAMS_DEFAULT, 1, CONCURRENT_STREAMS_CEILING],
  watchProgressNotifyMs: [WATCH_PROGRESS_NOTIFY_MS_DEFAULT, 1, TIMER_MS_MAX],
  keepAliveMs: [HTTP2_LIMITS.keepaliveTimeMs, 0, TIMER_MS_MAX],
  keepAliveTimeoutMs: [HTTP2_LIMITS.keepAliveTimeoutMs, 1, TIMER_MS_MAX],
  serverThreads: [undefined, 1, SERVER_THREADS_MAX],
};
const KNOWN_OPTIONS = new Set(["listen", "advertise", "tls", "auth", "insecure", "http", ...Object.keys(INTEGER_OPTIONS)]);
const KNOWN_TLS_OPTIONS = new Set([
  ...["cert", "key", "ca", "crl"],
  ...["requireClientCert", "certNames", "certHosts", "certUris"],
  ...["ciphers", "minVersion", "maxVersion"],
]);
const KNOWN_HTTP_OPTIONS = new Set(["allowedHosts", "allowedOrigins", "gateway", "metrics", "dashboard", "dashboardReadOnly"]);

/** Throws INVALID_ARGUMENT. */
export function resolveServeOptions(options: ServeOptions): ResolvedServeOptions {
  checkOptions(options, KNOWN_OPTIONS, "options");
  const { listen = CLIENT_ADDRESS_DEFAULT, advertise, tls, insecure, http = true } = options;
  if (typeof listen !== "string" && !Array.isArray(listen))
    throw invalidArgument("listen", `must be an address or an array of addresses, got ${describeValue(listen)}`);
  const texts: readonly string[] = typeof listen === "string" ? [listen] : listen;
  if (texts.length === 0 || texts.length > LISTEN_ADDRESSES_MAX)
    throw invalidArgument("listen", `must have 1 to ${LISTEN_ADDRESSES_MAX} addresses`);
  const addresses = texts.map((text) => {
    const address = typeof text === "string" ? parseListenAddress(text, tls !== undefined) : undefined;
    if (address === undefined) throw invalidArgument("listen", `must be "host:port" or "unix:PATH", got ${JSON.stringify(text)}`);
    if (!address.isSecure && insecure !== true && !isLocalListenAddress(address)) {
      throw invalidArgument("listen", `${text} is reachable from other machines; set tls, or insecure: true to allow plaintext`);
    }
    if (address.isSecure && tls === undefined) throw invalidArgument("listen", `${text} requires tls`);
    return address;
  });
  validateAdvertisedUrls(advertise ?? []);
  if (typeof http === "object") checkOptions(http, KNOWN_HTTP_OPTIONS, "http");
  else checkFlag(http, "http");
  const { allowedHosts = [], allowedOrigins = [], gateway = true, metrics = "open" } = typeof http === "object" ? http : {};
  if (!Array.isArray(allowedHosts) || allowedHosts.some((host) => typeof host !== "string"))
    throw invalidArgument("http.allowedHosts", "must be an array of host names");
  checkOrigins(allowedOrigins);
  checkFlag(gateway, "http.gateway");
  checkChoice(metrics, "http.metrics", ["open", "user", "root"]);
  const certificate = tls === undefined ? undefined : resolveTls(tls);
  const memory = computeMemoryLimits(usableMemory());
  const resolveInteger = (name: IntegerOption): readonly [IntegerOption, number] => {
    const [fallback = Math.min(defaultServerThreads(), memory.maxServerThreads), min, max] = INTEGER_OPTIONS[name];
    checkNumber(options[name], name, { min, max });
    return [name, options[name] ?? fallback];
  };
  return {
    listen: addresses,
    advertise,
    tls: certificate === undefined ? undefined : toListenerTls(certificate.current, certificate.policy),
    certificate,
    auth: resolveAuthOptions(options.auth),
    http: http === false ? undefined : { allowedHosts, allowedOrigins, gateway, metrics },
    dashboard: resolveDashboardPolicy(http, addresses),
    ...(Object.fromEntries((Object.keys(INTEGER_OPTIONS) as IntegerOption[]).map(resolveInteger)) as Record<
      IntegerOption,
      number
    >),
    maxRequestsBytes: memory.maxClientRequestsBytes,
    maxResponsesBytes: memory.maxClientResponsesBytes,
  };
}

/** Throws INVALID_ARGUMENT. */
export function resolveDashboardPolicy(http: ServeOptions["http"], addresses: readonly ListenAddress[]): DashboardPolicy {
  const { dashboard = "auto", dashboardReadOnly = false } = typeof http === "object" ? http : {};
  checkChoice(dashboard, "http.dashboard", ["auto", "on", "off"]);
  checkFlag(dashboardReadOnly, "http.dashboardReadOnly");
  const automatic = addresses.every(isLocalListenAddress) ? "on" : "withAuth";
  return { availability: dashboard === "auto" ? automatic : dashboard, isReadOnly: dashboardReadOnly };
}

/** Origins are compared as text, so any other spelling than a browser's would never match. */
function checkOrigins(origins: readonly string[]): void {
  const argument = "http.allowedOrigins";
  if (!Array.isArray(origins)) throw invalidArgument(argument, `must be an array, got ${describeValue(origins)}`);
  for (const origin of origins as readonly string[]) {
    const { protocol, host = "" } = URL.canParse(origin) ? new URL(origin) : {};
    if (origin === "*" || (/^[^*]+$/.test(host) && origin === `${protocol}//${host}`)) continue;
    const form = 'in lowercase, without a path, a wildcard or a default port, such as "https://app.example.com"';
    throw invalidArgument(argument, `each must be "*" or an origin ${form}; got ${describeValue(origin)}`);
  }
}

/** Validates the TLS options and loads the certificate. Throws INVALID_ARGUMENT. */
function resolveTls(tls: ServerTlsOptions): ServerCertificate {
  checkOptions(tls, KNOWN_TLS_OPTIONS, "tls");
  const { cert, key, ca, crl, ciphers, minVersion = "TLSv1.2", maxVersion } = tls;
  const { requireClientCert = false, certNames, certHosts, certUris } = tls;
  checkFlag(requireClientCert, "tls.requireClientCert");
  if (requireClientCert && ca === undefined)
    throw invalidArgument("tls.ca", (spell) => `required with ${spell("tls.requireClientCert")}, to verify client certificates`);
  if (crl !== undefined && ca === undefined)
    throw invalidArgument(
      "tls.ca",
      (spell) => `required with ${spell("tls.crl")}, to identify the issuer of revoked certificates`,
    );
  checkCertNames(certNames, "tls.certNames");
  checkCertNames(certHosts, "tls.certHosts");
  checkCertUris(certUris, "tls.certUris");
  if ((certNames ?? certHosts ?? certUris) !== undefined && !requireClientCert)
    throw invalidArgument("tls.requireClientCert", "must be true if certNames, certHosts or certUris is set");
  // Clients may trust any CA and use any name, so neither is checked here.
  const checks = { mustChainToCa: false, uses: ["server"], host: undefined } as const;
  const source: CertificateSource = { option: "tls", cert, key, ca, crl, ...checks };
  const versions = { minVersion, maxVersion, ciphers };
  blameArgument("tls", () => createSecureContext(versions));
  return { source, current: readCertificate(source), policy: { requireClientCert, certNames, certHosts, certUris, ...versions } };
}

/** Builds the node:tls options from the current certificate and the requirements on clients. */
export function toListenerTls({ cert, key, ca, revoked }: Certificate, policy: TlsPolicy): ListenerTls {
  const { requireClientCert, certNames: names, certHosts: hosts, certUris: uris, ...versions } = policy;
  const clientAuth = ca === undefined ? {} : { ca, requestCert: true, rejectUnauthorized: requireClientCert };
  return { cert, key, ...clientAuth, ...versions, rules: certificateRules({ names, hosts, uris, revoked }) };
}

/** Leaves one core for the node, and one for its disk and everything else. */
function defaultServerThreads(): number {
  // An OpenTelemetry SDK is registered only on this thread, so the calls of the others would not be traced.
  if (findTracing() !== undefined) return 1;
  return Math.min(SERVER_THREADS_DEFAULT_MAX, Math.max(1, availableParallelism() - 2));
}
