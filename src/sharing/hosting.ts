/**
 * Elects the host, the process that runs a data directory's node, and runs it. The election is a lock on the
 * `processes` subdirectory. It is separate from the node's lock on the data directory, which alone
 * protects the data, so that a loser starts no thread, and knows that a socket will appear.
 */
import { closeSync, constants, existsSync, fchmodSync, lstatSync, openSync, rmdirSync, rmSync, type Stats } from "node:fs";
import { dirname } from "node:path";
import { isMainThread } from "node:worker_threads";
import { assert } from "../core/assert.ts";
import type { EmbeddedEngine } from "../engine/embedded-engine.ts";
import { internalsOf, loggerOf } from "../engine/engine-internals.ts";
import { openResolvedEngine } from "../engine/open-engine.ts";
import type { ResolvedOptions } from "../engine/options/resolve-options.ts";
import { EngineError } from "../errors.ts";
import { addExitHandler } from "../host/process/node-exit.ts";
import { ownProcessKey } from "../host/process/node-process-identity.ts";
import { stopNodeAtExit } from "../node/threads/thread-port.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { retireDeadListener } from "../host/ipc/node-private-socket.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { StandbyThread } from "../host/threads/node-standby-thread.ts";
import { loadUserSecret } from "../host/ipc/node-user-secret.ts";
import { randomId } from "../host/random.ts";
import type { NodePort } from "../protocol/messages.ts";
import { NODE_SOCKET } from "../protocol/processes/process-messages.ts";
import { Succession } from "../protocol/processes/succession.ts";
import { lockOnThisHost, type DataDirectoryLock } from "../storage/data-directory-lock.ts";
import { VERSION } from "../version.ts";
import type { NodeOptionValues } from "./node-options.ts";
import { LeaseReaper } from "./process-leases.ts";
import { bestEffort, ignoreSystemError } from "../host/best-effort.ts";
import { findOtherOwner, GROUP_DIRECTORY_MODE, isGroupDirectory, mkdirForOwner } from "../host/files/node-file-owner.ts";
import { physicalDataMemory } from "../host/memory/node-memory.ts";
import { HOST_POLL_MS } from "./limits.ts";

/** Attempts at an election on Windows, which denies access to a directory or file while another process deletes or scans it. */
const ELECTION_ATTEMPTS_MAX = 100;
/** The lock on the data directory outlasts a crash briefly, because the kernel closes sockets one at a time. */
const DEAD_HOST_WAIT_MS = 1_000;

/**
 * Creates the directory if its parent exists. Resolves with undefined if another process has won.
 * Rejects if the directory is another user's, or cannot be created or locked.
 */
export async function tryBecomeHost(directory: string): Promise<DataDirectoryLock | undefined> {
  if (process.platform !== "win32") return await runElection(directory);
  for (let attempt = 1; ; attempt++) {
    try {
      // Create the secret first, because no process can attach without it.
      loadUserSecret();
      return await runElection(directory);
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      if ((code !== "EPERM" && code !== "EBUSY") || attempt === ELECTION_ATTEMPTS_MAX) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, HOST_POLL_MS));
  }
}

async function runElection(directory: string): Promise<DataDirectoryLock | undefined> {
  ignoreSystemError("EEXIST", () => mkdirForOwner(directory));
  let stats: Stats | undefined;
  try {
    stats = lstatSync(directory);
    if (!isOwn(directory, stats)) throw new Error(`${directory} belongs to another user`);
    // Kubernetes grants the group access to everything on a volume when it mounts it.
    const mode = isGroupDirectory(stats) ? GROUP_DIRECTORY_MODE : 0o700;
    if (process.platform !== "win32" && (stats.mode & 0o077 & ~mode) !== 0) restrictMode(directory, mode);
    const lock = await lockOnThisHost(directory, createNodeRandom());
    let isReleased = false;
    return {
      release: () => {
        if (isReleased) return;
        isReleased = true;
        lock.release();
        removeIfEmpty(directory);
      },
    };
  } catch (error) {
    // The previous host may just have removed the directory.
    const errno = EngineError.is(error, "DISK_FAILED") ? error.details.errno : (error as NodeJS.ErrnoException).code;
    if (errno === "ENOENT" || EngineError.is(error, "IN_USE")) return undefined;
    // libuv reports a bind in a missing directory as EACCES. Another contender may already have created it again.
    if (errno === "EACCES" && readStats(directory)?.birthtimeMs !== stats?.birthtimeMs) return undefined;
    throw error;
  }
}

export function isOwnDirectory(directory: string): boolean {
  return isOwn(directory, readStats(directory));
}

