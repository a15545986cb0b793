/**
 * Replaces the member in a data directory with a new one that was written to a subdirectory. The
 * old member's files are moved to another subdirectory, and nothing is deleted.
 *
 *   data/identity, *.log, store-...        the old member; afterward the new one
 *   data/NEXT/identity, *.log, store-...   the new member; afterward this directory is gone
 *   data/KEPT/identity, *.log, store-...   afterward the old member, complete
 *
 * With another backend, the file `backend` takes the place of the segments, and the log that it names moves with the stores.
 *
 * The identity is replaced first, atomically. The new identity specifies the entry at which its log
 * starts, which the old log does not match. After a crash midway, the directory therefore fails to
 * open until the replacement is run again and completes.
 */
import type { FileSystem } from "../host/files/file-system.ts";
import { BACKEND_FILE, LOG_STORE_NAME } from "./backends/backend-file.ts";
import { IDENTITY_FILE, loadIdentity, saveIdentity } from "./identity-file.ts";
import { LOG_END_NAME } from "./log/log-end.ts";
import { ORIGIN_NAME } from "./origin-file.ts";
import { STORE_NAME } from "./log/log-state.ts";
import { parseSegmentNumber } from "./log/segment.ts";
import { SHUTDOWN_FILE } from "./log/shutdown-record.ts";
import { copySmallFile } from "./small-file.ts";

export interface Replacement {
  readonly directory: string;
  /** The directory with the new member, which is complete and closed. */
  readonly next: string;
  /** The directory for the old member. It either does not exist yet or was created by this replacement. */
  readonly archive: string;
}

const isSegment = (name: string): boolean => parseSegmentNumber(name) !== undefined;
const isBackendFile = (name: string): boolean => name === BACKEND_FILE.name;
const isLog = (name: string): boolean => isSegment(name) || isBackendFile(name);
const isStore = (name: string): boolean => STORE_NAME.test(name) || LOG_STORE_NAME.test(name);
const describesLog = (name: string): boolean => name === SHUTDOWN_FILE.name || name === LOG_END_NAME || ORIGIN_NAME.test(name);

type Archival = Omit<Replacement, "next"> & { readonly identity: Uint8Array };

/**
 * The directory must be locked. After a crash, a second call with the same arguments completes the
 * replacement. Throws a FileError, or CORRUPT if an identity is unreadable.
 */
export function replaceMember(fileSystem: FileSystem, { directory, next, archive }: Replacement): void {
  const hasLog = (path: string): boolean => fileSystem.list(path).some(isLog);
  fileSystem.makeDirectory(archive);
  if (loadIdentity(fileSystem, archive) === undefined) copySmallFile(fileSystem, directory, archive, IDENTITY_FILE);
  copySmallFile(fileSystem, next, directory, IDENTITY_FILE);
  // The new log is a single file and moves before its store, so as long as `next` has a log, the
  // one in the directory is the old one. The old log moves after its store.
  if (hasLog(next) && hasLog(directory)) moveData(fileSystem, directory, archive);
  move(fileSystem, next, directory, isLog);
  move(fileSystem, next, directory, isStore);
  fileSystem.removeDirectory(next);
  fileSystem.syncDirectory(directory);
}

/**
 * Moves a member's files to the subdirectory `archive`, leaving only the new identity. The directory
 * itself stays, because it may be a mount point, and must be locked. The identity is replaced last,
 * so that a second call can finish after a crash.
 */
export function archiveMember(fileSystem: FileSystem, { directory, archive, identity }: Archival): void {
  fileSystem.makeDirectory(archive);
  copySmallFile(fileSystem, directory, archive, IDENTITY_FILE);
  moveData(fileSystem, directory, archive);
  saveIdentity(fileSystem, directory, identity);
}

/**
 * Like archiveMember(), for corrupt files. Here the identity is replaced first, because a partly
 * moved log might otherwise open as the old member's, with entries missing.
 */
export function archiveCorruptMember(fileSystem: FileSystem, { directory, archive, identity }: Archival): void {
  fileSystem.makeDirectory(archive);
  if (!fileSystem.exists(`${archive}/${IDENTITY_FILE.name}`)) copySmallFile(fileSystem, directory, archive, IDENTITY_FILE);
  saveIdentity(fileSystem, directory, identity);
  moveData(fileSystem, directory, archive);
}

/**
 * The files about a log move before it, so that they are never compared with another log. The backend file moves last, because
 * without it, segments that an interrupted move has left would count as the log.
 */
function moveData(fileSystem: FileSystem, from: string, to: string): void {
  move(fileSystem, from, to, (name) => isStore(name) || describesLog(name));
  move(fileSystem, from, to, isSegment);
  if (fileSystem.exists(`${from}/${BACKEND_FILE.name}`)) move(fileSystem, from, to, isBackendFile);
}

function move(fileSystem: FileSystem, from: string, to: string, isMoved: (name: string) => boolean): void {
  for (const name of fileSystem.list(from)) if (isMoved(name)) fileSystem.rename(`${from}/${name}`, `${to}/${name}`);
  fileSystem.syncDirectory(to);
  fileSystem.syncDirectory(from);
}
