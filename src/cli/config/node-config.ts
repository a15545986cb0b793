/** Maps settings to the options of Engine.open and serve(). */
import path from "node:path";
import { COMMAND_BYTES_MAX, DATA_BYTES_MAX, TXN_OPS_CEILING } from "../../core/kv/limits.ts";
import { type EngineOptions, type HistoryOptions, HISTORY_REVISIONS_MIN } from "../../client/options/engine-options.ts";
import { WATCHERS_CEILING } from "../../client/options/memory-bounds.ts";
import type { ServeOptions } from "../../server/index.ts";
import { TIMER_MS_MAX } from "../../host/clock.ts";
import { FRONT_ENDS_MAX, STREAMS_CEILING } from "../../server/serve-options.ts";
import { durationMs } from "../duration.ts";
import { type OwnCertificate, ownCertificate } from "../certificates/own-certificate.ts";
import { usageError } from "../exit.ts";
import { auditOf } from "./audit-config.ts";
import { clientListeners } from "./client-config.ts";
import type { Config, Remark } from "./load-config.ts";
import { authOptionsOf } from "./login-config.ts";
import { bootstrapOf, joinOf, membersOf, peerOf, timeOrNever, type MemberAddressList } from "./peer-config.ts";
import { SettingsReader } from "./settings-reader.ts";

export interface NodeConfig {
  readonly engine: EngineOptions;
  readonly serve: ServeOptions;
  /** Metrics-only listeners, in the format of serve()'s `listen` option. */
  readonly metrics: readonly string[];
  readonly logLevel: "debug" | "info" | "warn" | "error";
  readonly logFormat: "text" | "json" | undefined;
  readonly logOutputs: readonly string[];
  /** Whether the member must already have data. */
  readonly wantsData: boolean;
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
  readonly ownCertificates: readonly OwnCertificate[];
  readonly remarks: readonly Remark[];
}

const HOUR_MS = 3_600_000;
/** Allowed message overhead on top of the maximum request size, the same as in etcd. */
const ENVELOPE_BYTES = 524_288;

/**
 * Throws ExitError (usage) if settings conflict. `isFounded` means that the data directory already
 * belongs to a member, in which case initial-cluster is ignored, as in etcd.
 */
