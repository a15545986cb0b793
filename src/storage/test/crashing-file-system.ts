import type { FileSystem } from "../../host/files/file-system.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";

/** The message of the error that fileSystemKilledAfter() throws. */
export const KILLED = "killed";

/**
 * Returns the real file system as seen by a process that is killed: the first `changes`
 * modifications succeed, and the next one throws.
 */
export function fileSystemKilledAfter(changes: number): FileSystem {
  const real = createNodeFileSystem({ sync: false });
  let remaining = changes;
  const change = (): FileSystem => {
    if (remaining-- === 0) throw new Error(KILLED);
    return real;
  };
  return {
    open: (path, mode) => (mode === "read" ? real : change()).open(path, mode),
    list: (path) => real.list(path),
    exists: (path) => real.exists(path),
    makeDirectory: (path) => change().makeDirectory(path),
    rename: (from, to) => change().rename(from, to),
    remove: (path) => real.remove(path),
    removeDirectory: (path) => change().removeDirectory(path),
    syncDirectory: (path) => real.syncDirectory(path),
  };
}
