/**
 * The kernel's exclusive open on macOS and Windows. It lasts until the file is closed or its thread
 * or process exits, however long the process is suspended. Child processes do not inherit it.
 */
import { closeSync, constants, openSync } from "node:fs";

/** O_EXLOCK in macOS's fcntl.h, and UV_FS_O_EXLOCK in libuv's win.h. Node.js passes them on, but exports neither. */
const O_EXLOCK = 0x20;
const UV_FS_O_EXLOCK = 0x1000_0000;

export const HAS_EXCLUSIVE_OPEN: boolean = process.platform === "darwin" || process.platform === "win32";

export interface ExclusiveFile {
  /** False if the file system or the runtime rejects or ignores the flag. The file is then merely open. */
  readonly isExclusive: boolean;
  close(): void;
}

/**
 * Creates a missing file. Only macOS can open a directory. Returns undefined if somebody else has it
 * open, and throws any other OS error.
 */
export function openExclusively(path: string, kind: "file" | "directory"): ExclusiveFile | undefined {
  const plain = kind === "file" ? constants.O_RDWR | constants.O_CREAT | constants.O_NOFOLLOW : constants.O_RDONLY;
  const exclusive = plain | (process.platform === "win32" ? UV_FS_O_EXLOCK : O_EXLOCK | constants.O_NONBLOCK);
  let descriptor: number | undefined;
  let isExclusive = false;
  const close = (): void => {
    if (descriptor !== undefined) closeSync(descriptor);
    descriptor = undefined;
  };
  try {
    descriptor = openUnlessBusy(path, exclusive);
    if (descriptor === undefined) return undefined;
    const second = openUnlessBusy(path, exclusive);
    if (second === undefined) isExclusive = true;
    else closeSync(second);
  } catch (error) {
    close();
    // File systems and runtimes reject the flag with all sorts of codes, but not with these.
    if (/^E(?:NOENT|PERM|ACCES|MFILE|NFILE|NOSPC|IO)$/.test((error as NodeJS.ErrnoException).code ?? "")) throw error;
    descriptor = openUnlessBusy(path, plain);
  }
  return descriptor === undefined ? undefined : { isExclusive, close };
}

function openUnlessBusy(path: string, flags: number): number | undefined {
  try {
    return openSync(path, flags, 0o600);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "EAGAIN" || code === "EBUSY") return undefined;
    throw error;
  }
}
