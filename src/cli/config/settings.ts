/**
 * The settings of `d-engine serve`, in one table. A setting has one name. It is a flag
 * (`--data-dir`), a key of a configuration file (`data-dir`) and a variable of the environment
 * (`D_ENGINE_DATA_DIR`, or `ETCD_DATA_DIR`). The table decides for all three, and docs/cli.md is
 * written from it.
 *
 * The table knows every flag of etcd 3.4 to 3.7. A flag that has a meaning here does what it says.
 * A flag that changes nothing here is accepted, and the log says so (`without`). A flag is refused
 * (`isStrict`) if its user would rely on something that this server does not do.
 */
import type { OptionKind } from "../command-line.ts";

/**
 * "milliseconds" is a bare number, as for etcd's heartbeat-interval, or a time with its unit.
 * "duration" is a time with its unit, such as 5s. In a file, a bare number is nanoseconds, as for
 * etcd. "ignored" takes any value, or none, because etcd ignores the flag too.
 */
export type SettingKind = "text" | "number" | "flag" | "milliseconds" | "duration" | "list" | "ignored";

export interface Setting {
  readonly name: string;
  readonly kind: SettingKind;
  readonly help: string;
  readonly value?: string;
  readonly choices?: readonly string[];
  /** Other values that etcd knows, each with the one of `choices` that it stands for. */
  readonly synonyms?: Readonly<Record<string, string>>;
  /** The default value. */
  readonly otherwise?: string | number | boolean;
  /** The reason why the setting changes nothing here. The log repeats it. */
  readonly without?: string;
  /**
   * With `without`: the values that describe what this server does anyway. The log does not
   * mention them.
   */
  readonly usual?: readonly string[];
  /** With `without`: only the usual values are accepted. */
  readonly isStrict?: true;
  /** Other names of the same setting, for example from older versions of etcd. */
  readonly also?: readonly string[];
}

