/** Gives SQLite's errors the codes that the engine acts on. `file` is the path of the database. */
// oxlint-disable-next-line no-restricted-imports -- the bytes are never read
import { randomFillSync } from "../../host/node-builtins.ts";
import { messageOf } from "../../errors.ts";
import { withOpenFile } from "../../host/files/file-system.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import { ignoreFileError, isNoSpace } from "../storage-errors.ts";

/** Result codes, from https://sqlite.org/rescode.html. */
const SQLITE_CORRUPT = 11;
const SQLITE_FULL = 13;
const SQLITE_NOTADB = 26;
const SQLITE_IOERR_WRITE = 778;
/** The WAL's index could not grow, which is how a full disk shows there. */
const SQLITE_IOERR_SHMSIZE = 4874;
/** More than SQLite writes at once. */
const QUOTA_PROBE_BYTES = 256 << 10;

export function translateError(error: unknown, file: string): unknown {
  const withCode = (code: string): Error => Object.assign(new Error(messageOf(error), { cause: error }), { code });
  if (isFull(error, file)) return withCode("ENOSPC");
  return [SQLITE_CORRUPT, SQLITE_NOTADB].includes(resultCodeOf(error) & 0xff) ? withCode("CORRUPT") : error;
}

export function unlessFull(file: string, run: () => void): void {
  try {
    run();
  } catch (error) {
    if (!isFull(error, file)) throw error;
  }
}

function resultCodeOf(error: unknown): number {
  return (error as { readonly errcode?: number } | undefined)?.errcode ?? 0;
}

function isFull(error: unknown, file: string): boolean {
  const code = resultCodeOf(error);
  return code === SQLITE_FULL || code === SQLITE_IOERR_SHMSIZE || (code === SQLITE_IOERR_WRITE && isAtQuota(file));
}

/** SQLite reports a file system's quota as an I/O error, and node:sqlite hides the errno. A write of our own shows it. */
function isAtQuota(file: string): boolean {
  const fileSystem = createNodeFileSystem({ sync: false });
  const path = `${file}-probe`;
  const remove = (): void => ignoreFileError(() => fileSystem.remove(path));
  try {
    remove();
    // Random bytes, because a file system may compress.
    withOpenFile(fileSystem, path, "create", (probe) => probe.write(randomFillSync(new Uint8Array(QUOTA_PROBE_BYTES)), 0));
    return false;
  } catch (error) {
    return isNoSpace(error);
  } finally {
    remove();
  }
}
