/** Implements Engine.open: runs the node of a data directory, or attaches to the process that does. */
import { existsSync, realpathSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { checkNodeVersion } from "../host/node-runtime.ts";
import { throwIfCallAborted } from "../client/calls/client-context.ts";
import { checkFlag } from "../client/validation.ts";
import type { EmbeddedEngine } from "../engine/embedded-engine.ts";
import type { Engine } from "../engine/engine.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import { checkEngineOptions, connectEngine, openResolvedEngine } from "../open/open-engine.ts";
import type { EngineOptions, OpenOptions } from "../options/engine-options.ts";
import { resolveOptions, type ResolvedOptions } from "../options/resolve-options.ts";
import { withEnvironment, type Surroundings } from "../options/with-environment.ts";
import { EngineError, messageOf, overLimitError } from "../errors.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { restartsOnWrite } from "../host/process/node-file-watchers.ts";
import { isBuildStep } from "../host/process/node-process.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { preloadNodeThread } from "../node/threads/thread-port.ts";
import { NODE_SOCKET, PROCESSES_DIRECTORY } from "../protocol/processes/process-messages.ts";
import { scopeOf } from "../client/scope/scope.ts";
import { SignalHandler } from "../client/scope/signal-handler.ts";
import type { DataDirectoryLock } from "../storage/data-directory-lock.ts";
import { describeNodeOptions, type NodeOptionValues, type OptionsOfProcess } from "./node-options.ts";
import { isOwnDirectory, openHost, removeIfEmpty, tryBecomeHost } from "./hosting.ts";
import { keepAliveUntil } from "../host/async/keep-alive.ts";
import { takeOverAtExit } from "./exit-takeover.ts";
import { ProcessLeaseIds } from "./process-leases.ts";
import { logOrWarn } from "../client/urgent-log.ts";
import { describeMissingNetwork } from "../host/hosting-platform.ts";
import type { Successor } from "./process-port.ts";
import type { Declarations } from "../client/scope/declarations.ts";
import { assert } from "../core/assert.ts";
import { findMemoryShortage } from "../node/needed-quota-file.ts";
import { announceNewStore } from "../options/default-data-dir.ts";
import { checkDefaultLocation, checkNewCluster, hasStore } from "../options/new-store.ts";
import { isOnVolume } from "../host/files/node-volume.ts";
import { HOST_POLL_MS } from "./limits.ts";
import { removedError } from "../node/call-errors.ts";

/**
 * How long Engine.open waits for a process that is starting or stopping the node, unless
 * `waitForDirMs` is longer. It covers the recovery of the largest data directory.
 */
const HOST_WAIT_MS = 120_000;
/** How long a process that cannot hold the data waits for a larger one to start, unless `waitForDirMs` is longer. */
const LARGER_HOST_WAIT_MS = 10_000;
/** When Engine.open says that it is waiting for such a process. */
const HOST_WAIT_WARNING_MS = 10_000;
/** Consecutive denials after which the host counts as another user's. A race to create the user's secret can cause a few. */
const HOST_DENIALS_MAX = 20;
/**
 * Hot reloading opens an engine per edit, and closes none. Beyond this many on one directory, Engine.open therefore returns one
 * that has the same options, if there is one.
 */
export const ENGINES_PER_PROCESS_MAX = 16;
/** The limit on engines whose options all differ. It leaves most of the node's attachments to other processes. */
export const DISTINCT_ENGINES_PER_PROCESS_MAX = 128;

interface LocalEngine {
  readonly engine: Engine;
  readonly options: EngineOptions;
}

/**
 * What the engines of one thread have in common if they use the same data directory. It is a
 * global, because bundlers and hot reloading evaluate this module many times. Other versions of the
 * package use it too, so its shape may only grow.
 */
interface LocalEngines {
  readonly declarations: Declarations;
  /** Oldest first. */
  readonly engines: Set<LocalEngine>;
  /** Number of engines that are opening, open or closing. */
  users: number;
}

const REGISTRY = Symbol.for("d-engine.localEngines");

/** `directory` must be a real path. Call `release` once, when the engine has closed or has failed to open. */
function acquireLocalEngines(directory: string): { readonly local: LocalEngines; release(): void } {
  const registry = ((globalThis as { [REGISTRY]?: Map<string, LocalEngines> })[REGISTRY] ??= new Map<string, LocalEngines>());
  const local = registry.getOrInsert(directory, { declarations: new Map(), engines: new Set(), users: 0 });
  local.users++;
  const release = (): void => {
    assert(local.users > 0, "each engine releases its directory once");
    if (--local.users === 0) registry.delete(directory);
    if (registry.size === 0) Reflect.deleteProperty(globalThis, REGISTRY);
  };
  return { local, release };
}

/** Adds the environment and the signals of the process to openSharedEngine(). */
export function openApplicationEngine(input?: OpenOptions): Promise<Engine> {
  return keepAliveUntil(openInProcess(input));
}

async function openInProcess(input: OpenOptions | undefined): Promise<Engine> {
  checkNodeVersion();
  checkFlag(input?.handleSignals, "handleSignals");
  const handler = input?.handleSignals === true ? new SignalHandler() : undefined;
  const open = (options: OpenOptions | undefined): Promise<Engine> =>
    withEnvironment(options, async (merged: EngineOptions & OpenOptions, surroundings) => {
      const { handleSignals: _, ...completed } = merged;
      const checked = checkEngineOptions(completed);
      // A script may import the module that opens the engine.
      const defersVote = checked.discovery !== undefined && completed.role === undefined;
      const resolved = { ...checked, node: { ...checked.node, defersVote }, survivesFailures: true };
      if (handler !== undefined) handler.openingTimeoutMs = resolved.settings.closeTimeoutMs;
      warnIfWatched(resolved.node.directory, completed.log);
      const { directory } = resolved.node;
      const isEmpty = !isBuildStep(completed) && !hasStore(directory);
      const isNew = isEmpty && surroundings.dataDirSource === "default";
      if (isEmpty) checkNewCluster(completed);
      if (isNew) checkDefaultLocation(completed, surroundings.nodeEnv);
      const engine = await openSharedEngine(completed, resolved, handler);
      const isAttached = internalsOf(engine)?.port.runsNode === false;
      if (isNew && !isAttached && hasStore(directory)) announceNewStore(directory!, completed.log);
      if (!isAttached && directory !== undefined) warnIfAlone(engine, completed, directory, surroundings);
      const scope = scopeOf(engine);
      // Like a listening server, a member of a static cluster has peers that depend on it.
      const hasPeers = resolved.discovery === undefined && (completed.peer ?? resolved.node.bootstrap) !== undefined;
      // An engine that is returned again keeps its mode.
      if (isBuildStep(completed) || scope.references > 1) return engine;
      scope.host.processRef.setMode(hasPeers ? "always" : "whileInUse");
      void reportFailure(engine);
      return engine;
    });
  return await (handler?.open(input!.signal, (signal) => open({ ...input, signal })) ?? open(input));
}

/** Applies the rule by which a process ends whose engine only a person can help (client/supervision/failed-process.ts). */
async function reportFailure(engine: Engine): Promise<void> {
  const { status, scope } = internalsOf(engine)!;
  for await (const state of status.state.subscribe(undefined)) {
    if (scope.deadline!.startedAt !== undefined) return;
    if (state.kind === "failed") return scope.onEngineFailed(state.error);
    if (state.kind === "removed") return scope.onEngineFailed(removedError());
  }
}

/** Settles like Engine.open. */
async function openSharedEngine(options: EngineOptions, resolved: ResolvedOptions, handler?: SignalHandler): Promise<Engine> {
  if (isBuildStep(options)) return await openForBuildStep(options);
  const { directory: dataDir, unsafeNoFsync } = resolved.node;
  if (dataDir === undefined || options.exclusive === true || resolved.thread === "inline")
    return await openResolvedEngine(resolved);
  const described = describeNodeOptions(options);
  let realPath: string;
  try {
    createNodeFileSystem({ sync: !unsafeNoFsync }).makeDirectory(dataDir);
    realPath = realpathSync(dataDir);
  } catch (error) {
    return await openUnshared(resolved, error);
  }
  const { local, release } = acquireLocalEngines(realPath);
  if (handler !== undefined) handler.siblings = local.engines;
  const directory = join(realPath, PROCESSES_DIRECTORY);
  let leaseIds: ProcessLeaseIds | undefined;
  const onClosed = (): void => {
    removeIfEmpty(directory);
    release();
  };
  try {
    const reused = findReusable(local, options);
    if (reused !== undefined) {
      release();
      // One more close() is now needed to close it.
      scopeOf(reused.engine).references++;
      return reused.engine;
    }
    const localWork = { declarations: local.declarations, newLeaseId: () => leaseIds?.next() };
    const settings = { ...resolved.settings, localWork };
    // A symbolic link may point elsewhere by the time of a takeover.
    const node = { ...resolved.node, directory: realPath };
    const engine = await openOrAttach(directory, { ...options, dataDir }, { ...resolved, node, settings }, described);
    const internals = internalsOf(engine)!;
    if (settings.releaseOnExit) leaseIds = new ProcessLeaseIds(directory, createNodeRandom(), internals.status);
    const entry: LocalEngine = { engine, options };
    local.engines.add(entry);
    internals.onClosed = () => {
      local.engines.delete(entry);
      // With the record, the work of a function that has ignored its signal moves as soon as this process has ended.
      if (!internals.scope.hasAbandonedLeases) leaseIds?.close();
      onClosed();
    };
    return engine;
  } catch (error) {
    onClosed();
    throw error;
  }
}

async function openOrAttach(
  directory: string,
  options: EngineOptions,
  resolved: ResolvedOptions,
  described: NodeOptionValues,
): Promise<EmbeddedEngine> {
  const clock = createNodeClock();
  // With discovery, the host itself may wait indefinitely for a cluster.
  const waitMs = resolved.discovery === undefined ? Math.max(HOST_WAIT_MS, options.waitForDirMs ?? 0) : Number.POSITIVE_INFINITY;
  const deadline = clock.now() + waitMs;
  const signal = resolved.discovery?.signal;
  const findShortage = (): EngineError | undefined => findMemoryShortage(resolved.node);
  const successor: Successor & OptionsOfProcess = {
    name: options.name,
    options: described,
    followsRecovery: resolved.discovery !== undefined,
    seals: resolved.discovery !== undefined && resolved.backup !== undefined,
    hasDefaultTimeout: options.timeoutMs === undefined,
    findShortage,
    preload: () => preloadNodeThread(resolved.workerUrl),
    closeAtExit: (resolved.discovery ?? resolved.backup) && ((exit) => takeOverAtExit(exit, directory, options)),
    takeOver: async (closing, onElected, standby) => {
      const election = await tryBecomeHost(directory);
      // The caller's signal aborts only Engine.open.
      const discovery = resolved.discovery && { ...resolved.discovery, signal: closing, isRejoining: true };
      return election && (await openHost(directory, election, { ...resolved, discovery }, described, { standby, onElected }));
    },
  };
  const largerHostDeadline = clock.now() + Math.max(LARGER_HOST_WAIT_MS, options.waitForDirMs ?? 0);
  const at = String(options.dataDir);
  // A paused host still accepts the connection, so one attempt to attach can take the whole wait.
  const warning = clock.setTimer(HOST_WAIT_WARNING_MS, () => {
    const message = `waiting for another process that has opened ${at}; either its log says why, or it is paused or blocked`;
    logOrWarn(options.log, { level: "warn", message, fields: {} }, message);
  });
  let denials = 0;
  try {
    while (clock.now() < deadline && denials < HOST_DENIALS_MAX) {
      let isDenied = false;
      throwIfCallAborted(signal);
      // Root can reach anybody's socket, but trusts only the owner of the data.
      if (existsSync(join(directory, NODE_SOCKET)) && isOwnDirectory(directory)) {
        const { attachToHost } = await import("./attach.ts");
        const timeoutMs = deadline - clock.now();
        const onDenied = (): boolean => (isDenied = true);
        const engine = await attachToHost({ directory, settings: resolved.settings, timeoutMs, signal, onDenied, successor });
        if (engine !== undefined) return engine;
      }
      denials = isDenied ? denials + 1 : 0;
      let election: DataDirectoryLock | undefined;
      try {
        if (clock.now() >= largerHostDeadline || findShortage() === undefined) election = await tryBecomeHost(directory);
      } catch (error) {
        warning.cancel();
        return await openUnshared(resolved, error);
      }
      if (election !== undefined) {
        warning.cancel();
        const member = await openHost(directory, election, resolved, described, { closeClaim: successor.closeAtExit });
        return await connectEngine(member, resolved);
      }
      await new Promise<void>((resolve) => clock.setTimer(HOST_POLL_MS, resolve));
    }
  } finally {
    warning.cancel();
  }
  const holder = denials > 0 ? "of another user, or with other privileges" : `that has not responded for ${waitMs} ms`;
  throw new EngineError("IN_USE", `${at} is in use by a process ${holder}`, { resource: "dataDir", location: at });
}

/**
 * Opens the node without sharing, after the election has failed with `cause`. The node usually fails for the same reason, and
 * reports it more clearly. If it does not, it runs with a warning.
 */
async function openUnshared(resolved: ResolvedOptions, cause: unknown): Promise<EmbeddedEngine> {
  const engine = await openResolvedEngine(resolved);
  /**
   * @message other processes cannot share the data directory
   * @message failed to accept other processes on the data directory
   * The socket in the directory does not work. This process runs, but other processes and the CLI cannot attach. Check the
   * directory's permissions, and use a local file system.
   */
  internalsOf(engine)!.status.log("warn", "other processes cannot share the data directory", { reason: messageOf(cause) });
  return engine;
}

/** Returns undefined if another engine may be opened. Throws OVERLOADED. */
function findReusable(local: LocalEngines, options: EngineOptions): LocalEngine | undefined {
  const engines = [...local.engines].filter(({ engine }) => scopeOf(engine).references > 0);
  if (engines.length < ENGINES_PER_PROCESS_MAX) return undefined;
  // The signal concerns only the call.
  const isSame = (other: LocalEngine): boolean => isDeepStrictEqual({ ...other.options, signal: 0 }, { ...options, signal: 0 });
  const same = engines.findLast(isSame);
  const max = DISTINCT_ENGINES_PER_PROCESS_MAX;
  if (same !== undefined || engines.length < max) return same;
  const message =
    `this process already has ${max} engines on ${String(options.dataDir)}, none of them with these options; ` +
    "close those that it no longer uses, or restart it if hot reloading has opened them";
  throw overLimitError(message, "attachments", max, 0);
}

/** A build evaluates the application's modules, often in several processes and on a machine with production settings. */
async function openForBuildStep({ log: onLog, thread, workerUrl }: EngineOptions): Promise<Engine> {
  const resolved = resolveOptions({ dataDir: "memory:", thread, workerUrl, log: onLog });
  const engine = await openResolvedEngine(resolved);
  const { scope, status } = internalsOf(engine)!;
  scope.holdWork();
  const message = "build step: using an empty in-memory store that joins no cluster and runs no background work";
  status.log("warn", message, {});
  return engine.unref();
}

/** Warns if a replica seems to form a cluster of its own by mistake, in which case its locks exclude no other replica. */
function warnIfAlone(engine: Engine, options: EngineOptions, directory: string, { platform, dataDirSource }: Surroundings): void {
  const { discovery, bootstrap, join, peer, log } = options;
  const internals = internalsOf(engine);
  // Another copy of the package has opened this engine, and has warned.
  if (internals === undefined) return;
  const { status } = internals;
  // A member that has peers may omit the options.
  const isAlone = (discovery ?? bootstrap ?? join) === undefined && status.node.members.members.length === 1;
  if (!isAlone || isBuildStep(options)) return;
  // A deployment names the directory in order to put it on a volume, except on the platforms that have none.
  const hasVolume = (): boolean => platform?.network !== "none" && (dataDirSource === "variable" || isOnVolume(directory));
  if (peer === undefined && (platform === undefined || hasVolume())) return;
  const cause = peer === undefined ? `it runs on ${platform!.name}` : "it has peer options";
  const remedy =
    platform?.network === "none"
      ? describeMissingNetwork(platform)
      : "Set `discovery`, and check that its URL is not undefined or empty";
  const optOut =
    peer === undefined
      ? `stop it, move ${directory} to a volume, and point dataDir or D_ENGINE_DATA_DIR there`
      : "remove the peer options";
  const message =
    "this engine is a cluster of its own, and shares no locks or data with other replicas: " +
    `${cause}, but has no \`discovery\`, \`join\` or \`bootstrap\`. ${remedy}. If a single instance is intended, ${optOut}`;
  logOrWarn(log, { level: "warn", message, fields: {} }, message);
}

/** Runs before the first write, because the restart follows that at once. */
function warnIfWatched(directory: string | undefined, log: EngineOptions["log"]): void {
  // oxlint-disable-next-line node/no-process-env -- pm2 exports its settings
  if (directory === undefined || !restartsOnWrite(process.env, directory)) return;
  /**
   * @message pm2 restarts this process after every write
   * pm2 watches the data directory, which causes a restart loop. Add the directory to `ignore_watch`.
   */
  const message = `pm2 restarts this process after every write to ${directory}, unless you add it to ignore_watch`;
  logOrWarn(log, { level: "warn", message, fields: {} }, message);
}
