/* oxlint-disable no-restricted-globals, no-restricted-imports -- runs in the disk thread, outside the deterministic core */
/**
 * Locks a directory with a Unix socket in it, on which the holder listens. The OS closes the socket
 * when the process exits, so a dead process never holds the lock, and a contender can ask the holder
 * for its PID. (A PID file would not work across containers.) On Windows it is a named pipe, whose
 * name the OS keeps unique.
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
import { lstatSync, readdirSync, realpathSync, renameSync, unlinkSync } from "node:fs";
import type { Server } from "node:net";
import { connectTcp, createHash, createTcpServer } from "../host/node-builtins.ts";
import { EngineError } from "../errors.ts";
import { checkLockHost, isOnNetworkFileSystem, recordLockHost } from "./lock-host.ts";
import { randomId, type Random } from "../host/random.ts";
import { DIRECTORY_LOCK_CANDIDATE_WAIT_MS, DIRECTORY_LOCK_CANDIDATE_POLL_MS } from "./limits.ts";
import { openSocketAddress } from "../host/ipc/node-socket-directory.ts";
import { parsedFields } from "../core/ascii-json.ts";
import { bestEffort } from "../host/best-effort.ts";
import { giveSocketToOwner } from "../host/files/node-file-owner.ts";
import { monotonicMs, realTime, sleepInRealTime } from "../host/time/node-timers.ts";

/** Timeout for a lock holder to send its PID. One that does not respond is still alive and counts as the holder. */
const DIRECTORY_LOCK_PROBE_TIMEOUT_MS = 1000;
/** Maximum size of a lock holder's response, which is a line of JSON with its PID and state. */
const DIRECTORY_LOCK_RESPONSE_BYTES_MAX = 256;
const SOCKET_NAME = /^lock-([0-9a-f]{16})\.sock$/;

interface Holder {
  readonly state: "missing" | "dead" | "candidate" | "holder";
  readonly pid: number | undefined;
}

/** Like lockSocket(), for Windows. */
export async function lockPipe(directory: string): Promise<() => void> {
  const name = createHash("sha256").update(realpathSync(directory).toLowerCase()).digest("hex").slice(0, 32);
  const path = `\\\\.\\pipe\\d-engine-${name}`;
  // Wine lets two servers listen on one name.
  const holder = await probe(path);
  if (holder.state === "holder") throw inUseError(directory, holder.pid);
  const server = createLockServer(() => "holder");
  try {
    await listen(server, path);
  } catch (error) {
    server.close();
    const { code } = error as NodeJS.ErrnoException;
    if (code !== "EADDRINUSE" && code !== "EACCES") throw error;
    throw inUseError(directory, (await probe(path)).pid);
  }
  return () => void server.close();
}

/** Adds a function to `undo` at once, which ends the candidacy or releases the lock. Rejects with IN_USE or the OS error. */
export async function lockSocket(
  directory: string,
  random: Random,
  excludesOtherHosts: boolean,
  undo: DisposableStack,
): Promise<void> {
  const id = randomId(random);
  let isHeld = false;
  const server = createLockServer(() => (isHeld ? "holder" : "candidate"));
  const path = `${directory}/lock-${id}.sock`;
  const temporary = `lock-${id}.new`;
  undo.defer(() => {
    server.close();
    for (const file of [`${directory}/${temporary}`, path, hostFileOf(path)]) removeLockFile(file);
  });
  const address = openSocketAddress(directory, temporary);
  await listen(server, address.path).finally(address.close);
  giveSocketToOwner(`${directory}/${temporary}`);
  if (excludesOtherHosts && isOnNetworkFileSystem(directory)) recordLockHost(hostFileOf(path));
  renameSync(`${directory}/${temporary}`, path);
  await waitForRivals(directory, id);
  isHeld = true;
}

/** Looks for the holder without competing for the lock. */
export async function findSocketHolder(directory: string): Promise<Pick<Holder, "pid"> | undefined> {
  for (const name of readdirSync(directory)) {
    const holder = SOCKET_NAME.test(name) ? await probeSocket(directory, name) : undefined;
    if (holder?.state === "holder") return holder;
  }
  return undefined;
}

