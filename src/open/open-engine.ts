/** Starts a member, whose node runs on its own thread or inline, and returns an engine on it. */
import { warnIfTtlIsShort, type LogRecord } from "../client/settings.ts";
import { EngineError, asEngineError, invalidArgument, blameArgument, type OptionNames } from "../errors.ts";
import { keepAliveUntil } from "../host/async/keep-alive.ts";
import { withUnrefTimers } from "../host/time/clock.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { RUNTIME } from "../host/node-runtime.ts";
import { withPeerCredentials } from "../engine/certificates/peer-credentials.ts";
import { checkLineDestination } from "../host/files/node-line-output.ts";
import type { NodePort } from "../protocol/messages.ts";
import type { StandbyThread } from "../host/threads/node-standby-thread.ts";
import type { ProcessListenerOptions } from "../node/threads/process-listener.ts";
import { openNodeThread, preloadNodeThread } from "../node/threads/thread-port.ts";
import type { Engine } from "../engine/engine.ts";
import type { EmbeddedEngine } from "../engine/embedded-engine.ts";
import type { EngineOptions } from "../options/engine-options.ts";
import { resolveOptions, type ResolvedOptions } from "../options/resolve-options.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import type { LocalMember } from "../member/member.ts";
import type { RunningNode } from "../member/running-node.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { warnOfErrors, warnWhileWaitingForPeers } from "../client/urgent-log.ts";
import { withGitignore } from "../member/gitignore.ts";
import { findMemoryShortage } from "../node/needed-quota-file.ts";

/** What a process that lets others attach adds to its member (sharing/hosting.ts). */
export interface MemberHost {
  /** Wraps the start of each node's thread. */
  openPort(open: (listener: ProcessListenerOptions) => NodePort): NodePort;
  /** Called with each node that discovery will not replace. */
  onOpened(node: RunningNode): void;
  /** As in MemberOptions. */
  readonly onEnded: () => void;
}

interface OpenContext {
  readonly host?: MemberHost;
  /** The node's thread, if it has been started ahead of time. */
  readonly standby?: StandbyThread | undefined;
}

/** Like Engine.open with `exclusive`. The member's messages spell options with `optionNames`. */
export async function openEngine(options: EngineOptions, optionNames?: OptionNames): Promise<Engine> {
  const resolved = checkEngineOptions(options);
  const { node, settings } = resolved;
  return await openResolvedEngine({ ...resolved, node: { ...node, optionNames }, settings: { ...settings, optionNames } });
}

/** Throws INVALID_ARGUMENT. */
export function checkEngineOptions(options: EngineOptions): ResolvedOptions {
  const resolved = resolveOptions(options);
  // A node without peers never fails over.
  if (options.leaseTtlMs !== undefined && resolved.node.peer !== undefined)
    warnIfTtlIsShort(options.leaseTtlMs, resolved.node.electionTimeoutMs, options.log);
  const { audit } = resolved.settings;
  if (audit !== undefined) blameArgument("audit.to", () => checkLineDestination(audit.to));
  return resolved;
}

/** Starts the member in this process, and connects an engine to it. Rejects like Engine.open. */
export async function openResolvedEngine(resolved: ResolvedOptions): Promise<EmbeddedEngine> {
  return await connectEngine(await keepAliveUntil(openMember(resolved)), resolved);
}

export async function connectEngine(member: LocalMember, { settings }: ResolvedOptions): Promise<EmbeddedEngine> {
  const { openEmbeddedEngine } = await import("../engine/embedded-engine.ts");
  const engine = await openEmbeddedEngine(member, createNodeClock(), { ...settings, logsStatus: false });
  warnOfErrors(internalsOf(engine)!.status);
  return engine;
}

