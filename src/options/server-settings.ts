/**
 * The table of `d-engine serve` settings. Each name serves as a flag (`--data-dir`), a
 * configuration file key (`data-dir`) and an environment variable (`D_ENGINE_DATA_DIR` or
 * `ETCD_DATA_DIR`). The table drives all three, and docs/reference/cli.md is generated from it. The settings
 * that Engine.open shares derive from option-table.ts.
 *
 * It covers every flag of etcd 3.4 to 3.7. Flags that apply here are honored. Flags that have no
 * effect are accepted with a log message (`ignoredReason`). Flags are rejected (`isStrict`) if the
 * operator would be relying on behavior that this server lacks.
 */
import { BCRYPT_COSTS } from "../client/limits.ts";
import { HTTP2_LIMITS } from "../rpc/limits.ts";
import {
  CLIENT_ADDRESS_DEFAULT,
  CONCURRENT_STREAMS_CEILING,
  CONCURRENT_STREAMS_DEFAULT,
  TOKEN_TTL_MS_DEFAULT,
  WATCH_PROGRESS_NOTIFY_MS_DEFAULT,
} from "./limits.ts";
import { MEMBER_SETTINGS } from "./member-settings.ts";
import { spellingsOf, variableName, type Setting, type SettingSyntax, type SettingValue } from "./setting.ts";

const withPlaceholder =
  (kind: Setting["kind"]) =>
  (name: string, value: string, help: string, defaultValue?: SettingValue): Setting => ({
    name,
    kind,
    value,
    help,
    defaultValue,
  });
const plain =
  (syntax: SettingSyntax) =>
  (name: string, help: string, defaultValue?: SettingValue): Setting => ({ name, ...syntax, help, defaultValue });

const [text, list, number] = [withPlaceholder("text"), withPlaceholder("list"), withPlaceholder("number")];
const [flag, file, duration] = [plain({ kind: "flag" }), plain({ kind: "path", value: "FILE" }), plain({ kind: "duration" })];
const choice = (name: string, choices: readonly string[], help: string, defaultValue?: string): Setting =>
  plain({ kind: "text", choices })(name, help, defaultValue);

