/**
 * One row for each option of Engine.open. Validation (check-options.ts), the variables, flags and keys of a configuration file
 * (member-settings.ts, member-options.ts), the comparison between processes (sharing/node-options.ts) and
 * docs/reference/options.md derive from it. The compiler demands a row for each property of the public types.
 */
import {
  BACKUP_BASE_INTERVAL_MS_DEFAULT,
  BACKUP_INTERVAL_MS_DEFAULT,
  BACKUP_INTERVAL_MS_MIN,
  BACKUP_RETENTION_MS_DEFAULT,
  BACKUP_SYNCHRONOUS_MS_DEFAULT,
  BACKUP_SYNCHRONOUS_MS_MAX,
} from "../backup/limits.ts";
import { isObjectStore } from "../backup/options.ts";
import {
  CALL_TIMEOUT_MS_DEFAULT,
  CLOSE_TIMEOUT_MS_DEFAULT,
  CLOSE_TIMEOUT_MS_MAX,
  PENDING_CALLS_DEFAULT,
} from "../client/limits.ts";
import { defaultLeaseTtlMs } from "../client/settings.ts";
import { checkLog, checkNonEmptyString, checkSignal, describeValue } from "../client/validation.ts";
import {
  COMMAND_BYTES_MAX,
  DATA_BYTES_MAX,
  ELECTION_TIMEOUT_MS_DEFAULT,
  HEARTBEAT_MS_DEFAULT,
  KEYS_MAX,
  REQUEST_BYTES_MAX,
  TTL_MS_MAX,
  TXN_OPS_CEILING,
  TXN_OPS_MAX,
} from "../core/limits.ts";
import { invalidArgument } from "../errors.ts";
import { HOUR_MS } from "../host/time/time-units.ts";
import { LEADER_PRIORITY_MAX, SLOW_REQUEST_MS_DEFAULT } from "../node/limits.ts";
import { isPostgresConnection } from "../postgres/connection.ts";
import { checkAuditRules, readAuditRules } from "./audit-options.ts";
import { checkJoin, checkMemberName } from "./bootstrap.ts";
import type { EngineOptions, HistoryOptions, OpenOptions } from "./engine-options.ts";
import {
  AUDIT_BUFFER_BYTES_DEFAULT,
  AUDIT_BUFFER_BYTES_MAX,
  AUDIT_BUFFER_BYTES_MIN,
  AUDIT_REJECTIONS_PER_SECOND_DEFAULT,
  CALL_ELECTION_TIMEOUTS,
  DISCOVERY_REMOVE_AFTER_MS_DEFAULT,
  DISCOVERY_REPLACE_AFTER_TIMEOUTS_DEFAULT,
  ELECTION_HEARTBEATS_DEFAULT,
  ELECTION_HEARTBEATS_MIN,
  FINISH_UPGRADE_AFTER_MS_DEFAULT,
  HISTORY_MS_DEFAULT,
  HISTORY_REVISIONS_MAX_DEFAULT,
  HISTORY_REVISIONS_MIN_DEFAULT,
  PEER_AUTOPILOT_DELAY_MS_MIN,
  REMOVE_AFTER_MS_DEFAULT,
  REPLACE_AFTER_MS_DEFAULT,
  SEALING_CLOSE_TIMEOUT_MS_DEFAULT,
  WATCHERS_CEILING,
} from "./limits.ts";
import { readMemoryLimits } from "./memory-budget.ts";
import { OPTION_TYPES, type OptionType } from "./option-types.ts";
import { checkCertNames, checkCertUris } from "./peer-certificate.ts";
import { checkJoinKeys, toJoinKeys } from "./peer-options.ts";
import { checkRecordStore, readRecordStore } from "./record-store-option.ts";

type Within<Group extends string, Options> = { [Name in keyof Options & string as `${Group}.${Name}`]: Options[Name] };
type Peer = NonNullable<EngineOptions["peer"]>;
type PeerTls = NonNullable<Peer["tls"]>;

