/**
 * Addresses Unix sockets in a directory whose path may be too long for a socket address. The sockets
 * stay in that directory. Only bind() and connect() go through a short alias, so processes need not
 * agree on one, and nothing depends on it afterward.
 */
import { closeSync, constants, existsSync, mkdtempSync, openSync, rmdirSync, symlinkSync, unlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { resolve } from "node:path";
import { SOCKET_PATH_BYTES_MAX } from "../limits.ts";
import { bestEffort } from "../best-effort.ts";

export interface SocketAddress {
  readonly path: string;
  /** Call it once the socket is bound or connected. Idempotent. */
  close(): void;
}

const fits = (path: string): boolean => Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX;

/** Throws the OS error if an alias is needed and cannot be created. */
export function openSocketAddress(directory: string, name: string): SocketAddress {
  if (fits(`${directory}/${name}`)) return { path: `${directory}/${name}`, close: () => {} };
  // This works in a container without a writable temporary directory.
  if (hasProcfs()) {
    const descriptor = openSync(directory, constants.O_RDONLY | constants.O_DIRECTORY);
    return { path: `/proc/self/fd/${descriptor}/${name}`, close: createCleanup(() => closeSync(descriptor)) };
  }
  const parent = createSocketDirectory(`d/${name}`);
  const close = createCleanup(
    () => unlinkSync(`${parent}/d`),
    () => rmdirSync(parent),
  );
  try {
    symlinkSync(resolve(directory), `${parent}/d`);
  } catch (error) {
    close();
    throw error;
  }
  return { path: `${parent}/d/${name}`, close };
}

/** Creates a temporary directory that only this user can enter, and in which `name` fits a socket address. */
export function createSocketDirectory(name: string): string {
  const prefix = resolve(tmpdir(), "d-engine-");
  // TMPDIR may be missing or be another user's, as under sudo.
  const preferred = fits(`${prefix}XXXXXX/${name}`) ? bestEffort(() => mkdtempSync(prefix)) : undefined;
  return preferred ?? mkdtempSync("/tmp/d-engine-");
}

function hasProcfs(): boolean {
  // Deno denies it without --allow-all.
  return process.platform === "linux" && bestEffort(() => existsSync("/proc/self/fd")) === true;
}

function createCleanup(...steps: (() => void)[]): () => void {
  return () => {
    // Failures are harmless: the system's cleanup of temporary files has removed the file already, or will do so later.
    for (const step of steps.splice(0)) bestEffort(step);
  };
}