export function nodeConfig(config: Config, isFounded = false): NodeConfig {
  const settings = new SettingsReader(config);
  const name = settings.text("name") ?? "";
  const wantsData = settings.text("initial-cluster-state") === "existing";
  const listed = settings.text("initial-cluster");
  // `etcdctl member add` also lists unstarted members, which have no name yet.
  const list = isFounded || wantsData ? listed?.replace(/(^|,)\s*=[^,]*/g, "").replace(/^,/, "") : listed;
  const members = isFounded ? membersOf(list) : bootstrapOf(list, name);
  const { peer, ownCertificate: ownOfPeer } = peerOf(settings, members);
  const replaces = settings.text("if-wiped") === "replace";
  // An existing member looks there for peers that have moved, and asks them for a replacement if it is corrupt.
  const join =
    isFounded && peer === undefined
      ? undefined
      : joinOf(settings, (isFounded ? replaces : wantsData) ? members : undefined, name);
  if (!isFounded && peer === undefined && members !== undefined && Object.keys(members).length > 1)
    throw usageError("listen-peer-urls is required when initial-cluster lists other members");
  const requestBytesMax = settings.number("max-request-bytes", { max: COMMAND_BYTES_MAX }) ?? 0;
  const { serve, metrics, ownCertificate } = clientListeners(settings);
  return {
    engine: {
      dataDir: settings.text("data-dir") ?? "",
      name,
      peer,
      // A bootstrapped member uses its stored list, since the setting may have changed.
      bootstrap: peer === undefined || isFounded || wantsData || join !== undefined ? undefined : members,
      bootstrapToken: settings.text("initial-cluster-token") || undefined,
      join,
      role: settings.flag("learner") ? "learner" : undefined,
      ifWiped: replaces ? "replace" : undefined,
      heartbeatMs: settings.number("heartbeat-interval"),
      electionTimeoutMs: settings.number("election-timeout"),
      history: historyOf(settings),
      finishUpgradeAfterMs: timeOrNever(settings, "finish-upgrade-after"),
      waitForDirMs: settings.number("wait-for-dir", { max: HOUR_MS }) || undefined,
      unsafeNoFsync: settings.flag("unsafe-no-fsync") || undefined,
      audit: auditOf(settings),
      limits: {
        dataBytesMax: quotaOf(settings),
        txnOpsMax: settings.number("max-txn-ops", { max: TXN_OPS_CEILING }),
        requestBytesMax,
        watchersMax: settings.number("max-watches", { max: WATCHERS_CEILING }),
      },
    },
    serve: {
      ...serve,
      auth: authOptionsOf(settings),
      requestBytesMax: requestBytesMax + ENVELOPE_BYTES,
      concurrentStreamsMax: settings.number("max-concurrent-streams", { max: STREAMS_CEILING }),
      watchProgressNotifyMs: progressNotifyOf(settings),
      keepaliveMs: settings.number("grpc-keepalive-interval", { max: TIMER_MS_MAX }),
      keepaliveTimeoutMs: settings.number("grpc-keepalive-timeout", { min: 1, max: TIMER_MS_MAX }),
      frontEnds: settings.number("front-ends", { min: 1, max: FRONT_ENDS_MAX }),
    },
    metrics,
    logLevel: settings.flag("debug") ? "debug" : ((settings.text("log-level") as NodeConfig["logLevel"] | undefined) ?? "info"),
    logFormat: settings.text("log-format") as NodeConfig["logFormat"],
    logOutputs: settings.list("log-outputs") ?? [],
    wantsData,
    leavesOnStop: settings.flag("leave-on-stop"),
    forcesNewCluster: settings.flag("force-new-cluster"),
    members,
    ownCertificates: [ownCertificate, ownOfPeer].filter((each) => each !== undefined),
    remarks: settings.remarks,
  };
}

/** As in etcd, 0 means the default and a negative number disables the quota. */
function quotaOf(settings: SettingsReader): number | undefined {
  const quota = settings.number("quota-backend-bytes", { min: Number.MIN_SAFE_INTEGER, max: DATA_BYTES_MAX }) ?? 0;
  return quota === 0 ? undefined : quota < 0 ? DATA_BYTES_MAX : quota;
}

/** As in etcd, 0 means the default. */
function progressNotifyOf(settings: SettingsReader): number | undefined {
  const ms = settings.number("watch-progress-notify-interval", { max: TIMER_MS_MAX }) ?? 0;
  return ms === 0 ? undefined : Math.max(1, Math.round(ms));
}

/**
 * Maps etcd's auto-compaction settings to history retention. A bare number is hours, or revisions
 * if auto-compaction-mode says so.
 */
function historyOf(settings: SettingsReader): HistoryOptions | "forever" | undefined {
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
      revisionsMin: Math.min(revisions, HISTORY_REVISIONS_MIN),
      revisionsMax: revisions,
    };
  }
  const ms = /^\d+$/.test(retention) ? Number(retention) * HOUR_MS : durationMs(retention, "auto-compaction-retention");
  return { ms };
}

/**
 * Returns the settings with the certificate files filled in, generating any that are missing. If
 * `isKept`, they are stored in the data directory for reuse.
 */
export async function withOwnCertificates(settings: NodeConfig, isKept: boolean): Promise<NodeConfig> {
  const { engine, serve, ownCertificates } = settings;
  const dataDir = isKept && engine.dataDir !== "memory:" ? path.resolve(String(engine.dataDir)) : undefined;
  let { tls } = serve;
  let { peer } = engine;
  for (const wanted of ownCertificates) {
    // oxlint-disable-next-line no-await-in-loop -- two at most
    const files = await ownCertificate(wanted, dataDir);
    if (wanted.use === "client") tls = { ...tls, ...files };
    else if (peer !== undefined) peer = { ...peer, tls: { ...peer.tls, ...files } };
  }
  return {
    ...settings,
    engine: { ...engine, peer },
    serve: { ...serve, tls },
  };
}