/** Root also acts for the owner of the data directory. Windows reports no owner, so the pipe authenticates the user instead. */
function isOwn(directory: string, stats: Stats | undefined): boolean {
  if (stats?.isDirectory() !== true) return false;
  if (process.platform === "win32" || stats.uid === process.geteuid?.() || isGroupDirectory(stats)) return true;
  const owner = findOtherOwner(dirname(directory));
  // Root trusts each member of a group that it acts for. If everybody can write here, the creator may not be one.
  return owner?.uid === 0 ? (owner.mode & constants.S_IWOTH) === 0 : owner?.uid === stats.uid;
}

/** Follows no symbolic link, because this process may be root. */
function restrictMode(directory: string, mode: number): void {
  const descriptor = openSync(directory, constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW);
  try {
    fchmodSync(descriptor, mode);
  } finally {
    closeSync(descriptor);
  }
}

function readStats(path: string): Stats | undefined {
  return bestEffort(() => lstatSync(path));
}

export function removeIfEmpty(directory: string): void {
  bestEffort(() => rmdirSync(directory));
}

/** Starts the node and lets other processes attach. Releases `election` when the node has stopped or has failed to open. */
export async function openHost(
  directory: string,
  election: DataDirectoryLock,
  resolved: ResolvedOptions,
  options: NodeOptionValues,
  standby?: StandbyThread,
): Promise<EmbeddedEngine> {
  const { node, settings } = resolved;
  const { maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs } = settings;
  const limits = { maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs };
  const description = {
    pid: process.pid,
    processKey: ownProcessKey(),
    nodeId: randomId(createNodeRandom()),
    version: VERSION,
    options,
    limits,
    memoryBytes: physicalDataMemory(),
  };
  const waitForDirMs = Math.max(node.waitForDirMs ?? 0, existsSync(`${directory}/${NODE_SOCKET}`) ? DEAD_HOST_WAIT_MS : 0);
  retireDeadListener(`${directory}/${NODE_SOCKET}`);
  const isProvisional = resolved.discovery !== undefined;
  let succession: Succession;
  let reaper: LeaseReaper | undefined;
  /** The port of the latest node. With discovery, opening may start and stop several nodes. */
  let current: NodePort | undefined;
  let isRejoining = false;
  const release = (): void => {
    reaper?.close();
    election.release();
  };
  const onRejoining = (joined: Promise<void>): void => {
    isRejoining = true;
    joined.then(() => {
      isRejoining = false;
      current!.acceptProcesses!();
    }, release);
  };
  const openPort: ResolvedOptions["openPort"] = (open) => {
    succession = new Succession();
    const port = open({ directory, description, succession: succession.memory, isProvisional });
    current = port;
    return {
      ...port,
      onMessages: (receive) =>
        port.onMessages((messages) => (messages[0]?.kind === "processDetached" ? reaper?.wake() : receive(messages))),
      onExit: (listener) =>
        port.onExit((reason) => {
          if (port === current && reaper !== undefined && !isRejoining) release();
          listener(reason);
        }),
    };
  };
  // If the directory has been moved, or the node has stopped, the path may lead to another host's socket.
  const directoryId = readStats(directory)?.ino;
  const ownsSocket = (): boolean => !current!.hasStopped!() && readStats(directory)?.ino === directoryId;
  const handOver = (): boolean => {
    // A successor that is exiting cannot read from its connection, but looks for this file (process-port.ts).
    if (succession.hasSuccessor && ownsSocket()) bestEffort(() => rmSync(`${directory}/${NODE_SOCKET}`));
    return succession.resign();
  };
  // Another thread may have to finish this opening, and needs the directory for that (exit-takeover.ts).
  const removeExitHandler = addExitHandler("openings", function* (exit) {
    yield;
    if (current !== undefined && (resolved.discovery ?? resolved.backup) !== undefined) yield* stopNodeAtExit(exit, current);
  });
  try {
    const sharing = {
      ...settings.sharing,
      runsNode: () => true,
      hasSuccessor: () => succession.hasSuccessor,
      outlivesExit: () => (isMainThread ? succession.hasSuccessorElsewhere : succession.hasSuccessor),
      areSuccessorsStopping: () => succession.areAllStopping,
      handOver,
      onRejoining,
    };
    const hosted = { ...resolved, node: { ...node, waitForDirMs }, settings: { ...settings, sharing }, openPort, standby };
    const engine = await openResolvedEngine(hosted);
    assert(current !== undefined, "the host's node listens for other processes");
    if (isProvisional) current.acceptProcesses!();
    reaper = new LeaseReaper(directory, engine, createNodeClock(), loggerOf(engine));
    reaper.wake();
    // Wake the reaper as soon as there is a quorum, instead of leaving it to its backoff of up to a second.
    void (async () => {
      for await (const { kind } of internalsOf(engine)!.status.state.subscribe(undefined)) if (kind === "ready") reaper.wake();
    })();
    return engine;
  } catch (error) {
    election.release();
    throw error;
  } finally {
    removeExitHandler();
  }
}
