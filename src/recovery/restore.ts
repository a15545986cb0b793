/**
 * Implements Engine.restore: creates a new data directory from a backup. The whole backup is loaded
 * into memory and verified before anything is written to disk. The work runs in short steps on the
 * caller's thread, except for the file I/O of a large state. On failure or abort, everything it created is removed.
 */
// oxlint-disable-next-line no-restricted-imports -- runs before any node or disk thread exists
import { existsSync, lstatSync, readdirSync } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- a stream is spooled before any node exists
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { EngineError, asEngineError, invalidArgument } from "../errors.ts";
import type { Clock } from "../host/time/clock.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { PROCESSES_DIRECTORY } from "../protocol/processes/process-messages.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { writeRestoredMember, type InitialState } from "../node/membership/identity/restored-member.ts";
import { chooseRevisionBump } from "../node/membership/identity/start-revision.ts";
import type { BackendSetting } from "../storage/storage.ts";
import { LOCK_FILE } from "../storage/data-directory-lock.ts";
import { openDiskStorage } from "../storage/thread/disk-storage.ts";
import { diskThreadFile, hasThreadFile } from "../thread-files.ts";
import { checkFlag, checkNumber, checkOptions, checkSignal } from "../client/validation.ts";
import { checkBootstrap, checkMemberName } from "../options/bootstrap.ts";
import { throwIfCallAborted } from "../client/calls/client-context.ts";
import { defaultMemberName } from "../options/resolve-options.ts";
import { resolveDirectory } from "../options/data-dir.ts";
import type { LoadedSnapshotFile } from "../snapshot-file/snapshot-reader.ts";
import type { SnapshotInput } from "../snapshot-file/snapshot-input.ts";
import type { Revision } from "../client/kv.ts";
import type { RestoreOptions, RestoreResult } from "./restore-options.ts";
import { rmSync } from "../host/files/node-files.ts";
import { bestEffort } from "../host/best-effort.ts";
import { withGitignore, GITIGNORE_FILE } from "../member/gitignore.ts";

/** From this size, a disk thread saves more time than its start takes. */
const DISK_THREAD_BYTES_MIN = 32 << 20;

const clock: Clock = createNodeClock();
const OPTIONS: ReadonlySet<string> = new Set(["from", "dataDir", "bootstrap", "name", "bumpRevision", "skipHashCheck", "signal"]);

/**
 * Rejects with CORRUPT (including the offset) or INCOMPATIBLE for a bad backup, and with
 * INVALID_ARGUMENT if the directory is not empty. Other errors are IN_USE, NO_SPACE, DISK_FAILED,
 * ABORTED and anything `from` throws. Leaves nothing behind on failure.
 */
export async function restoreEngine(options: RestoreOptions): Promise<RestoreResult> {
  const { name, bootstrap, directory, signal } = checkRestore(options);
  const { from, skipHashCheck = false } = options;
  let spoolDirectory = directory;
  while (!existsSync(spoolDirectory) && dirname(spoolDirectory) !== spoolDirectory) spoolDirectory = dirname(spoolDirectory);
  const backup = await loadSnapshot(from, signal, skipHashCheck, spoolDirectory);
  const byTime =
    options.bumpRevision === undefined && !backup.isFromEtcd
      ? chooseRevisionBump(backup.kv, clock.wallNow(), backup.bumpedBy)
      : undefined;
  const bumpRevision = byTime?.bumpRevision ?? (options.bumpRevision ?? 0) + backup.bumpedBy;
  if (!Number.isSafeInteger(backup.description.revision + bumpRevision))
    throw invalidArgument("bumpRevision", `is too large to add to revision ${backup.description.revision}`);
  const state = { ...backup, isReserved: byTime !== undefined };
  const revision = await createMemberDirectory(directory, { backup: state, name, bootstrap, bumpRevision, signal });
  const warnings = [...backup.warnings, ...(byTime?.warnings ?? [])];
  return { revision, keys: backup.keys, ...(warnings.length === 0 ? {} : { warnings }) };
}

/** Creates a new data directory and returns its revision. Leaves nothing behind on failure. */
export async function createMemberDirectory(directory: string, member: MemberSeed): Promise<Revision> {
  const existed = checkEmptyDirectory(directory);
  return await withGitignore(directory, () =>
    writeMember(directory, member).catch((error: unknown) => {
      // On IN_USE the directory belongs to another process or call, so leave its files alone.
      // If the disk has failed, opening will reject the leftover files.
      if (!EngineError.is(error, "IN_USE")) bestEffort(() => removeCreatedFiles(directory, existed));
      throw asEngineError(error);
    }),
  );
}

