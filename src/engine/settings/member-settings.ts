/**
 * The settings of a member, which Engine.open reads from `D_ENGINE_*` variables, and `d-engine serve`
 * also from flags and a file. member-options.ts maps them to options. Only `serve` applies the
 * defaults here; Engine.open has its own.
 */
import { TXN_OPS_CEILING } from "../../core/limits.ts";
import { AUDIT_BUFFER_BYTES_DEFAULT, AUDIT_REJECTIONS_PER_SECOND_DEFAULT } from "../limits.ts";
import { SETTING_CONSTRUCTORS, type Setting } from "./setting.ts";

const { text, list, number, flag, file, secret, duration, milliseconds, choice } = SETTING_CONSTRUCTORS;

export const MEMBER_SETTINGS: readonly Setting[] = [
  text("name", "NAME", "Name of this member, stored with its data", "default"),
  text("data-dir", "DIR", "Path to the data directory. Default: data, or data-NAME if the member has a name"),
  list("listen-peer-urls", "URLS", "URLs to listen on for peer traffic. Default: none (single-member cluster)"),
  list("initial-advertise-peer-urls", "URLS", "URLs to advertise to peers. Default: the peer listen URLs"),
  text(
    "initial-cluster",
    "NAME=URL,...",
    "Initial members for bootstrapping a cluster. Must be the same on every member. Ignored if data already exists",
  ),
  text(
    "initial-cluster-token",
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
  text("zone", "NAME", "Availability zone of this member. Voters are spread over the zones"),
  choice(
    "initial-cluster-state",
    ["new", "existing"],
    "Initial cluster state. With existing, a member that has no data joins the existing cluster",
    "new",
  ),
  flag("learner", "Remain a learner after joining, to serve as a read replica"),
  choice(
    "if-wiped",
    ["fail", "replace"],
    "With replace, rejoin as a new member if this member's data is lost or corrupt, or it was removed",
    "fail",
  ),
  duration("replace-after", "Replace a voter with a learner after it has been unreachable for this long (0s to disable)", "10m"),
  duration("remove-after", "Remove a learner after it has been unreachable for this long (0s to disable)", "24h"),
  duration(
    "finish-upgrade-after",
    "Finish an upgrade automatically once all members have run the new version for this long (0s to disable)",
    "24h",
  ),
  {
    ...duration(
      "slow-request-threshold",
      "Log requests that take this long, with where the time went (0s for the default)",
      "300ms",
    ),
    aliases: ["warning-unary-request-duration", "experimental-warning-unary-request-duration"],
  },
  number("priority", "NUMBER", "Leadership priority, 0 to 100. This member leads if no other voter has a higher one", 0),
  milliseconds("heartbeat-interval", "Interval between leader heartbeats", 100),
  milliseconds("election-timeout", "Time without a leader before starting an election", 1000),
  number(
    "quota-backend-bytes",
    "BYTES",
    "Size quota for data and history, up to 4 GiB. 0 means a quarter of memory, capped at 2 GiB",
    0,
  ),
  number("max-request-bytes", "BYTES", "Maximum size of a request, up to 16 MiB", 1_572_864),
  number("max-txn-ops", "COUNT", `Maximum number of operations in a transaction, up to ${TXN_OPS_CEILING}`, 128),
  number("max-watches", "COUNT", "Maximum number of watches. Default: one per 64 KiB of memory, 1,000 to 1,000,000"),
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
    "1h",
  ),
  file(
    "join-key-file",
    "Shared secret that encrypts peer connections without certificates. Only nodes that have it can connect or join",
  ),
  secret("join-key", "The contents of join-key-file"),
  file("peer-cert-file", "TLS certificate presented to peers"),
  file("peer-key-file", "Private key for peer-cert-file"),
  file("peer-trusted-ca-file", "Require peer certificates signed by this CA"),
  file(
    "peer-client-cert-file",
    "TLS certificate presented when dialing a peer. Required if peer-cert-file is valid only for server authentication",
  ),
  file("peer-client-key-file", "Private key for peer-client-cert-file"),
  list("peer-cert-allowed-hostname", "HOSTS", "Accept only peer certificates issued for one of these host names or IP addresses"),
  list("peer-cert-allowed-cn", "NAMES", "Accept only peer certificates with one of these common names"),
  list(
    "peer-cert-allowed-uri",
    "URIS",
    "Accept only peer certificates with one of these URIs; no host name is then required. PREFIX/* matches any URI under PREFIX",
  ),
  file(
    "peer-crl-file",
    "Certificate revocation list (PEM or DER) for peer certificates. Reloaded in the same way as certificates",
  ),
  flag("insecure", "Suppress the warning about listeners without TLS that are reachable from other machines"),
  text(
    "backup-url",
    "URL",
    "Back up continuously to s3://BUCKET/PREFIX, postgres://HOST/DATABASE or file:///DIRECTORY. Set it on every member",
  ),
  file("backup-encryption-key-file", "Random secret of at least 32 characters that encrypts the backup"),
  secret("backup-encryption-key", "The contents of backup-encryption-key-file"),
  duration("backup-interval", "Time between backup increments while there are writes. Default: 2s"),
  duration("backup-base-interval", "Time between base snapshots while there are writes. Default: 24h"),
  duration("backup-retention", "Period in which every revision stays restorable, or 0 to delete nothing. Default: 7d"),
  duration(
    "backup-synchronous-for",
    "With discovery, how long a new cluster acknowledges only writes that are backed up. Default: 1m",
  ),
  text(
    "audit-log",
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
  duration("wait-for-dir", "Time to wait for another process to release data-dir and the ports, up to 1h", "0s"),
  duration(
    "close-timeout",
    "Deadline for stopping, a little less than the time until the kill. Default: by platform, or else 10s, or 28s to seal",
  ),
  flag("unsafe-no-fsync", "Acknowledge writes before they are synced to disk. Acknowledged writes are lost on power failure"),
];