/** The type of each option, by its path. */
type OptionValues = Required<
  OpenOptions &
    Within<"peer", Peer> &
    Within<"peer.tls", PeerTls> &
    Within<"peer.tls.client", NonNullable<PeerTls["client"]>> &
    Within<"history", HistoryOptions> &
    Within<"limits", NonNullable<EngineOptions["limits"]>> &
    Within<"audit", NonNullable<EngineOptions["audit"]>> &
    Within<"backup", NonNullable<EngineOptions["backup"]>>
>;
export type OptionPath = keyof OptionValues;
export type OptionValue<Path extends OptionPath> = Exclude<OptionValues[Path], undefined>;

/**
 * Whether the processes on one data directory may differ in an option:
 *
 *   - "process": it affects only the caller's own engine.
 *   - "node": they may, with a warning. The value of the process that runs the node applies.
 *   - "member": they may not, because a takeover must not change who the member is, whom it trusts, or where its data goes.
 */
export type OptionScope = "process" | "node" | "member";

export interface OptionRow<Value = unknown> {
  readonly type: OptionType;
  /** The options in a group that has a scope are compared as one. */
  readonly scope?: OptionScope;
  /** A function computes it from the other options, which are valid. */
  readonly default?: Extract<Value, string | number | boolean> | ((options: OpenOptions) => Value);
  /** Words a default that has no fixed value. */
  readonly defaultText?: string;
  /** The help of its flag. Only an option with help has a variable, a flag and a key in a configuration file. */
  readonly help?: string;
  /** The names that etcd has for that setting. */
  readonly etcd?: readonly string[];
  /** A secret is never printed. Its flag names a file, because other users can read a command line. */
  readonly isSecret?: true;
  /** Returns what processes compare, if different values can mean the same. Undefined means the same as an omitted option. */
  readonly compareAs?: (value: never) => unknown;
}

const { allowList, boolean, choice, count, duration, durationOrNever, list, path, pem, size, text } = OPTION_TYPES;
/** Its options have rows of their own. */
const GROUP: OptionType = {};

function checkForever(history: unknown, option: string): void {
  if (history !== "forever") throw invalidArgument(option, `must be an object or "forever", got ${describeValue(history)}`);
}

/** A pool or a store has circular references, and state that differs between processes. */
const toStoreUrl = (store: unknown): unknown =>
  isObjectStore(store) ? store.url : isPostgresConnection(store) ? "postgres:" : store;
const electionTimeouts = (options: OpenOptions, times: number): number => times * optionValue(options, "electionTimeoutMs");