/** Rejects like Engine.open. */
export async function openMember(resolved: ResolvedOptions, context: OpenContext = {}): Promise<LocalMember> {
  const shortage = findMemoryShortage(resolved.node);
  if (shortage !== undefined) throw shortage;
  if (resolved.thread === "inline" || RUNTIME !== "Node.js" || (resolved.workerUrl ?? context.standby) !== undefined)
    return await loadAndOpenMember(resolved, context);
  // The threads start while this one loads the client's code and discovers the cluster.
  const standby = preloadNodeThread(undefined, resolved.node);
  return await loadAndOpenMember(resolved, { ...context, standby }).finally(() => standby.close());
}

async function loadAndOpenMember(resolved: ResolvedOptions, context: OpenContext): Promise<LocalMember> {
  const { settings, discovery } = resolved;
  const { host } = context;
  const { directory } = resolved.node;
  const [{ LocalMember }, { openRunningNode }] = await Promise.all([
    import("../member/member.ts"),
    import("../member/running-node.ts"),
  ]);
  const backups = (resolved.backup ?? discovery) && (await import("../backup/upload/start-backup.ts"));
  const startBackup = await backups?.prepareBackup(resolved);
  const run = async (options: ResolvedOptions["node"]): Promise<RunningNode> => {
    const port = await openNode({ ...resolved, node: options }, context);
    const node = await openRunningNode(port, createNodeClock(), settings, createNodeRandom());
    const log = ({ level, message, fields }: LogRecord): void => node.status.log(level, message, fields);
    node.backup = startBackup?.({ calls: node.context.calls, clock: node.context.clock, attach: port.attach, log });
    if (backups !== undefined || options.peer !== undefined) node.watchExit(backups?.createExitWorker(resolved, port));
    return node;
  };
  const open = async (options: ResolvedOptions): Promise<RunningNode> => {
    const replicas = discovery && (await import("../discovery/startup/open-replica.ts"));
    const backup = discovery === undefined ? options.backup : undefined;
    const findings = backup && (await (await import("./backup-check.ts")).checkBackup(backup, options.node));
    const node = await (replicas?.openReplica(options, run) ?? run({ ...options.node, ...findings }));
    warnOfErrors(node.status);
    warnWhileWaitingForPeers(node);
    host?.onOpened(node);
    return node;
  };
  return new LocalMember(await withGitignore(directory, () => open(resolved)), {
    reopen: async (signal, last) => {
      if (discovery !== undefined) {
        // A process that has been a replica has served its probation.
        const node = { ...resolved.node, defersVote: false };
        return await open({ ...resolved, node, discovery: { ...discovery, signal, isRejoining: true } });
      }
      (await import("../member/member-identity.ts")).checkSameData(directory!, last.clusterId);
      return await open(resolved);
    },
    survivesFailures: resolved.survivesFailures === true && directory !== undefined,
    onEnded: host?.onEnded,
  });
}

/** Rejects like Engine.open. */
async function openNode(resolved: ResolvedOptions, { host, standby }: OpenContext): Promise<NodePort> {
  const { node: requested, thread, workerUrl } = resolved;
  const node = requested.peer?.tls === undefined ? requested : await withPeerCredentials(requested);
  try {
    // The dynamic imports keep the node's and the storage's code out of a thread that does not run them.
    if (node.replacesLostDisk && node.peer !== undefined) await (await import("./removed-member.ts")).replaceRemovedMember(node);
    if (host !== undefined) return host.openPort((listener) => openNodeThread(node, workerUrl, listener, standby));
    if (thread === "worker") return openNodeThread(node, workerUrl, undefined, standby);
    const [{ openInlineNode }, { createInlineEnvironment }] = await Promise.all([
      import("../node/threads/inline-port.ts"),
      import("../node/real-environment.ts"),
    ]);
    const environment = createInlineEnvironment(node);
    return await openInlineNode({ ...environment, clock: withUnrefTimers(environment.clock) }, node);
  } catch (cause) {
    if (thread === "inline" || EngineError.is(cause)) throw asEngineError(cause);
    throw invalidArgument("workerUrl", `failed to start worker thread: ${String(cause)}`);
  }
}