async function waitForRivals(directory: string, id: string): Promise<void> {
  const deadline = monotonicMs() + DIRECTORY_LOCK_CANDIDATE_WAIT_MS;
  for (;;) {
    let rival: Holder | undefined;
    for (const name of readdirSync(directory)) {
      const otherId = SOCKET_NAME.exec(name)?.[1];
      if (otherId === undefined || otherId === id) continue;
      const holder = await probeSocket(directory, name);
      if (holder.state === "dead") removeDeadSocket(directory, `${directory}/${name}`);
      else if (holder.state === "holder" || otherId < id) throw inUseError(directory, holder.pid);
      else rival = holder;
    }
    if (rival === undefined) return;
    if (monotonicMs() > deadline) throw inUseError(directory, rival.pid);
    await sleepInRealTime(DIRECTORY_LOCK_CANDIDATE_POLL_MS);
  }
}

function createLockServer(state: () => "holder" | "candidate"): Server {
  const server = createTcpServer((socket) => {
    socket.on("error", () => socket.destroy());
    socket.end(`${JSON.stringify({ pid: process.pid, state: state() })}\n`);
  });
  return server.unref();
}

function listen(server: Server, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    // Later errors are ignored, because others can still connect and see that the lock is held.
    server.on("error", reject);
    // Without `exclusive`, a worker of node:cluster would have its primary listen instead.
    server.listen({ path, exclusive: true }, resolve);
  });
}

async function probeSocket(directory: string, name: string): Promise<Holder> {
  const address = openSocketAddress(directory, name);
  const holder = await probe(address.path).finally(address.close);
  if (holder.state !== "missing") return holder;
  // The socket may still exist even though its temporary alias is gone.
  const isGone = lstatSync(`${directory}/${name}`, { throwIfNoEntry: false }) === undefined;
  return { state: isGone ? "dead" : "holder", pid: undefined };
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
      realTime.clearTimeout(timer);
      socket.destroy();
      resolve(holder);
    };
    const timer = realTime.setTimeout(() => settle({ state: "holder", pid: undefined }), DIRECTORY_LOCK_PROBE_TIMEOUT_MS);
    socket.setEncoding("utf8");
    socket.on("data", (chunk: string) => {
      text = (text + chunk).slice(0, DIRECTORY_LOCK_RESPONSE_BYTES_MAX);
    });
    socket.on("error", (error: NodeJS.ErrnoException) => {
      settle({ state: error.code === "ECONNREFUSED" ? "dead" : error.code === "ENOENT" ? "missing" : "holder", pid: undefined });
    });
    socket.on("end", () => settle(parseProbeResponse(text)));
  });
}

function parseProbeResponse(text: string): Holder {
  const { pid, state } = parsedFields(bestEffort((): unknown => JSON.parse(text)));
  return { state: state === "candidate" ? "candidate" : "holder", pid: typeof pid === "number" ? pid : undefined };
}

const hostFileOf = (socket: string): string => socket.replace(/sock$/, "host");

/** Throws IN_USE if the socket only seems dead because it is another host's. */
function removeDeadSocket(directory: string, path: string): void {
  if (isOnNetworkFileSystem(directory)) checkLockHost(directory, hostFileOf(path));
  removeLockFile(path);
  removeLockFile(hostFileOf(path));
}

export function removeLockFile(path: string): void {
  // Otherwise the file is already gone, or the next candidate will find it dead and remove it.
  bestEffort(() => unlinkSync(path));
}

export function inUseError(directory: string, pid: number | undefined): EngineError<"IN_USE"> {
  const holder = pid === undefined ? "another process" : pid === process.pid ? "this process" : `process ${pid}`;
  const details = { resource: "dataDir", location: directory, ...(pid === undefined ? {} : { pid }) } as const;
  return new EngineError("IN_USE", `${directory} is in use by ${holder}`, details);
}
