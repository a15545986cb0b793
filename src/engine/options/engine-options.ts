/** Types, validation and defaults for the options of Engine.open. */
import { SNAPSHOT_LOG_BYTES, LEADER_PRIORITY_MAX } from "../../node/limits.ts";
import { existsSync, statSync } from "node:fs";
import { hostname } from "node:os";
import { dirname, resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import {
  DATA_BYTES_MAX,
  KEYS_MAX,
  REQUEST_BYTES_MAX,
  TXN_OPS_CEILING,
  COMMAND_BYTES_MAX,
  TXN_OPS_MAX,
} from "../../core/limits.ts";
import { resolveBackup, type BackupOptions, type ResolvedBackup } from "../../backup/options.ts";
import { invalidArgument } from "../../errors.ts";
import { usableMemory, usableDataMemory } from "../../host/node-memory.ts";
import { checkDenoPermissions } from "../../host/node-runtime.ts";
import type { NodeOptions, PeerListener } from "../../node/context/node-options.ts";
import { isLoopback, isWildcard, parseMemberEndpoints } from "../../host/address.ts";
import type { JoinKeys } from "../../transport/join-key.ts";
import { resolveAudit, type AuditOptions } from "../audit/audit-options.ts";
import type { ThreadAuditSettings } from "../audit/audit-writer.ts";
import {
  toPeerTlsConfig,
  readPeerCertificate,
  type PeerCertificateConfig,
  type PeerTlsOptions,
} from "../certificates/peer-certificate.ts";
import type { PeerAdmission } from "../certificates/peer-port-warning.ts";
import { checkChoice, checkFlag, checkNumber, checkOptions, checkTimeout, describeValue } from "../../client/validation.ts";
import { checkBootstrap, checkJoin, checkMemberName } from "./bootstrap.ts";
import { resolveDiscovery, type ResolvedDiscovery } from "./discovery-options.ts";
import type { Consistency, NodePort } from "../../protocol/messages.ts";
import type { StandbyThread } from "../../host/node-standby-thread.ts";
import type { ProcessListenerOptions } from "../../node/threads/process-listener.ts";
import type { RecipeHost } from "../../recipes/scope.ts";
import { computeMemoryLimits } from "./memory-budget.ts";
import {
  WATCHERS_CEILING,
  ELECTION_TIMEOUT_MS_DEFAULT,
  ELECTION_TIMEOUT_MS_MIN,
  ELECTION_TIMEOUT_MS_MAX,
  HEARTBEAT_MS_DEFAULT,
  HEARTBEAT_MS_MAX,
  OPEN_CLOSE_WAIT_MS_MAX,
  SEALING_CLOSE_TIMEOUT_MS_DEFAULT,
  REQUEST_BYTES_LIMIT_MIN,
  PENDING_CALLS_CEILING,
  PEER_AUTOPILOT_DELAY_MS_MIN,
  FINISH_UPGRADE_AFTER_MS_DEFAULT,
  WAL_SEGMENT_BYTES_DEFAULT,
  HISTORY_MS_DEFAULT,
  HISTORY_REVISIONS_MIN_DEFAULT,
  HISTORY_REVISIONS_MAX_DEFAULT,
  REPLACE_AFTER_MS_DEFAULT,
  DISCOVERY_REPLACE_AFTER_TIMEOUTS_DEFAULT,
  REMOVE_AFTER_MS_DEFAULT,
  JOIN_KEY_LENGTH_MIN,
} from "../limits.ts";
import type { ModuleRef } from "../../storage/records/record-store.ts";
import { resolveStore } from "./store-option.ts";
import type { LogRecord, ClientSettings } from "../../client/settings.ts";
import {
  WATCH_WINDOW_BYTES,
  CLOSE_TIMEOUT_MS_DEFAULT,
  PENDING_CALLS_DEFAULT,
  SCAN_PAGE_BYTES,
  CALL_TIMEOUT_MS_DEFAULT,
} from "../../client/limits.ts";
import type { CertificateSettings } from "../certificates/certificate-watcher.ts";
import { readFileSync } from "../../host/node-files.ts";

/** Where a node listens for other members, and how they authenticate. */
export interface PeerOptions {
  /**
   * The address to listen on for peer connections, such as "0.0.0.0:2380", or "unix:PATH" for an
   * unencrypted Unix socket. Like `advertise` and `bootstrap`, it accepts a comma-separated list,
   * which peers try in order. Required, except with `discovery`, where it defaults to "0.0.0.0:2380".
   */
  readonly listen?: string | undefined;
  /**
   * The address that peers use to reach this node. Defaults to `listen`, and is required if that is
   * a wildcard address. With `discovery`, a wildcard is replaced by this machine's IP address.
   */
  readonly advertise?: string | undefined;
  /**
   * TLS for peer connections. Anyone admitted on this port can rewrite the log, so listening beyond
   * loopback requires `tls`, `joinKey` or `insecure`.
   */
  readonly tls?: PeerTlsOptions | undefined;
  /**
   * An alternative to `tls`: a random secret of at least 32 characters, shared by all members. It encrypts peer
   * connections, and only nodes that have it can connect or join. Given a list, the member presents the first key
   * and accepts any of them. It is the key itself, not a path, and has no spaces. Surrounding whitespace is ignored.
   */
  readonly joinKey?: string | readonly string[] | undefined;
  /** Allows listening beyond loopback without `tls` or `joinKey`. Anyone who can reach the port can rewrite the log. */
  readonly insecure?: true | undefined;
  /**
   * A voter that the leader cannot reach for this many milliseconds is demoted and replaced by a caught-up learner.
   * Defaults to 600,000 (ten minutes). With `discovery` it defaults to five election timeouts, and a voter whose
   * address refuses connections is replaced at once. Infinity disables it. The leader's setting applies. At least 1,000.
   */
  readonly replaceAfterMs?: number | undefined;
  /**
   * A learner that the leader cannot reach for this many milliseconds is permanently removed. Defaults to 86,400,000
   * (one day); Infinity disables it. The leader's setting applies. At least 1,000.
   */
  readonly removeAfterMs?: number | undefined;
  /**
   * Leadership priority, from 0 (the default) to 100. Leadership is transferred to the connected, caught-up voter
   * with the highest priority. That happens after ten election timeouts, and backs off to twenty minutes if the
   * voter keeps stepping down.
   */
  readonly priority?: number | undefined;
  /** This member's availability zone, such as "eu-west-1a". The leader spreads the voters over the declared zones. */
  readonly zone?: string | undefined;
}

export interface HistoryOptions {
  /**
   * Retains history newer than this many milliseconds. With Infinity, age is ignored. Defaults to one hour. Age is
   * accurate to a sixtieth of this, and a node that has just opened treats its history as new.
   */
  readonly maxAgeMs?: number | undefined;
  /** Retains this many revisions regardless of age, subject to the two maximums. Defaults to 10,000. */
  readonly minRevisions?: number | undefined;
  /** Retains at most this many revisions. Defaults to 1,000,000. */
  readonly maxRevisions?: number | undefined;
  /** Retains at most this many logical bytes. Defaults to half of `limits.maxDataBytes`. */
  readonly maxBytes?: number | undefined;
}

export interface LimitOptions {
  /**
   * Quota for keys, values and history, in logical bytes (docs/formats.md). Once it is reached,
   * writes that grow the data reject with NO_SPACE. Defaults to a quarter of the process's
   * available memory after the first 96 MiB, capped at 2 GiB. The maximum is 4 GiB. Use the same
   * value on all members, because the leader's limit applies. A node also checks its own callers'
   * writes against its own limit.
   *
   * The default is lower in containers below 320 MiB, and also counts
   * the indexes of very many small keys (docs/operations/capacity.md).
   */
  readonly maxDataBytes?: number | undefined;
  /** Maximum number of keys. The default and maximum is 16,777,216. Use the same value on all members. */
  readonly maxKeys?: number | undefined;
  /**
   * Maximum request size in bytes, including keys and values. Defaults to 1.5 MiB; at most 16 MiB. At least 1,024.
   * Each operation adds a few tens of bytes.
   */
  readonly maxRequestBytes?: number | undefined;
  /**
   * Maximum number of in-flight calls. Additional calls reject with OVERLOADED. Defaults to 100,000. At most
   * 10,000,000. Some calls have reserved capacity beyond it (docs/auth.md).
   */
  readonly maxPendingCalls?: number | undefined;
  /**
   * Maximum number of watches. Defaults to one per 64 KiB of the process's available memory, clamped to between
   * 1,000 and 1,000,000. A warning is logged at 80%. Can be set from 0 to 10,000,000.
   */
  readonly maxWatches?: number | undefined;
  /**
   * Maximum number of comparisons in a transaction, and of operations in each branch. Defaults to
   * 128; at most 10,000.
   */
  readonly maxTxnOps?: number | undefined;
}

export interface EngineOptions {
  /**
   * The data directory, created if missing. Processes of one user on one host can share it: the first
   * runs the node, and the others attach to it. "memory:" persists nothing and is meant for tests.
   */
  readonly dataDir: string | URL;
  /**
   * Neither attaches to another process nor lets others attach, so a second open fails with IN_USE.
   * Defaults to false. An inline node is always exclusive.
   */
  readonly exclusive?: boolean | undefined;
  /**
   * Whether a framework's build step is evaluating this code. If so, the engine is empty and in memory,
   * joins no cluster and runs no tasks or jobs. Defaults to true during `next build`, and otherwise to false.
   */
  readonly buildStep?: boolean | undefined;
  /**
   * How long to wait for a process that does not share the directory to release it. Defaults to 0, which fails
   * immediately with IN_USE. At most 3,600,000.
   */
  readonly waitForDirMs?: number | undefined;
  /**
   * This member's name, which is stored with its data. Defaults to the hostname. 1 to 255 characters, without
   * control characters, "=" or ",". Reopening with another name rejects with INCOMPATIBLE.
   */
  readonly name?: string | undefined;
  /** If omitted, the node has no peer listener and forms a single-member cluster. */
  readonly peer?: PeerOptions | undefined;
  /**
   * The initial members of a new cluster and their addresses: { n1: "10.0.0.1:2380", ... }. Pass
   * the same list to each. All of them must be up for the initial bootstrap; afterward the option
   * may be kept or omitted. Without it, a new data directory starts a single-member cluster.
   */
  readonly bootstrap?: Readonly<Record<string, string>> | undefined;
  /**
   * Distinguishes clusters that are bootstrapped from the same list, as etcd's --initial-cluster-token
   * does. A member with an empty directory ignores members that run with another token, so a new
   * cluster can replace an old one at the same addresses. It is neither stored nor a credential.
   */
  readonly bootstrapToken?: string | undefined;
  /**
   * Addresses ("host:port") of members of the cluster that a node with a new data directory should
   * join. One reachable member is enough. The node catches up as a learner and is then promoted as
   * soon as that leaves an odd number of voters, up to five. Afterward the option may be kept or
   * omitted. Members on other machines require `peer.tls` or `peer.joinKey`.
   */
  readonly join?: readonly string[] | undefined;
  /**
   * Lets identical replicas form one cluster: "s3://bucket/prefix", "file:///directory" or "dns:name[:port]". It
   * replaces `bootstrap` and `join`. Engine.open then resolves only once this replica is ready, and close() leaves
   * the cluster. See docs/guides/discovery.md. Not available with "memory:" or a custom `store`.
   */
  readonly discovery?: string | undefined;
  /**
   * With `discovery`, the ID of a cluster that vanished without being sealed. If it stays unreachable, a new cluster
   * starts from the backup, and later writes are lost. It has no effect on other clusters. It also ends the wait for
   * a bucket that was lost.
   */
  readonly abandonCluster?: string | undefined;
  /**
   * With `discovery` and `backup`, what happens when the cluster has had no leader for 30 seconds, as after the loss of
   * its only replica. "wait", the default, never loses an acknowledged write, and may need an operator. "recover" starts a
   * new cluster from the most recent copy on a replica or in the backup, and loses later writes. The cluster then
   * stops serving when it cannot reach the bucket for 17 to 27 seconds. The leader's setting applies.
   */
  readonly ifQuorumLost?: "wait" | "recover" | undefined;
  /** With `discovery`, aborts the wait for a cluster, so that Engine.open rejects with ABORTED. It has no effect afterward. */
  readonly signal?: AbortSignal | undefined;
  /** "learner" prevents a joining node from being promoted. Defaults to "voter". */
  readonly role?: "voter" | "learner" | undefined;
  /**
   * What a member does when it restarts with an empty directory. With "fail" (the default), it
   * does not participate. With "replace", it joins as a new member and takes over the lost member's
   * vote, so containers need no volumes as long as a majority of members still have their disks.
   * "replace" also applies to a corrupt directory, whose files are moved to a subdirectory once a
   * quorum of the other members has admitted the replacement.
   */
  readonly ifWiped?: "fail" | "replace" | undefined;
  /**
   * "worker" (the default) runs the node on its own threads, so a blocked application does not cost it leadership.
   * "inline" runs it on this thread, for tests and bundles. Every fsync then blocks the application.
   */
  readonly thread?: "worker" | "inline" | undefined;
  /** Location of the package's worker.mjs, if it was moved. disk-worker.mjs must be in the same directory. */
  readonly workerUrl?: string | URL | undefined;
  /** Acknowledges writes without fsync, so a power failure loses acknowledged writes. For tests only. */
  readonly unsafeNoFsync?: boolean | undefined;
  /**
   * Where data is stored besides the WAL. "segments" (the default) is a record store in plain
   * files. "memory" keeps the data in memory and writes periodic snapshots. A module provides a
   * custom store (RecordStore in d-engine/storage).
   *
   * "memory" writes less to disk but is slower to open. The backend can change at the next open, but only a custom
   * module can read the data that it wrote.
   */
  readonly store?: "segments" | "memory" | ModuleRef | undefined;
  /**
   * A member starts an election after one to two times this long without a leader, or after a quarter of it (at
   * least 250 ms) if the leader's process has exited. Defaults to 1,000. From 10 to 600,000, and at least three
   * times `heartbeatMs`.
   */
  readonly electionTimeoutMs?: number | undefined;
  /** The interval between the leader's heartbeats, from 1 to 60,000. Defaults to 100. */
  readonly heartbeatMs?: number | undefined;
  /** The default read consistency. Defaults to "linearizable". */
  readonly consistency?: Consistency | undefined;
  /** If false, reads that request a different consistency are rejected. Defaults to true. */
  readonly allowConsistencyOverride?: boolean | undefined;
  /** Timeout for calls that do not set their own. Defaults to 5,000. */
  readonly timeoutMs?: number | undefined;
  /**
   * The time limit for closing the node, after the grace period of close(), and also for leaving or sealing the cluster.
   * From 0 to 3,600,000. Defaults to 10,000, or to 28,000 with `discovery` and `backup`. In that case, set it to two seconds
   * less than your platform allows between SIGTERM and the kill.
   */
  readonly closeTimeoutMs?: number | undefined;
  /**
   * How long all members must have run a newer version before the cluster enables its new features.
   * Until then, any member can be downgraded. `cluster.finishUpgrade()` finalizes the upgrade
   * immediately. Defaults to 86,400,000 (one day); Infinity waits for that call.
   */
  readonly finishUpgradeAfterMs?: number | undefined;
  /** Requests that take at least this long are logged, with where the time went. `Infinity` disables that. Default: 300. */
  readonly slowRequestMs?: number | undefined;
  /**
   * Automatic compaction policy. Revisions newer than `maxAgeMs` (default: one hour) are retained, as are
   * the last `minRevisions` (10,000) of the older ones, subject to hard limits of `maxRevisions`
   * revisions (1,000,000) and `maxBytes` logical bytes (half of `limits.maxDataBytes`). "forever"
   * retains everything until it is compacted manually. Use the same value on all members, because
   * the leader's setting applies.
   */
  readonly history?: HistoryOptions | "forever" | undefined;
  /** The storage quota and other resource limits. See docs/operations/capacity.md. */
  readonly limits?: LimitOptions | undefined;
  /** Receives log records. Without it, only unhandled errors of background work are printed. Errors that it throws are ignored. */
  readonly log?: ((record: LogRecord) => void) | undefined;
  /**
   * Enables the audit log: one JSON line for every change that a client or user makes through this
   * member, and for every denied call. Disabled by default.
   */
  readonly audit?: AuditOptions | undefined;
  /**
   * Backs up the cluster continuously, as in `{ url: "s3://bucket/prefix", encryptionKey }`. The leader
   * uploads, so use the same value on all members. See docs/guides/backups.md.
   */
  readonly backup?: BackupOptions | undefined;
}

/** The settings for the caller's thread. */
export interface EngineSettings extends ClientSettings, CertificateSettings {
  /** Whether peer connections use TLS. */
  readonly hasPeerTls: boolean;
  readonly audit?: ThreadAuditSettings | undefined;
  /** On an attached thread, the member's shared usage counters (auth/usage-meters.ts). */
  readonly meterMemory?: SharedArrayBuffer | undefined;
  /** How the engine cooperates with others on its data directory (src/sharing). */
  readonly sharing?: {
    readonly recipes?: Pick<RecipeHost, "declarations" | "newLeaseId">;
    runsNode?(): boolean;
    /** Called when the engine closes. Returns whether another engine goes on running the member. */
    handOver?(options: { readonly leave?: boolean | undefined } | undefined): boolean;
  };
}

const KNOWN_OPTIONS: ReadonlySet<string> = new Set([
  "dataDir",
  "name",
  "peer",
  "bootstrap",
  "bootstrapToken",
  "join",
  "discovery",
  "abandonCluster",
  "ifQuorumLost",
  "signal",
  "role",
  "ifWiped",
  "thread",
  "workerUrl",
  "exclusive",
  "buildStep",
  "waitForDirMs",
  "unsafeNoFsync",
  "store",
  "electionTimeoutMs",
  "heartbeatMs",
  "consistency",
  "allowConsistencyOverride",
  "timeoutMs",
  "closeTimeoutMs",
  "finishUpgradeAfterMs",
  "slowRequestMs",
  "history",
  "limits",
  "log",
  "audit",
  "backup",
]);
const KNOWN_HISTORY: ReadonlySet<string> = new Set(["maxAgeMs", "minRevisions", "maxRevisions", "maxBytes"]);
const KNOWN_PEER: ReadonlySet<string> = new Set([
  "listen",
  "advertise",
  "tls",
  "joinKey",
  "insecure",
  "replaceAfterMs",
  "removeAfterMs",
  "priority",
  "zone",
]);
const KNOWN_LIMITS: ReadonlySet<string> = new Set([
  "maxDataBytes",
  "maxKeys",
  "maxRequestBytes",
  "maxPendingCalls",
  "maxWatches",
  "maxTxnOps",
]);

/** Validated options with defaults applied. */
export interface ResolvedOptions {
  readonly node: NodeOptions;
  readonly settings: EngineSettings;
  readonly thread: "worker" | "inline";
  readonly workerUrl: URL | undefined;
  readonly backup?: ResolvedBackup | undefined;
  readonly discovery?: ResolvedDiscovery | undefined;
  /** Set if other processes may attach. Wraps the start of the node's thread. */
  readonly openPort?: (open: (listener: ProcessListenerOptions, standby?: StandbyThread) => NodePort) => NodePort;
}

/**
 * Throws INVALID_ARGUMENT. The result is plain data, so mutating the caller's objects later has no
 * effect.
 */
export function resolveOptions(input: EngineOptions): ResolvedOptions {
  if (typeof input !== "object" || input === null) throw invalidArgument("options", "must be an object with at least dataDir");
  checkOptions(input, KNOWN_OPTIONS, "options");
  const { options, discovery } = resolveDiscovery({ ...input });
  checkOptions(options.limits, KNOWN_LIMITS, "limits");
  const { name, consistency = "linearizable", thread = "worker", log } = options;
  const limits = { ...options.limits };
  const bootstrap = isRecord(options.bootstrap) ? { ...options.bootstrap } : options.bootstrap;
  const {
    electionTimeoutMs = ELECTION_TIMEOUT_MS_DEFAULT,
    heartbeatMs = HEARTBEAT_MS_DEFAULT,
    timeoutMs = CALL_TIMEOUT_MS_DEFAULT,
    closeTimeoutMs = options.discovery !== undefined && options.backup !== undefined
      ? SEALING_CLOSE_TIMEOUT_MS_DEFAULT
      : CLOSE_TIMEOUT_MS_DEFAULT,
  } = options;
  const { finishUpgradeAfterMs = FINISH_UPGRADE_AFTER_MS_DEFAULT } = options;
  const { maxRequestBytes = REQUEST_BYTES_MAX, maxPendingCalls = PENDING_CALLS_DEFAULT, maxTxnOps = TXN_OPS_MAX } = limits;
  const memory = computeMemoryLimits(usableMemory(), usableDataMemory());
  const { maxDataBytes = memory.maxDataBytes, maxKeys = KEYS_MAX, maxWatches = memory.maxWatches } = limits;
  checkNumber(maxDataBytes, "limits.maxDataBytes", { min: 1, max: DATA_BYTES_MAX });
  checkNumber(maxKeys, "limits.maxKeys", { min: 1, max: KEYS_MAX });
  checkChoice(thread, "thread", ["worker", "inline"]);
  // The string "false" is truthy and must not disable fsync.
  checkFlag(options.unsafeNoFsync, "unsafeNoFsync");
  checkFlag(options.exclusive, "exclusive");
  checkFlag(options.buildStep, "buildStep");
  checkNumber(options.waitForDirMs, "waitForDirMs", { min: 0, max: OPEN_CLOSE_WAIT_MS_MAX, integer: false });
  checkFlag(options.allowConsistencyOverride, "allowConsistencyOverride");
  checkChoice(consistency, "consistency", ["linearizable", "lease", "eventual"]);
  checkNumber(heartbeatMs, "heartbeatMs", { min: 1, max: HEARTBEAT_MS_MAX, integer: false });
  checkNumber(electionTimeoutMs, "electionTimeoutMs", {
    min: ELECTION_TIMEOUT_MS_MIN,
    max: ELECTION_TIMEOUT_MS_MAX,
    integer: false,
  });
  if (electionTimeoutMs < 3 * heartbeatMs)
    throw invalidArgument(
      "electionTimeoutMs",
      `must be at least three times heartbeatMs (${heartbeatMs}); otherwise a single late heartbeat triggers an election`,
    );
  checkTimeout(timeoutMs);
  checkNumber(closeTimeoutMs, "closeTimeoutMs", { min: 0, max: OPEN_CLOSE_WAIT_MS_MAX, integer: false });
  if (options.slowRequestMs !== Number.POSITIVE_INFINITY)
    checkNumber(options.slowRequestMs, "slowRequestMs", { min: 1, integer: false });
  if (finishUpgradeAfterMs !== Number.POSITIVE_INFINITY)
    checkNumber(finishUpgradeAfterMs, "finishUpgradeAfterMs", { min: 0, integer: false });
  checkNumber(maxRequestBytes, "limits.maxRequestBytes", { min: REQUEST_BYTES_LIMIT_MIN, max: COMMAND_BYTES_MAX });
  checkNumber(maxPendingCalls, "limits.maxPendingCalls", { min: 1, max: PENDING_CALLS_CEILING });
  checkNumber(maxTxnOps, "limits.maxTxnOps", { min: 1, max: TXN_OPS_CEILING });
  checkNumber(maxWatches, "limits.maxWatches", { min: 0, max: WATCHERS_CEILING });
  if (log !== undefined && typeof log !== "function")
    throw invalidArgument("log", `must be a function, got ${describeValue(log)}`);
  if (name !== undefined) checkMemberName(name, "name");
  const directory = resolveDirectory(options.dataDir);
  const { listener: peer, certificate: peerCertificate } = resolvePeer(options.peer);
  const join = options.join === undefined ? [] : checkJoin(options.join, { peer, bootstrap });
  checkChoice(options.role, "role", ["voter", "learner"]);
  checkChoice(options.ifWiped, "ifWiped", ["fail", "replace"]);
  if (bootstrap !== undefined) checkBootstrap(bootstrap, { name, peer });
  const { bootstrapToken } = options;
  if (bootstrapToken !== undefined && (typeof bootstrapToken !== "string" || bootstrapToken === ""))
    throw invalidArgument("bootstrapToken", `must be a non-empty string, got ${describeValue(bootstrapToken)}`);
  return {
    node: {
      directory,
      name: name ?? "",
      defaultName: discovery?.defaultName ?? (hostname().slice(0, 255) || "node"),
      peer,
      bootstrap,
      bootstrapToken,
      join,
      staysLearner: options.role === "learner",
      replacesLostDisk: options.ifWiped === "replace",
      replaceAfterMs: resolveUnreachableMs(
        options.peer,
        "replaceAfterMs",
        discovery === undefined
          ? REPLACE_AFTER_MS_DEFAULT
          : Math.max(PEER_AUTOPILOT_DELAY_MS_MIN, DISCOVERY_REPLACE_AFTER_TIMEOUTS_DEFAULT * electionTimeoutMs),
      ),
      removeAfterMs: resolveUnreachableMs(options.peer, "removeAfterMs", REMOVE_AFTER_MS_DEFAULT),
      priority: options.peer?.priority ?? 0,
      zone: options.peer?.zone,
      finishUpgradeAfterMs,
      slowRequestMs: options.slowRequestMs,
      unsafeNoFsync: options.unsafeNoFsync ?? false,
      waitForDirMs: options.waitForDirMs ?? 0,
      electionTimeoutMs,
      heartbeatMs,
      consistency,
      ...resolveHistory(options.history, maxDataBytes),
      maxDataBytes,
      maxKeys,
      indexBytesFree: limits.maxDataBytes === undefined ? memory.indexBytesFree : undefined,
      minPinnedHistoryBytes: memory.minPinnedHistoryBytes,
      maxLogMemoryBytes: memory.maxLogMemoryBytes,
      maxStoreLagBytes: memory.maxStoreLagBytes,
      maxPendingBytes: memory.maxPendingBytes,
      maxRequestBytes,
      maxWatches,
      maxResponseBytes: memory.maxResponseBytes,
      // Without a directory, the whole log is held in memory.
      minSnapshotLogBytes: directory === undefined ? memory.maxLogMemoryBytes : SNAPSHOT_LOG_BYTES,
      logSegmentBytes: WAL_SEGMENT_BYTES_DEFAULT,
      store: resolveStore(options.store),
      stateMachine: undefined,
      searchDomains: peer === undefined ? [] : readSearchDomains(),
    },
    settings: {
      consistency,
      allowConsistencyOverride: options.allowConsistencyOverride ?? true,
      maxWatches,
      watchCreditBytes: WATCH_WINDOW_BYTES,
      scanPageBytes: SCAN_PAGE_BYTES,
      timeoutMs: timeoutMs === Number.POSITIVE_INFINITY ? Number.MAX_SAFE_INTEGER : timeoutMs,
      closeTimeoutMs,
      maxPendingCalls,
      maxRequestBytes,
      maxTxnOps,
      maxDataBytes,
      maxResponseBytes: memory.maxResponseBytes,
      minKeepAliveTtlMs: Math.ceil(3 * heartbeatMs),
      log,
      peerCertificate,
      hasPeerTls: peer?.tls !== undefined && peerCertificate?.optional !== true,
      peerAdmission: getPeerAdmission(options.peer),
      audit: resolveAudit(options.audit),
    },
    thread,
    workerUrl: resolveWorkerUrl(options.workerUrl),
    backup: resolveBackup(options.backup),
    discovery,
  };
}

function getPeerAdmission(peer: PeerOptions | undefined): PeerAdmission {
  if (peer === undefined || peer.joinKey !== undefined) return "members";
  if (peer.tls === undefined || peer.tls.rejectUnauthorized === false || peer.tls.optional === true) return "anyone";
  return (peer.tls.certNames ?? peer.tls.certHosts ?? peer.tls.certUris) === undefined ? "ca" : "members";
}

function isRecord(value: unknown): boolean {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

type HistorySettings = Pick<NodeOptions, "historyMs" | "minHistoryRevisions" | "maxHistoryRevisions" | "maxHistoryBytes">;

function resolveHistory(history: HistoryOptions | "forever" | undefined, maxDataBytes: number): HistorySettings {
  if (history === "forever") {
    const unlimited = Number.MAX_SAFE_INTEGER;
    return {
      historyMs: Number.POSITIVE_INFINITY,
      minHistoryRevisions: 0,
      maxHistoryRevisions: unlimited,
      maxHistoryBytes: unlimited,
    };
  }
  if (history !== undefined && (typeof history !== "object" || history === null))
    throw invalidArgument(
      "history",
      `must be { maxAgeMs, minRevisions, maxRevisions, maxBytes } or "forever", got ${describeValue(history)}`,
    );
  checkOptions(history, KNOWN_HISTORY, "history");
  const {
    maxAgeMs = HISTORY_MS_DEFAULT,
    maxRevisions = HISTORY_REVISIONS_MAX_DEFAULT,
    maxBytes = Math.floor(maxDataBytes / 2),
  } = history ?? {};
  if (maxAgeMs !== Number.POSITIVE_INFINITY) checkNumber(maxAgeMs, "history.maxAgeMs", { min: 0, integer: false });
  checkNumber(maxRevisions, "history.maxRevisions", { min: 1 });
  const { minRevisions = Math.min(HISTORY_REVISIONS_MIN_DEFAULT, maxRevisions) } = history ?? {};
  checkNumber(minRevisions, "history.minRevisions", { min: 0, max: maxRevisions });
  checkNumber(maxBytes, "history.maxBytes", { min: 0 });
  return { historyMs: maxAgeMs, minHistoryRevisions: minRevisions, maxHistoryRevisions: maxRevisions, maxHistoryBytes: maxBytes };
}

function resolveWorkerUrl(workerUrl: string | URL | undefined): URL | undefined {
  if (workerUrl === undefined) return undefined;
  try {
    const url = workerUrl instanceof URL || workerUrl.startsWith("file:") ? new URL(workerUrl) : pathToFileURL(workerUrl);
    if (statSync(url).isFile()) return url;
  } catch {
    // Fall through to the error below.
  }
  throw invalidArgument("workerUrl", `must be the path or file: URL of an existing file, got ${describeValue(workerUrl)}`);
}

/** Returns an absolute path, or undefined for "memory:". Throws INVALID_ARGUMENT. */
export function resolveDirectory(dataDir: string | URL): string | undefined {
  if (dataDir instanceof URL) {
    let path: string;
    try {
      path = fileURLToPath(dataDir);
    } catch {
      throw invalidArgument("dataDir", `must be a file: URL, got ${dataDir.href}`);
    }
    return checkDirectory(path);
  }
  if (typeof dataDir !== "string" || dataDir === "" || dataDir === ":memory:" || dataDir.includes("\0"))
    throw invalidArgument("dataDir", 'must be a path, a file: URL or "memory:"');
  return dataDir === "memory:" ? undefined : checkDirectory(resolve(dataDir));
}

/**
 * Throws INVALID_ARGUMENT if the path cannot be a data directory. The disk thread detects all
 * other problems.
 */
function checkDirectory(path: string): string {
  checkDenoPermissions(path);
  // Windows reports a path under a file as missing, so look for the nearest ancestor that exists.
  for (let ancestor = path; ; ancestor = dirname(ancestor)) {
    try {
      if (statSync(ancestor).isDirectory()) break;
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      if (code !== "ENOTDIR" && (code !== "ENOENT" || process.platform !== "win32")) return path;
      if (dirname(ancestor) !== ancestor) continue;
      throw invalidArgument("dataDir", `${path} is on a drive that does not exist`);
    }
    const problem =
      ancestor === path ? "is a file, not a directory" : "cannot be a directory because one of its parents is a file";
    throw invalidArgument("dataDir", `${path} ${problem}`);
  }
  if (!existsSync(resolve(path, "package.json"))) return path;
  const advice = `give the engine a directory of its own, such as ${resolve(path, "data")}`;
  throw invalidArgument("dataDir", `${path} is a project's directory, because it has a package.json; ${advice}`);
}

function resolveUnreachableMs(
  peer: PeerOptions | undefined,
  option: "replaceAfterMs" | "removeAfterMs",
  defaultMs: number,
): number {
  const ms = peer?.[option] ?? defaultMs;
  if (ms !== Number.POSITIVE_INFINITY) checkNumber(ms, `peer.${option}`, { min: PEER_AUTOPILOT_DELAY_MS_MIN, integer: false });
  return ms;
}

interface ResolvedPeer {
  readonly listener: PeerListener | undefined;
  readonly certificate: PeerCertificateConfig | undefined;
}

function resolvePeer(peer: PeerOptions | undefined): ResolvedPeer {
  if (peer === undefined) return { listener: undefined, certificate: undefined };
  checkOptions(peer, KNOWN_PEER, "peer");
  checkFlag(peer.insecure, "peer.insecure");
  checkNumber(peer.priority, "peer.priority", { min: 0, max: LEADER_PRIORITY_MAX });
  if (peer.zone !== undefined) checkMemberName(peer.zone, "peer.zone");
  const listen = typeof peer.listen === "string" ? parseMemberEndpoints(peer.listen) : undefined;
  if (peer.listen === undefined || listen === undefined)
    throw invalidArgument("peer.listen", `must be "host:port", got ${describeValue(peer.listen)}`);
  const advertise = peer.advertise ?? peer.listen;
  const advertised = typeof advertise === "string" ? parseMemberEndpoints(advertise) : undefined;
  if (advertised === undefined)
    throw invalidArgument("peer.advertise", `must be "host:port", got ${describeValue(peer.advertise)}`);
  const hosts = advertised.flatMap((address) => ("host" in address ? [address.host] : []));
  if (hosts.some(isWildcard))
    throw invalidArgument(
      "peer.advertise",
      "peers cannot connect to a wildcard address; specify the address at which they reach this node",
    );
  const isExposed = listen.some((address) => "host" in address && !isLoopback(address.host));
  const joinKeys = checkJoinKeys(peer);
  const isEncrypted = peer.tls !== undefined || joinKeys !== undefined;
  if (isExposed && !isEncrypted && peer.insecure !== true) {
    throw invalidArgument(
      "peer.tls",
      "anyone who can reach the peer port can rewrite the log: listening beyond loopback requires tls, a joinKey, or insecure: true",
    );
  }
  if (isExposed && peer.tls?.optional === true && peer.insecure !== true)
    throw invalidArgument(
      "peer.tls.optional",
      "true lets anyone who can reach the peer port rewrite the log, so it requires insecure: true",
    );
  if (peer.tls?.rejectUnauthorized === false && peer.insecure !== true)
    throw invalidArgument(
      "peer.tls.rejectUnauthorized",
      "false lets anyone who can reach the peer port rewrite the log, so it requires insecure: true",
    );
  if (isEncrypted && [...listen, ...advertised].some((address) => "path" in address))
    throw invalidArgument(
      joinKeys === undefined ? "peer.tls" : "peer.joinKey",
      "peer connections over a Unix socket are not encrypted; omit this option or listen on a TCP address",
    );
  const certificate = peer.tls === undefined ? undefined : readPeerCertificate(peer.tls, hosts[0] ?? "");
  return {
    listener: {
      listen: peer.listen,
      advertise,
      isAdvertised: peer.advertise !== undefined,
      tls: certificate === undefined ? joinKeys : toPeerTlsConfig(certificate),
    },
    certificate,
  };
}

/** Throws INVALID_ARGUMENT, without ever revealing the key. */
function checkJoinKeys({ joinKey, tls }: PeerOptions): JoinKeys | undefined {
  if (joinKey === undefined) return undefined;
  if (tls !== undefined)
    throw invalidArgument("peer.joinKey", "cannot be combined with peer certificates; specify only one of the two");
  const joinKeys = [joinKey].flat().map((key) => (typeof key === "string" ? key.trim() : ""));
  // Any listed key grants access, so reject guessable ones: a path, a comment or a PEM header line.
  if (joinKeys.some((key) => existsSync(key)))
    throw invalidArgument("peer.joinKey", "is a file path; pass the contents of the file instead");
  if (joinKeys.length > 0 && joinKeys.every((key) => key.length >= JOIN_KEY_LENGTH_MIN && !/^#|\s/.test(key)))
    return { joinKeys };
  const reason = `must be a random string of at least ${JOIN_KEY_LENGTH_MIN} characters without whitespace or comments; generate one with \`openssl rand -hex 32\``;
  throw invalidArgument("peer.joinKey", reason);
}

function readSearchDomains(): readonly string[] {
  try {
    const lines = readFileSync("/etc/resolv.conf", "utf8").split("\n");
    return (
      lines
        .findLast((line) => /^\s*search\s/.test(line))
        ?.trim()
        .split(/\s+/)
        .slice(1) ?? []
    );
  } catch {
    return []; // No such file on this system; resolve names as given.
  }
}
