/** Distinguishes a mounted volume from a container's own disk. */
import { existsSync, statSync } from "node:fs";
import { dirname } from "node:path";

/** Returns whether the directory is, or will be created, on another file system than the container's root. */
export function isOnVolume(directory: string): boolean {
  if (!existsSync(directory) && dirname(directory) !== directory) return isOnVolume(dirname(directory));
  return statSync(directory).dev !== statSync("/").dev;
}