export const OPTIONS: { readonly [Path in OptionPath]: OptionRow<OptionValue<Path>> } = {
  // The process compares its name with the member's, which is stored with the data.
  name: { type: text("NAME", checkMemberName), scope: "process", help: "Name of this member, stored with its data" },
  dataDir: {
    type: { syntax: { kind: "path", value: "DIR" } },
    scope: "process",
    defaultText: "data, or data-NAME if the member has a name",
    help: "Path to the data directory",
  },
  exclusive: { type: boolean(), scope: "process" },
  buildStep: { type: boolean(), scope: "process" },
  waitForDirMs: {
    type: duration({ min: 0, max: HOUR_MS, isClamped: true }),
    scope: "process",
    default: 0,
    help: "Time to wait for another process to release data-dir, up to 1h",
  },

  peer: { type: GROUP },
  "peer.listen": {
    type: list("URLS"),
    scope: "member",
    defaultText: "none (single-member cluster)",
    help: "URLs or HOST:PORT addresses to listen on for peer traffic",
    etcd: ["listen-peer-urls"],
  },
  "peer.advertise": {
    type: list("URLS"),
    scope: "member",
    defaultText: "peer-listen",
    help: "URLs or HOST:PORT addresses to advertise to peers",
    etcd: ["initial-advertise-peer-urls"],
  },
  "peer.joinKey": {
    // One key per line.
    type: { check: checkJoinKeys, read: (settings, name) => settings.secret(name)?.split(/\s*[\r\n]\s*/) },
    scope: "member",
    isSecret: true,
    compareAs: toJoinKeys,
    help: "Shared secret that encrypts peer connections without certificates. Only nodes that have it can connect or join",
  },
  "peer.tls": { type: GROUP, scope: "member" },
  "peer.tls.cert": { type: pem(), help: "TLS certificate presented to peers", etcd: ["peer-cert-file"] },
  "peer.tls.key": { type: pem(), help: "Private key for peer-tls-cert-file", etcd: ["peer-key-file"] },
  "peer.tls.ca": { type: pem(), help: "Require peer certificates signed by this CA", etcd: ["peer-trusted-ca-file"] },
  "peer.tls.client": { type: GROUP },
  "peer.tls.client.cert": {
    type: pem(),
    help: "TLS certificate presented when dialing a peer. Required if peer-tls-cert-file is valid only for server authentication",
    etcd: ["peer-client-cert-file"],
  },
  "peer.tls.client.key": { type: pem(), help: "Private key for peer-tls-client-cert-file", etcd: ["peer-client-key-file"] },
  "peer.tls.crl": {
    type: pem(),
    help: "Certificate revocation list (PEM or DER) for peer certificates. Reloaded in the same way as certificates",
    etcd: ["peer-crl-file"],
  },
  "peer.tls.certNames": {
    type: allowList("NAMES", checkCertNames),
    help: "Accept only peer certificates with one of these common names",
    etcd: ["peer-cert-allowed-cn"],
  },
  "peer.tls.certHosts": {
    type: allowList("HOSTS", checkCertNames),
    help: "Accept only peer certificates issued for one of these host names or IP addresses",
    etcd: ["peer-cert-allowed-hostname"],
  },
  "peer.tls.certUris": {
    type: allowList("URIS", checkCertUris),
    help: "Accept only peer certificates with one of these URIs; no host name is then required. PREFIX/* matches all under it",
  },
  "peer.tls.optional": { type: boolean() },
  "peer.tls.serverName": { type: { check: checkNonEmptyString } },
  "peer.tls.rejectUnauthorized": { type: boolean() },
  "peer.insecure": {
    type: boolean(),
    scope: "member",
    compareAs: (isInsecure: boolean) => isInsecure || undefined,
    help: "Admit every peer in plaintext, without a join key or certificates, also from other machines",
  },
  "peer.replaceAfterMs": {
    type: durationOrNever(PEER_AUTOPILOT_DELAY_MS_MIN),
    scope: "node",
    default: (options) =>
      Math.max(
        options.discovery === undefined ? REPLACE_AFTER_MS_DEFAULT : PEER_AUTOPILOT_DELAY_MS_MIN,
        electionTimeouts(options, DISCOVERY_REPLACE_AFTER_TIMEOUTS_DEFAULT),
      ),
    help: "Replace a voter with a learner after it has been unreachable for this long (0s to disable)",
  },
  "peer.removeAfterMs": {
    type: durationOrNever(PEER_AUTOPILOT_DELAY_MS_MIN),
    scope: "node",
    default: ({ discovery }) => (discovery === undefined ? REMOVE_AFTER_MS_DEFAULT : DISCOVERY_REMOVE_AFTER_MS_DEFAULT),
    help: "Remove a learner after it has been unreachable for this long (0s to disable)",
  },
  "peer.priority": {
    type: count({ min: 0, max: LEADER_PRIORITY_MAX }),
    scope: "node",
    default: 0,
    help: "Leadership priority, 0 to 100. This member leads if no other voter has a higher one",
  },
  "peer.zone": {
    type: text("NAME", checkMemberName),
    scope: "node",
    help: "Availability zone of this member. Voters are spread over the zones",
  },

  bootstrap: {
    type: { syntax: { kind: "mapping", value: "NAME=URL,...|true" } },
    scope: "node",
    // True only permits what an omitted list does.
    compareAs: (bootstrap: unknown) => (bootstrap === true ? undefined : bootstrap),
    help: "Initial members of a new cluster, the same on every member, or true if this is the only one",
    etcd: ["initial-cluster"],
  },
  bootstrapToken: {
    type: text("TOKEN", checkNonEmptyString),
    scope: "member",
    help: "Token that distinguishes a new cluster from an old one at the same addresses. Must be the same on every member",
    etcd: ["initial-cluster-token"],
  },
  join: {
    type: list("URLS", checkJoin),
    scope: "node",
    help: "Peer URLs or HOST:PORT addresses of members of the cluster to join. Also used to find members that have moved",
  },
  discovery: {
    type: text("URL"),
    scope: "member",
    compareAs: toStoreUrl,
    help:
      "Form a cluster with identical replicas through s3://BUCKET/PREFIX, " +
      "postgres://HOST/DATABASE, file:///DIRECTORY or dns:NAME[:PORT]",
  },
  abandonCluster: {
    type: text("ID"),
    scope: "node",
    help: "With discovery, replace this cluster if it has vanished, and lose the writes that the backup lacks",
  },
  restoreTo: {
    type: text("TIME"),
    scope: "node",
    help: "With discovery, restore the backup to this ISO 8601 time, once, after the cluster has stopped",
  },
  ifQuorumLost: {
    type: choice("wait", "recover"),
    scope: "node",
    default: "wait",
    help: "With discovery and a backup, recover from the most recent copy without an operator, which may lose the last writes",
  },
  signal: { type: { check: checkSignal }, scope: "process" },
  role: {
    type: choice("voter", "learner"),
    scope: "member",
    // "voter" only skips the probation.
    compareAs: (role: string) => (role === "voter" ? undefined : role),
    help: "With learner, never vote after joining, to serve as a read replica",
  },
  ifWiped: {
    type: choice("fail", "replace"),
    scope: "node",
    default: ({ discovery }) => (discovery === undefined ? "fail" : "replace"),
    help: "With replace, rejoin as a new member if this member's data is lost or corrupt, or it was removed",
  },

  thread: { type: choice("worker", "inline"), scope: "process", default: "worker" },
  workerUrl: { type: {}, scope: "process" },
  unsafeNoFsync: {
    type: boolean(),
    scope: "member",
    default: false,
    help: "Acknowledge writes before they are synced to disk. Acknowledged writes are lost on power failure",
  },
  recordStore: {
    type: { ...text("BACKEND", checkRecordStore), read: readRecordStore },
    scope: "member",
    defaultText: "that of data-dir, or segments",
    help: "Storage backend: segments, sqlite, or the path of a module. Existing data is moved to it",
  },

  // Timers are too imprecise for less than the minimums, and more than the maximums is probably in the wrong unit.
  electionTimeoutMs: {
    type: duration({ min: 10, max: 600_000 }, 1),
    scope: "node",
    default: ({ heartbeatMs = 0 }) => Math.max(ELECTION_TIMEOUT_MS_DEFAULT, ELECTION_HEARTBEATS_DEFAULT * heartbeatMs),
    help: "Time without a leader before starting an election. A number without a unit is milliseconds",
  },
  heartbeatMs: {
    type: duration({ min: 1, max: 60_000 }, 1),
    scope: "node",
    default: ({ electionTimeoutMs = Infinity }) =>
      Math.min(HEARTBEAT_MS_DEFAULT, Math.floor(electionTimeoutMs / ELECTION_HEARTBEATS_MIN)),
    help: "Interval between leader heartbeats. A number without a unit is milliseconds",
    etcd: ["heartbeat-interval"],
  },
  consistency: { type: choice("linearizable", "lease", "eventual"), scope: "process", default: "linearizable" },
  allowConsistencyOverride: { type: boolean(), scope: "process", default: true },
  timeoutMs: {
    type: durationOrNever(0),
    scope: "process",
    default: (options) => Math.max(CALL_TIMEOUT_MS_DEFAULT, electionTimeouts(options, CALL_ELECTION_TIMEOUTS)),
  },
  leaseTtlMs: {
    type: count({ min: 1, max: TTL_MS_MAX }),
    scope: "process",
    default: (options) => defaultLeaseTtlMs(optionValue(options, "electionTimeoutMs")),
  },
  releaseOnExit: { type: boolean(), scope: "process", default: true },
  closeTimeoutMs: {
    type: duration({ min: 0, max: CLOSE_TIMEOUT_MS_MAX, isClamped: true }),
    scope: "process",
    default: ({ discovery, backup }) => (discovery && backup ? SEALING_CLOSE_TIMEOUT_MS_DEFAULT : CLOSE_TIMEOUT_MS_DEFAULT),
    defaultText: "by platform, or else 10s, or 28s to seal",
    help: "Deadline for stopping, a little less than the time until the kill",
  },
  finishUpgradeAfterMs: {
    type: durationOrNever(0),
    scope: "node",
    default: FINISH_UPGRADE_AFTER_MS_DEFAULT,
    help: "Finish an upgrade automatically once all members have run the new version for this long (0s to disable)",
  },
  slowRequestMs: {
    // As in etcd, 0 means the default.
    type: { ...durationOrNever(1), read: (settings, name) => settings.number(name) || undefined },
    scope: "node",
    default: SLOW_REQUEST_MS_DEFAULT,
    help: "Log requests that take this long, with where the time went (0s for the default)",
    etcd: ["warning-unary-request-duration", "experimental-warning-unary-request-duration"],
  },

  history: { type: { check: checkForever }, scope: "node" },
  "history.maxAgeMs": {
    type: durationOrNever(0),
    default: HISTORY_MS_DEFAULT,
    defaultText: "auto-compaction-retention",
    help: "Retain the history of keys for this long (0s to ignore age)",
  },
  "history.minRevisions": {
    type: count({ min: 0 }),
    default: (options) => Math.min(HISTORY_REVISIONS_MIN_DEFAULT, optionValue(options, "history.maxRevisions")),
    defaultText: String(HISTORY_REVISIONS_MIN_DEFAULT),
    help: "Retain this many revisions regardless of their age",
  },
  "history.maxRevisions": {
    type: count({ min: 1 }),
    default: HISTORY_REVISIONS_MAX_DEFAULT,
    help: "Retain at most this many revisions",
  },
  "history.maxBytes": {
    type: size({ min: 0 }),
    default: (options) => Math.floor(optionValue(options, "limits.maxDataBytes") / 2),
    defaultText: "half of limits-max-data-bytes",
    help: "Retain at most this much history",
  },

  limits: { type: GROUP },
  "limits.maxDataBytes": {
    type: {
      ...size({ min: 1, max: DATA_BYTES_MAX }),
      // As in etcd, 0 means the default and a negative number disables the quota.
      read: (settings, name) => {
        const quota = settings.number(name, { min: -Infinity, max: DATA_BYTES_MAX }) ?? 0;
        return quota < 0 ? DATA_BYTES_MAX : quota || undefined;
      },
    },
    scope: "node",
    default: () => readMemoryLimits().maxDataBytes,
    defaultText: "a quarter of memory, capped at 2 GiB",
    help: "Size quota for data and history, up to 4 GiB (0 for the default)",
    etcd: ["quota-backend-bytes"],
  },
  "limits.maxKeys": {
    type: count({ min: 1, max: KEYS_MAX }),
    scope: "node",
    default: KEYS_MAX,
    help: "Maximum number of keys, up to the default",
  },
  "limits.maxRequestBytes": {
    // Ordinary requests would not fit in less.
    type: size({ min: 1_024, max: COMMAND_BYTES_MAX, isClamped: true }),
    scope: "node",
    default: REQUEST_BYTES_MAX,
    help: "Maximum size of a request, up to 16 MiB",
    etcd: ["max-request-bytes"],
  },
  "limits.maxPendingCalls": {
    // Each call holds memory.
    type: count({ min: 1, max: 10_000_000 }),
    scope: "process",
    default: PENDING_CALLS_DEFAULT,
    help: "Maximum number of calls in flight",
  },
  "limits.maxWatches": {
    type: count({ min: 0, max: WATCHERS_CEILING, isClamped: true }),
    scope: "node",
    default: () => readMemoryLimits().maxWatches,
    defaultText: "one per 64 KiB of memory, 1,000 to 1,000,000",
    help: "Maximum number of watches",
  },
  "limits.maxTxnOps": {
    type: count({ min: 1, max: TXN_OPS_CEILING, isClamped: true }),
    scope: "node",
    default: TXN_OPS_MAX,
    help: `Maximum number of operations in a transaction, up to ${TXN_OPS_CEILING}`,
    etcd: ["max-txn-ops"],
  },

  log: { type: { check: checkLog }, scope: "process" },
  audit: { type: GROUP, scope: "member" },
  "audit.to": {
    type: path("stdout|FILE"),
    help: "Audit log destination: one JSON line per change or denied request. The file can be rotated at any time",
  },
  "audit.omit": {
    type: { ...list("RULES", checkAuditRules), read: readAuditRules },
    help: "Omit audit lines that match a rule, such as user=kube&prefix=/leases/. Rules can also use operation= and outcome=",
  },
  "audit.maxBufferBytes": {
    type: size({ min: AUDIT_BUFFER_BYTES_MIN, max: AUDIT_BUFFER_BYTES_MAX, isClamped: true }),
    default: AUDIT_BUFFER_BYTES_DEFAULT,
    help: "Size of the audit log's write buffer. Lines that do not fit are dropped and counted",
  },
  "audit.maxRejectionsPerSecond": {
    type: count({ min: 1 }),
    default: AUDIT_REJECTIONS_PER_SECOND_DEFAULT,
    help: "Maximum audit lines per second for denied requests, per server thread",
  },

  // The first four are checked by checkBackupLocation(), like the source of a restore.
  backup: { type: GROUP },
  "backup.url": {
    type: text("URL"),
    scope: "member",
    help: "Back up continuously to s3://BUCKET/PREFIX, postgres://HOST/DATABASE or file:///DIRECTORY. Set it on every member",
  },
  "backup.store": { type: {}, scope: "member", compareAs: toStoreUrl },
  "backup.encryptionKey": {
    type: { read: (settings, name) => settings.secret(name) },
    scope: "member",
    isSecret: true,
    compareAs: (key: string) => key.trim(),
    help: "Random secret of at least 32 characters that encrypts the backup",
  },
  "backup.credentials": { type: {}, scope: "process" },
  "backup.intervalMs": {
    type: duration({ min: BACKUP_INTERVAL_MS_MIN }),
    scope: "node",
    default: BACKUP_INTERVAL_MS_DEFAULT,
    help: "Time between backup increments while there are writes",
  },
  "backup.baseIntervalMs": {
    type: duration({ min: BACKUP_INTERVAL_MS_MIN }),
    scope: "node",
    default: BACKUP_BASE_INTERVAL_MS_DEFAULT,
    help: "Time between base snapshots, also in an idle cluster",
  },
  "backup.retentionMs": {
    type: durationOrNever(0),
    scope: "node",
    default: BACKUP_RETENTION_MS_DEFAULT,
    help: "Period in which every revision stays restorable (0s to delete nothing)",
  },
  "backup.synchronousForMs": {
    type: duration({ min: 0, max: BACKUP_SYNCHRONOUS_MS_MAX }),
    scope: "node",
    default: BACKUP_SYNCHRONOUS_MS_DEFAULT,
    help: "With discovery, how long a new cluster acknowledges only writes that are backed up",
  },

  // Engine.open checks and removes these two before the others are resolved.
  handleSignals: { type: boolean(), scope: "process" },
  env: { type: {}, scope: "process" },
};

