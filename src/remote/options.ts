/** The options of connect(), with their validation and defaults, and the type of the client that it returns. */
import { TOKEN_LENGTH_MAX } from "../wire/limits.ts";
import {
  checkChoice,
  checkFlag,
  checkLeaseTiming,
  checkLog,
  checkNonEmptyString,
  checkNumber,
  checkOptions,
  checkSignal,
  checkTimeout,
  describeValue,
} from "../client/validation.ts";
import type { ShutdownHandler, ShutdownServer } from "../client/background-work.ts";
import type { Client } from "../client/client.ts";
import type { Consistency } from "../client/kv.ts";
import type { LogOption } from "../client/logger.ts";
import { warnIfTtlIsShort, callLogger, type LogRecord } from "../client/settings.ts";
import { CALL_TIMEOUT_MS_DEFAULT, CLOSE_TIMEOUT_MS_MAX } from "../client/limits.ts";
import { invalidArgument, blameArgument } from "../errors.ts";
import { TIMER_MS_MAX } from "../host/time/clock.ts";
import { parseEndpoint } from "../rpc/grpc/address.ts";
import { CONNECT_TIMEOUT_MS_DEFAULT, PING_TIMEOUT_MS_DEFAULT } from "./limits.ts";
import { ELECTION_TIMEOUT_MS_DEFAULT } from "../core/limits.ts";

/** Maximum number of endpoints passed to connect(). One that responds is enough, because the rest are discovered. */
const CONNECT_ENDPOINTS_MAX = 64;

/** The client that connect() returns. */
export interface RemoteClient extends Client {
  /** Like `Engine.onShutdown`. */
  onShutdown(target: ShutdownServer | ShutdownHandler): void;
  /** Keeps the process alive even while the client is idle. By default, only its calls, work and subscriptions do. */
  ref(): this;
  /**
   * Lets the process exit despite work and subscriptions. Calls in flight still keep it alive. Watches and leases keep
   * working while something else does, and leases expire after the exit. A pending lock(), campaign() or
   * watch.ready() is a call in flight, but a task that waits for its lock is not. The timers of a running task and of
   * `maxHoldMs` keep the process alive.
   *
   * @example
   * const client = (await connect("store:2379")).unref(); // reused by each invocation of a serverless function
   */
  unref(): this;
}

/** The `tls` option of connect(). Files are reread for each new connection. */
export interface ConnectTlsOptions {
  /** The CA for verifying server certificates, as a path or PEM. Default: the CAs that Node.js trusts. */
  readonly ca?: string | Uint8Array | undefined;
  /** The client certificate and its key, each as a path or PEM. */
  readonly cert?: string | Uint8Array | undefined;
  readonly key?: string | Uint8Array | undefined;
  /** The name to expect in server certificates, if it differs from the host in the address. */
  readonly serverName?: string | undefined;
  /**
   * If false, server certificates are not verified, so anyone on the network path can impersonate a
   * server. Default: true.
   */
  readonly rejectUnauthorized?: boolean | undefined;
}

/**
 * The `auth` option of connect(). A token function is called again halfway through a JWT's lifetime, every minute
 * for other tokens, and whenever a server rejects the token. It must return within `connectTimeoutMs`. If it
 * fails, the old token stays in use and the function is retried twice a second.
 */
export type ConnectAuthOptions =
  | { readonly username: string; readonly password: string }
  | { readonly token: string | (() => string | Promise<string>) };