const ACTING: readonly Setting[] = [
  { name: "name", kind: "text", value: "NAME", help: "The name of this member. It is kept with the data", otherwise: "default" },
  {
    name: "data-dir",
    kind: "text",
    value: "DIR",
    help: "Keeps the data in this directory. Default: data, or data-NAME if the member has a name",
  },
  {
    name: "listen-client-urls",
    kind: "list",
    value: "URLS",
    help: "Listens for clients at these URLs: http, https, or unix and unixs with a path",
    otherwise: "http://127.0.0.1:2379",
  },
  { name: "listen-client-http-urls", kind: "list", value: "URLS", help: "Listens for clients at these URLs too" },
  {
    name: "advertise-client-urls",
    kind: "list",
    value: "URLS",
    help: "Tells clients to use these URLs. Default: where it listens for them",
  },
  {
    name: "listen-peer-urls",
    kind: "list",
    value: "URLS",
    help: "Listens for other members at these URLs. Default: nowhere, as a cluster of one",
  },
  {
    name: "initial-advertise-peer-urls",
    kind: "list",
    value: "URLS",
    help: "Tells other members to use these URLs. Default: where it listens for them",
  },
  {
    name: "initial-cluster",
    kind: "text",
    value: "NAME=URL,...",
    help: "Names all members of a new cluster. Give the same to each. It is ignored if there are data already",
  },
  {
    name: "initial-cluster-token",
    kind: "text",
    value: "TOKEN",
    help: "Distinguishes a new cluster from an old one at the same addresses. Give the same to each member",
  },
  {
    name: "join",
    kind: "list",
    value: "URLS",
    help: "Joins the cluster that has a member at one of these peer URLs or HOST:PORT addresses, or finds moved members there",
  },
  {
    name: "discovery-srv",
    kind: "text",
    value: "DOMAIN",
    help: "Finds the members in the SRV records of this domain, as etcd does. It replaces initial-cluster",
  },
  {
    name: "discovery-srv-name",
    kind: "text",
    value: "SUFFIX",
    help: "Adds a dash and this suffix to _etcd-server and _etcd-server-ssl, the names of these records",
  },
  {
    name: "initial-cluster-state",
    kind: "text",
    choices: ["new", "existing"],
    help: "existing means that the others exist already. Without data, this member joins them",
    otherwise: "new",
  },
  { name: "learner", kind: "flag", help: "Stays a learner after it has joined, as a replica to read from" },
  {
    name: "if-wiped",
    kind: "text",
    choices: ["refuse", "replace"],
    help: "replace lets a member join again, as a new one, if its data is lost or corrupt, or it was removed",
    otherwise: "refuse",
  },
  {
    name: "replace-after",
    kind: "duration",
    value: "TIME",
    help: "Lets a learner vote in the place of a member that is gone for this long. 0s means never",
    otherwise: "10m",
  },
  {
    name: "remove-after",
    kind: "duration",
    value: "TIME",
    help: "Removes a learner that is gone for this long. 0s means never",
    otherwise: "24h",
  },
  {
    name: "finish-upgrade-after",
    kind: "duration",
    value: "TIME",
    help: "Finishes an upgrade by itself when all members have run the newer version for this long. 0s means never",
    otherwise: "24h",
  },
  {
    name: "priority",
    kind: "number",
    value: "NUMBER",
    help: "Leads if no other voter has a higher priority, from 0 to 100",
    otherwise: 0,
  },
  {
    name: "leave-on-stop",
    kind: "flag",
    help: "Leaves the cluster before it stops at a signal, if the others keep a majority",
  },
  {
    name: "force-new-cluster",
    kind: "flag",
    help: "Makes a new cluster of one from this member's data, once, because the majority of its cluster is lost for good",
  },
  {
    name: "heartbeat-interval",
    kind: "milliseconds",
    value: "MS",
    help: "Sends heartbeats this often while it leads",
    otherwise: 100,
  },
  {
    name: "election-timeout",
    kind: "milliseconds",
    value: "MS",
    help: "Begins an election after this time without a leader",
    otherwise: 1000,
  },
  {
    name: "quota-backend-bytes",
    kind: "number",
    value: "BYTES",
    help: "Limits the data with their history, to 4 GiB at most. 0 means a quarter of the memory, 2 GiB at most",
    otherwise: 0,
  },
  {
    name: "max-request-bytes",
    kind: "number",
    value: "BYTES",
    help: "Limits the size of one request, to 16 MiB at most",
    otherwise: 1_572_864,
  },
  {
    name: "max-txn-ops",
    kind: "number",
    value: "COUNT",
    help: "Limits the operations of one transaction, to 10000 at most",
    otherwise: 128,
  },
  {
    name: "max-watches",
    kind: "number",
    value: "COUNT",
    help: "Limits the number of watches. Default: one for each 64 KiB of memory, 1,000 to 1,000,000",
  },
  {
    name: "auto-compaction-mode",
    kind: "text",
    choices: ["periodic", "revision"],
    help: "Says whether auto-compaction-retention is a time or a count of revisions",
    otherwise: "periodic",
  },
  {
    name: "auto-compaction-retention",
    kind: "text",
    value: "TIME|COUNT",
    help: "Keeps this much history: 30m, 2h, 2 (hours), or a count of revisions. 0 keeps all",
    otherwise: "1h",
  },
  { name: "cert-file", kind: "text", value: "FILE", help: "Shows this certificate to clients" },
  { name: "key-file", kind: "text", value: "FILE", help: "The key of cert-file" },
  {
    name: "trusted-ca-file",
    kind: "text",
    value: "FILE",
    help: "Accepts only clients that have a certificate of this authority",
  },
  { name: "auto-tls", kind: "flag", help: "Makes a self-signed certificate if there is no cert-file, and keeps it in data-dir" },
  {
    name: "client-cert-auth",
    kind: "flag",
    help: "Accepts only clients that have a certificate. It needs trusted-ca-file, which does the same",
  },
  {
    name: "client-cert-allowed-hostname",
    kind: "list",
    value: "HOSTS",
    help: "Accepts only clients whose certificate names one of these hosts or IP addresses",
  },
  {
    name: "client-cert-allowed-cn",
    kind: "list",
    value: "NAMES",
    help: "Accepts only clients whose certificate has one of these common names",
  },
  {
    name: "client-cert-allowed-uri",
    kind: "list",
    value: "URIS",
    help: "Accepts only clients whose certificate has one of these URIs, such as SPIFFE IDs. PREFIX/* matches all below it",
  },
  {
    name: "client-crl-file",
    kind: "text",
    value: "FILE",
    help: "Refuses the clients' certificates in this list of revoked ones (PEM or DER). It is reread as certificates are",
  },
  {
    name: "client-cert-user",
    kind: "text",
    choices: ["cn", "dns", "uri", "email", "none"],
    help: "Takes this name of a client's certificate as its user. Default: cn with client-cert-auth, otherwise none",
  },
  {
    name: "auth-token",
    kind: "text",
    value: "KIND",
    help: "Gives out these tokens: simple, or jwt,sign-method=ES256,priv-key=FILE[,pub-key=FILE][,ttl=5m]",
    otherwise: "simple",
  },
  {
    name: "auth-token-ttl",
    kind: "number",
    value: "SECONDS",
    help: "Ends a simple token that is not used for this long",
    otherwise: 300,
  },
  { name: "auth-token-ends-streams", kind: "flag", help: "Ends a watch or another stream when its token expires" },
  { name: "bcrypt-cost", kind: "number", value: "COST", help: "Hashes new passwords at this cost, 4 to 31", otherwise: 10 },
  { name: "oidc-issuer", kind: "text", value: "URL", help: "Also accepts the tokens of this OpenID Connect issuer" },
  { name: "oidc-issuer-aliases", kind: "list", value: "NAMES", help: "Also accepts these values of iss, with the same keys" },
  { name: "oidc-audience", kind: "list", value: "NAMES", help: "Accepts only the issuer's tokens for one of these audiences" },
  { name: "oidc-jwks-url", kind: "text", value: "URL", help: "Fetches the issuer's keys from this URL, without discovery" },
  { name: "oidc-jwks-file", kind: "text", value: "FILE", help: "Reads the issuer's keys from this file" },
  { name: "oidc-bearer-token-file", kind: "text", value: "FILE", help: "Sends the token in this file when it fetches the keys" },
  { name: "oidc-allow-http", kind: "flag", help: "Permits fetching the keys without TLS, on a trusted network" },
  { name: "oidc-user-claim", kind: "text", value: "CLAIM", help: "Takes the user from this claim. Default: sub" },
  {
    name: "oidc-roles-claim",
    kind: "text",
    value: "CLAIM",
    help: "Takes the roles from this claim, so that people need no account here",
  },
  { name: "oidc-allow-root", kind: "flag", help: "Lets the role root count for the issuer's tokens" },
  { name: "oidc-ca-file", kind: "text", value: "FILE", help: "Trusts this authority for the issuer's certificate" },
  {
    name: "cipher-suites",
    kind: "list",
    value: "NAMES",
    help: "Uses only these ciphers for clients with TLS 1.2. The names are those of Go",
  },
  {
    name: "tls-min-version",
    kind: "text",
    choices: ["TLS1.2", "TLS1.3"],
    help: "The oldest TLS that clients may use",
    otherwise: "TLS1.2",
  },
  {
    name: "tls-max-version",
    kind: "text",
    choices: ["TLS1.2", "TLS1.3"],
    help: "The newest TLS that clients may use",
    otherwise: "TLS1.3",
  },
  {
    name: "join-key-file",
    kind: "text",
    value: "FILE",
    help: "Encrypts links with the secret in this file, without certificates. Only nodes that have it can connect or join",
  },
  { name: "peer-cert-file", kind: "text", value: "FILE", help: "Shows this certificate to other members" },
  { name: "peer-key-file", kind: "text", value: "FILE", help: "The key of peer-cert-file" },
  {
    name: "peer-trusted-ca-file",
    kind: "text",
    value: "FILE",
    help: "Accepts only members that have a certificate of this authority",
  },
  {
    name: "peer-client-cert-file",
    kind: "text",
    value: "FILE",
    help: "Shows this certificate when it connects to another member. Needed if peer-cert-file is good only for servers",
  },
  { name: "peer-client-key-file", kind: "text", value: "FILE", help: "The key of peer-client-cert-file" },
  {
    name: "peer-cert-allowed-hostname",
    kind: "list",
    value: "HOSTS",
    help: "Accepts only members whose certificate names one of these hosts or IP addresses",
  },
  {
    name: "peer-cert-allowed-cn",
    kind: "list",
    value: "NAMES",
    help: "Accepts only members whose certificate has one of these common names",
  },
  {
    name: "peer-cert-allowed-uri",
    kind: "list",
    value: "URIS",
    help: "Accepts only members whose certificate has one of these URIs, and needs no host name in it. PREFIX/* matches all below it",
  },
  {
    name: "peer-crl-file",
    kind: "text",
    value: "FILE",
    help: "Refuses the members' certificates in this list of revoked ones (PEM or DER). It is reread as certificates are",
  },
  {
    name: "peer-auto-tls",
    kind: "flag",
    help: "Makes a self-signed certificate if there is no peer-cert-file. Links are then encrypted, but anybody can connect",
  },
  {
    name: "self-signed-cert-validity",
    kind: "number",
    value: "YEARS",
    help: "Makes self-signed certificates valid for this long, 100 at most. They are renewed before they expire",
    otherwise: 1,
  },
  { name: "insecure", kind: "flag", help: "Does not warn of listeners without TLS that other machines can reach" },
  {
    name: "max-concurrent-streams",
    kind: "number",
    value: "COUNT",
    help: "Limits the calls under way on one connection, to 1000000 at most",
    otherwise: 10_000,
  },
  {
    name: "grpc-keepalive-interval",
    kind: "duration",
    value: "TIME",
    help: "Asks a client that sends nothing for this long whether it is still there. 0s means never",
    otherwise: "1m",
  },
  {
    name: "grpc-keepalive-timeout",
    kind: "duration",
    value: "TIME",
    help: "Closes the connection of a client that does not answer for this long",
    otherwise: "20s",
  },
  {
    name: "listen-metrics-urls",
    kind: "list",
    value: "URLS",
    help: "Serves only /metrics, /health, /livez and /readyz at these URLs: http or https",
  },
  {
    name: "metrics-access",
    kind: "text",
    choices: ["open", "user", "root"],
    help: "Says who may read /metrics while auth is on: anybody, any user, or the role root. Default: open",
  },
  {
    name: "watch-progress-notify-interval",
    kind: "duration",
    value: "TIME",
    help: "Tells an idle watch its progress after this time, if the watch asks for that",
    also: ["experimental-watch-progress-notify-interval"],
    otherwise: "10m",
  },
  {
    name: "front-ends",
    kind: "number",
    value: "COUNT",
    help: "Serves clients with this many threads, 1 to 32. More than one need Linux and Node 22.12. Default: cores less two, 1 to 8",
  },
  {
    name: "allowed-hosts",
    kind: "list",
    value: "NAMES",
    help: "Lets browsers without TLS use these host names too. * means any",
    also: ["host-whitelist"],
  },
  {
    name: "allowed-origins",
    kind: "list",
    value: "ORIGINS",
    help: "Lets web pages of these origins use the server. * means any",
    also: ["cors"],
  },
  { name: "enable-grpc-gateway", kind: "flag", help: "Serves etcd's JSON gateway", otherwise: true },
  {
    name: "log-level",
    kind: "text",
    choices: ["debug", "info", "warn", "error"],
    synonyms: { dpanic: "error", panic: "error", fatal: "error" },
    help: "Logs messages of this level and above",
    otherwise: "info",
  },
  { name: "debug", kind: "flag", help: "Does the same as --log-level debug" },
  {
    name: "log-format",
    kind: "text",
    choices: ["text", "json"],
    synonyms: { console: "text" },
    help: "Writes the log in this format. Default: text on a terminal, otherwise json",
  },
  {
    name: "log-outputs",
    kind: "list",
    value: "stderr|stdout|FILE,...",
    help: "Writes the log there. Files are reopened at SIGHUP",
    also: ["log-output"],
    otherwise: "stderr",
  },
  {
    name: "audit-log",
    kind: "text",
    value: "stdout|FILE",
    help: "Writes a line of JSON there for each change and each denied call. A file can be moved at any time",
  },
  {
    name: "audit-omit",
    kind: "list",
    value: "RULES",
    help: "Leaves out the lines that match a rule, such as user=kube&prefix=/leases/. Others are operation= and outcome=",
  },
  {
    name: "audit-buffer-bytes",
    kind: "number",
    value: "BYTES",
    help: "Lets this many bytes of lines wait to be written. Further lines are dropped and counted. Default: 4 MiB",
  },
  {
    name: "audit-refusals-per-second",
    kind: "number",
    value: "COUNT",
    help: "Writes at most this many lines a second for denied calls, in each front end. Default: 1000",
  },
  {
    name: "wait-for-dir",
    kind: "duration",
    value: "TIME",
    help: "Waits this long for another process that still uses data-dir and the ports, 1h at most",
    otherwise: "0s",
  },
  {
    name: "unsafe-no-fsync",
    kind: "flag",
    help: "Acknowledges writes before they are on disk. A power cut then loses acknowledged writes",
  },
];

