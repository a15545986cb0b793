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
  MEMBER_NAME_LENGTH_MAX,
  ELECTION_TIMEOUT_MS_DEFAULT,
  HEARTBEAT_MS_DEFAULT,
} from "../../core/limits.ts";
import { resolveBackup, type ResolvedBackup } from "../../backup/options.ts";
import { invalidArgument } from "../../errors.ts";
import { detectHostingPlatform, type HostingPlatform } from "../../host/hosting-platform.ts";
import { physicalDataMemory, usableMemory, usableDataMemory } from "../../host/memory/node-memory.ts";
import { checkDenoPermissions } from "../../host/node-runtime.ts";
import type { NodeOptions, PeerListener } from "../../node/context/node-options.ts";
import { isLoopback, isWildcard, parseMemberEndpoints, type MemberEndpoint } from "../../host/network/address.ts";
import type { JoinKeys } from "../../transport/join-key.ts";
import { resolveAudit } from "../audit/audit-options.ts";
import type { ThreadAuditSettings } from "../audit/audit-writer.ts";
import { toPeerTlsConfig, readPeerCertificate, type PeerCertificateConfig } from "../certificates/peer-certificate.ts";
import type { PeerAdmission } from "../certificates/peer-port-warning.ts";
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
  isPlainRecord,
} from "../../client/validation.ts";
import { checkBootstrap, checkJoin, checkMemberName } from "./bootstrap.ts";
import { resolveDiscovery, toDiscoveryLocation, type ResolvedDiscovery } from "./discovery-options.ts";
import type { FeatureHost } from "../../client/scope/scope.ts";
import { computeMemoryLimits, computeQuotaCapacity } from "./memory-budget.ts";
import {
  WATCHERS_CEILING,
  HISTORY_REVISIONS_MIN_DEFAULT,
  FINISH_UPGRADE_AFTER_MS_DEFAULT,
  HISTORY_MS_DEFAULT,
  HISTORY_REVISIONS_MAX_DEFAULT,
  REPLACE_AFTER_MS_DEFAULT,
  REMOVE_AFTER_MS_DEFAULT,
  DISCOVERY_REPLACE_AFTER_TIMEOUTS_DEFAULT,
  SEALING_CLOSE_TIMEOUT_MS_DEFAULT,
} from "../limits.ts";
import type { ClientSettings } from "../../client/settings.ts";
import {
  WATCH_WINDOW_BYTES,
  CLOSE_TIMEOUT_MS_DEFAULT,
  CLOSE_TIMEOUT_MS_MAX,
  PENDING_CALLS_DEFAULT,
  FEATURE_TTL_MS_DEFAULT,
  SCAN_PAGE_BYTES,
  CALL_TIMEOUT_MS_DEFAULT,
} from "../../client/limits.ts";
import { readFileSync } from "../../host/files/node-files.ts";
import type { EngineOptions, HistoryOptions, PeerOptions, LimitOptions } from "./engine-options.ts";
import { toLogFunction } from "../../client/logger.ts";
import type { CertificateSettings } from "../certificates/certificate-manager.ts";
import { bestEffort } from "../../host/best-effort.ts";
import { HOUR_MS } from "../../host/time/time-units.ts";
import { toModuleSetting } from "../../storage/backends/module-setting.ts";
import { WAL_SEGMENT_BYTES_DEFAULT } from "../../storage/limits.ts";

/** Minimum length of a join key. A shorter key could be brute-forced from a recorded handshake. */
const JOIN_KEY_LENGTH_MIN = 32;
/** Shortest delay before an automatic membership change, so that a brief outage does not trigger one. */
const PEER_AUTOPILOT_DELAY_MS_MIN = 1_000;
/**
 * Log size that triggers the next snapshot. Only `recordStore: "memory"` takes
 * snapshots; without a directory, the log is compacted sooner. Each snapshot rewrites all data, whereas replaying this much
 * adds only a second or two to a start.
 */
const SNAPSHOT_LOG_BYTES = 256 << 20;

