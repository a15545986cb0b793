/** Maps settings to the options of Engine.open and serve(). */
import path from "node:path";
import { COMMAND_BYTES_MAX, DATA_BYTES_MAX, TXN_OPS_CEILING } from "../../core/limits.ts";
import type { EngineOptions, HistoryOptions } from "../../engine/options/engine-options.ts";
import { HISTORY_REVISIONS_MIN_DEFAULT, WATCHERS_CEILING } from "../../engine/limits.ts";
import type { ServeOptions } from "../../server/index.ts";
import { TIMER_MS_MAX } from "../../host/clock.ts";
import { SERVER_THREADS_MAX, CONCURRENT_STREAMS_CEILING } from "../../server/limits.ts";
import { parseDurationMs } from "../duration.ts";
import { type SelfSignedCertificateRequest, ensureSelfSignedCertificate } from "../certificates/self-signed-certificate.ts";
import { usageError } from "../exit.ts";
import { parseBackupOptions } from "./backup-config.ts";
import { parseAuditOptions } from "./audit-config.ts";
import { parseClientListeners } from "./client-config.ts";
import type { Config, Notice } from "./load-config.ts";
import { parseAuthOptions } from "./auth-config.ts";
import {
  parseBootstrapMembers,
  parseJoinAddresses,
  parseInitialCluster,
  parsePeerOptions,
  durationOrNever,
  type MemberAddressList,
} from "./peer-config.ts";
import { SettingsReader } from "./settings-reader.ts";
import { GRPC_OVERHEAD_BYTES } from "../limits.ts";
import { HOUR_MS } from "../../host/time-units.ts";

export interface NodeConfig {
  readonly engine: EngineOptions;
  readonly serve: ServeOptions;
  /** Metrics-only listeners, in the format of serve()'s `listen` option. */
  readonly metrics: readonly string[];
  readonly logLevel: "debug" | "info" | "warn" | "error";
  readonly logFormat: "text" | "json" | undefined;
  readonly logOutputs: readonly string[];
  /** Whether the member must already have data. */
  readonly isExistingCluster: boolean;
  /** Whether the member leaves its cluster when a signal stops it. */
  readonly leavesOnStop: boolean;
  /**
   * Whether to start a new single-member cluster from this member's data, unless that has already
   * been done.
   */
  readonly forcesNewCluster: boolean;
  /** The members listed in initial-cluster. */
  readonly members: MemberAddressList | undefined;
  /** Certificates that have yet to be generated (config/auto-tls.ts). */
  readonly selfSignedCertificates: readonly SelfSignedCertificateRequest[];
  readonly notices: readonly Notice[];
}

/**
 * Throws ExitError (usage) if settings conflict. `isBootstrapped` means that the data directory already
 * belongs to a member, in which case initial-cluster is ignored, as in etcd.
 */
export function buildNodeConfig(config: Config, isBootstrapped = false): NodeConfig {
  const settings = new SettingsReader(config);
  const name = settings.text("name") ?? "";
  const isExistingCluster = settings.text("initial-cluster-state") === "existing";
  const initialCluster = settings.text("initial-cluster");
  // `etcdctl member add` also lists unstarted members, which have no name yet.
  const list =
    isBootstrapped || isExistingCluster ? initialCluster?.replace(/(^|,)\s*=[^,]*/g, "").replace(/^,/, "") : initialCluster;
  const members = isBootstrapped ? parseInitialCluster(list) : parseBootstrapMembers(list, name);
  const { peer, selfSignedCertificate: peerSelfSigned } = parsePeerOptions(settings, members);
  const replacesIfWiped = settings.text("if-wiped") === "replace";
  // An existing member uses these addresses to find peers that have moved, and to request a
  // replacement if it is corrupt.
  const join =
    isBootstrapped && peer === undefined
      ? undefined
      : parseJoinAddresses(settings, (isBootstrapped ? replacesIfWiped : isExistingCluster) ? members : undefined, name);
  if (!isBootstrapped && peer === undefined && members !== undefined && Object.keys(members).length > 1)
    throw usageError("listen-peer-urls is required when initial-cluster lists other members");
  const requestBytesMax = settings.number("max-request-bytes", { max: COMMAND_BYTES_MAX }) ?? 0;
  const { serve, metrics, selfSignedCertificate: clientSelfSigned } = parseClientListeners(settings);
  return {
    engine: {
      dataDir: settings.text("data-dir") ?? "",
      name,
      peer,
      // A bootstrapped member uses its stored list, since the setting may have changed.
      bootstrap: peer === undefined || isBootstrapped || isExistingCluster || join !== undefined ? undefined : members,
      bootstrapToken: settings.text("initial-cluster-token") || undefined,
      join,
      role: settings.flag("learner") ? "learner" : undefined,
      ifWiped: replacesIfWiped ? "replace" : undefined,
      heartbeatMs: settings.number("heartbeat-interval"),
      electionTimeoutMs: settings.number("election-timeout"),
      history: parseHistoryOptions(settings),
      finishUpgradeAfterMs: durationOrNever(settings, "finish-upgrade-after"),
      waitForDirMs: settings.number("wait-for-dir", { max: HOUR_MS }) || undefined,
      unsafeNoFsync: settings.flag("unsafe-no-fsync") || undefined,
      audit: parseAuditOptions(settings),
      backup: parseBackupOptions(settings),
      limits: {
        dataBytesMax: parseQuota(settings),
        txnOpsMax: settings.number("max-txn-ops", { max: TXN_OPS_CEILING }),
        requestBytesMax,
        watchersMax: settings.number("max-watches", { max: WATCHERS_CEILING }),
      },
    },
    serve: {
      ...serve,
      auth: parseAuthOptions(settings),
      requestBytesMax: requestBytesMax + GRPC_OVERHEAD_BYTES,
      concurrentStreamsMax: settings.number("max-concurrent-streams", { max: CONCURRENT_STREAMS_CEILING }),
      watchProgressNotifyMs: parseProgressNotifyMs(settings),
      keepaliveMs: settings.number("grpc-keepalive-interval", { max: TIMER_MS_MAX }),
      keepaliveTimeoutMs: settings.number("grpc-keepalive-timeout", { min: 1, max: TIMER_MS_MAX }),
      serverThreads: settings.number("server-threads", { min: 1, max: SERVER_THREADS_MAX }),
    },
    metrics,
    logLevel: settings.flag("debug") ? "debug" : ((settings.text("log-level") as NodeConfig["logLevel"] | undefined) ?? "info"),
    logFormat: settings.text("log-format") as NodeConfig["logFormat"],
    logOutputs: settings.list("log-outputs") ?? [],
    isExistingCluster,
    leavesOnStop: settings.flag("leave-on-stop"),
    forcesNewCluster: settings.flag("force-new-cluster"),
    members,
    selfSignedCertificates: [clientSelfSigned, peerSelfSigned].filter((request) => request !== undefined),
    notices: settings.notices,
  };
}

