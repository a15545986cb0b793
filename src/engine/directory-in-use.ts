/** Checks, before the engine is opened, whether another process still holds a data directory. */
import { EngineError } from "../errors.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { lockDataDirectory } from "../storage/data-directory-lock.ts";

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