export const OPTION_ROWS = Object.entries(OPTIONS) as readonly (readonly [OptionPath, OptionRow])[];

const BY_GROUP = Map.groupBy(OPTION_ROWS, ([option]) => groupOf(option));

/** Returns the path of the group that contains an option, which is empty at the top. */
export function groupOf(option: string): string {
  return option.slice(0, Math.max(0, option.lastIndexOf(".")));
}

/** Returns the rows directly within a group, or none if `group` is no group. */
export function rowsIn(group: string): typeof OPTION_ROWS {
  return BY_GROUP.get(group) ?? [];
}

/** Returns the value at a path, or undefined if it or its group is omitted. */
export function givenValue(options: object, option: string): unknown {
  return option.split(".").reduce<unknown>((group, name) => (group as Record<string, unknown> | undefined)?.[name], options);
}

/** Returns undefined for an option that has no default. */
export function defaultValue(options: OpenOptions, option: OptionPath): unknown {
  const fallback: unknown = OPTIONS[option].default;
  return typeof fallback === "function" ? fallback(options) : fallback;
}

/** Returns the value of an option that has a default. */
export function optionValue<Path extends OptionPath>(options: OpenOptions, option: Path): OptionValue<Path> {
  return (givenValue(options, option) ?? defaultValue(options, option)) as OptionValue<Path>;
}
