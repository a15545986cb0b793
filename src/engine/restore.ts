/**
 * Implements Engine.restore: creates a new data directory from a backup. The whole backup is loaded
 * into memory and verified before anything is written to disk. All work, including file I/O, runs
 * in short steps on the caller's thread. On failure or abort, everything it created is removed.
 */
// oxlint-disable-next-line no-restricted-imports -- runs before any node or disk thread exists
import { lstatSync, readdirSync, rmSync, type Stats } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- the default member name is the hostname, as in Engine.open
import { hostname } from "node:os";
import { join } from "node:path";
import { EngineError, asEngineError, invalidArgument } from "../errors.ts";
import type { Clock } from "../host/clock.ts";
import { createNodeClock } from "../host/node-clock.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { loadBackup, writeRestoredMember, type InitialState, type LoadedBackup } from "../node/membership/restored-member.ts";
import { RECOVERY_REVISION_BUMP } from "../node/limits.ts";
import { openDiskStorage } from "../storage/thread/disk-storage.ts";
import { MEMBER_NAME_LENGTH_MAX } from "../core/limits.ts";
import { checkNumber, checkOptions, checkSignal } from "../client/validation.ts";
import { checkBootstrap, checkMemberName } from "./options/bootstrap.ts";
import { removeSharedAbortListener, addSharedAbortListener } from "../client/calls/abort-listeners.ts";
import { abortedError } from "../client/calls/client-context.ts";
import { resolveDirectory } from "./options/engine-options.ts";
import type { Revision } from "../client/kv.ts";

export interface RestoreOptions {
  /** The backup, in chunks of any size, such as `createReadStream(file)`. */
  readonly from: AsyncIterable<Uint8Array>;
  /** The new data directory, which must be empty or not exist. */
  readonly dataDir: string | URL;
  /**
   * The initial members of the new cluster. Restore the same file with the same list on each; the
   * cluster bootstraps once all are open. Defaults to a single-member cluster.
   */
  readonly bootstrap?: Readonly<Record<string, string>> | undefined;
  /** This member's name. Required with `bootstrap`, and otherwise defaults to the hostname. */
  readonly name?: string | undefined;
  /**
   * Advances the revision by this amount and discards all history. Defaults to 1,000,000,000. It
   * must exceed the number of writes since the backup, so that no fencing token is reissued and
   * clients that saw later revisions in the old cluster get COMPACTED. With 0, the backup's history
   * is kept and new revisions continue from it.
   */
  readonly bumpRevision?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface RestoreResult {
  readonly revision: Revision;
  readonly keys: number;
}

const clock: Clock = createNodeClock();
const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["from", "dataDir", "bootstrap", "name", "bumpRevision", "signal"]);

/**
 * Rejects with CORRUPT (including the offset) or INCOMPATIBLE for a bad backup, and with
 * INVALID_ARGUMENT if the directory is not empty. Other errors are IN_USE, NO_SPACE, DISK_FAILED,
 * ABORTED and anything `from` throws. Leaves nothing behind on failure.
 */
export async function restoreEngine(options: RestoreOptions): Promise<RestoreResult> {
  const { from, name, bootstrap, directory, bumpRevision, signal } = checkRestore(options);
  const backup = await loadBackupAbortable(from, signal);
  if (!Number.isSafeInteger(backup.description.revision + bumpRevision))
    throw invalidArgument("bumpRevision", `is too large to add to revision ${backup.description.revision}`);
  const revision = await createMemberDirectory(directory, { backup, name, bootstrap, bumpRevision, signal });
  return { revision, keys: backup.keys };
}

/** Creates a new data directory and returns its revision. Leaves nothing behind on failure. */
export async function createMemberDirectory(directory: string, member: MemberSeed): Promise<Revision> {
  const existed = checkEmptyDirectory(directory);
  try {
    return await writeMember(directory, member);
  } catch (error) {
    // On IN_USE the directory belongs to another process or call, so leave its files alone.
    if (!EngineError.is(error, "IN_USE")) removeCreatedFiles(directory, existed);
    throw asEngineError(error);
  }
}

/** Reads a whole backup and describes its contents. Rejects as a restore would. */
export async function inspectBackup(
  from: AsyncIterable<Uint8Array>,
  signal?: AbortSignal,
): Promise<Pick<LoadedBackup, "description" | "bytes" | "digest" | "keys">> {
  const { description, bytes, digest, keys } = await loadBackupAbortable(from, signal);
  return { description, bytes, digest, keys };
}

