/** Maps settings to the options of Engine.open and serve(). */
import path from "node:path";
import type { EngineOptions } from "../../options/engine-options.ts";
import { parseMemberOptions } from "../../options/member-options.ts";
import { parseJoinAddresses, readBootstrap, type MemberAddressList } from "../../options/peer-settings.ts";
import type { Config, Notice } from "../../options/setting.ts";
import { findPathProblem } from "../../options/setting-values.ts";
import { SettingsReader } from "../../options/settings-reader.ts";
import type { ServeOptions } from "../../server/index.ts";
import { TIMER_MS_MAX } from "../../host/time/clock.ts";
import { SERVER_THREADS_MAX, GRPC_OVERHEAD_BYTES } from "../../server/limits.ts";
import { CONCURRENT_STREAMS_CEILING } from "../../options/limits.ts";
import { optionValue } from "../../options/option-table.ts";
import { type SelfSignedCertificateRequest, ensureSelfSignedCertificate } from "../certificates/self-signed-certificate.ts";
import { usageError } from "../exit.ts";
import { parseAuthOptions } from "./auth-config.ts";
import { parseClientListeners, parsePeerOptions } from "./listener-config.ts";
import type { LogRecord } from "../../client/settings.ts";

export interface NodeConfig {
  readonly engine: EngineOptions;
  readonly serve: ServeOptions;
  /** Metrics-only listeners, in the format of serve()'s `listen` option. */
  readonly metrics: readonly string[];
  /** The absolute path of the data directory. Undefined if the data is kept in memory. */
  readonly directory: string | undefined;
  readonly logLevel: LogRecord["level"];
  readonly logFormat: "text" | "json" | undefined;
  readonly logOutputs: readonly string[];
  /** Whether the member must already have data. */
  readonly isExistingCluster: boolean;
  /** Whether the member leaves its cluster when a signal stops it. Undefined is the default of `close()`. */
  readonly leavesOnStop: boolean | undefined;
  /**
   * Whether to start a new single-member cluster from this member's data, unless that has already
   * been done.
   */
  readonly forcesNewCluster: boolean;
  /** The members listed in bootstrap. */
  readonly members: MemberAddressList | undefined;
  /** Certificates that have yet to be generated. */
  readonly selfSignedCertificates: readonly SelfSignedCertificateRequest[];
  readonly notices: readonly Notice[];
}

/**
 * Throws SettingError or ExitError (usage) if settings conflict. `isBootstrapped` means that the data directory already
 * belongs to a member, in which case bootstrap is ignored, as in etcd.
 */
