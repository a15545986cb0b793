/** The options of connect(), with their validation and defaults, and the type of the client that it returns. */
import { TOKEN_LENGTH_MAX } from "../wire/limits.ts";
import {
  checkChoice,
  checkFlag,
  checkLeaseTiming,
  checkNumber,
  checkOptions,
  checkSignal,
  checkTimeout,
  describeValue,
} from "../client/validation.ts";
import type { ShutdownHandler } from "../client/background-work.ts";
import type { Client } from "../client/client.ts";
import type { Consistency } from "../client/kv.ts";
import { warnIfTtlIsShort, type LogRecord } from "../client/settings.ts";
import { CALL_TIMEOUT_MS_DEFAULT, CLOSE_TIMEOUT_MS_MAX, RECIPE_TTL_MS_DEFAULT } from "../client/limits.ts";
import { invalidArgument, messageOf } from "../errors.ts";
import { TIMER_MS_MAX } from "../host/clock.ts";
import { parseEndpoint } from "../rpc/grpc/address.ts";

/** Maximum number of endpoints passed to connect(). One that responds is enough, because the rest are discovered. */
const CONNECT_ENDPOINTS_MAX = 64;
/** Default timeout for connecting to one member, short enough to try another within the deadline of a call. */
const REMOTE_CONNECT_TIMEOUT_MS_DEFAULT = 2_000;
/**
 * Default of `pingTimeoutMs`: the time after which a silent member is presumed dead and the client
 * fails over.
 */
const REMOTE_PING_TIMEOUT_MS_DEFAULT = 5_000;
/** The election timeout that connect() assumes when it checks its `ttlMs`. It is the default of both d-engine and etcd. */
const REMOTE_ELECTION_TIMEOUT_MS = 1_000;

/** The client that connect() returns. */
export interface RemoteClient extends Client {
  /** Like `Engine.onShutdown`. */
  onShutdown(cleanup: ShutdownHandler): void;
  /** Undoes unref(). */
  ref(): this;
  /**
   * Lets the process exit while the client is idle. Calls in flight still keep it alive. Watches and leases keep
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
   * The default `ttlMs` of locks, elections, tasks, distributions, presence keys and queue workers, and so the longest wait for
   * the work of a process that was killed. It does not apply to keys. Default: 10,000. Less than 4,000 causes a warning,
   * because healthy holders can then lose their work in a failover.
   */
  readonly ttlMs?: number | undefined;
  /**
   * Whether that work moves as soon as this process exits, even by an uncaught exception. Its signals abort first, and the exit
   * takes up to half a second longer. Pass false if child processes or requests in flight need the TTL to end. Default: true.
   */
  readonly releaseOnExit?: boolean | undefined;
  /** An idle connection is replaced if nothing is received for this long, despite pings. Default: 5,000. */
  readonly pingTimeoutMs?: number | undefined;
  /**
   * With "worker", the default, the first lease starts a renewal thread. With "inline", no thread is started. A
   * blocked application then loses its leases.
   */
  readonly thread?: "worker" | "inline" | undefined;
  /** Receives a record for each connection or leader change. Without it, nothing is logged. */
  readonly log?: ((record: LogRecord) => void) | undefined;
}

/** Validated options with defaults applied. */
export interface ConnectSettings {
  /** Each has a scheme, which determines whether it uses TLS. */
  readonly endpoints: readonly string[];
  readonly discoverMembers: boolean;
  readonly tls: ConnectTlsOptions;
  readonly auth: ConnectAuthOptions | undefined;
  readonly protocol: "auto" | "etcd";
  readonly consistency: Consistency;
  readonly connectTimeoutMs: number;
  readonly waitForServerMs: number;
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number;
  readonly closeTimeoutMs: number | undefined;
  readonly ttlMs: number;
  readonly releaseOnExit: boolean;
  readonly pingTimeoutMs: number;
  readonly thread: "worker" | "inline";
  /** Whether the caller passed `log`. */
  readonly hasLog: boolean;
  /** Never throws. */
  readonly log: (record: LogRecord) => void;
}

const TIMEOUT_OPTIONS = ["connectTimeoutMs", "waitForServerMs", "timeoutMs", "pingTimeoutMs"];
const KNOWN_OPTIONS: ReadonlySet<string> = new Set([
  "endpoints",
  "discoverMembers",
  "tls",
  "auth",
  "protocol",
  "consistency",
  ...TIMEOUT_OPTIONS,
  "ttlMs",
  "releaseOnExit",
  "thread",
  "log",
  "signal",
  "handleSignals",
  "closeTimeoutMs",
]);
const KNOWN_TLS: ReadonlySet<string> = new Set(["ca", "cert", "key", "serverName", "rejectUnauthorized"]);
const KNOWN_AUTH: ReadonlySet<string> = new Set(["username", "password", "token"]);
const TIMEOUT_RANGE = { min: 10, max: TIMER_MS_MAX };

