/* oxlint-disable no-restricted-globals, no-restricted-imports -- runs in the disk thread, outside the deterministic core */
/**
 * Ensures that only one engine uses a data directory. The OS releases each of these locks when its
 * holder exits.
 *
 * * Linux has no lock that Node.js can take, so the holder listens on a socket (socket-lock.ts).
 * * On macOS, the socket of a suspended holder eventually refuses connections like that of a dead
 *   one. The holder therefore first opens the directory itself exclusively. It still takes the socket
 *   lock, which reports its PID and excludes a process whose exclusive open does not work.
 * * On Windows, the holder opens the file `lock` exclusively, which also prevents its deletion. If
 *   that does not work, it listens on a named pipe, and its open file fails the exclusive open of others.
 */
import { EngineError } from "../errors.ts";
import { HAS_EXCLUSIVE_OPEN, openExclusively, type ExclusiveFile } from "../host/files/node-exclusive-open.ts";
import { checkProcess, ownProcessIdentity, type ProcessIdentity } from "../host/process/node-process-identity.ts";
import type { Random } from "../host/random.ts";
import { DIRECTORY_LOCK_CANDIDATE_POLL_MS, DIRECTORY_LOCK_CANDIDATE_WAIT_MS, DIRECTORY_LOCK_HOLDER_POLL_MS } from "./limits.ts";
import { findSocketHolder, inUseError, lockPipe, lockSocket, removeLockFile } from "./socket-lock.ts";
import { readFileSync, writeFileSync } from "../host/files/node-files.ts";
import { bestEffort } from "../host/best-effort.ts";
import { ACCESS_HINT } from "./storage-errors.ts";
import { monotonicMs, sleepInRealTime } from "../host/time/node-timers.ts";

export interface DataDirectoryLock {
  /** Set if the platform's exclusive open does not work here, so that a weaker lock is in use. */
  readonly isFallback?: boolean;
  /** Unlocks the directory. Idempotent. */
  release(): void;
}

/** Exists only on Windows, where it may outlast its holder. */
export const LOCK_FILE = "lock";

const IS_WINDOWS = process.platform === "win32";
const lockFileOf = (directory: string): string => `${directory}/${LOCK_FILE}`;
/** The holder identifies itself in a separate file, because no other process can read the lock file. */
const holderFileOf = (directory: string): string => `${directory}/lock.holder`;

/**
 * Locks an existing directory. If another engine holds it, in this or another process, waits up to
 * `waitMs` milliseconds (default 0) and then rejects with IN_USE. Rejects with DISK_FAILED if the
 * directory cannot be locked.
 */
export async function lockDataDirectory(directory: string, random: Random, waitMs = 0): Promise<DataDirectoryLock> {
  const deadline = monotonicMs() + waitMs;
  for (;;) {
    try {
      return await lock(directory, random, "data");
    } catch (error) {
      if (!EngineError.is(error, "IN_USE") || monotonicMs() >= deadline) throw error;
    }
    await sleepInRealTime(DIRECTORY_LOCK_HOLDER_POLL_MS);
  }
}

/** Like lockDataDirectory(), but need not exclude other hosts or name the holder, and does not wait. */
export function lockOnThisHost(directory: string, random: Random): Promise<DataDirectoryLock> {
  return lock(directory, random, "election");
}

/** How to release each lock that this thread holds or competes for, with its directory. */
const releases = new Map<() => void, string>();

/** Releases this thread's locks on a directory. Only the exit listener may call it, because their holders never run again. */
export function releaseLocksAtExit(directory: string): void {
  for (const [release, locked] of releases) if (locked === directory) release();
}

type Purpose = "data" | "election";

async function lock(directory: string, random: Random, purpose: Purpose): Promise<DataDirectoryLock> {
  const undo = new DisposableStack();
  const release = (): void => {
    undo.dispose();
    releases.delete(release);
  };
  releases.set(release, directory);
  try {
    const file = HAS_EXCLUSIVE_OPEN ? await openLock(directory, purpose) : undefined;
    // Removing the file cannot break the next holder's exclusive lock, because Windows then rejects the removal.
    if (IS_WINDOWS && file!.isExclusive) undo.defer(() => removeLockFile(lockFileOf(directory)));
    if (file !== undefined) undo.defer(file.close);
    if (!IS_WINDOWS) await lockSocket(directory, random, purpose === "data", undo);
    else if (!file!.isExclusive) undo.defer(await lockPipe(directory));
    if (IS_WINDOWS && purpose === "data") undo.defer(recordHolder(directory));
    return { isFallback: file?.isExclusive === false, release };
  } catch (error) {
    release();
    if (EngineError.is(error)) throw error;
    const errno = (error as NodeJS.ErrnoException).code ?? "UNKNOWN";
    const message = `failed to lock data directory ${directory}: ${errno}${errno === "EACCES" ? ACCESS_HINT : ""}`;
    throw new EngineError("DISK_FAILED", message, { operation: "lock", path: directory, errno }, { cause: error });
  }
}

/** Retries while the lock is busy without a known holder, which may be starting or stopping, or be a virus scanner. */
async function openLock(directory: string, purpose: Purpose): Promise<ExclusiveFile> {
  const deadline = monotonicMs() + DIRECTORY_LOCK_CANDIDATE_WAIT_MS;
  for (;;) {
    const isLastAttempt = monotonicMs() >= deadline;
    try {
      const file = IS_WINDOWS ? openExclusively(lockFileOf(directory), "file") : openExclusively(directory, "directory");
      if (file !== undefined) return file;
      if (purpose === "election") throw inUseError(directory, undefined);
      const holder = IS_WINDOWS ? readHolder(directory) : await findSocketHolder(directory);
      if (holder !== undefined || isLastAttempt) throw inUseError(directory, holder?.pid);
    } catch (error) {
      // Windows denies access to a file whose deletion is pending.
      if (!IS_WINDOWS || (error as NodeJS.ErrnoException).code !== "EPERM" || isLastAttempt) throw error;
    }
    await sleepInRealTime(DIRECTORY_LOCK_CANDIDATE_POLL_MS);
  }
}

/** Returns a function that removes the record. */
function recordHolder(directory: string): () => void {
  // It only improves an error message, and a directory on a full disk must still open.
  bestEffort(() => writeFileSync(holderFileOf(directory), JSON.stringify(ownProcessIdentity())));
  return () => removeLockFile(holderFileOf(directory));
}

function readHolder(directory: string): ProcessIdentity | undefined {
  return bestEffort(() => {
    const holder = JSON.parse(readFileSync(holderFileOf(directory), "utf8")) as ProcessIdentity;
    return checkProcess(holder) === "running" ? holder : undefined;
  });
}