/**
 * Makes settings of etcd that change nothing here, all for the same reason. `usual` has the values
 * that describe what this server does anyway.
 */
function idle(without: string, kind: SettingKind, names: Readonly<Record<string, readonly string[]>>): readonly Setting[] {
  return Object.entries(names).map(([name, usual]) => ({
    name,
    kind,
    help: "",
    without,
    ...(usual.length === 0 ? {} : { usual }),
  }));
}

/** Makes settings of etcd that are refused here, unless they have one of these values. */
function strict(without: string, kind: SettingKind, names: Readonly<Record<string, readonly string[]>>): readonly Setting[] {
  return idle(without, kind, names).map((setting) => ({ ...setting, isStrict: true }));
}

const NONE: readonly string[] = [];
const OFF: readonly string[] = ["false"];
const ON: readonly string[] = ["true"];

const IDLE: readonly Setting[] = [
  ...idle("the log is part of the data directory, and its size decides when it is cut", "text", {
    "snapshot-count": NONE,
    "snapshot-catchup-entries": NONE,
    "experimental-snapshot-catchup-entries": NONE,
    "experimental-snapshot-catch-up-entries": NONE,
    "max-snapshots": NONE,
    "max-wals": NONE,
  }),
  ...idle("the data lie in files of this program's own, which collect writes and give back space by themselves", "text", {
    "backend-batch-interval": ["0s"],
    "backend-batch-limit": ["0"],
    "backend-bbolt-freelist-type": NONE,
    "experimental-backend-bbolt-freelist-type": NONE,
    "bootstrap-defrag-threshold-megabytes": ["0"],
    "experimental-bootstrap-defrag-threshold-megabytes": ["0"],
  }),
  ...idle("the data lie in files of this program's own, which need no defragmentation", "flag", {
    "experimental-stop-grpc-service-on-defrag": OFF,
    "experimental-txn-mode-write-with-shared-buffer": ON,
  }),
  ...idle("history is deleted in small steps between other work", "text", {
    "compaction-batch-limit": ["0"],
    "experimental-compaction-batch-limit": ["0"],
    "compaction-sleep-interval": ["0s"],
    "experimental-compaction-sleep-interval": ["0s"],
  }),
  ...idle(
    "everything that is read from disk is always checked against its checksum, and members compare their data every ten minutes",
    "text",
    {
      "corrupt-check-time": ["0s"],
      "experimental-corrupt-check-time": ["0s"],
      "compact-hash-check-time": NONE,
      "experimental-compact-hash-check-time": NONE,
    },
  ),
  ...idle(
    "everything that is read from disk is always checked against its checksum, and members compare their data every ten minutes",
    "flag",
    {
      "experimental-initial-corrupt-check": OFF,
      "experimental-compact-hash-check-enabled": OFF,
    },
  ),
  ...idle("the features that it switches in etcd are always on here, or do not exist", "text", { "feature-gates": NONE }),
  ...idle("a lease keeps the time that it has left when another member leads", "flag", {
    "experimental-enable-lease-checkpoint": ON,
    "experimental-enable-lease-checkpoint-persist": ON,
  }),
  ...idle("a candidate always asks first whether it could win", "flag", { "pre-vote": ON }),
  ...idle("a member that starts waits a whole election timeout for its leader", "flag", { "initial-election-tick-advance": OFF }),
  ...idle("a change of members that would cost the majority is always refused", "flag", { "strict-reconfig-check": ON }),
  ...idle("any number of the 64 members may be learners", "text", { "max-learners": NONE }),
  ...idle("members with TLS always show certificates to each other", "flag", { "peer-client-cert-auth": ON }),
  ...idle("a member's certificate is not compared with the address that it comes from", "flag", {
    "peer-skip-client-san-verification": NONE,
    "experimental-peer-skip-client-san-verification": NONE,
    "skip-client-san-verification": NONE,
  }),
  ...idle("links between members find out by themselves that the other side is gone", "text", {
    "raft-read-timeout": NONE,
    "raft-write-timeout": NONE,
  }),
  ...idle("a client may ask as often as it likes whether the server is there", "text", { "grpc-keepalive-min-time": NONE }),
  ...idle("a port is free again as soon as its last server has closed, and is never shared with another process", "flag", {
    "socket-reuse-address": NONE,
    "socket-reuse-port": OFF,
  }),
  ...idle("the gateway is part of the server and needs no certificate to reach it", "text", {
    "client-cert-file": NONE,
    "client-key-file": NONE,
  }),
  ...idle("there is one log, which log-format and log-level describe", "text", {
    logger: ["zap", "capnslog"],
    "log-package-levels": NONE,
  }),
  ...idle("it is for enable-log-rotation, and this program does not rotate its log files", "text", {
    "log-rotation-config-json": NONE,
  }),
  ...idle("the metrics are always the same", "text", { metrics: ["basic"] }),
  ...idle("there is no profiler here; node --inspect has one", "flag", { "enable-pprof": OFF }),
  ...idle("there are no traces", "flag", { "enable-distributed-tracing": OFF, "experimental-enable-distributed-tracing": OFF }),
  ...idle("there are no traces", "text", {
    "distributed-tracing-address": NONE,
    "distributed-tracing-instance-id": NONE,
    "distributed-tracing-sampling-rate": ["0"],
    "distributed-tracing-service-name": NONE,
    "experimental-distributed-tracing-address": NONE,
    "experimental-distributed-tracing-instance-id": NONE,
    "experimental-distributed-tracing-sampling-rate": ["0"],
    "experimental-distributed-tracing-service-name": NONE,
  }),
  ...idle("slow requests are counted by the metrics and not logged", "text", {
    "warning-apply-duration": NONE,
    "experimental-warning-apply-duration": NONE,
    "warning-unary-request-duration": NONE,
    "experimental-warning-unary-request-duration": NONE,
  }),
  ...idle("memory is not locked: a machine that swaps makes this member slow", "flag", {
    "memory-mlock": OFF,
    "experimental-memory-mlock": OFF,
  }),
  ...idle("a cluster is not downgraded", "text", { "downgrade-check-time": NONE, "experimental-downgrade-check-time": NONE }),
  ...idle("there is no API but etcd's third", "text", { "v2-deprecation": NONE }),
  ...idle("etcd ignores it too", "flag", { "next-cluster-version-compatible": OFF }),
  ...idle("etcd ignores it too", "ignored", {
    "cluster-active-size": NONE,
    "cluster-remove-delay": NONE,
    "cluster-sync-interval": NONE,
    config: NONE,
    force: NONE,
    "max-result-buffer": NONE,
    "max-retry-attempts": NONE,
    "peer-election-timeout": NONE,
    "peer-heartbeat-interval": NONE,
    "retry-interval": NONE,
    snapshot: NONE,
    "test.coverprofile": NONE,
    "test.outputdir": NONE,
    v: NONE,
    vv: NONE,
  }),
  ...idle("it is for a proxy or a discovery service, and this program has neither", "text", {
    "discovery-fallback": NONE,
    "discovery-cacert": NONE,
    "discovery-cert": NONE,
    "discovery-key": NONE,
    "discovery-user": NONE,
    "discovery-password": NONE,
    "discovery-dial-timeout": NONE,
    "discovery-request-timeout": NONE,
    "discovery-keepalive-time": NONE,
    "discovery-keepalive-timeout": NONE,
    "proxy-failure-wait": NONE,
    "proxy-refresh-interval": NONE,
    "proxy-dial-timeout": NONE,
    "proxy-write-timeout": NONE,
    "proxy-read-timeout": NONE,
  }),
  ...idle("it is for a proxy or a discovery service, and this program has neither", "flag", {
    "discovery-insecure-transport": ON,
    "discovery-insecure-skip-tls-verify": OFF,
  }),
];

