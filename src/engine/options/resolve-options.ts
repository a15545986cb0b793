/** Validates the options of Engine.open, and applies their defaults. */
import { LEADER_PRIORITY_MAX } from "../../node/limits.ts";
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
import { resolveBackup, type ResolvedBackup } from "../../backup/options.ts";
import { invalidArgument } from "../../errors.ts";
import { detectHostingPlatform, type HostingPlatform } from "../../host/hosting-platform.ts";
import { usableMemory, usableDataMemory } from "../../host/node-memory.ts";
import { checkDenoPermissions } from "../../host/node-runtime.ts";
import type { NodeOptions, PeerListener } from "../../node/context/node-options.ts";
import { isLoopback, isWildcard, parseMemberEndpoints } from "../../host/address.ts";
import type { JoinKeys } from "../../transport/join-key.ts";
import { resolveAudit } from "../audit/audit-options.ts";
import type { ThreadAuditSettings } from "../audit/audit-writer.ts";
import { toPeerTlsConfig, readPeerCertificate, type PeerCertificateConfig } from "../certificates/peer-certificate.ts";
import type { PeerAdmission } from "../certificates/peer-port-warning.ts";
import {
  checkChoice,
  checkFlag,
  checkLeaseTiming,
  checkNumber,
  checkOptions,
  checkTimeout,
  describeValue,
} from "../../client/validation.ts";
import { checkBootstrap, checkJoin, checkMemberName } from "./bootstrap.ts";
import { resolveDiscovery, type ResolvedDiscovery } from "./discovery-options.ts";
import type { NodePort } from "../../protocol/messages.ts";
import type { StandbyThread } from "../../host/node-standby-thread.ts";
import type { ProcessListenerOptions } from "../../node/threads/process-listener.ts";
import type { RecipeHost } from "../../client/scope/scope.ts";
import { computeMemoryLimits } from "./memory-budget.ts";
import { WATCHERS_CEILING, HISTORY_REVISIONS_MIN_DEFAULT } from "../limits.ts";
import { resolveStore } from "./store-option.ts";
import type { Engine } from "../engine.ts";
import type { ClientSettings } from "../../client/settings.ts";
import {
  WATCH_WINDOW_BYTES,
  CLOSE_TIMEOUT_MS_DEFAULT,
  CLOSE_TIMEOUT_MS_MAX,
  PENDING_CALLS_DEFAULT,
  RECIPE_TTL_MS_DEFAULT,
  SCAN_PAGE_BYTES,
  CALL_TIMEOUT_MS_DEFAULT,
} from "../../client/limits.ts";
import type { CertificateSettings } from "../certificates/certificate-watcher.ts";
import { readFileSync } from "../../host/node-files.ts";
import type { EngineOptions, HistoryOptions, PeerOptions } from "./engine-options.ts";

/** Minimum length of a join key. A shorter key could be brute-forced from a recorded handshake. */
const JOIN_KEY_LENGTH_MIN = 32;
/** Default election timeout, as in etcd. */
const ELECTION_TIMEOUT_MS_DEFAULT = 1_000;
/** Shortest election timeout. Timers are not precise enough for less. */
const ELECTION_TIMEOUT_MS_MIN = 10;
/** Longest election timeout. A larger value is probably in the wrong unit. */
const ELECTION_TIMEOUT_MS_MAX = 600_000;
/** Default heartbeat interval, as in etcd. */
const HEARTBEAT_MS_DEFAULT = 100;
/** Longest heartbeat interval. A larger value is probably in the wrong unit. */
const HEARTBEAT_MS_MAX = 60_000;
/** Upper limit of `waitForDirMs`, so that opening always ends. */
const WAIT_FOR_DIR_MS_MAX = 3_600_000;
/** Smallest `limits.maxRequestBytes`. Ordinary requests would not fit in less. */
const REQUEST_BYTES_LIMIT_MIN = 1_024;
/** Largest `limits.maxPendingCalls`. Each pending call holds memory. */
const PENDING_CALLS_CEILING = 10_000_000;
/** Shortest delay before an automatic membership change, so that a brief outage does not trigger one. */
const PEER_AUTOPILOT_DELAY_MS_MIN = 1_000;
/** Default for finishUpgradeAfterMs. It leaves one day in which any member can still be downgraded. */
const FINISH_UPGRADE_AFTER_MS_DEFAULT = 86_400_000;
/** Largest size at which the WAL rolls over to a new segment. */
const WAL_SEGMENT_BYTES_DEFAULT = 64 << 20;
/**
 * Default for history.maxAgeMs: automatic compaction retains revisions newer than this, subject to the
 * hard limits on count and size.
 */
const HISTORY_MS_DEFAULT = 3_600_000;
/** Default for history.maxRevisions: the hard limit on retained revisions, however recent they are. */
const HISTORY_REVISIONS_MAX_DEFAULT = 1_000_000;
/**
 * Default for peer.replaceAfterMs: a voter that is unreachable for this long is demoted and
 * replaced by a caught-up learner.
 */
const REPLACE_AFTER_MS_DEFAULT = 600_000;
/**
 * Default for peer.removeAfterMs: a learner that is unreachable for this long is removed. Removal
 * is permanent, so this is much longer than REPLACE_AFTER_MS_DEFAULT.
 */
