/**
 * Lets root work in another user's directory without locking that user out: whatever root creates there belongs to the user. If
 * only the user's group is known, that group gets access. For everybody else, and in root's own directories, these functions do
 * what `node:fs` does.
 *
 * An entry is created under a temporary name, and gets its real one only after its owner. A kill therefore leaves nothing of
 * root's under a name that matters. The user can replace any path meanwhile, so ownership changes through descriptors, and
 * never through a symbolic link.
 *
 * Changing owners at the exit would not survive a kill, and seteuid() would change the whole process.
 */
import * as fs from "node:fs";
import { basename, dirname } from "node:path";
import { bestEffort, ignoreSystemError, systemErrorCode } from "../best-effort.ts";
import { randomUuid } from "../node-builtins.ts";
import { openSync } from "./node-files.ts";

const { O_APPEND, O_CREAT, O_DIRECTORY, O_EXCL, O_NOFOLLOW, O_RDONLY, O_RDWR, O_WRONLY } = fs.constants;
/** From Linux's fcntl.h. It opens a socket's file too. */
const O_PATH = 0x20_0000;
const STICKY = 0o1000;
const SETGID = 0o2000;
const WRITABLE_BY_GROUP = 0o020;
const WRITABLE_BY_OTHERS = 0o022;
/** Root may lack the capability or Node.js's permission, and a file system may have no owners or hard links. */
const UNSUPPORTED = /^E(?:PERM|INVAL|NOTSUP|OPNOTSUPP|NOSYS)$|^ERR_ACCESS_DENIED$/;
const GROUP_FILE_MODE = 0o660;
export const GROUP_DIRECTORY_MODE = 0o2770;

export const FILE_FLAGS: Readonly<Record<"create" | "write" | "append", number>> = {
  create: O_RDWR | O_CREAT | O_EXCL,
  write: O_RDWR,
  append: O_WRONLY | O_CREAT | O_APPEND,
};

interface Owner {
  /** 0 if root acts for the whole group. */
  readonly uid: number;
  readonly gid: number;
  /** That of the entry which revealed the owner. */
  readonly mode: number;
}

/** Returns whether root shares this directory with a group, as Kubernetes's `fsGroup` does with a volume. */
export function isGroupDirectory({ uid, gid, mode }: fs.Stats): boolean {
  // Elsewhere, a socket's mode cannot be changed without following links.
  if (process.platform !== "linux") return false;
  // Root's own group may owe its access to nothing but a umask.
  const isDeliberate = gid !== 0 || (mode & SETGID) !== 0;
  return uid === 0 && isDeliberate && (mode & WRITABLE_BY_GROUP) !== 0 && (mode & STICKY) === 0;
}

/** Returns the user or group for whom root acts in this directory, or undefined if this process acts for itself. */
export function findOtherOwner(directory: string): Owner | undefined {
  return bestEffort(() => {
    if (process.geteuid?.() !== 0) return undefined;
    const stats = fs.statSync(directory);
    // A volume often belongs to root, and admits the user through its group. In a sticky one, anybody could plant that file.
    const isShared = stats.uid === 0 && (stats.mode & WRITABLE_BY_OTHERS) !== 0 && (stats.mode & STICKY) === 0;
    const owner = isShared ? fs.lstatSync(`${directory}/identity`, { throwIfNoEntry: false }) : stats;
    if (owner !== undefined && owner.uid !== 0) return owner;
    return isGroupDirectory(stats) ? stats : undefined;
  });
}

/** Returns a descriptor. Only its owner can read a new file. Throws the OS error. */
export function openForOwner(file: string, flags: number): number {
  return inDirectoryOf(file, (path, owner) => {
    if (owner === undefined) return openSync(path, flags, 0o600);
    const created = (flags & O_CREAT) === 0 ? undefined : unlessUnsupported(() => createFile(path, flags, owner));
    return created ?? openSync(path, flags | O_NOFOLLOW, 0o600);
  });
}

/** Throws the OS error. */
export function writeForOwner(file: string, content: string | Uint8Array, flags: number = FILE_FLAGS.create): void {
  withDescriptor(openForOwner(file, flags), (descriptor) => fs.writeFileSync(descriptor, content));
}