export interface ConnectOptions {
  /**
   * 1 to 64 addresses: "host:port", "http://host[:port]", "https://host[:port]" or "unix:PATH". One reachable
   * endpoint is enough, because the others are discovered from it. Configured endpoints are never dropped. A URL's
   * port defaults to 80 or 443, and its path is ignored.
   */
  readonly endpoints: readonly string[];
  /** If false, the client connects only to `endpoints`, and not to the addresses that members advertise. Default: true. */
  readonly discoverMembers?: boolean | undefined;
  /** Enables TLS for addresses without a scheme. With TLS, no member is ever dialed in plaintext. */
  readonly tls?: ConnectTlsOptions | true | undefined;
  /** Ignored if the server has auth disabled. A token may start with "Bearer ", and has at most 15,360 characters. */
  readonly auth?: ConnectAuthOptions | undefined;
  /**
   * With "auto", the default, etcd's protocol is used only if the first server does not support
   * d-engine's.
   */
  readonly protocol?: "auto" | "etcd" | undefined;
  /** Consistency of reads that do not specify one. Default: "linearizable". */
  readonly consistency?: Consistency | undefined;
  /** How long an endpoint may take to respond, and how long a hung one may delay a call. Default: 2,000. */
  readonly connectTimeoutMs?: number | undefined;
  /** How long connect() keeps retrying while no server is up, or Infinity. Default: 0, which means `connectTimeoutMs`. */
  readonly waitForServerMs?: number | undefined;
  /** Aborts connect(), which then rejects with ABORTED. It has no effect on a client that has connected. */
  readonly signal?: AbortSignal | undefined;
  /** Closes the client and exits the process on SIGINT or SIGTERM, like this option of Engine.open. Default: false. */
  readonly handleSignals?: boolean | undefined;
  /** The deadline of close(), as for Engine.open. Default: 10,000, or with `handleSignals` what the platform allows. */
  readonly closeTimeoutMs?: number | undefined;
  /** Timeout for calls that do not specify one. Default: 5,000. */
  readonly timeoutMs?: number | undefined;
  /**
   * The default `leaseTtlMs` of locks, elections, tasks, distributions, presence keys and queue workers, and so the longest
   * wait for the work of a process that was killed. It does not apply to keys. Default: 10,000, or seven of the member's election
   * timeouts if that is more. Less than 4,000 causes a warning, because healthy holders can then lose their work in a failover.
   */
  readonly leaseTtlMs?: number | undefined;
  /**
   * Whether that work moves as soon as this process exits, even by an uncaught exception. Its signals abort first if the process
   * has child processes. Pass false if those or requests in flight need the TTL to end. Default: true.
   */
  readonly releaseOnExit?: boolean | undefined;
  /** An idle connection is replaced if nothing is received for this long, despite pings. Default: 5,000. */
  readonly pingTimeoutMs?: number | undefined;
  /**
   * With "worker", the default, the first lease starts a renewal thread. With "inline", no thread is started. A
   * blocked application then loses its leases.
   */
  readonly thread?: "worker" | "inline" | undefined;
  /** A logger or a function, which receives each connection or leader change. Without it, nothing is logged. */
  readonly log?: LogOption | undefined;
}

/** Validated options with defaults applied. */
export interface ConnectSettings extends DefaultedSettings, Pick<ConnectOptions, OptionalSetting> {
  /** Each has a scheme, which determines whether it uses TLS. */
  readonly endpoints: readonly string[];
  readonly tls: ConnectTlsOptions;
  /** Whether the caller passed `log`. */
  readonly hasLog: boolean;
  /** Never throws. */
  readonly log: (record: LogRecord) => void;
}

type DefaultedSettings = {
  readonly [Name in Exclude<keyof ConnectOptions, OptionalSetting | "tls">]: NonNullable<ConnectOptions[Name]>;
};
type OptionalSetting = "auth" | "signal" | "handleSignals" | "closeTimeoutMs" | "leaseTtlMs";

const OPTIONS: ReadonlySet<string> = new Set([
  "endpoints",
  "discoverMembers",
  "tls",
  "auth",
  "protocol",
  "consistency",
  "connectTimeoutMs",
  "waitForServerMs",
  "timeoutMs",
  "pingTimeoutMs",
  "leaseTtlMs",
  "releaseOnExit",
  "thread",
  "log",
  "signal",
  "handleSignals",
  "closeTimeoutMs",
]);
const TLS_OPTIONS: ReadonlySet<string> = new Set(["ca", "cert", "key", "serverName", "rejectUnauthorized"]);
const KNOWN_AUTH: ReadonlySet<string> = new Set(["username", "password", "token"]);