export function buildNodeConfig(config: Config, isBootstrapped = false): NodeConfig {
  const settings = new SettingsReader(config);
  const name = settings.text("name") ?? "";
  const isExistingCluster = settings.text("initial-cluster-state") === "existing";
  const bootstrap = readBootstrap(settings, isBootstrapped || isExistingCluster);
  const members = bootstrap === true ? undefined : bootstrap;
  if (!isBootstrapped && members !== undefined && !Object.hasOwn(members, name))
    throw usageError(`${settings.nameOf("bootstrap")} does not include this member, ${name}`);
  if (!isBootstrapped && !isExistingCluster && bootstrap !== undefined) settings.checkMutuallyExclusive("bootstrap", "join");
  const listsOthers = Object.keys(members ?? {}).length > 1;
  const isAlone = !listsOthers && !settings.has("discovery") && !settings.has("join");
  const { peer, selfSignedCertificate: peerSelfSigned } = parsePeerOptions(settings, isAlone);
  const replacesIfWiped = settings.text("if-wiped") === "replace";
  // An existing member uses these addresses to find peers that have moved, and to request a
  // replacement if it is corrupt.
  const join =
    isBootstrapped && peer === undefined
      ? undefined
      : parseJoinAddresses(settings, (isBootstrapped ? replacesIfWiped : isExistingCluster) ? members : undefined, name);
  if (!isBootstrapped && peer === undefined && listsOthers)
    throw usageError(`peer-listen is required when ${settings.nameOf("bootstrap")} lists other members`);
  // In etcd, a member without a list starts alone.
  const isAloneAsInEtcd =
    isAlone &&
    (peer !== undefined || settings.has("bootstrap-token")) &&
    !["peer-listen", "bootstrap-token"].some((each) => settings.hasOwnName(each));
  const newCluster = (peer === undefined ? bootstrap && true : bootstrap) ?? (isAloneAsInEtcd || undefined);
  const member = parseMemberOptions(settings);
  const { serve, metrics, selfSignedCertificate: clientSelfSigned } = parseClientListeners(settings);
  return {
    engine: {
      ...member,
      dataDir: member.dataDir ?? "",
      peer,
      // A bootstrapped member uses its stored list, since the setting may have changed.
      bootstrap: isBootstrapped || isExistingCluster ? undefined : newCluster,
      join,
    },
    serve: {
      ...serve,
      auth: parseAuthOptions(settings),
      maxRequestBytes: optionValue(member, "limits.maxRequestBytes") + GRPC_OVERHEAD_BYTES,
      maxConcurrentStreams: settings.number("max-concurrent-streams", { max: CONCURRENT_STREAMS_CEILING }),
      // As in etcd, 0 means the default.
      watchProgressNotifyMs: settings.number("watch-progress-notify-interval", { max: TIMER_MS_MAX }) || undefined,
      ...parseKeepAlive(settings),
      serverThreads: settings.number("server-threads", { min: 1, max: SERVER_THREADS_MAX }),
    },
    metrics,
    directory: member.dataDir === "memory:" ? undefined : path.resolve(String(member.dataDir)),
    logLevel: settings.flag("debug") ? "debug" : ((settings.text("log-level") as NodeConfig["logLevel"] | undefined) ?? "info"),
    logFormat: settings.text("log-format") as NodeConfig["logFormat"],
    logOutputs: parseLogOutputs(settings),
    isExistingCluster,
    leavesOnStop: settings.has("leave-on-stop") ? settings.flag("leave-on-stop") : undefined,
    forcesNewCluster: settings.flag("force-new-cluster"),
    members,
    selfSignedCertificates: [clientSelfSigned, peerSelfSigned].filter((request) => request !== undefined),
    notices: settings.notices,
  };
}

function parseLogOutputs(settings: SettingsReader): readonly string[] {
  const outputs = settings.list("log-outputs") ?? [];
  const problem = outputs.map(findPathProblem).find(Boolean);
  if (problem !== undefined) throw usageError(`${settings.nameOf("log-outputs")}: a path ${problem}`);
  return outputs;
}

/** As in etcd, 0 for either setting disables the pings. */
function parseKeepAlive(settings: SettingsReader): Pick<ServeOptions, "keepAliveMs" | "keepAliveTimeoutMs"> {
  const keepAliveMs = settings.number("grpc-keepalive-interval", { max: TIMER_MS_MAX });
  const keepAliveTimeoutMs = settings.number("grpc-keepalive-timeout", { max: TIMER_MS_MAX });
  return keepAliveTimeoutMs === 0 ? { keepAliveMs: 0 } : { keepAliveMs, keepAliveTimeoutMs };
}

/**
 * Returns the settings with the certificate files filled in, generating any that are missing. If
 * `isPersistent`, they are stored in the data directory for reuse.
 */
export async function withOwnCertificates(settings: NodeConfig, isPersistent: boolean): Promise<NodeConfig> {
  const { engine, serve, selfSignedCertificates } = settings;
  let { tls } = serve;
  let { peer } = engine;
  for (const request of selfSignedCertificates) {
    const files = await ensureSelfSignedCertificate(request, isPersistent ? settings.directory : undefined);
    if (request.use === "client") tls = { ...tls, ...files };
    else if (peer !== undefined) peer = { ...peer, tls: { ...peer.tls, ...files } };
  }
  return { ...settings, engine: { ...engine, peer }, serve: { ...serve, tls } };
}
