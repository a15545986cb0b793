/**
 * Elects the host, the process that runs a data directory's node, and runs it. The election is a lock on the
 * `processes` subdirectory. It is separate from the node's lock on the data directory, which alone
 * protects the data, so that a loser starts no thread, and knows that a socket will appear.
 */
import { closeSync, constants, existsSync, fchmodSync, lstatSync, openSync, rmdirSync, type Stats } from "node:fs";
import { dirname } from "node:path";
import type { LocalMember } from "../member/member.ts";
import { openMember, type MemberHost } from "../open/open-engine.ts";
import type { ResolvedOptions } from "../options/resolve-options.ts";
import { EngineError } from "../errors.ts";
import { addExitHandler, type Exit, type ExitSteps } from "../host/process/node-exit.ts";
import { ownProcessKey } from "../host/process/node-process-identity.ts";
import type { StandbyThread } from "../host/threads/node-standby-thread.ts";
import { stopNodeAtExit } from "../node/threads/thread-port.ts";
import { retireDeadListener } from "../host/ipc/node-private-socket.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { loadUserSecret } from "../host/ipc/node-user-secret.ts";
import { randomId } from "../host/random.ts";
import type { NodePort } from "../protocol/messages.ts";
import { NODE_SOCKET } from "../protocol/processes/process-messages.ts";
import { Succession } from "../protocol/succession.ts";
import { lockOnThisHost, type DataDirectoryLock } from "../storage/data-directory-lock.ts";
import { VERSION } from "../version.ts";
import type { NodeOptionValues } from "./node-options.ts";
import { LeaseReaper } from "./process-leases.ts";
import { bestEffort, ignoreSystemError } from "../host/best-effort.ts";
import { findOtherOwner, GROUP_DIRECTORY_MODE, isGroupDirectory, mkdirForOwner } from "../host/files/node-file-owner.ts";
import { physicalDataMemory } from "../host/memory/node-memory.ts";
import { HOST_POLL_MS } from "./limits.ts";
import { sleepInRealTime } from "../host/time/node-timers.ts";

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
    await sleepInRealTime(HOST_POLL_MS);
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
    const release = (): void => {
      lock.release();
      removeIfEmpty(directory);
    };
    return { release };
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

interface HostContext {
  /** The node's thread, if it has been started ahead of time. */
  readonly standby?: StandbyThread | undefined;
  /** Called first. It may throw to prevent the start. */
  readonly onElected?: () => void;
  /** Closes a cluster that an exit leaves claimed, so that the next start need not wait for this process's disk. */
  readonly closeClaim?: ((exit: Exit) => ExitSteps) | undefined;
}

/** Starts the member and lets other processes attach. Releases `election` when the member has ended or has failed to open. */
export async function openHost(
  directory: string,
  election: DataDirectoryLock,
  resolved: ResolvedOptions,
  options: NodeOptionValues,
  { standby, onElected, closeClaim }: HostContext = {},
): Promise<LocalMember> {
  const { node, settings } = resolved;
  const { maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs, electionTimeoutMs } = settings;
  const limits = { maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs, electionTimeoutMs };
  const description = {
    pid: process.pid,
    processKey: ownProcessKey(),
    version: VERSION,
    options,
    limits,
    memoryBytes: physicalDataMemory(),
  };
  const waitForDirMs = Math.max(node.waitForDirMs ?? 0, existsSync(`${directory}/${NODE_SOCKET}`) ? DEAD_HOST_WAIT_MS : 0);
  retireDeadListener(`${directory}/${NODE_SOCKET}`);
  let hasClaimed = false;
  const discovery = resolved.discovery && { ...resolved.discovery, onClaiming: () => void (hasClaimed = true) };
  const isProvisional = discovery !== undefined;
  let reaper: LeaseReaper | undefined;
  /** The port of the latest node. With discovery, opening may start and stop several nodes. */
  let current: NodePort | undefined;
  const host: MemberHost = {
    openPort: (open) => {
      const nodeId = randomId(createNodeRandom());
      const succession = new Succession().memory;
      const port = open({ directory, description: { ...description, nodeId }, succession, isProvisional });
      return (current = {
        ...port,
        onMessages: (receive) =>
          port.onMessages((messages) => (messages[0]?.kind === "processDetached" ? reaper?.wake() : receive(messages))),
      });
    },
    onOpened: (opened) => {
      if (isProvisional) opened.port.acceptProcesses!();
      reaper?.close();
      reaper = new LeaseReaper(directory, opened);
    },
    onEnded: () => {
      reaper?.close();
      election.release();
    },
  };
  // Another thread may have to finish this opening, and needs the directory for that (exit-takeover.ts).
  const removeExitHandler = addExitHandler("openings", function* (exit) {
    yield;
    if (current !== undefined && (discovery ?? resolved.backup) !== undefined) yield* stopNodeAtExit(exit, current);
    if (hasClaimed && closeClaim !== undefined) yield* closeClaim(exit);
  });
  try {
    onElected?.();
    return await openMember({ ...resolved, node: { ...node, waitForDirMs }, discovery }, { host, standby });
  } catch (error) {
    election.release();
    throw error;
  } finally {
    removeExitHandler();
  }
}
