/**
 * The settings of a member, which Engine.open reads from `D_ENGINE_*` variables, and `d-engine serve`
 * also from flags and a file. member-options.ts maps them to options. Only `serve` applies the
 * defaults here; Engine.open applies the same ones itself. A setting's name follows from its option: see settingName().
 */
import { PENDING_CALLS_DEFAULT } from "../../client/limits.ts";
import {
  KEYS_MAX,
  TXN_OPS_CEILING,
  ELECTION_TIMEOUT_MS_DEFAULT,
  HEARTBEAT_MS_DEFAULT,
  REQUEST_BYTES_MAX,
  TXN_OPS_MAX,
} from "../../core/limits.ts";
import {
  AUDIT_BUFFER_BYTES_DEFAULT,
  AUDIT_REJECTIONS_PER_SECOND_DEFAULT,
  FINISH_UPGRADE_AFTER_MS_DEFAULT,
  HISTORY_MS_DEFAULT,
  HISTORY_REVISIONS_MAX_DEFAULT,
  HISTORY_REVISIONS_MIN_DEFAULT,
  REMOVE_AFTER_MS_DEFAULT,
  REPLACE_AFTER_MS_DEFAULT,
} from "../limits.ts";
import { SETTING_CONSTRUCTORS, type Setting, toDurationText } from "./setting.ts";
import {
  BACKUP_BASE_INTERVAL_MS_DEFAULT,
  BACKUP_INTERVAL_MS_DEFAULT,
  BACKUP_RETENTION_MS_DEFAULT,
  BACKUP_SYNCHRONOUS_MS_DEFAULT,
} from "../../backup/limits.ts";
import { SLOW_REQUEST_MS_DEFAULT } from "../../node/limits.ts";

const { text, list, number, flag, file, secret, duration, milliseconds, choice } = SETTING_CONSTRUCTORS;