/** Reads and verifies a whole backup. Rejects as a restore would. */
export async function loadSnapshot(
  from: SnapshotInput,
  signal?: AbortSignal,
  skipHashCheck = false,
  spoolDirectory: string = tmpdir(),
): Promise<LoadedSnapshotFile> {
  throwIfCallAborted(signal);
  // Loaded lazily, because a recovery reads no backup.
  const { loadSnapshotInput } = await import("../snapshot-file/snapshot-input.ts");
  const pause = (): Promise<void> => yieldUnlessAborted(signal);
  return await loadSnapshotInput(from, { skipHashCheck, spoolDirectory, random: createNodeRandom(), pause, signal });
}

/** Yields to the event loop. Rejects with ABORTED. */
export async function yieldUnlessAborted(signal: AbortSignal | undefined): Promise<void> {
  await new Promise<void>((resolve) => clock.defer(resolve));
  throwIfCallAborted(signal);
}

interface RestoredMember {
  readonly name: string;
  readonly bootstrap: RestoreOptions["bootstrap"];
  readonly signal: AbortSignal | undefined;
}

export function checkRestore(options: RestoreOptions): RestoredMember & { readonly directory: string } {
  if (typeof options !== "object" || options === null)
    throw invalidArgument("options", "must be an object with from and dataDir");
  checkOptions(options, OPTIONS, "options");
  const { name, signal } = options;
  if (name !== undefined) checkMemberName(name, "name");
  checkNumber(options.bumpRevision, "bumpRevision", { min: 0 });
  checkFlag(options.skipHashCheck, "skipHashCheck");
  checkSignal(signal);
  throwIfCallAborted(signal);
  const directory = resolveDirectory(options.dataDir);
  if (directory === undefined) throw invalidArgument("dataDir", 'cannot restore into "memory:", which persists nothing');
  const bootstrap = options.bootstrap === undefined ? undefined : { ...options.bootstrap };
  // The listen address is checked against the list later, when the member is opened.
  const address = bootstrap?.[name ?? ""] ?? "";
  const peer = { listen: address, advertise: address, isAdvertised: true, tls: undefined };
  if (bootstrap !== undefined) checkBootstrap(bootstrap, name, peer);
  checkEmptyDirectory(directory);
  return { name: name ?? defaultMemberName(), bootstrap, directory, signal };
}

interface MemberSeed extends RestoredMember {
  readonly bumpRevision: number;
  readonly backup: InitialState;
  /** Default: the built-in backend. */
  readonly store?: BackendSetting | undefined;
}

/** Returns whether the directory exists. Throws if it is not empty. */
export function checkEmptyDirectory(directory: string): boolean {
  const stats = lstatSync(directory, { throwIfNoEntry: false });
  if (stats === undefined) return false;
  if (!stats.isDirectory() && !stats.isSymbolicLink())
    throw invalidArgument("dataDir", `${directory} is a file; specify a new or empty directory`);
  if (listContents(directory).length > 0)
    throw invalidArgument("dataDir", `${directory} is not empty and will not be overwritten; specify a new or empty directory`);
  return true;
}

function listContents(directory: string): string[] {
  return readdirSync(directory).filter((name) => ![PROCESSES_DIRECTORY, LOCK_FILE, GITIGNORE_FILE].includes(name));
}

async function writeMember(directory: string, { signal, store, ...member }: MemberSeed): Promise<Revision> {
  const isThreaded = member.backup.kv.usedBytes >= DISK_THREAD_BYTES_MIN && hasThreadFile(diskThreadFile());
  const storage = await openDiskStorage({ directory, unsafeNoFsync: false, store, thread: isThreaded ? "worker" : "inline" });
  try {
    const { identity, log } = storage.recovered;
    // The directory was empty when it was checked, so these files were written concurrently.
    if (identity !== undefined || log !== undefined) {
      const message = `${directory} was initialized concurrently by another process or call`;
      throw new EngineError("IN_USE", message, { resource: "dataDir", location: directory });
    }
    return await writeRestoredMember({ ...member, storage, random: createNodeRandom(), pause: () => yieldUnlessAborted(signal) });
  } finally {
    await storage.close();
  }
}

/** Removes everything in the directory. This call created all of it, because the directory was empty before it was locked. */
function removeCreatedFiles(directory: string, existed: boolean): void {
  if (!existed) return rmSync(directory, { recursive: true, force: true });
  for (const name of listContents(directory)) rmSync(join(directory, name), { recursive: true, force: true });
}
