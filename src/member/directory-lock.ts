/** Locks a data directory that no node of this process has open. */
import { EngineError, asEngineError } from "../errors.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { lockDataDirectory } from "../storage/data-directory-lock.ts";
import { FileError } from "../host/files/file-system.ts";
import { diskError } from "../storage/storage-errors.ts";

/**
 * Returns the error that opening the directory would fail with, or undefined if it is free. The
 * directory must exist. Rejects with DISK_FAILED.
 */
export async function checkDirectoryInUse(dataDir: string): Promise<EngineError<"IN_USE"> | undefined> {
  try {
    (await lockDataDirectory(dataDir, createNodeRandom())).release();
    return undefined;
  } catch (error) {
    if (EngineError.is(error, "IN_USE")) return error;
    throw error;
  }
}

/** Rejects with IN_USE if the directory stays locked for `waitMs`, or with the error of `action` as an EngineError. */
export async function withDirectoryLock<T>(directory: string, action: () => T | Promise<T>, waitMs = 0): Promise<T> {
  const lock = await lockDataDirectory(directory, createNodeRandom(), waitMs);
  try {
    return await action();
  } catch (error) {
    throw FileError.is(error) ? diskError(error, 0) : asEngineError(error);
  } finally {
    lock.release();
  }
}