const SERVER_SETTINGS: readonly Setting[] = [
  list(
    "listen-client-urls",
    "URLS",
    "URLs or HOST:PORT addresses to listen on for client traffic: http, https, or unix and unixs with a path",
    [`http://${CLIENT_ADDRESS_DEFAULT}`],
  ),
  list("listen-client-http-urls", "URLS", "Additional URLs to listen on for client traffic"),
  list("advertise-client-urls", "URLS", "URLs to advertise to clients. Default: the client listen URLs"),
  text("discovery-srv", "DOMAIN", "Domain whose DNS SRV records list the members, as in etcd. Replaces bootstrap"),
  text(
    "discovery-srv-name",
    "SUFFIX",
    "Suffix appended, after a dash, to the SRV record names _etcd-server and _etcd-server-ssl",
  ),
  flag("leave-on-stop", "Leave the cluster when stopped by a signal, and exit with an error if that fails"),
  flag(
    "force-new-cluster",
    "Create a single-member cluster from this member's data, once, to recover from permanent quorum loss",
  ),
  flag(
    "insecure",
    "Serve clients without TLS at a HOST:PORT that other machines can reach. With an http URL, suppress the warning",
  ),
  file("cert-file", "TLS certificate presented to clients"),
  file("key-file", "Private key for cert-file"),
  file("trusted-ca-file", "Require client certificates signed by this CA"),
  flag("auto-tls", "Generate a self-signed certificate, stored in data-dir, if cert-file is not set"),
  flag("client-cert-auth", "Require client certificates. Needs trusted-ca-file, which has the same effect on its own"),
  list(
    "client-cert-allowed-hostname",
    "HOSTS",
    "Accept only client certificates issued for one of these host names or IP addresses",
  ),
  list("client-cert-allowed-cn", "NAMES", "Accept only client certificates with one of these common names"),
  list(
    "client-cert-allowed-uri",
    "URIS",
    "Accept only client certificates with one of these URIs, such as SPIFFE IDs. PREFIX/* matches any URI under PREFIX",
  ),
  file(
    "client-crl-file",
    "Certificate revocation list (PEM or DER) for client certificates. Reloaded in the same way as certificates",
  ),
  choice(
    "client-cert-user",
    ["cn", "dns", "uri", "email", "none"],
    "Client certificate field to use as the user name. Default: cn with client-cert-auth, otherwise none",
  ),
  text(
    "auth-token",
    "KIND",
    "Type of auth token to issue: simple, or jwt,sign-method=ES256,priv-key=FILE[,pub-key=FILE][,ttl=5m]",
    "simple",
  ),
  {
    ...duration(
      "auth-token-ttl",
      "Idle time after which a simple token expires. A number without a unit is seconds",
      TOKEN_TTL_MS_DEFAULT,
    ),
    bareUnitMs: 1_000,
  },
  flag("auth-token-ends-streams", "Close a watch or other stream when its token expires"),
  number("bcrypt-cost", "COST", "bcrypt cost factor for hashing new passwords, 4 to 31", BCRYPT_COSTS.default),
  text("oidc-issuer", "URL", "Also accept tokens from this OpenID Connect (OIDC) issuer"),
  list("oidc-issuer-aliases", "NAMES", "Additional values of iss to accept, verified with the same keys"),
  list("oidc-audience", "NAMES", "Accept only OIDC tokens issued for one of these audiences"),
  text("oidc-jwks-url", "URL", "Fetch the issuer's key set (JWKS) from this URL, without discovery"),
  file("oidc-jwks-file", "Read the issuer's key set (JWKS) from this file"),
  file("oidc-bearer-token-file", "File with a bearer token to send when fetching the issuer's keys"),
  flag("oidc-allow-http", "Allow fetching the issuer's keys without TLS. Use only on a trusted network"),
  text("oidc-user-claim", "CLAIM", "Claim to use as the user name. Default: sub"),
  text("oidc-roles-claim", "CLAIM", "Claim to use as the user's roles, so that no local user is needed"),
  flag("oidc-allow-root", "Honor the root role for OIDC tokens"),
  file("oidc-ca-file", "CA used to verify the OIDC issuer's certificate"),
  list("cipher-suites", "NAMES", "Cipher suites allowed for TLS 1.2 clients, by their Go names"),
  choice("tls-min-version", ["TLS1.2", "TLS1.3"], "Minimum TLS version for clients", "TLS1.2"),
  choice("tls-max-version", ["TLS1.2", "TLS1.3"], "Maximum TLS version for clients", "TLS1.3"),
  flag(
    "peer-auto-tls",
    "Generate a self-signed certificate if peer-tls-cert-file is not set. Peer traffic is encrypted, but anyone can connect",
  ),
  number(
    "self-signed-cert-validity",
    "YEARS",
    "Validity period of self-signed certificates, up to 100 years. They are renewed before they expire",
    1,
  ),
  number(
    "max-concurrent-streams",
    "COUNT",
    `Maximum number of concurrent streams per connection, up to ${CONCURRENT_STREAMS_CEILING}`,
    CONCURRENT_STREAMS_DEFAULT,
  ),
  duration(
    "grpc-keepalive-interval",
    "Send a keepalive ping to a client that has been idle for this long (0s to disable)",
    HTTP2_LIMITS.keepaliveTimeMs,
  ),
  duration(
    "grpc-keepalive-timeout",
    "Time to wait for a keepalive response before closing the connection",
    HTTP2_LIMITS.keepAliveTimeoutMs,
  ),
  list("listen-metrics-urls", "URLS", "URLs (http or https) that serve only /metrics, /health, /livez and /readyz"),
  choice(
    "metrics-access",
    ["open", "user", "root"],
    "Who may read /metrics when auth is enabled: anyone, any user, or the root role. Default: open",
  ),
  {
    ...duration(
      "watch-progress-notify-interval",
      "Interval between progress notifications for idle watches that request them",
      WATCH_PROGRESS_NOTIFY_MS_DEFAULT,
    ),
    aliases: ["experimental-watch-progress-notify-interval"],
  },
  number(
    "server-threads",
    "COUNT",
    "Number of server threads, 1 to 32. More than one requires Linux. Default: cores minus two, 1 to 8",
  ),
  {
    ...list("allowed-hosts", "NAMES", "Additional host names that browsers may use without TLS. * allows any"),
    aliases: ["host-whitelist"],
  },
  {
    ...list("allowed-origins", "ORIGINS", "Origins allowed to make cross-origin (CORS) requests. * allows any"),
    aliases: ["cors"],
  },
  choice(
    "dashboard",
    ["auto", "on", "off"],
    "Serve the web dashboard at /. auto: if all client URLs are on loopback, or while auth is enabled",
    "auto",
  ),
  flag("dashboard-read-only", "Hide and deny all changes in the dashboard"),
  flag("enable-grpc-gateway", "Enable etcd's JSON gateway", true),
  {
    ...choice("log-level", ["debug", "info", "warn", "error"], "Minimum log level", "info"),
    synonyms: { warning: "warn", dpanic: "error", panic: "error", fatal: "error" },
  },
  flag("debug", "Same as --log-level debug"),
  {
    ...choice("log-format", ["text", "json"], "Log format. Default: text on a terminal, otherwise json"),
    synonyms: { console: "text" },
  },
  {
    ...list("log-outputs", "stderr|stdout|FILE,...", "Log destinations. Files are reopened on SIGHUP", ["stderr"]),
    aliases: ["log-output"],
  },
];