/** Throws INVALID_ARGUMENT. */
export function resolveConnectOptions(input: ConnectOptions | string): ConnectSettings {
  if (Array.isArray(input))
    throw invalidArgument("options", "must not be an array; use { endpoints: [...] } for multiple addresses");
  const given: Partial<ConnectOptions> = typeof input === "string" ? { endpoints: [input] } : (input ?? {});
  // Missing endpoints are reported before invalid options, such as the `protocol` of a URL object.
  checkOptions(given, OPTIONS, "options");
  const { endpoints } = given;
  if (!Array.isArray(endpoints) || endpoints.length === 0 || endpoints.length > CONNECT_ENDPOINTS_MAX)
    throw invalidArgument(
      "endpoints",
      `must be an array of 1 to ${CONNECT_ENDPOINTS_MAX} addresses, got ${describeValue(endpoints)}`,
    );
  const { tls, auth, log, signal, handleSignals, closeTimeoutMs, leaseTtlMs } = given;
  const {
    discoverMembers = true,
    protocol = "auto",
    consistency = "linearizable",
    connectTimeoutMs = CONNECT_TIMEOUT_MS_DEFAULT,
    waitForServerMs = 0,
    timeoutMs = CALL_TIMEOUT_MS_DEFAULT,
    pingTimeoutMs = PING_TIMEOUT_MS_DEFAULT,
    releaseOnExit = true,
    thread = "worker",
  } = given;
  checkFlag(discoverMembers, "discoverMembers");
  checkChoice(protocol, "protocol", ["auto", "etcd"]);
  checkChoice(consistency, "consistency", ["linearizable", "lease", "eventual"]);
  checkNumber(connectTimeoutMs, "connectTimeoutMs", { min: 10, max: TIMER_MS_MAX });
  checkNumber(waitForServerMs, "waitForServerMs", { min: 0, max: Infinity, integer: false });
  checkTimeout(timeoutMs);
  checkNumber(pingTimeoutMs, "pingTimeoutMs", { min: 10, max: TIMER_MS_MAX });
  if (leaseTtlMs !== undefined) checkLeaseTiming({ ttlMs: leaseTtlMs, maxAppLagMs: undefined }, 1);
  checkFlag(releaseOnExit, "releaseOnExit");
  checkChoice(thread, "thread", ["worker", "inline"]);
  checkLog(log);
  checkSignal(signal);
  checkFlag(handleSignals, "handleSignals");
  checkNumber(closeTimeoutMs, "closeTimeoutMs", { min: 0, max: CLOSE_TIMEOUT_MS_MAX, integer: false });
  if (leaseTtlMs !== undefined) warnIfTtlIsShort(leaseTtlMs, ELECTION_TIMEOUT_MS_DEFAULT, log);
  return {
    discoverMembers,
    protocol,
    consistency,
    connectTimeoutMs,
    waitForServerMs,
    pingTimeoutMs,
    leaseTtlMs,
    releaseOnExit,
    thread,
    signal,
    handleSignals,
    closeTimeoutMs,
    endpoints: Array.from(endpoints, (endpoint) => withScheme(endpoint, tls !== undefined)),
    tls: tls === undefined || tls === true ? {} : checkTls(tls),
    auth: auth === undefined ? undefined : checkAuth(auth),
    timeoutMs: Math.min(timeoutMs, Number.MAX_SAFE_INTEGER),
    hasLog: log !== undefined,
    log: (record) => callLogger(log, record),
  };
}

function withScheme(endpoint: unknown, hasTls: boolean): string {
  return blameArgument("endpoints", () => {
    if (typeof endpoint !== "string") throw new TypeError(`each endpoint must be a string, got ${describeValue(endpoint)}`);
    const { isTls, path, authority } = parseEndpoint(endpoint, hasTls);
    if (hasTls && !isTls) throw new TypeError(`${endpoint} is a plaintext address, but the tls option is set`);
    return path === undefined ? `${isTls ? "https" : "http"}://${authority}` : `${isTls ? "unixs" : "unix"}:${path}`;
  });
}

function checkTls(options: ConnectTlsOptions): ConnectTlsOptions {
  checkOptions(options, TLS_OPTIONS, "tls");
  const { ca, cert, key, serverName, rejectUnauthorized = true } = options;
  if (serverName !== undefined) checkNonEmptyString(serverName, "tls.serverName");
  checkFlag(rejectUnauthorized, "tls.rejectUnauthorized");
  if ((cert === undefined) !== (key === undefined)) throw invalidArgument("tls", "cert and key must be specified together");
  return { ca, cert, key, serverName, rejectUnauthorized };
}

/** The error never includes the value, which is secret. */
function checkAuth(auth: ConnectAuthOptions): ConnectAuthOptions {
  if (typeof auth === "object" && auth !== null) {
    checkOptions(auth, KNOWN_AUTH, "auth");
    const { username, password, token } = auth as Readonly<Record<string, unknown>>;
    if (token === undefined && typeof username === "string" && typeof password === "string") return { username, password };
    const hasOnlyToken = username === undefined && password === undefined;
    if (hasOnlyToken && (isToken(token) || typeof token === "function")) return { token: token as string | (() => string) };
  }
  throw invalidArgument(
    "auth",
    `must be { username, password }, or { token } with ${TOKEN_FORMAT} or a function that returns one`,
  );
}

export const TOKEN_FORMAT: string = `1 to ${TOKEN_LENGTH_MAX} printable ASCII characters`;

/** Returns whether a server could accept the value as a token, with or without the prefix "Bearer ". */
export function isToken(token: unknown): token is string {
  return typeof token === "string" && token.length <= TOKEN_LENGTH_MAX && /^[!-~](?:[ -~]*[!-~])?$/.test(token);
}
