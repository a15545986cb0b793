/**
 * Measures the fsync latency of a small write, which is the lower bound on the latency of any
 * acknowledged write.
 */
import { closeSync, fdatasyncSync, writeSync } from "node:fs";
import path from "node:path";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import { openSync, rmSync } from "../../host/files/node-files.ts";
import { bestEffort } from "../../host/best-effort.ts";

const PROBE_BYTES = 512;

/**
 * Returns the latency in milliseconds, creating the directory if needed. Returns undefined if the
 * directory is not writable; opening the engine then reports why.
 */
export function measureFsyncMs(directory: string): number | undefined {
  const file = path.join(directory, `.sync-time-${process.pid}`);
  try {
    createNodeFileSystem({ sync: true }).makeDirectory(directory);
    const fd = openSync(file, "wx", 0o600);
    try {
      const block = new Uint8Array(PROBE_BYTES);
      // The first write also allocates space, so only the second is representative.
      writeSync(fd, block, 0, PROBE_BYTES, 0);
      fdatasyncSync(fd);
      const startedAt = performance.now();
      writeSync(fd, block, 0, PROBE_BYTES, 0);
      fdatasyncSync(fd);
      return performance.now() - startedAt;
    } finally {
      closeSync(fd);
    }
  } catch {
    return undefined;
  } finally {
    bestEffort(() => rmSync(file));
  }
}