const OPTION_SETTINGS: readonly Setting[] = [
  text("name", "NAME", "Name of this member, stored with its data", "default"),
  text("data-dir", "DIR", "Path to the data directory. Default: data, or data-NAME if the member has a name"),
  list("peer-listen", "URLS", "URLs or HOST:PORT addresses to listen on for peer traffic. Default: none (single-member cluster)"),
  list("peer-advertise", "URLS", "URLs or HOST:PORT addresses to advertise to peers. Default: peer-listen"),
  text(
    "bootstrap",
    "NAME=URL,...",
    "Initial members for bootstrapping a cluster. Must be the same on every member. Ignored if data already exists",
  ),
  text(
    "bootstrap-token",
    "TOKEN",
    "Token that distinguishes a new cluster from an old one at the same addresses. Must be the same on every member",
  ),
  list(
    "join",
    "URLS",
    "Peer URLs or HOST:PORT addresses of members of the cluster to join. Also used to find members that have moved",
  ),
  text(
    "discovery",
    "URL",
    "Form a cluster with identical replicas through s3://BUCKET/PREFIX, " +
      "postgres://HOST/DATABASE, file:///DIRECTORY or dns:NAME[:PORT]",
  ),
  choice(
    "if-quorum-lost",
    ["wait", "recover"],
    "With discovery and a backup, recover from the most recent copy without an operator, which may lose the last writes",
    "wait",
  ),
  text(
    "abandon-cluster",
    "ID",
    "With discovery, replace this cluster if it has vanished, and lose the writes that the backup lacks",
  ),
  text("restore-to", "TIME", "With discovery, restore the backup to this ISO 8601 time, once, after the cluster has stopped"),
  text("peer-zone", "NAME", "Availability zone of this member. Voters are spread over the zones"),
  choice("role", ["voter", "learner"], "With learner, never vote after joining, to serve as a read replica"),
  choice(
    "if-wiped",
    ["fail", "replace"],
    "With replace, rejoin as a new member if this member's data is lost or corrupt, or it was removed",
    "fail",
  ),
  duration(
    "peer-replace-after",
    "Replace a voter with a learner after it has been unreachable for this long (0s to disable)",
    toDurationText(REPLACE_AFTER_MS_DEFAULT),
  ),
  duration(
    "peer-remove-after",
    "Remove a learner after it has been unreachable for this long (0s to disable)",
    toDurationText(REMOVE_AFTER_MS_DEFAULT),
  ),
  duration(
    "finish-upgrade-after",
    "Finish an upgrade automatically once all members have run the new version for this long (0s to disable)",
    toDurationText(FINISH_UPGRADE_AFTER_MS_DEFAULT),
  ),
  duration(
    "slow-request",
    "Log requests that take this long, with where the time went (0s for the default)",
    toDurationText(SLOW_REQUEST_MS_DEFAULT),
  ),
  number("peer-priority", "NUMBER", "Leadership priority, 0 to 100. This member leads if no other voter has a higher one", 0),
  milliseconds("heartbeat", "Interval between leader heartbeats", HEARTBEAT_MS_DEFAULT),
  milliseconds("election-timeout", "Time without a leader before starting an election", ELECTION_TIMEOUT_MS_DEFAULT),
  number(
    "limits-max-data-bytes",
    "BYTES",
    "Size quota for data and history, up to 4 GiB. 0 means a quarter of memory, capped at 2 GiB",
    0,
  ),
  number("limits-max-request-bytes", "BYTES", "Maximum size of a request, up to 16 MiB", REQUEST_BYTES_MAX),
  number("limits-max-txn-ops", "COUNT", `Maximum number of operations in a transaction, up to ${TXN_OPS_CEILING}`, TXN_OPS_MAX),
  number("limits-max-watches", "COUNT", "Maximum number of watches. Default: one per 64 KiB of memory, 1,000 to 1,000,000"),
  number("limits-max-keys", "COUNT", `Maximum number of keys. Default and maximum: ${KEYS_MAX}`),
  number("limits-max-pending-calls", "COUNT", `Maximum number of calls in flight. Default: ${PENDING_CALLS_DEFAULT}`),
  duration("history-max-age", "Retain the history of keys for this long (0s to ignore age). Default: auto-compaction-retention"),
  number(
    "history-min-revisions",
    "COUNT",
    `Retain this many revisions regardless of their age. Default: ${HISTORY_REVISIONS_MIN_DEFAULT}`,
  ),
  number("history-max-revisions", "COUNT", `Retain at most this many revisions. Default: ${HISTORY_REVISIONS_MAX_DEFAULT}`),
  number("history-max-bytes", "BYTES", "Retain at most this much history. Default: half of limits-max-data-bytes"),
  file(
    "peer-join-key-file",
    "Shared secret that encrypts peer connections without certificates. Only nodes that have it can connect or join",
  ),
  secret("peer-join-key", "The contents of peer-join-key-file"),
  file("peer-tls-cert-file", "TLS certificate presented to peers"),
  file("peer-tls-key-file", "Private key for peer-tls-cert-file"),
  file("peer-tls-ca-file", "Require peer certificates signed by this CA"),
  file(
    "peer-tls-client-cert-file",
    "TLS certificate presented when dialing a peer. Required if peer-tls-cert-file is valid only for server authentication",
  ),
  file("peer-tls-client-key-file", "Private key for peer-tls-client-cert-file"),
  list("peer-tls-cert-hosts", "HOSTS", "Accept only peer certificates issued for one of these host names or IP addresses"),
  list("peer-tls-cert-names", "NAMES", "Accept only peer certificates with one of these common names"),
  list(
    "peer-tls-cert-uris",
    "URIS",
    "Accept only peer certificates with one of these URIs; no host name is then required. PREFIX/* matches any URI under PREFIX",
  ),
  file(
    "peer-tls-crl-file",
    "Certificate revocation list (PEM or DER) for peer certificates. Reloaded in the same way as certificates",
  ),
  flag("peer-insecure", "Admit every peer in plaintext, without a join key or certificates, also from other machines"),
  text(
    "backup-url",
    "URL",
    "Back up continuously to s3://BUCKET/PREFIX, postgres://HOST/DATABASE or file:///DIRECTORY. Set it on every member",
  ),
  file("backup-encryption-key-file", "Random secret of at least 32 characters that encrypts the backup"),
  secret("backup-encryption-key", "The contents of backup-encryption-key-file"),
  duration(
    "backup-interval",
    `Time between backup increments while there are writes. Default: ${toDurationText(BACKUP_INTERVAL_MS_DEFAULT)}`,
  ),
  duration(
    "backup-base-interval",
    `Time between base snapshots, also in an idle cluster. Default: ${toDurationText(BACKUP_BASE_INTERVAL_MS_DEFAULT)}`,
  ),
  duration(
    "backup-retention",
    "Period in which every revision stays restorable, or 0 to delete nothing. " +
      `Default: ${toDurationText(BACKUP_RETENTION_MS_DEFAULT)}`,
  ),
  duration(
    "backup-synchronous-for",
    "With discovery, how long a new cluster acknowledges only writes that are backed up. " +
      `Default: ${toDurationText(BACKUP_SYNCHRONOUS_MS_DEFAULT)}`,
  ),
  text(
    "audit-to",
    "stdout|FILE",
    "Audit log destination: one JSON line per change or denied request. The file can be rotated at any time",
  ),
  list(
    "audit-omit",
    "RULES",
    "Omit audit lines that match a rule, such as user=kube&prefix=/leases/. Rules can also use operation= and outcome=",
  ),
  number(
    "audit-max-buffer-bytes",
    "BYTES",
    "Size of the audit log's write buffer. Lines that do not fit are dropped and counted. " +
      `Default: ${AUDIT_BUFFER_BYTES_DEFAULT >> 20} MiB`,
  ),
  number(
    "audit-max-rejections-per-second",
    "COUNT",
    `Maximum audit lines per second for denied requests, per server thread. Default: ${AUDIT_REJECTIONS_PER_SECOND_DEFAULT}`,
  ),
  duration("wait-for-dir", "Time to wait for another process to release data-dir, up to 1h", "0s"),
  duration(
    "close-timeout",
    "Deadline for stopping, a little less than the time until the kill. Default: by platform, or else 10s, or 28s to seal",
  ),
  text(
    "record-store",
    "BACKEND",
    "Storage backend: segments, sqlite, or the path of a module. Existing data is moved to it. " +
      "Default: that of data-dir, or segments",
  ),
  flag("unsafe-no-fsync", "Acknowledge writes before they are synced to disk. Acknowledged writes are lost on power failure"),
];

