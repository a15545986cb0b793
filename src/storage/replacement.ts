/**
 * Puts a new member into the data directory of an old one. The new member was written to a
 * directory inside of it. The files of the old one are moved to another directory there, and
 * nothing is deleted.
 *
 *   data/identity, *.log, store-...        the old member; afterwards the new one
 *   data/NEXT/identity, *.log, store-...   the new member; afterwards there is no such directory
 *   data/KEPT/identity, *.log, store-...   afterwards the old member, complete
 *
 * The identity is replaced first, in one step. The new identity says that its log begins at a
 * certain entry, and the old log does not. So if a crash comes in between, an opening refuses the
 * directory, until the replacement is called again and does the rest.
 */
import type { FileSystem } from "../host/file-system.ts";
import { IDENTITY_FILE, loadIdentity, saveIdentity } from "./identity-file.ts";
import { STORE_NAME } from "./log/log-state.ts";
import { segmentNumber } from "./log/segment.ts";
import { SHUTDOWN_FILE } from "./log/shutdown-record.ts";
import { copySmallFile } from "./small-file.ts";

export interface Replacement {
  readonly directory: string;
  /** The directory with the new member, which is complete and closed. */
  readonly next: string;
  /** The directory for the old member. It does not exist yet, or this replacement has made it. */
  readonly kept: string;
}

const isSegment = (name: string): boolean => segmentNumber(name) !== undefined;
const isStore = (name: string): boolean => STORE_NAME.test(name);
/** The shutdown record leaves before its log, so that it is never compared with another one. */
const precedesLog = (name: string): boolean => isStore(name) || name === SHUTDOWN_FILE.name;

/**
 * The directory must be locked. After a crash, a second call with the same arguments does what is
 * left to do. Throws a FileError, and CORRUPT if an identity cannot be read.
 */
export function replaceMember(fileSystem: FileSystem, { directory, next, kept }: Replacement): void {
  const hasLog = (path: string): boolean => fileSystem.list(path).some(isSegment);
  fileSystem.makeDirectory(kept);
  if (loadIdentity(fileSystem, kept) === undefined) copyIdentity(fileSystem, directory, kept);
  copyIdentity(fileSystem, next, directory);
  // The new log moves as one file, and before its store. So the log that is in the directory is the
  // old one for as long as `next` has another. The old log moves after its store.
  if (hasLog(next) && hasLog(directory)) {
    move(fileSystem, directory, kept, precedesLog);
    move(fileSystem, directory, kept, isSegment);
  }
  move(fileSystem, next, directory, isSegment);
  move(fileSystem, next, directory, isStore);
  fileSystem.removeDirectory(next);
  fileSystem.syncDirectory(directory);
}

/**
 * Moves the files of a member to `kept`, a directory inside of its own, which then has only the new
 * identity. The directory itself stays, because it may be a volume that was mounted there. It must
 * be locked. The identity is replaced last, so that a second call does what a crash has left.
 */
export function setMemberAside(
  fileSystem: FileSystem,
  { directory, kept, identity }: Omit<Replacement, "next"> & { readonly identity: Uint8Array },
): void {
  fileSystem.makeDirectory(kept);
  copyIdentity(fileSystem, directory, kept);
  move(fileSystem, directory, kept, precedesLog);
  move(fileSystem, directory, kept, isSegment);
  saveIdentity(fileSystem, directory, identity);
}

/**
 * Like setMemberAside(), for files that are corrupt. Here the identity is replaced first, because
 * what a crash leaves of the log might open as the old member's, with entries missing.
 */
export function setCorruptMemberAside(
  fileSystem: FileSystem,
  { directory, kept, identity }: Omit<Replacement, "next"> & { readonly identity: Uint8Array },
): void {
  fileSystem.makeDirectory(kept);
  if (!fileSystem.exists(`${kept}/${IDENTITY_FILE.name}`)) copyIdentity(fileSystem, directory, kept);
  saveIdentity(fileSystem, directory, identity);
  move(fileSystem, directory, kept, precedesLog);
  move(fileSystem, directory, kept, isSegment);
}

function copyIdentity(fileSystem: FileSystem, from: string, to: string): void {
  copySmallFile(fileSystem, from, to, IDENTITY_FILE);
}

function move(fileSystem: FileSystem, from: string, to: string, isMoved: (name: string) => boolean): void {
  for (const name of fileSystem.list(from)) if (isMoved(name)) fileSystem.rename(`${from}/${name}`, `${to}/${name}`);
  fileSystem.syncDirectory(to);
  fileSystem.syncDirectory(from);
}