/** Creates one directory that only its owner can enter. Throws the OS error, such as EEXIST. */
export function mkdirForOwner(directory: string): void {
  inDirectoryOf(directory, (path, owner) => {
    if (owner === undefined || fs.existsSync(path)) return fs.mkdirSync(path, 0o700);
    const temporary = temporaryBeside(path);
    fs.mkdirSync(temporary, 0o700);
    try {
      withDescriptor(openSync(temporary, O_RDONLY | O_DIRECTORY | O_NOFOLLOW), (descriptor) => {
        // The user could have moved another directory of root's to this name.
        if (fs.readdirSync(pathOf(descriptor) ?? temporary).length > 0) throw replacedError(directory);
        unlessUnsupported(() => giveToOwner(descriptor, owner, GROUP_DIRECTORY_MODE));
      });
      // Another process may have created it by now.
      ignoreSystemError("ENOTEMPTY", () => fs.renameSync(temporary, path));
    } finally {
      bestEffort(() => fs.rmdirSync(temporary));
    }
  });
}

/** Call it while the socket has a temporary name. Returns whether it is another user's. Throws the OS error. */
export function giveSocketToOwner(file: string): boolean {
  return inDirectoryOf(file, (path, owner) => {
    if (owner === undefined) return false;
    const give = (stats: fs.Stats, pinned?: string): void => {
      if (!stats.isSocket() || stats.nlink !== 1) throw replacedError(file);
      unlessUnsupported(() => {
        if (pinned === undefined) return fs.lchownSync(path, owner.uid, owner.gid);
        fs.chownSync(pinned, owner.uid, owner.gid);
        if (owner.uid === 0) fs.chmodSync(pinned, GROUP_FILE_MODE);
      });
    };
    if (process.platform !== "linux") give(fs.lstatSync(path));
    else withDescriptor(openSync(path, O_PATH | O_NOFOLLOW), (descriptor) => give(fs.fstatSync(descriptor), pathOf(descriptor)));
    return true;
  });
}

/** The group changes before the mode, so that no other group ever has access. */
function giveToOwner(descriptor: number, { uid, gid }: Owner, groupMode: number): void {
  fs.fchownSync(descriptor, uid, gid);
  if (uid === 0) fs.fchmodSync(descriptor, groupMode);
}

/** Returns undefined if the file exists. */
function createFile(path: string, flags: number, owner: Owner): number | undefined {
  if (fs.existsSync(path)) return undefined;
  const temporary = temporaryBeside(path);
  const descriptor = openSync(temporary, flags | O_EXCL, 0o600);
  try {
    giveToOwner(descriptor, owner, GROUP_FILE_MODE);
    // Unlike a rename, this replaces nothing.
    fs.linkSync(temporary, path);
    return descriptor;
  } catch (error) {
    fs.closeSync(descriptor);
    if (systemErrorCode(error) !== "EEXIST") throw error;
    return undefined;
  } finally {
    bestEffort(() => fs.unlinkSync(temporary));
  }
}

/** Pins the parent directory where /proc allows it, so that `path` is certain to be in a directory of `owner`. */
function inDirectoryOf<T>(entry: string, use: (path: string, owner: Owner | undefined) => T): T {
  if (findOtherOwner(dirname(entry)) === undefined) return use(entry, undefined);
  return withDescriptor(openSync(dirname(entry), O_RDONLY | O_DIRECTORY), (descriptor) => {
    const directory = pathOf(descriptor) ?? dirname(entry);
    return use(`${directory}/${basename(entry)}`, findOtherOwner(directory));
  });
}

function pathOf(descriptor: number): string | undefined {
  const path = `/proc/self/fd/${descriptor}`;
  return bestEffort(() => fs.existsSync(path)) === true ? path : undefined;
}

function temporaryBeside(path: string): string {
  return `${dirname(path)}/.${randomUuid()}.tmp`;
}

function withDescriptor<T>(descriptor: number, use: (descriptor: number) => T): T {
  try {
    return use(descriptor);
  } finally {
    fs.closeSync(descriptor);
  }
}

function unlessUnsupported<T>(operation: () => T): T | undefined {
  try {
    return operation();
  } catch (error) {
    if (!UNSUPPORTED.test(systemErrorCode(error) ?? "")) throw error;
    return undefined;
  }
}

function replacedError(path: string): Error {
  return Object.assign(new Error(`${path} was replaced while root was creating it`), { code: "ESTALE" });
}