/** As in etcd, 0 means the default and a negative number disables the quota. */
function parseQuota(settings: SettingsReader): number | undefined {
  const quota = settings.number("quota-backend-bytes", { min: Number.MIN_SAFE_INTEGER, max: DATA_BYTES_MAX }) ?? 0;
  return quota === 0 ? undefined : quota < 0 ? DATA_BYTES_MAX : quota;
}

/** As in etcd, 0 means the default. */
function parseProgressNotifyMs(settings: SettingsReader): number | undefined {
  const ms = settings.number("watch-progress-notify-interval", { max: TIMER_MS_MAX }) ?? 0;
  return ms === 0 ? undefined : Math.max(1, Math.round(ms));
}

/**
 * Maps etcd's auto-compaction settings to history retention. A bare number is hours, or revisions
 * if auto-compaction-mode says so.
 */
function parseHistoryOptions(settings: SettingsReader): HistoryOptions | "forever" | undefined {
  const retention = settings.text("auto-compaction-retention");
  if (retention === undefined) return undefined;
  if (/^0[a-z]*$/.test(retention)) return "forever";
  if (settings.text("auto-compaction-mode") === "revision") {
    if (!/^\d+$/.test(retention))
      throw usageError(`auto-compaction-retention must be a number of revisions, not ${JSON.stringify(retention)}`);
    const revisions = Number(retention);
    if (!Number.isSafeInteger(revisions)) throw usageError(`auto-compaction-retention ${retention} is too large`);
    return {
      ms: Number.POSITIVE_INFINITY,
      revisionsMin: Math.min(revisions, HISTORY_REVISIONS_MIN_DEFAULT),
      revisionsMax: revisions,
    };
  }
  const ms = /^\d+$/.test(retention) ? Number(retention) * HOUR_MS : parseDurationMs(retention, "auto-compaction-retention");
  return { ms };
}

/**
 * Returns the settings with the certificate files filled in, generating any that are missing. If
 * `isPersistent`, they are stored in the data directory for reuse.
 */
export async function withOwnCertificates(settings: NodeConfig, isPersistent: boolean): Promise<NodeConfig> {
  const { engine, serve, selfSignedCertificates } = settings;
  const dataDir = isPersistent && engine.dataDir !== "memory:" ? path.resolve(String(engine.dataDir)) : undefined;
  let { tls } = serve;
  let { peer } = engine;
  for (const request of selfSignedCertificates) {
    // oxlint-disable-next-line no-await-in-loop -- at most two certificates
    const files = await ensureSelfSignedCertificate(request, dataDir);
    if (request.use === "client") tls = { ...tls, ...files };
    else if (peer !== undefined) peer = { ...peer, tls: { ...peer.tls, ...files } };
  }
  return {
    ...settings,
    engine: { ...engine, peer },
    serve: { ...serve, tls },
  };
}
