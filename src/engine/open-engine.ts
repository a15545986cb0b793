/** Starts a node, on its own thread or inline, and returns an engine backed by it. */
import { warnIfTtlIsShort } from "../client/settings.ts";
import { EngineError, asEngineError, invalidArgument, blameArgument } from "../errors.ts";
import { withUnrefTimers, type Timer } from "../host/time/clock.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { RUNTIME } from "../host/node-runtime.ts";
import { withJoinKeyCertificate } from "./certificates/runtime-certificate.ts";
import { checkLineDestination } from "../host/files/node-line-output.ts";
import type { NodePort } from "../protocol/messages.ts";
import { openNodeThread, preloadNodeThread } from "../node/threads/thread-port.ts";
import type { MemberOpening } from "../discovery/running/rejoining-port.ts";
import type { Engine } from "./engine.ts";
import type { EmbeddedEngine } from "./embedded-engine.ts";
import type { EngineOptions } from "./options/engine-options.ts";
import { resolveOptions, type ResolvedOptions } from "./options/resolve-options.ts";
import { internalsOf } from "./engine-internals.ts";
import { warnOfErrors, warnWhileWaitingForPeers } from "./urgent-log.ts";
import { withGitignore } from "./gitignore.ts";
import { findMemoryShortage } from "../node/needed-quota-file.ts";

/** Like Engine.open with `exclusive`. */
export async function openEngine(options: EngineOptions): Promise<Engine> {
  return await openResolvedEngine(checkEngineOptions(options));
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

/** Starts the node in this process. Rejects like Engine.open. */
export async function openResolvedEngine(resolved: ResolvedOptions): Promise<EmbeddedEngine> {
  const shortage = findMemoryShortage(resolved.node);
  if (shortage !== undefined) throw shortage;
  if (resolved.thread === "inline" || RUNTIME !== "Node.js" || (resolved.workerUrl ?? resolved.standby) !== undefined)
    return await loadAndOpenEngine(resolved);
  // The threads start while this one loads the client's code and discovers the cluster.
  const standby = preloadNodeThread(undefined, resolved.node);
  try {
    return await loadAndOpenEngine({ ...resolved, standby });
  } finally {
    standby.close();
  }
}

async function loadAndOpenEngine(resolved: ResolvedOptions): Promise<EmbeddedEngine> {
  const embedded = await import("./embedded-engine.ts");
  const backups = (resolved.backup ?? resolved.discovery) && (await import("../backup/upload/start-backup.ts"));
  const startBackup = await backups?.prepareBackup(resolved);
  const open = async (node: ResolvedOptions["node"], member?: MemberOpening): Promise<EmbeddedEngine> => {
    const port = await openNode({ ...resolved, node });
    const engine = await embedded.openEmbeddedEngine(
      member?.share(port) ?? port,
      createNodeClock(),
      (member ?? resolved).settings,
    );
    if (startBackup !== undefined) embedded.EmbeddedEngine.startBackup(engine, startBackup);
    if (backups !== undefined || node.peer !== undefined)
      embedded.EmbeddedEngine.watchExit(engine, port, backups?.createExitWorker(resolved, port));
    return engine;
  };
  const engine = await withGitignore(resolved.node.directory, async () =>
    resolved.discovery === undefined
      ? open(resolved.node)
      : (await import("../discovery/startup/open-replica.ts")).openReplica(resolved, open),
  );
  warnOfErrors(internalsOf(engine)!.status);
  warnWhileWaitingForPeers(internalsOf(engine)!);
  return engine;
}

/** Rejects like Engine.open. */
export async function openNode({ node: requested, thread, workerUrl, openPort, standby }: ResolvedOptions): Promise<NodePort> {
  const node = RUNTIME === "Node.js" ? requested : await withJoinKeyCertificate(requested);
  try {
    // The dynamic imports keep the node's and the storage's code out of a thread that does not run them.
    if (node.replacesLostDisk && node.peer !== undefined) await (await import("./removed-member.ts")).replaceRemovedMember(node);
    if (openPort !== undefined) return openPort((listener) => openNodeThread(node, workerUrl, listener, standby));
    if (thread === "worker") return openNodeThread(node, workerUrl, undefined, standby);
    const [{ openInlineNode }, { createInlineEnvironment }] = await Promise.all([
      import("../node/threads/inline-port.ts"),
      import("../node/real-environment.ts"),
    ]);
    const environment = createInlineEnvironment(node);
    return await withProcessRef(openInlineNode({ ...environment, clock: withUnrefTimers(environment.clock) }, node));
  } catch (cause) {
    if (thread === "inline" || EngineError.is(cause)) throw asEngineError(cause);
    throw invalidArgument("workerUrl", `failed to start worker thread: ${String(cause)}`);
  }
}

/** An inline node has no thread that could keep the process alive, so a timer stands in for one. */
async function withProcessRef(opening: Promise<NodePort>): Promise<NodePort> {
  const clock = createNodeClock();
  let timer: Timer | undefined;
  let isTerminated = false;
  const ref = (): void => {
    if (!isTerminated) timer ??= clock.setTimer(Number.POSITIVE_INFINITY, () => {});
  };
  const unref = (): void => {
    timer?.cancel();
    timer = undefined;
  };
  ref();
  const port = await opening.finally(unref);
  ref();
  const terminate = (): Promise<void> => {
    isTerminated = true;
    unref();
    return port.terminate();
  };
  return { ...port, ref, unref, terminate };
}