async function loadBackupAbortable(from: AsyncIterable<Uint8Array>, signal: AbortSignal | undefined): Promise<LoadedBackup> {
  if (signal?.aborted === true) throw abortedError(signal, false);
  let onAbort = (): void => {};
  const stop = new Promise<never>((_, reject) => {
    onAbort = (): void => reject(abortedError(signal!, false));
  });
  stop.catch(() => {}); // The backup reader reports the error.
  if (signal !== undefined) addSharedAbortListener(signal, onAbort);
  try {
    return await loadBackup(from, { random: createNodeRandom(), pause: () => yieldUnlessAborted(signal), stop });
  } finally {
    if (signal !== undefined) removeSharedAbortListener(signal, onAbort);
  }
}

/** Yields to the event loop. Rejects with ABORTED. */
export async function yieldUnlessAborted(signal: AbortSignal | undefined): Promise<void> {
  await new Promise<void>((resolve) => clock.defer(resolve));
  if (signal?.aborted === true) throw abortedError(signal, false);
}

interface CheckedRestore {
  readonly from: AsyncIterable<Uint8Array>;
  readonly name: string;
  readonly bootstrap: Readonly<Record<string, string>> | undefined;
  readonly directory: string;
  readonly bumpRevision: number;
  readonly signal: AbortSignal | undefined;
}

function checkRestore(options: RestoreOptions): CheckedRestore {
  if (typeof options !== "object" || options === null)
    throw invalidArgument("options", "must be an object with from and dataDir");
  checkOptions(options, KNOWN_OPTIONS, "options");
  const { from, name, bumpRevision = RECOVERY_REVISION_BUMP, signal } = options;
  checkSignal(signal);
  if (signal?.aborted === true) throw abortedError(signal, false);
  if (name !== undefined) checkMemberName(name, "name");
  checkNumber(bumpRevision, "bumpRevision", { min: 0 });
  const directory = resolveDirectory(options.dataDir);
  if (directory === undefined) throw invalidArgument("dataDir", 'cannot restore into "memory:", which persists nothing');
  const bootstrap = options.bootstrap === undefined ? undefined : { ...options.bootstrap };
  // The listen address is checked against the list later, when the member is opened.
  const address = bootstrap?.[name ?? ""] ?? "";
  if (bootstrap !== undefined)
    checkBootstrap(bootstrap, { name, peer: { listen: address, advertise: address, isAdvertised: true, tls: undefined } });
  checkEmptyDirectory(directory);
  return {
    from,
    name: name ?? (hostname().slice(0, MEMBER_NAME_LENGTH_MAX) || "node"),
    bootstrap,
    directory,
    bumpRevision,
    signal,
  };
}

interface MemberSeed extends Pick<CheckedRestore, "name" | "bootstrap" | "bumpRevision" | "signal"> {
  readonly backup: InitialState;
}

/** Returns whether the directory exists. Throws if it is not empty. */
export function checkEmptyDirectory(directory: string): boolean {
  const stats: Stats | undefined = lstatSync(directory, { throwIfNoEntry: false });
  if (stats === undefined) return false;
  if (!stats.isDirectory() && !stats.isSymbolicLink())
    throw invalidArgument("dataDir", `${directory} is a file; specify a new or empty directory`);
  if (readdirSync(directory).length > 0)
    throw invalidArgument("dataDir", `${directory} is not empty and will not be overwritten; specify a new or empty directory`);
  return true;
}

async function writeMember(directory: string, { signal, ...member }: MemberSeed): Promise<Revision> {
  const storage = await openDiskStorage({ directory, unsafeNoFsync: false, thread: "inline" });
  try {
    const { identity, log } = storage.recovered;
    // The directory was empty when it was checked, so these files were written concurrently.
    if (identity !== undefined || log !== undefined)
      throw new EngineError("IN_USE", `${directory} was initialized concurrently by another process or call`, {
        what: "dataDir",
        at: directory,
      });
    return await writeRestoredMember({ ...member, storage, random: createNodeRandom(), pause: () => yieldUnlessAborted(signal) });
  } finally {
    await storage.close();
  }
}

/** Removes everything in the directory. This call created all of it, because the directory was empty before it was locked. */
function removeCreatedFiles(directory: string, existed: boolean): void {
  try {
    if (!existed) return rmSync(directory, { recursive: true, force: true });
    for (const name of readdirSync(directory)) rmSync(join(directory, name), { recursive: true, force: true });
  } catch {
    // The disk has failed. Opening will reject the leftover files, and the caller gets the original
    // error.
  }
}