const REFUSED: readonly Setting[] = [
  ...strict(
    "this program does not ask a discovery service. Name the members with initial-cluster, or in the DNS with discovery-srv",
    "text",
    {
      discovery: NONE,
      "discovery-endpoints": NONE,
      "discovery-proxy": NONE,
      "discovery-token": NONE,
    },
  ),
  ...strict("there is no API but etcd's third", "flag", { "enable-v2": OFF }),
  ...strict("there is no API but etcd's third", "text", { "experimental-enable-v2v3": NONE }),
  ...strict("this program is no proxy", "text", { proxy: ["off"] }),
  ...strict(
    "log and data are kept and checked together. They have a few GiB at most. Leave wal-dir out, and put data-dir on the fast disk",
    "text",
    { "wal-dir": NONE },
  ),
  ...strict(
    "this program keeps no old logs. Leave it out, and let logrotate move the files and send SIGHUP. Then the files are reopened",
    "flag",
    {
      "enable-log-rotation": OFF,
    },
  ),
];

export const SETTINGS: readonly Setting[] = [...ACTING, ...IDLE, ...REFUSED];

export const settingNamed = (name: string): Setting | undefined =>
  SETTINGS.find((setting) => setting.name === name || setting.also?.includes(name) === true);

/** Returns the variables for a setting, such as D_ENGINE_DATA_DIR and ETCD_DATA_DIR. */
export const environmentNames = ({ name, also = [] }: Setting): readonly string[] =>
  [name, ...also].flatMap((each) => ["D_ENGINE_", "ETCD_"].map((prefix) => prefix + each.toUpperCase().replaceAll("-", "_")));

export const optionKind = (kind: SettingKind): OptionKind => (kind === "flag" || kind === "ignored" ? kind : "text");

/** Returns the text for the help, with the default value. */
export const helpOfSetting = ({ help, otherwise }: Setting): string =>
  otherwise === undefined ? help : `${help}. Default: ${String(otherwise)}`;
