/* oxlint-disable no-restricted-globals, no-restricted-imports -- runs in the disk thread, outside the deterministic core */
/**
 * Ensures that only one engine uses a data directory. The lock is a Unix socket in the directory,
 * on which its holder listens. The OS closes the socket when the process exits, so a dead process
 * never holds the lock, and a contender can ask the holder for its PID. (A PID file would not work
 * across containers, and Node.js has no flock.) On Windows the lock is a named pipe, whose name the
 * OS keeps unique.
 *
 *   1. Each candidate listens on a socket with a random name, and only then renames it to
 *      lock-<id>.sock.
 *   2. It then looks for other sockets. Of two candidates, the later one to look sees the other.
 *   3. A socket that refuses connections belongs to a dead process, and the candidate removes it.
 *      This is safe because the name is never reused. A socket of another host is the exception
 *      (lock-host.ts).
 *   4. A candidate that sees a holder, or a candidate with a lower ID, aborts. If it sees a
 *      candidate with a higher ID, it waits: that one will either abort or, having missed this
 *      candidate, become the holder.
 */
import { readdirSync, realpathSync, renameSync, unlinkSync } from "node:fs";
import type { Server } from "node:net";
import { connectTcp, createHash, createTcpServer } from "../host/node-builtins.ts";
import { EngineError } from "../errors.ts";
import { checkLockHost, isOnNetworkFileSystem, recordLockHost } from "./lock-host.ts";
import { randomId, type Random } from "../host/random.ts";
import {
  DIRECTORY_LOCK_PROBE_TIMEOUT_MS,
  DIRECTORY_LOCK_CANDIDATE_WAIT_MS,
  DIRECTORY_LOCK_CANDIDATE_POLL_MS,
  DIRECTORY_LOCK_HOLDER_POLL_MS,
  DIRECTORY_LOCK_RESPONSE_BYTES_MAX,
} from "./limits.ts";
import { openSocketDirectory, type SocketDirectory } from "../host/node-socket-directory.ts";

export interface DataDirectoryLock {
  /** Unlocks the directory. Idempotent. */
  release(): void;
}

const SOCKET_NAME = /^lock-([0-9a-f]{16})\.sock$/;

interface Holder {
  readonly state: "dead" | "candidate" | "holder";
  readonly pid: number | undefined;
}

/**
 * Locks an existing directory. If another engine holds it, in this or another process, waits up to
 * `waitMs` milliseconds (default 0) and then rejects with IN_USE. Rejects with DISK_FAILED if the
 * directory cannot be locked, and with INVALID_ARGUMENT if its path is too long.
 */
export async function lockDataDirectory(directory: string, random: Random, waitMs = 0): Promise<DataDirectoryLock> {
  const deadline = performance.now() + waitMs;
  for (;;) {
    try {
      return process.platform === "win32" ? await lockPipe(directory) : await lockSocket(directory, random, true);
    } catch (error) {
      if (!EngineError.is(error, "IN_USE") || performance.now() >= deadline) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, DIRECTORY_LOCK_HOLDER_POLL_MS));
  }
}

/** Like lockDataDirectory(), but excludes only the processes of this host, and does not wait. Not for Windows. */
export function lockOnThisHost(directory: string, random: Random): Promise<DataDirectoryLock> {
  return lockSocket(directory, random, false);
}

async function lockPipe(directory: string): Promise<DataDirectoryLock> {
  const name = createHash("sha256").update(realpathSync(directory).toLowerCase()).digest("hex").slice(0, 32);
  const path = `\\\\.\\pipe\\d-engine-${name}`;
  const server = createLockServer(() => "holder");
  try {
    await listen(server, path);
  } catch (error) {
    server.close();
    const { code } = error as NodeJS.ErrnoException;
    if (code !== "EADDRINUSE" && code !== "EACCES") throw lockFailedError(directory, error);
    throw inUseError(directory, (await probe(path)).pid);
  }
  return { release: () => void server.close() };
}

async function lockSocket(directory: string, random: Random, excludesOtherHosts: boolean): Promise<DataDirectoryLock> {
  const id = randomId(random);
  const sockets = openSocketDirectory(directory, `lock-${id}.sock`);
  let isHeld = false;
  const server = createLockServer(() => (isHeld ? "holder" : "candidate"));
  const path = `${directory}/lock-${id}.sock`;
  let isRenamed = false;
  const release = (): void => {
    server.close();
    if (isRenamed) removeFile(path);
    removeFile(hostFileOf(path));
    isRenamed = false;
    sockets.close();
  };
  try {
    const temporary = `lock-${id}.new`;
    await listen(server, sockets.pathOf(temporary));
    if (excludesOtherHosts && isOnNetworkFileSystem(directory)) recordLockHost(hostFileOf(path));
    renameSync(`${directory}/${temporary}`, path);
    isRenamed = true;
    await waitForRivals(directory, { id, sockets });
    isHeld = true;
    return { release };
  } catch (error) {
    release();
    if (EngineError.is(error)) throw error;
    throw lockFailedError(directory, error);
  }
}

