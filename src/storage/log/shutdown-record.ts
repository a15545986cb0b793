/**
 * Records the log's last group number in a separate file at clean shutdown. Without it, a log that
 * was truncated or lost its last segment would look complete. Group numbers never decrease, so the
 * record remains a valid lower bound after a restart.
 */
import type { FileSystem } from "../../host/files/file-system.ts";
import { loadSmallFile, saveSmallFile, type SmallFile } from "../small-file.ts";

/** The magic number is "dend". */
export const SHUTDOWN_FILE: SmallFile = { name: "shutdown", magic: 0x646e6564, description: "a shutdown record", maxBytes: 8 };

export function saveShutdownRecord(fileSystem: FileSystem, directory: string, groupNumber: number): void {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setFloat64(0, groupNumber, true);
  saveSmallFile(fileSystem, directory, SHUTDOWN_FILE, bytes);
}

/** Returns the recorded group number, or 0 if there was no clean shutdown. Throws CORRUPT or INCOMPATIBLE. */
export function loadShutdownRecord(fileSystem: FileSystem, directory: string): number {
  const bytes = loadSmallFile(fileSystem, directory, SHUTDOWN_FILE);
  return bytes === undefined ? 0 : new DataView(bytes.buffer).getFloat64(0, true);
}