/**
 * Defines etcd settings that are ignored for a common reason. Each is given as NAME, or as NAME=VALUE|VALUE with the values that
 * match what this server does anyway.
 */
function ignored(ignoredReason: string, kind: Setting["kind"], settings: readonly string[]): readonly Setting[] {
  return settings.map((setting) => {
    const [name = "", values] = setting.split("=");
    return { name, kind, help: "", ignoredReason, ...(values === undefined ? {} : { equivalentValues: values.split("|") }) };
  });
}

/** Defines etcd settings that are rejected unless they have one of the listed values. */
function rejected(ignoredReason: string, kind: Setting["kind"], settings: readonly string[]): readonly Setting[] {
  return ignored(ignoredReason, kind, settings).map((setting) => ({ ...setting, isStrict: true }));
}

/** Adds the names that these settings had before etcd 3.6. */
const withExperimental = (...settings: string[]): string[] => [...settings, ...settings.map((each) => `experimental-${each}`)];

const IGNORED: readonly Setting[] = [
  ...ignored("the WAL is stored in the data directory and truncated based on its size", "text", [
    "snapshot-count",
    ...withExperimental("snapshot-catchup-entries"),
    "experimental-snapshot-catch-up-entries",
    "max-snapshots",
    "max-wals",
  ]),
  ...ignored("d-engine does not use bbolt; its storage batches writes and reclaims space automatically", "text", [
    "backend-batch-interval=0s",
    "backend-batch-limit=0",
    ...withExperimental("backend-bbolt-freelist-type"),
    ...withExperimental("bootstrap-defrag-threshold-megabytes=0"),
  ]),
  ...ignored("d-engine does not use bbolt; its storage needs no defragmentation", "flag", [
    "experimental-stop-grpc-service-on-defrag=false",
    "experimental-txn-mode-write-with-shared-buffer=true",
  ]),
  ...ignored("compaction always runs incrementally, interleaved with other work", "text", [
    ...withExperimental("compaction-batch-limit=0"),
    ...withExperimental("compaction-sleep-interval=0s"),
  ]),
  ...ignored("checksums are verified on every disk read, and members run a corruption check every ten minutes", "text", [
    ...withExperimental("corrupt-check-time=0s"),
    ...withExperimental("compact-hash-check-time"),
  ]),
  ...ignored("checksums are verified on every disk read, and members run a corruption check every ten minutes", "flag", [
    "experimental-initial-corrupt-check=false",
    "experimental-compact-hash-check-enabled=false",
  ]),
  ...ignored("etcd's gated features are either always enabled or not implemented", "text", ["feature-gates"]),
  ...ignored("leases always keep their remaining TTL across leader changes", "flag", [
    "experimental-enable-lease-checkpoint=true",
    "experimental-enable-lease-checkpoint-persist=true",
  ]),
  ...ignored("pre-vote is always enabled", "flag", ["pre-vote=true"]),
  ...ignored("a starting member always waits a full election timeout for a leader", "flag", [
    "initial-election-tick-advance=false",
  ]),
  ...ignored("membership changes that would cause quorum loss are always rejected", "flag", ["strict-reconfig-check=true"]),
  ...ignored("any of the up to 64 members may be learners", "text", ["max-learners"]),
  ...ignored("peer TLS always uses mutual authentication", "flag", ["peer-client-cert-auth=true"]),
  ...ignored("a peer's certificate is not checked against its source address", "flag", [
    ...withExperimental("peer-skip-client-san-verification"),
    "skip-client-san-verification",
  ]),
  ...ignored("peer connections detect dead peers automatically", "text", ["raft-read-timeout", "raft-write-timeout"]),
  ...ignored("client keepalive pings are not rate-limited", "text", ["grpc-keepalive-min-time"]),
  ...ignored("a port can always be reused once its listener has closed, and is never shared with another process", "flag", [
    "socket-reuse-address",
    "socket-reuse-port=false",
  ]),
  ...ignored("the gateway runs inside the server and needs no client certificate", "text", [
    "client-cert-file",
    "client-key-file",
  ]),
  ...ignored("there is a single logger, configured by log-format and log-level", "text", [
    "logger=zap|capnslog",
    "log-package-levels",
  ]),
  ...ignored("it applies to enable-log-rotation, and d-engine does not rotate its log files", "text", [
    "log-rotation-config-json",
  ]),
  ...ignored("the set of metrics is fixed", "text", ["metrics=basic"]),
  ...ignored("pprof is not available; use node --inspect to profile", "flag", ["enable-pprof=false"]),
  ...ignored("distributed tracing is not supported", "flag", withExperimental("enable-distributed-tracing=false")),
  ...ignored(
    "distributed tracing is not supported",
    "text",
    withExperimental(
      "distributed-tracing-address",
      "distributed-tracing-instance-id",
      "distributed-tracing-sampling-rate=0",
      "distributed-tracing-service-name",
    ),
  ),
  ...ignored(
    "the slow-request log covers whole requests, including apply; set slow-request",
    "text",
    withExperimental("warning-apply-duration"),
  ),
  ...ignored("memory is not locked, so swapping slows this member down", "flag", withExperimental("memory-mlock=false")),
  ...ignored("cluster downgrades are not supported", "text", withExperimental("downgrade-check-time")),
  ...ignored("only the etcd v3 API is supported", "text", ["v2-deprecation"]),
  ...ignored("etcd also ignores it", "flag", ["next-cluster-version-compatible=false"]),
  ...ignored("etcd also ignores it", "ignored", [
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-election-timeout",
    "peer-heartbeat-interval",
    "retry-interval",
    "snapshot",
    "test.coverprofile",
    "test.outputdir",
    "v",
    "vv",
  ]),
  ...ignored("d-engine has no proxy mode and does not use a discovery service", "text", [
    "discovery-fallback",
    "discovery-cacert",
    "discovery-cert",
    "discovery-key",
    "discovery-user",
    "discovery-password",
    "discovery-dial-timeout",
    "discovery-request-timeout",
    "discovery-keepalive-time",
    "discovery-keepalive-timeout",
    "proxy-failure-wait",
    "proxy-refresh-interval",
    "proxy-dial-timeout",
    "proxy-write-timeout",
    "proxy-read-timeout",
  ]),
  ...ignored("d-engine has no proxy mode and does not use a discovery service", "flag", [
    "discovery-insecure-transport=true",
    "discovery-insecure-skip-tls-verify=false",
  ]),
];

