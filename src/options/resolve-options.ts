/** Validates the options of Engine.open, and applies their defaults. */
import { statSync } from "node:fs";
import { hostname } from "node:os";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { checkBackupLocation, type ResolvedBackup } from "../backup/options.ts";
import { SCAN_PAGE_BYTES, WATCH_WINDOW_BYTES } from "../client/limits.ts";
import { toLogFunction } from "../client/logger.ts";
import type { FeatureHost } from "../client/scope/scope.ts";
import type { ClientSettings } from "../client/settings.ts";
import { checkLeaseTiming, checkNonEmptyString, checkNumber, describeValue } from "../client/validation.ts";
import { MEMBER_NAME_LENGTH_MAX } from "../core/limits.ts";
import { invalidArgument } from "../errors.ts";
import { bestEffort } from "../host/best-effort.ts";
import { readFileSync } from "../host/files/node-files.ts";
import { STANDARD_OUTPUT } from "../host/files/node-line-output.ts";
import { detectHostingPlatform, type HostingPlatform } from "../host/hosting-platform.ts";
import { physicalDataMemory } from "../host/memory/node-memory.ts";
import { decodeJson, encodeJson } from "../host/text.ts";
import type { NodeOptions } from "../node/context/node-options.ts";
import { WAL_SEGMENT_BYTES_DEFAULT } from "../storage/limits.ts";
import type { AuditSettings, ThreadAuditSettings } from "./audit-options.ts";
import { resolveFormation } from "./bootstrap.ts";
import { checkOptionValues } from "./check-options.ts";
import { resolveDirectory } from "./data-dir.ts";
import { resolveDiscovery, toDiscoveryLocation, type ResolvedDiscovery } from "./discovery-options.ts";
import type { EngineOptions } from "./engine-options.ts";
import { ELECTION_HEARTBEATS_MIN } from "./limits.ts";
import { computeQuotaCapacity, readMemoryLimits } from "./memory-budget.ts";
import { optionValue, type OptionPath, type OptionValue } from "./option-table.ts";
import type { CertificateSettings } from "./peer-certificate.ts";
import { getPeerAdmission, resolvePeer } from "./peer-options.ts";
import { resolveRecordStore } from "./record-store-option.ts";

/**
 * Log size that triggers the next snapshot. Only `recordStore: "memory"` takes
 * snapshots; without a directory, the log is compacted sooner. Each snapshot rewrites all data, whereas replaying this much
 * adds only a second or two to a start.
 */
const SNAPSHOT_LOG_BYTES = 256 << 20;

/** The settings for the caller's thread. */
export interface EngineSettings extends ClientSettings, CertificateSettings {
  /** The TTL of a feature's lease. If undefined, it follows the election timeout of the node, which another process may run. */
  readonly leaseTtlMs: number | undefined;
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
  const given = { ...input };
  checkOptionValues(given);
  const { options, discovery } = resolveDiscovery(given, platform);
  const get = <Path extends OptionPath>(option: Path): OptionValue<Path> => optionValue(options, option);
  const [electionTimeoutMs, heartbeatMs] = [get("electionTimeoutMs"), get("heartbeatMs")];
  if (electionTimeoutMs < ELECTION_HEARTBEATS_MIN * heartbeatMs)
    throw invalidArgument(
      "electionTimeoutMs",
      (spell) =>
        `must be at least three times ${spell("heartbeatMs")} (${heartbeatMs}); ` +
        "otherwise a single late heartbeat triggers an election",
    );
  const minKeepAliveTtlMs = Math.ceil(3 * heartbeatMs);
  checkLeaseTiming({ ttlMs: get("leaseTtlMs"), maxAppLagMs: undefined }, minKeepAliveTtlMs);
  const memory = readMemoryLimits();
  const hasDefaultQuota = options.limits?.maxDataBytes === undefined;
  const directory = resolveDirectory(options.dataDir);
  const { listener: peer, certificate: peerCertificate } = options.peer === undefined ? {} : resolvePeer(options.peer);
  const shared = {
    electionTimeoutMs,
    consistency: get("consistency"),
    maxRequestBytes: get("limits.maxRequestBytes"),
    maxWatches: get("limits.maxWatches"),
    maxResponseBytes: memory.maxResponseBytes,
  };
  return {
    node: {
      ...shared,
      directory,
      name: options.name ?? "",
      defaultName: discovery?.defaultName ?? defaultMemberName(),
      peer,
      ...resolveFormation(options, peer),
      replacesLostDisk: get("ifWiped") === "replace",
      replaceAfterMs: get("peer.replaceAfterMs"),
      removeAfterMs: get("peer.removeAfterMs"),
      priority: get("peer.priority"),
      zone: options.peer?.zone,
      finishUpgradeAfterMs: get("finishUpgradeAfterMs"),
      slowRequestMs: get("slowRequestMs"),
      unsafeNoFsync: get("unsafeNoFsync"),
      waitForDirMs: get("waitForDirMs"),
      heartbeatMs,
      ...resolveHistory(options),
      maxDataBytes: get("limits.maxDataBytes"),
      quotaCapacity: hasDefaultQuota ? computeQuotaCapacity(physicalDataMemory()) : undefined,
      historyFollowsQuota: options.history !== "forever" && options.history?.maxBytes === undefined,
      maxKeys: get("limits.maxKeys"),
      indexBytesFree: hasDefaultQuota ? memory.indexBytesFree : undefined,
      minPinnedHistoryBytes: memory.minPinnedHistoryBytes,
      maxLogMemoryBytes: memory.maxLogMemoryBytes,
      maxStoreLagBytes: memory.maxStoreLagBytes,
      maxPendingBytes: memory.maxPendingBytes,
      // Without a directory, the whole log is held in memory.
      minSnapshotLogBytes: directory === undefined ? memory.maxLogMemoryBytes : SNAPSHOT_LOG_BYTES,
      logSegmentBytes: WAL_SEGMENT_BYTES_DEFAULT,
      store: resolveRecordStore(options.recordStore, directory),
      searchDomains: peer === undefined ? [] : readSearchDomains(),
    },
    settings: {
      ...shared,
      allowConsistencyOverride: get("allowConsistencyOverride"),
      watchCreditBytes: WATCH_WINDOW_BYTES,
      scanPageBytes: SCAN_PAGE_BYTES,
      timeoutMs: Math.min(get("timeoutMs"), Number.MAX_SAFE_INTEGER),
      closeTimeoutMs: get("closeTimeoutMs"),
      isDeadlineKnown: options.closeTimeoutMs !== undefined,
      maxPendingCalls: get("limits.maxPendingCalls"),
      maxTxnOps: get("limits.maxTxnOps"),
      minKeepAliveTtlMs,
      leaseTtlMs: options.leaseTtlMs,
      releaseOnExit: get("releaseOnExit"),
      log: options.log && toLogFunction(options.log),
      peerCertificate,
      hasPeerTls: peer?.tls !== undefined && peer.tls.isUserKey !== true && peerCertificate?.optional !== true,
      discoveryLocation: discovery?.storeSource && toDiscoveryLocation(discovery.storeSource),
      peerAdmission: getPeerAdmission(options.peer),
      audit: resolveAudit(options),
    },
    thread: get("thread"),
    workerUrl: resolveWorkerUrl(options.workerUrl),
    backup: resolveBackup(options),
    discovery,
  };
}