/** The settings for the caller's thread. */
export interface EngineSettings extends ClientSettings, CertificateSettings {
  /** The default TTL of a feature's lease. */
  readonly leaseTtlMs: number;
  /** Whether peer connections use TLS. */
  readonly hasPeerTls: boolean;
  /** Tells this deployment from one that was started from a copy of its data. Undefined without a store for discovery. */
  readonly discoveryLocation?: string | undefined;
  readonly audit?: ThreadAuditSettings | undefined;
  /** On an attached thread, the member's shared usage counters (auth/usage-meters.ts). */
  readonly meterMemory?: SharedArrayBuffer | undefined;
  /** How the engine's background work cooperates with that of others on its data directory (src/sharing). */
  readonly localWork?: Pick<FeatureHost, "declarations" | "newLeaseId">;
}

export const OPTION_NAMES: ReadonlySet<string> = new Set([
  "dataDir",
  "name",
  "peer",
  "bootstrap",
  "bootstrapToken",
  "join",
  "discovery",
  "abandonCluster",
  "restoreTo",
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
  "recordStore",
  "electionTimeoutMs",
  "heartbeatMs",
  "consistency",
  "allowConsistencyOverride",
  "leaseTtlMs",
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
const HISTORY_OPTIONS: ReadonlySet<string> = new Set(["maxAgeMs", "minRevisions", "maxRevisions", "maxBytes"]);
const PEER_OPTIONS: ReadonlySet<string> = new Set([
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
const LIMIT_OPTIONS: ReadonlySet<string> = new Set([
  "maxDataBytes",
  "maxKeys",
  "maxRequestBytes",
  "maxPendingCalls",
  "maxWatches",
  "maxTxnOps",
]);

export interface ResolvedOptions {
  readonly node: NodeOptions;
  readonly settings: EngineSettings;
  readonly thread: "worker" | "inline";
  readonly workerUrl: URL | undefined;
  readonly backup?: ResolvedBackup | undefined;
  readonly discovery?: ResolvedDiscovery | undefined;
  /** Whether a member that has failed is opened again. The server exits instead, and its supervisor restarts it. */
  readonly survivesFailures?: boolean;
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
  const { options, discovery } = resolveDiscovery(checkEngineOptions({ ...input }), platform);
  const { name, consistency = "linearizable" } = options;
  const { electionTimeoutMs = ELECTION_TIMEOUT_MS_DEFAULT, heartbeatMs = HEARTBEAT_MS_DEFAULT } = options;
  if (electionTimeoutMs < 3 * heartbeatMs)
    throw invalidArgument(
      "electionTimeoutMs",
      `must be at least three times heartbeatMs (${heartbeatMs}); otherwise a single late heartbeat triggers an election`,
    );
  const minKeepAliveTtlMs = Math.ceil(3 * heartbeatMs);
  if (options.leaseTtlMs !== undefined)
    checkLeaseTiming({ ttlMs: options.leaseTtlMs, maxAppLagMs: undefined }, minKeepAliveTtlMs);
  const limits = checkLimits(options.limits);
  const memory = computeMemoryLimits(usableMemory(), usableDataMemory());
  const { maxDataBytes = memory.maxDataBytes, maxWatches = memory.maxWatches, maxRequestBytes = REQUEST_BYTES_MAX } = limits;
  const directory = resolveDirectory(options.dataDir);
  const { listener: peer, certificate: peerCertificate } = options.peer === undefined ? {} : resolvePeer(options.peer);
  const bootstrap = isPlainRecord(options.bootstrap) ? { ...options.bootstrap } : options.bootstrap;
  const join = options.join === undefined ? [] : checkJoin(options.join, peer, bootstrap);
  const onlyDials = peer?.advertise === "";
  if (onlyDials && ((discovery ?? options.join) === undefined || options.role === "voter"))
    throw invalidArgument(
      "peer.listen",
      'a node that does not listen is a learner: it requires `discovery` or `join`, and cannot have the role "voter"',
    );
  checkChoice(options.ifWiped, "ifWiped", ["fail", "replace"]);
  if (bootstrap !== undefined) checkBootstrap(bootstrap, name, peer);
  const replicaAbsenceMs = Math.max(PEER_AUTOPILOT_DELAY_MS_MIN, DISCOVERY_REPLACE_AFTER_TIMEOUTS_DEFAULT * electionTimeoutMs);
  const maySeal = discovery !== undefined && options.backup !== undefined;
  return {
    node: {
      directory,
      name: name ?? "",
      defaultName: discovery?.defaultName ?? defaultMemberName(),
      peer,
      bootstrap,
      bootstrapToken: options.bootstrapToken,
      join,
      staysLearner: options.role === "learner" || onlyDials,
      replacesLostDisk: options.ifWiped === "replace",
      replaceAfterMs: resolveUnreachableMs(
        options.peer,
        "replaceAfterMs",
        discovery ? replicaAbsenceMs : REPLACE_AFTER_MS_DEFAULT,
      ),
      removeAfterMs: resolveUnreachableMs(options.peer, "removeAfterMs", REMOVE_AFTER_MS_DEFAULT),
      priority: options.peer?.priority ?? 0,
      zone: options.peer?.zone,
      finishUpgradeAfterMs: options.finishUpgradeAfterMs ?? FINISH_UPGRADE_AFTER_MS_DEFAULT,
      slowRequestMs: options.slowRequestMs,
      unsafeNoFsync: options.unsafeNoFsync ?? false,
      waitForDirMs: options.waitForDirMs ?? 0,
      electionTimeoutMs,
      heartbeatMs,
      consistency,
      ...resolveHistory(options.history, maxDataBytes),
      maxDataBytes,
      quotaCapacity: limits.maxDataBytes === undefined ? computeQuotaCapacity(physicalDataMemory()) : undefined,
      historyFollowsQuota: options.history !== "forever" && options.history?.maxBytes === undefined,
      maxKeys: limits.maxKeys ?? KEYS_MAX,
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
      store: resolveStore(options.recordStore, directory),
      searchDomains: peer === undefined ? [] : readSearchDomains(),
    },
    settings: {
      consistency,
      allowConsistencyOverride: options.allowConsistencyOverride ?? true,
      maxWatches,
      watchCreditBytes: WATCH_WINDOW_BYTES,
      scanPageBytes: SCAN_PAGE_BYTES,
      timeoutMs: Math.min(options.timeoutMs ?? CALL_TIMEOUT_MS_DEFAULT, Number.MAX_SAFE_INTEGER),
      closeTimeoutMs: options.closeTimeoutMs ?? (maySeal ? SEALING_CLOSE_TIMEOUT_MS_DEFAULT : CLOSE_TIMEOUT_MS_DEFAULT),
      isDeadlineKnown: options.closeTimeoutMs !== undefined,
      maxPendingCalls: limits.maxPendingCalls ?? PENDING_CALLS_DEFAULT,
      maxRequestBytes,
      maxTxnOps: limits.maxTxnOps ?? TXN_OPS_MAX,
      maxResponseBytes: memory.maxResponseBytes,
      minKeepAliveTtlMs,
      leaseTtlMs: options.leaseTtlMs ?? FEATURE_TTL_MS_DEFAULT,
      releaseOnExit: options.releaseOnExit ?? true,
      log: options.log && toLogFunction(options.log),
      peerCertificate,
      hasPeerTls: peer?.tls !== undefined && peer.tls.isUserKey !== true && peerCertificate?.optional !== true,
      discoveryLocation: discovery?.storeSource && toDiscoveryLocation(discovery.storeSource),
      peerAdmission: getPeerAdmission(options.peer),
      audit: resolveAudit(options.audit),
    },
    thread: options.thread ?? "worker",
    workerUrl: resolveWorkerUrl(options.workerUrl),
    backup: resolveBackup(options.backup),
    discovery,
  };
}

/** The options that are missing here are checked where they are resolved. */
function checkEngineOptions(options: EngineOptions): EngineOptions {
  checkOptions(options, OPTION_NAMES, "options");
  const { name, bootstrapToken, finishUpgradeAfterMs, slowRequestMs } = options;
  if (name !== undefined) checkMemberName(name, "name");
  if (bootstrapToken !== undefined) checkNonEmptyString(bootstrapToken, "bootstrapToken");
  checkSignal(options.signal);
  checkChoice(options.role, "role", ["voter", "learner"]);
  checkChoice(options.thread, "thread", ["worker", "inline"]);
  checkChoice(options.consistency, "consistency", ["linearizable", "lease", "eventual"]);
  // The string "false" is truthy, and must not disable fsync.
  for (const flag of ["exclusive", "buildStep", "unsafeNoFsync", "allowConsistencyOverride", "releaseOnExit"] as const)
    checkFlag(options[flag], flag);
  checkNumber(options.waitForDirMs, "waitForDirMs", { min: 0, max: HOUR_MS, integer: false });
  // Timers are too imprecise for less, and more is probably in the wrong unit.
  checkNumber(options.electionTimeoutMs, "electionTimeoutMs", { min: 10, max: 600_000, integer: false });
  checkNumber(options.heartbeatMs, "heartbeatMs", { min: 1, max: 60_000, integer: false });
  checkTimeout(options.timeoutMs);
  checkNumber(options.closeTimeoutMs, "closeTimeoutMs", { min: 0, max: CLOSE_TIMEOUT_MS_MAX, integer: false });
  if (finishUpgradeAfterMs !== Infinity) checkNumber(finishUpgradeAfterMs, "finishUpgradeAfterMs", { min: 0, integer: false });
  if (slowRequestMs !== Infinity) checkNumber(slowRequestMs, "slowRequestMs", { min: 1, integer: false });
  checkLog(options.log);
  return options;
}

function checkLimits(limits: LimitOptions = {}): LimitOptions {
  checkOptions(limits, LIMIT_OPTIONS, "limits");
  checkNumber(limits.maxDataBytes, "limits.maxDataBytes", { min: 1, max: DATA_BYTES_MAX });
  checkNumber(limits.maxKeys, "limits.maxKeys", { min: 1, max: KEYS_MAX });
  // Ordinary requests would not fit in less.
  checkNumber(limits.maxRequestBytes, "limits.maxRequestBytes", { min: 1_024, max: COMMAND_BYTES_MAX });
  // Each call holds memory.
  checkNumber(limits.maxPendingCalls, "limits.maxPendingCalls", { min: 1, max: 10_000_000 });
  checkNumber(limits.maxWatches, "limits.maxWatches", { min: 0, max: WATCHERS_CEILING });
  checkNumber(limits.maxTxnOps, "limits.maxTxnOps", { min: 1, max: TXN_OPS_CEILING });
  return limits;
}

export function defaultMemberName(): string {
  return hostname().slice(0, MEMBER_NAME_LENGTH_MAX) || "node";
}

function getPeerAdmission(peer: PeerOptions | undefined): PeerAdmission {
  if (peer === undefined || peer.joinKey !== undefined || (peer.tls === undefined && peer.insecure !== true)) return "members";
  if (peer.tls === undefined || peer.tls.rejectUnauthorized === false || peer.tls.optional === true) return "anyone";
  return (peer.tls.certNames ?? peer.tls.certHosts ?? peer.tls.certUris) === undefined ? "ca" : "members";
}

type HistorySettings = Pick<NodeOptions, "historyMs" | "minHistoryRevisions" | "maxHistoryRevisions" | "maxHistoryBytes">;

function resolveHistory(history: HistoryOptions | "forever" | undefined, maxDataBytes: number): HistorySettings {
  const unlimited = Number.MAX_SAFE_INTEGER;
  if (history === "forever") history = { maxAgeMs: Infinity, minRevisions: 0, maxRevisions: unlimited, maxBytes: unlimited };
  if (history !== undefined && (typeof history !== "object" || history === null))
    throw invalidArgument(
      "history",
      `must be { maxAgeMs, minRevisions, maxRevisions, maxBytes } or "forever", got ${describeValue(history)}`,
    );
  checkOptions(history, HISTORY_OPTIONS, "history");
  checkNumber(history?.maxRevisions, "history.maxRevisions", { min: 1 });
  const {
    maxAgeMs = HISTORY_MS_DEFAULT,
    maxRevisions = HISTORY_REVISIONS_MAX_DEFAULT,
    minRevisions = Math.min(HISTORY_REVISIONS_MIN_DEFAULT, maxRevisions),
    maxBytes = Math.floor(maxDataBytes / 2),
  } = history ?? {};
  if (maxAgeMs !== Infinity) checkNumber(maxAgeMs, "history.maxAgeMs", { min: 0, integer: false });
  checkNumber(maxBytes, "history.maxBytes", { min: 0 });
  checkNumber(minRevisions, "history.minRevisions", { min: 0, max: maxRevisions });
  return { historyMs: maxAgeMs, minHistoryRevisions: minRevisions, maxHistoryRevisions: maxRevisions, maxHistoryBytes: maxBytes };
}

function resolveWorkerUrl(workerUrl: string | URL | undefined): URL | undefined {
  if (workerUrl === undefined) return undefined;
  const url = bestEffort(() =>
    workerUrl instanceof URL || workerUrl.startsWith("file:") ? new URL(workerUrl) : pathToFileURL(workerUrl),
  );
  if (url !== undefined && bestEffort(() => statSync(url).isFile()) === true) return url;
  throw invalidArgument("workerUrl", `must be the path or file: URL of an existing file, got ${describeValue(workerUrl)}`);
}

/** Returns an absolute path, or undefined for "memory:". Throws INVALID_ARGUMENT. */
export function resolveDirectory(dataDir: string | URL): string | undefined {
  if (dataDir instanceof URL) {
    const path = bestEffort(() => fileURLToPath(dataDir));
    if (path === undefined) throw invalidArgument("dataDir", `must be a file: URL, got ${dataDir.href}`);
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

function resolveUnreachableMs(peer: PeerOptions = {}, option: "replaceAfterMs" | "removeAfterMs", defaultMs: number): number {
  const ms = peer[option] ?? defaultMs;
  if (ms !== Number.POSITIVE_INFINITY) checkNumber(ms, `peer.${option}`, { min: PEER_AUTOPILOT_DELAY_MS_MIN, integer: false });
  return ms;
}

const PROTECTION_ADVICE = "requires tls, a joinKey (D_ENGINE_PEER_JOIN_KEY), or insecure: true";

/** The key is loaded only when a member starts (peer-credentials.ts), because that can create its file. */
const UNLOADED_USER_KEY: JoinKeys = { joinKeys: [], isUserKey: true };

interface ResolvedPeer {
  readonly listener: PeerListener;
  readonly certificate: PeerCertificateConfig | undefined;
}

function resolvePeer(peer: PeerOptions): ResolvedPeer {
  checkOptions(peer, PEER_OPTIONS, "peer");
  checkFlag(peer.insecure, "peer.insecure");
  checkNumber(peer.priority, "peer.priority", { min: 0, max: LEADER_PRIORITY_MAX });
  if (peer.zone !== undefined) checkMemberName(peer.zone, "peer.zone");
  if (peer.listen === false) return resolveDialOnlyPeer(peer);
  if (peer.listen === undefined)
    throw invalidArgument(
      "peer.listen",
      'must be "host:port", because `discovery` is not set. ' +
        "If it should be, set D_ENGINE_DISCOVERY, or check the variable that holds its URL",
    );
  const listen = parsePeerAddress(peer.listen, "peer.listen");
  const advertise = peer.advertise ?? peer.listen;
  const advertised = parsePeerAddress(advertise, "peer.advertise");
  const hosts = advertised.flatMap((address) => ("host" in address ? [address.host] : []));
  if (hosts.some(isWildcard))
    throw invalidArgument(
      "peer.advertise",
      "peers cannot connect to a wildcard address; specify the address at which they reach this node",
    );
  const isExposed = listen.some((address) => "host" in address && !isLoopback(address.host));
  const joinKeys = checkJoinKeys(peer);
  const isEncrypted = peer.tls !== undefined || joinKeys !== undefined;
  if (peer.insecure !== true) {
    const risk = "anyone who can reach the peer port";
    if (isExposed && !isEncrypted)
      throw invalidArgument("peer.tls", `${risk} can rewrite the log: listening beyond loopback ${PROTECTION_ADVICE}`);
    if (isExposed && peer.tls?.optional === true)
      throw invalidArgument("peer.tls.optional", `true lets ${risk} rewrite the log, so it requires insecure: true`);
    if (peer.tls?.rejectUnauthorized === false)
      throw invalidArgument("peer.tls.rejectUnauthorized", `false lets ${risk} rewrite the log, so it requires insecure: true`);
  }
  if (isEncrypted && [...listen, ...advertised].some((address) => "path" in address))
    throw invalidArgument(
      joinKeys === undefined ? "peer.tls" : "peer.joinKey",
      "peer connections over a Unix socket are not encrypted; omit this option or listen on a TCP address",
    );
  const certificate = peer.tls === undefined ? undefined : readPeerCertificate(peer.tls, hosts[0] ?? "");
  const keys = joinKeys ?? (peer.insecure === true ? undefined : UNLOADED_USER_KEY);
  const tls = certificate === undefined ? keys : toPeerTlsConfig(certificate);
  return { listener: { listen: peer.listen, advertise, isAdvertised: peer.advertise !== undefined, tls }, certificate };
}

function parsePeerAddress(text: unknown, argument: string): readonly MemberEndpoint[] {
  const endpoints = typeof text === "string" ? parseMemberEndpoints(text) : undefined;
  if (endpoints === undefined) throw invalidArgument(argument, `must be "host:port", got ${describeValue(text)}`);
  return endpoints;
}

function resolveDialOnlyPeer(peer: PeerOptions): ResolvedPeer {
  if (peer.advertise !== undefined) throw invalidArgument("peer.advertise", "cannot be combined with peer.listen: false");
  const joinKeys = checkJoinKeys(peer);
  const isVerified =
    joinKeys !== undefined || (peer.tls !== undefined && peer.tls.rejectUnauthorized !== false && peer.tls.optional !== true);
  if (!isVerified && peer.insecure !== true)
    throw invalidArgument("peer.tls", `whoever responds at a peer's address can rewrite the log: dialing ${PROTECTION_ADVICE}`);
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
  const reason =
    `must be a random string of at least ${JOIN_KEY_LENGTH_MIN} characters without whitespace or comments; ` +
    "generate one with `openssl rand -hex 32`";
  throw invalidArgument("peer.joinKey", reason);
}

/** Without the file, names are resolved as given. */
function readSearchDomains(): readonly string[] {
  const lines = bestEffort(() => readFileSync("/etc/resolv.conf", "utf8").split("\n"));
  const search = lines?.findLast((line) => /^\s*search\s/.test(line));
  return search?.trim().split(/\s+/).slice(1) ?? [];
}

function resolveStore(store: EngineOptions["recordStore"], directory: string | undefined): NodeOptions["store"] {
  if (store === undefined || store === "segments" || store === "memory") return store;
  if (store !== "sqlite" && (typeof store !== "object" || store === null))
    throw invalidArgument("recordStore", `must be "segments", "sqlite" or { module }, got ${describeValue(store)}`);
  if (directory === undefined) throw invalidArgument("recordStore", 'needs a data directory, but dataDir is "memory:"');
  if (store === "sqlite") return store;
  checkOptions(store, new Set(["module", "options"]), "recordStore");
  return toModuleSetting(store);
}