/** Settings of etcd whose values have no counterpart in a single option. */
const ETCD_SETTINGS: readonly Setting[] = [
  choice(
    "initial-cluster-state",
    ["new", "existing"],
    "Initial cluster state. With existing, a member that has no data joins the existing cluster",
    "new",
  ),
  choice(
    "auto-compaction-mode",
    ["periodic", "revision"],
    "Interpret auto-compaction-retention as a duration or as a number of revisions",
    "periodic",
  ),
  text(
    "auto-compaction-retention",
    "TIME|COUNT",
    "History to retain: 30m, 2h, 2 (hours), or a number of revisions. 0 retains all history",
    toDurationText(HISTORY_MS_DEFAULT),
  ),
];

const ETCD_ALIASES: Readonly<Record<string, readonly string[]>> = {
  bootstrap: ["initial-cluster"],
  "bootstrap-token": ["initial-cluster-token"],
  heartbeat: ["heartbeat-interval"],
  "limits-max-data-bytes": ["quota-backend-bytes"],
  "limits-max-request-bytes": ["max-request-bytes"],
  "limits-max-txn-ops": ["max-txn-ops"],
  "peer-advertise": ["initial-advertise-peer-urls"],
  "peer-listen": ["listen-peer-urls"],
  "peer-tls-ca-file": ["peer-trusted-ca-file"],
  "peer-tls-cert-file": ["peer-cert-file"],
  "peer-tls-cert-hosts": ["peer-cert-allowed-hostname"],
  "peer-tls-cert-names": ["peer-cert-allowed-cn"],
  "peer-tls-client-cert-file": ["peer-client-cert-file"],
  "peer-tls-client-key-file": ["peer-client-key-file"],
  "peer-tls-crl-file": ["peer-crl-file"],
  "peer-tls-key-file": ["peer-key-file"],
  "slow-request": ["warning-unary-request-duration", "experimental-warning-unary-request-duration"],
};

export const MEMBER_SETTINGS: readonly Setting[] = [
  ...OPTION_SETTINGS.map((setting) => ({ ...setting, aliases: ETCD_ALIASES[setting.name] })),
  ...ETCD_SETTINGS,
];
