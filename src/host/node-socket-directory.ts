/** Addresses Unix sockets in a directory whose path may be too long for a socket address. */
import { closeSync, constants, openSync } from "node:fs";
import { invalidArgument } from "../errors.ts";
import { SOCKET_PATH_BYTES_MAX } from "./limits.ts";

export interface SocketDirectory {
  pathOf(name: string): string;
  close(): void;
}

/**
 * On Linux, a path that is too long is shortened by going through the directory's file descriptor.
 * Elsewhere it throws INVALID_ARGUMENT.
 */
export function openSocketDirectory(directory: string, longestName: string): SocketDirectory {
  if (Buffer.byteLength(`${directory}/${longestName}`) <= SOCKET_PATH_BYTES_MAX) {
    return { pathOf: (name) => `${directory}/${name}`, close: () => {} };
  }
  if (process.platform !== "linux") {
    const bytesMax = SOCKET_PATH_BYTES_MAX - longestName.length - 1;
    throw invalidArgument("dataDir", `path must be at most ${bytesMax} bytes long to fit the lock socket`);
  }
  let descriptor: number | undefined = openSync(directory, constants.O_RDONLY | constants.O_DIRECTORY);
  return {
    pathOf: (name) => `/proc/self/fd/${descriptor}/${name}`,
    close: () => {
      if (descriptor !== undefined) closeSync(descriptor);
      descriptor = undefined;
    },
  };
}