async function waitForRivals(directory: string, own: { readonly id: string; readonly sockets: SocketDirectory }): Promise<void> {
  const deadline = performance.now() + DIRECTORY_LOCK_CANDIDATE_WAIT_MS;
  for (;;) {
    let rival: Holder | undefined;
    for (const name of readdirSync(directory)) {
      const otherId = SOCKET_NAME.exec(name)?.[1];
      if (otherId === undefined || otherId === own.id) continue;
      const holder = await probe(own.sockets.pathOf(name));
      if (holder.state === "dead") removeDeadSocket(directory, `${directory}/${name}`);
      else if (holder.state === "holder" || otherId < own.id) throw inUseError(directory, holder.pid);
      else rival = holder;
    }
    if (rival === undefined) return;
    if (performance.now() > deadline) throw inUseError(directory, rival.pid);
    await new Promise((resolve) => setTimeout(resolve, DIRECTORY_LOCK_CANDIDATE_POLL_MS));
  }
}

function createLockServer(state: () => "holder" | "candidate"): Server {
  const server = createTcpServer((socket) => {
    socket.on("error", () => socket.destroy());
    socket.end(`${JSON.stringify({ pid: process.pid, state: state() })}\n`);
  });
  server.unref();
  return server;
}

function listen(server: Server, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once("error", reject);
    // Without `exclusive`, a worker of node:cluster would have its primary listen instead.
    server.listen({ path, exclusive: true }, () => {
      server.off("error", reject);
      // Later errors are ignored, because others can still connect and see that the lock is held.
      server.on("error", () => {});
      resolve();
    });
  });
}

/**
 * Queries the state of the process listening on a socket. One that times out or sends garbage is
 * still alive, and counts as a holder.
 */
function probe(path: string): Promise<Holder> {
  return new Promise((resolve) => {
    let text = "";
    const socket = connectTcp(path);
    const settle = (holder: Holder): void => {
      clearTimeout(timer);
      socket.destroy();
      resolve(holder);
    };
    const timer = setTimeout(() => settle({ state: "holder", pid: undefined }), DIRECTORY_LOCK_PROBE_TIMEOUT_MS);
    socket.setEncoding("utf8");
    socket.on("data", (chunk: string) => {
      text = (text + chunk).slice(0, DIRECTORY_LOCK_RESPONSE_BYTES_MAX);
    });
    socket.on("error", (error: NodeJS.ErrnoException) => {
      const isDead = error.code === "ECONNREFUSED" || error.code === "ENOENT";
      settle({ state: isDead ? "dead" : "holder", pid: undefined });
    });
    socket.on("end", () => settle(parseProbeResponse(text)));
  });
}

function parseProbeResponse(text: string): Holder {
  try {
    const response = JSON.parse(text) as { pid?: unknown; state?: unknown };
    const pid = typeof response.pid === "number" ? response.pid : undefined;
    return { state: response.state === "candidate" ? "candidate" : "holder", pid };
  } catch {
    return { state: "holder", pid: undefined };
  }
}

const hostFileOf = (socket: string): string => socket.replace(/sock$/, "host");

/** Throws IN_USE if the socket only seems dead because it is another host's. */
function removeDeadSocket(directory: string, path: string): void {
  if (isOnNetworkFileSystem(directory)) checkLockHost(directory, hostFileOf(path));
  removeFile(path);
  removeFile(hostFileOf(path));
}

function removeFile(path: string): void {
  try {
    unlinkSync(path);
  } catch {
    // The file is already gone, or the next candidate will find it dead and remove it.
  }
}

function inUseError(directory: string, pid: number | undefined): EngineError<"IN_USE"> {
  const holder = pid === undefined ? "another process" : pid === process.pid ? "this process" : `process ${pid}`;
  const details = { what: "dataDir", at: directory, ...(pid === undefined ? {} : { pid }) } as const;
  return new EngineError("IN_USE", `${directory} is in use by ${holder}`, details);
}

function lockFailedError(directory: string, error: unknown): EngineError<"DISK_FAILED"> {
  const errno = (error as NodeJS.ErrnoException).code ?? "UNKNOWN";
  const message = `failed to lock data directory ${directory}: ${errno}`;
  return new EngineError("DISK_FAILED", message, { operation: "lock", path: directory, errno }, { cause: error });
}