const REJECTED: readonly Setting[] = [
  ...rejected(
    "d-engine does not use a discovery service. " +
      "Use discovery, or list the members in initial-cluster or in DNS with discovery-srv",
    "text",
    ["discovery-endpoints", "discovery-proxy", "discovery-token"],
  ),
  ...rejected("only the etcd v3 API is supported", "flag", ["enable-v2=false"]),
  ...rejected("only the etcd v3 API is supported", "text", ["experimental-enable-v2v3"]),
  ...rejected("d-engine has no proxy mode", "text", ["proxy=off"]),
  ...rejected(
    "the WAL and the data are stored and verified together, and take a few GiB at most. " +
      "Remove wal-dir and put data-dir on the fast disk",
    "text",
    ["wal-dir"],
  ),
  ...rejected(
    "d-engine does not rotate its logs. Remove the setting, and have logrotate move the files and send SIGHUP to reopen them",
    "flag",
    ["enable-log-rotation=false"],
  ),
];

export const SETTINGS: readonly Setting[] = [...MEMBER_SETTINGS, ...SERVER_SETTINGS, ...IGNORED, ...REJECTED];

export const findSetting = (name: string): Setting | undefined =>
  SETTINGS.find((setting) => setting.name === name || setting.aliases?.includes(name) === true);