const REMOVE_AFTER_MS_DEFAULT = 86_400_000;
/** Default for peer.replaceAfterMs, in election timeouts. Replicas that crash rarely return, and moving a vote is cheap. */
const DISCOVERY_REPLACE_AFTER_TIMEOUTS_DEFAULT = 5;
/** Default of `closeTimeoutMs` on an unknown platform, for a replica that may have to seal. Giving up sooner would save nothing. */
const SEALING_CLOSE_TIMEOUT_MS_DEFAULT = 28_000;
/**
 * Log size that triggers the next snapshot. Only `store: "memory"` and custom state machines take
 * snapshots; without a directory, the log is compacted sooner.
 */
const SNAPSHOT_LOG_BYTES = 256 << 20;

/** The settings for the caller's thread. */
export interface EngineSettings extends ClientSettings, CertificateSettings {
  /** The default TTL of a recipe's lease. */
  readonly ttlMs: number;
  /** Whether peer connections use TLS. */
  readonly hasPeerTls: boolean;
  readonly audit?: ThreadAuditSettings | undefined;
  /** On an attached thread, the member's shared usage counters (auth/usage-meters.ts). */
  readonly meterMemory?: SharedArrayBuffer | undefined;
  /** How the engine cooperates with others on its data directory (src/sharing). */
  readonly sharing?: {
    readonly recipes?: Pick<RecipeHost, "declarations" | "newLeaseId">;
    runsNode?(): boolean;
    /** Returns the hidden engine that runs the member for this one. */
    member?(): Engine | undefined;
    /** Called when a recovery replaces the node. `joined` resolves once the next one is ready, and rejects if there is none. */
    onRejoining?(joined: Promise<void>): void;
    hasSuccessor?(): boolean;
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
  "ttlMs",
  "releaseOnExit",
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
export function resolveOptions(
  input: EngineOptions,
  // oxlint-disable-next-line node/no-process-env -- a platform announces itself only here
  platform: HostingPlatform | undefined = detectHostingPlatform(process.env),
): ResolvedOptions {
  if (typeof input !== "object" || input === null) throw invalidArgument("options", "must be an object with at least dataDir");
  checkOptions(input, KNOWN_OPTIONS, "options");
  const { options, discovery } = resolveDiscovery({ ...input }, platform);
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
  checkNumber(options.waitForDirMs, "waitForDirMs", { min: 0, max: WAIT_FOR_DIR_MS_MAX, integer: false });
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
  const minKeepAliveTtlMs = Math.ceil(3 * heartbeatMs);
  const { ttlMs = RECIPE_TTL_MS_DEFAULT, releaseOnExit = true } = options;
  if (options.ttlMs !== undefined) checkLeaseTiming({ ttlMs, maxAppLagMs: undefined }, minKeepAliveTtlMs);
  checkFlag(releaseOnExit, "releaseOnExit");
  checkNumber(closeTimeoutMs, "closeTimeoutMs", { min: 0, max: CLOSE_TIMEOUT_MS_MAX, integer: false });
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
  const onlyDials = peer?.advertise === "";
  if (onlyDials && ((discovery ?? options.join) === undefined || options.role === "voter"))
    throw invalidArgument(
      "peer.listen",
      'a node that does not listen is a learner: it requires `discovery` or `join`, and cannot have the role "voter"',
    );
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
      staysLearner: options.role === "learner" || onlyDials,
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
      isDeadlineKnown: options.closeTimeoutMs !== undefined,
      maxPendingCalls,
      maxRequestBytes,
      maxTxnOps,
      maxResponseBytes: memory.maxResponseBytes,
      minKeepAliveTtlMs,
      ttlMs,
      releaseOnExit,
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
  if (peer.listen === false) return resolveDialOnlyPeer(peer);
  if (peer.listen === undefined)
    throw invalidArgument(
      "peer.listen",
      'must be "host:port", because `discovery` is not set. If it should be, set D_ENGINE_DISCOVERY, or check the variable that holds its URL',
    );
  const listen = typeof peer.listen === "string" ? parseMemberEndpoints(peer.listen) : undefined;
  if (listen === undefined) throw invalidArgument("peer.listen", `must be "host:port", got ${describeValue(peer.listen)}`);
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
      "anyone who can reach the peer port can rewrite the log: listening beyond loopback requires tls, a joinKey (D_ENGINE_JOIN_KEY), or insecure: true",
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

function resolveDialOnlyPeer(peer: PeerOptions): ResolvedPeer {
  if (peer.advertise !== undefined) throw invalidArgument("peer.advertise", "cannot be combined with peer.listen: false");
  const joinKeys = checkJoinKeys(peer);
  const isVerified =
    joinKeys !== undefined || (peer.tls !== undefined && peer.tls.rejectUnauthorized !== false && peer.tls.optional !== true);
  if (!isVerified && peer.insecure !== true)
    throw invalidArgument(
      "peer.tls",
      "whoever responds at a peer's address can rewrite the log: dialing requires tls, a joinKey (D_ENGINE_JOIN_KEY), or insecure: true",
    );
  const certificate = peer.tls && readPeerCertificate(peer.tls, undefined);
  const tls = certificate === undefined ? joinKeys : toPeerTlsConfig(certificate);
  return { listener: { listen: undefined, advertise: "", isAdvertised: true, tls }, certificate };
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