export function defaultMemberName(): string {
  return hostname().slice(0, MEMBER_NAME_LENGTH_MAX) || "node";
}

type HistorySettings = Pick<NodeOptions, "historyMs" | "minHistoryRevisions" | "maxHistoryRevisions" | "maxHistoryBytes">;

function resolveHistory(options: EngineOptions): HistorySettings {
  const unlimited = Number.MAX_SAFE_INTEGER;
  if (options.history === "forever")
    return { historyMs: Infinity, minHistoryRevisions: 0, maxHistoryRevisions: unlimited, maxHistoryBytes: unlimited };
  const minHistoryRevisions = optionValue(options, "history.minRevisions");
  const maxHistoryRevisions = optionValue(options, "history.maxRevisions");
  checkNumber(minHistoryRevisions, "history.minRevisions", { min: 0, max: maxHistoryRevisions });
  return {
    historyMs: optionValue(options, "history.maxAgeMs"),
    minHistoryRevisions,
    maxHistoryRevisions,
    maxHistoryBytes: optionValue(options, "history.maxBytes"),
  };
}

function resolveAudit(options: EngineOptions): AuditSettings | undefined {
  if (options.audit === undefined) return undefined;
  const to = checkNonEmptyString(options.audit.to, "audit.to");
  return {
    to: to === STANDARD_OUTPUT ? to : resolve(to),
    omit: decodeJson(encodeJson(options.audit.omit ?? [])) as AuditSettings["omit"],
    maxBufferBytes: optionValue(options, "audit.maxBufferBytes"),
    maxRejectionsPerSecond: optionValue(options, "audit.maxRejectionsPerSecond"),
  };
}

function resolveBackup(options: EngineOptions): ResolvedBackup | undefined {
  if (options.backup === undefined) return undefined;
  const { url, store, encryptionKey, credentials } = options.backup;
  return {
    location: checkBackupLocation({ url, store, encryptionKey, credentials }, "backup"),
    policy: {
      intervalMs: optionValue(options, "backup.intervalMs"),
      baseIntervalMs: optionValue(options, "backup.baseIntervalMs"),
      retentionMs: optionValue(options, "backup.retentionMs"),
    },
    synchronousForMs: optionValue(options, "backup.synchronousForMs"),
  };
}

function resolveWorkerUrl(workerUrl: string | URL | undefined): URL | undefined {
  if (workerUrl === undefined) return undefined;
  const url = bestEffort(() =>
    workerUrl instanceof URL || workerUrl.startsWith("file:") ? new URL(workerUrl) : pathToFileURL(workerUrl),
  );
  if (url !== undefined && bestEffort(() => statSync(url).isFile()) === true) return url;
  throw invalidArgument("workerUrl", `must be the path or file: URL of an existing file, got ${describeValue(workerUrl)}`);
}

/** Without the file, names are resolved as given. */
function readSearchDomains(): readonly string[] {
  const lines = bestEffort(() => readFileSync("/etc/resolv.conf", "utf8").split("\n"));
  const search = lines?.findLast((line) => /^\s*search\s/.test(line));
  return search?.trim().split(/\s+/).slice(1) ?? [];
}