/**
 * The flags of etcd that take effect here. Our other settings have no ETCD_ variable: etcd ignores a name such as
 * ETCD_BACKUP_INTERVAL, so other tools in its environment are free to use it.
 */
const ETCD_NAMES: ReadonlySet<string> = new Set(
  `advertise-client-urls auth-token auth-token-ttl auto-compaction-mode auto-compaction-retention auto-tls bcrypt-cost
  cert-file cipher-suites client-cert-allowed-hostname client-cert-auth client-crl-file cors data-dir debug discovery-srv
  discovery-srv-name election-timeout enable-grpc-gateway experimental-warning-unary-request-duration
  experimental-watch-progress-notify-interval force-new-cluster grpc-keepalive-interval grpc-keepalive-timeout
  heartbeat-interval host-whitelist initial-advertise-peer-urls initial-cluster initial-cluster-state
  initial-cluster-token key-file listen-client-http-urls listen-client-urls listen-metrics-urls listen-peer-urls
  log-format log-level log-outputs max-concurrent-streams max-request-bytes max-txn-ops name peer-auto-tls
  peer-cert-allowed-cn peer-cert-allowed-hostname peer-cert-file peer-client-cert-file peer-client-key-file peer-crl-file
  peer-key-file peer-trusted-ca-file quota-backend-bytes self-signed-cert-validity tls-max-version tls-min-version
  trusted-ca-file unsafe-no-fsync warning-unary-request-duration watch-progress-notify-interval`.split(/\s+/),
);

/** Returns whether etcd has a setting of this name. */
export const isEtcdName = (name: string): boolean => ETCD_NAMES.has(name) || findSetting(name)?.ignoredReason !== undefined;

/** Returns a setting's environment variables, such as D_ENGINE_DATA_DIR and ETCD_DATA_DIR. */
export const environmentNames = (setting: Setting): readonly string[] =>
  spellingsOf(setting).flatMap((name) =>
    isEtcdName(name) ? [variableName(name), variableName(name, "ETCD_")] : [variableName(name)],
  );

/** Returns whether etcd 3.7 no longer reads this variable, so that a working deployment may set it to anything. */
export const isObsoleteVariable = (variable: string): boolean =>
  /^ETCD_EXPERIMENTAL_\w+$/.test(variable) ||
  /^ETCD_(?:DEBUG|DISCOVERY_PROXY|ENABLE_V2|NEXT_CLUSTER_VERSION_COMPATIBLE|PROXY|SKIP_CLIENT_SAN_VERIFICATION)$/.test(variable);

/**
 * An etcd command line, such as `etcd --name n1`, has no subcommand. If the first option is a
 * server setting, `serve` is implied. The exception is --data-dir followed by a command.
 */
export function isEtcdCommandLine(args: readonly string[]): boolean {
  const [, name, equals] = /^--?([^=]+)(=?)/.exec(args[0] ?? "") ?? [];
  if (args[0]?.startsWith("--") === true && name === "data-dir" && /^[a-z]/.test(args[equals === "" ? 2 : 1] ?? "")) return false;
  return name === "config-file" || findSetting(name ?? "") !== undefined;
}