/** Throws INVALID_ARGUMENT. */
export function resolveConnectOptions(input: ConnectOptions | string): ConnectSettings {
  if (Array.isArray(input))
    throw invalidArgument("options", "must not be an array; use { endpoints: [...] } for multiple addresses");
  const options: Partial<ConnectOptions> = typeof input === "string" ? { endpoints: [input] } : (input ?? {});
  checkOptions(options, KNOWN_OPTIONS, "options");
  const { endpoints, tls, auth, protocol = "auto", consistency = "linearizable", thread = "worker", log } = options;
  const {
    connectTimeoutMs = REMOTE_CONNECT_TIMEOUT_MS_DEFAULT,
    timeoutMs = CALL_TIMEOUT_MS_DEFAULT,
    pingTimeoutMs = REMOTE_PING_TIMEOUT_MS_DEFAULT,
    ttlMs = RECIPE_TTL_MS_DEFAULT,
    releaseOnExit = true,
    waitForServerMs = 0,
    discoverMembers = true,
    signal,
    closeTimeoutMs,
  } = options;
  if (!Array.isArray(endpoints) || endpoints.length === 0 || endpoints.length > CONNECT_ENDPOINTS_MAX)
    throw invalidArgument(
      "endpoints",
      `must be an array of 1 to ${CONNECT_ENDPOINTS_MAX} addresses, got ${describeValue(endpoints)}`,
    );
  checkFlag(discoverMembers, "discoverMembers");
  checkChoice(protocol, "protocol", ["auto", "etcd"]);
  checkChoice(consistency, "consistency", ["linearizable", "lease", "eventual"]);
  checkChoice(thread, "thread", ["worker", "inline"]);
  checkNumber(connectTimeoutMs, "connectTimeoutMs", TIMEOUT_RANGE);
  checkNumber(pingTimeoutMs, "pingTimeoutMs", TIMEOUT_RANGE);
  checkNumber(waitForServerMs, "waitForServerMs", { min: 0, max: Number.POSITIVE_INFINITY, integer: false });
  checkSignal(signal);
  checkFlag(options.handleSignals, "handleSignals");
  checkNumber(closeTimeoutMs, "closeTimeoutMs", { min: 0, max: CLOSE_TIMEOUT_MS_MAX, integer: false });
  checkTimeout(timeoutMs);
  checkLeaseTiming({ ttlMs, maxAppLagMs: undefined }, 1);
  checkFlag(releaseOnExit, "releaseOnExit");
  if (log !== undefined && typeof log !== "function")
    throw invalidArgument("log", `must be a function, got ${describeValue(log)}`);
  warnIfTtlIsShort(ttlMs, REMOTE_ELECTION_TIMEOUT_MS, log);
  return {
    endpoints: Array.from(endpoints, (endpoint) => withScheme(endpoint, tls !== undefined)),
    discoverMembers,
    tls: tls === undefined || tls === true ? {} : checkTls(tls),
    auth: auth === undefined ? undefined : checkAuth(auth),
    protocol,
    consistency,
    connectTimeoutMs,
    waitForServerMs,
    signal,
    closeTimeoutMs,
    timeoutMs: Math.min(timeoutMs, Number.MAX_SAFE_INTEGER),
    ttlMs,
    releaseOnExit,
    pingTimeoutMs,
    thread,
    hasLog: log !== undefined,
    // A logger that throws or rejects must not stop the client.
    log: (record) => void (async () => log?.(record))().catch(() => {}),
  };
}

function withScheme(endpoint: unknown, hasTls: boolean): string {
  try {
    if (typeof endpoint !== "string") throw new TypeError(`each endpoint must be a string, got ${describeValue(endpoint)}`);
    const { isTls, path, authority } = parseEndpoint(endpoint, hasTls);
    if (hasTls && !isTls) throw new TypeError(`${endpoint} is a plaintext address, but the tls option is set`);
    return path === undefined ? `${isTls ? "https" : "http"}://${authority}` : `${isTls ? "unixs" : "unix"}:${path}`;
  } catch (error) {
    throw invalidArgument("endpoints", messageOf(error));
  }
}

function checkTls(tls: ConnectTlsOptions): ConnectTlsOptions {
  checkOptions(tls, KNOWN_TLS, "tls");
  const { ca, cert, key, serverName, rejectUnauthorized = true } = tls;
  checkFlag(rejectUnauthorized, "tls.rejectUnauthorized");
  if ((cert === undefined) !== (key === undefined)) throw invalidArgument("tls", "cert and key must be specified together");
  if (serverName !== undefined && (typeof serverName !== "string" || serverName === ""))
    throw invalidArgument("tls.serverName", `must be a host name, got ${describeValue(serverName)}`);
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
