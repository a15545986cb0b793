/**
 * A listener that the processes of one user find through a file. That file is a Unix socket, which its
 * permissions protect. On Windows it holds a random token, from which the name of a private pipe follows.
 */
// Not node-files.ts, whose retries would block the node's thread.
import { chmodSync, lstatSync, readFileSync, realpathSync, renameSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import type { Server, Socket } from "node:net";
import { basename, dirname } from "node:path";
import { connectTcp, createTcpServer, loadCrypto } from "../node-builtins.ts";
import { authenticatePipe, PipeAuthenticator, privatePipePath } from "./node-private-pipe.ts";
import { openSocketAddress } from "./node-socket-directory.ts";
import { bestEffort } from "../best-effort.ts";
import { giveSocketToOwner } from "../files/node-file-owner.ts";
import { PIPE_PUBLISH_RETRY_MS } from "../limits.ts";

/** Attempts to write the file that leads to a pipe. They outlast a virus scan of that file. */
const PIPE_PUBLISH_ATTEMPTS_MAX = 100;
const IS_WINDOWS = process.platform === "win32";

/**
 * Neither read nor write before `onConnected`. Failures are thrown or emitted, with EACCES or EPERM for another user's listener.
 */
export function connectPrivately(file: string, onConnected: () => void): Socket {
  if (IS_WINDOWS) {
    const path = pipeOf(file, readFileSync(file, "latin1"));
    const socket = connectTcp(path);
    authenticatePipe(socket, path, onConnected);
    return socket;
  }
  const address = openSocketAddress(dirname(file), basename(file));
  return connectTcp(address.path).once("connect", address.close).once("close", address.close).once("connect", onConnected);
}

/** Keeps clients away from the pipe of a dead listener, whose name another user may have taken. */
export function retireDeadListener(file: string): void {
  // A failure is harmless: either there was no listener, or clients will fail to authenticate the impostor.
  if (IS_WINDOWS) bestEffort(() => truncateSync(file));
}

/** Does not keep its thread alive. The caller must be the only one to listen at the file, which is replaced. */
export class PrivateListener {
  readonly #file: string;
  readonly #server: Server;
  readonly #onError: (error: unknown) => void;
  #authenticator: PipeAuthenticator | undefined;
  #fileId: string | undefined;
  #retryTimer: NodeJS.Timeout | undefined;

  constructor(file: string, onConnection: (socket: Socket) => void, onError: (error: unknown) => void) {
    this.#file = file;
    this.#onError = onError;
    this.#server = createTcpServer((socket) =>
      IS_WINDOWS ? this.#authenticator!.accept(socket, () => onConnection(socket)) : onConnection(socket),
    );
    this.#server.on("error", onError).unref();
    try {
      if (IS_WINDOWS) this.#listenOnPipe();
      else this.#listenOnSocket();
    } catch (error) {
      onError(error);
    }
  }

  /** Idempotent. Established connections stay open. */
  close(): void {
    clearTimeout(this.#retryTimer);
    // If the directory has been moved, the path may lead to another listener's file. A leftover is replaced by the next listener.
    if (this.#fileId !== undefined && bestEffort(() => identifyFile(this.#file)) === this.#fileId)
      bestEffort(() => rmSync(this.#file));
    this.#fileId = undefined;
    this.#server.close();
    this.#authenticator?.close();
  }

  #listenOnSocket(): void {
    // Bind a temporary name and rename it. libuv unlinks the bound path when the thread exits, and by then the final name may
    // belong to the next listener.
    const temporary = `${this.#file}.new`;
    rmSync(temporary, { force: true });
    const address = openSocketAddress(dirname(temporary), basename(temporary));
    this.#server.listen({ path: address.path, exclusive: true });
    address.close();
    // Root would follow a link that the other user has put there. The directory is private anyway.
    if (!giveSocketToOwner(temporary)) chmodSync(temporary, 0o600);
    this.#fileId = identifyFile(temporary);
    renameSync(temporary, this.#file);
  }

  #listenOnPipe(): void {
    const token = loadCrypto().randomUUID();
    const path = pipeOf(this.#file, token);
    this.#authenticator = new PipeAuthenticator(path);
    this.#server.listen({ path, exclusive: true });
    this.#publish(token, 1);
  }

  #publish(token: string, attempt: number): void {
    try {
      // Write in place, because a rename would fail while a client reads the file. A partial token is harmless: it names no pipe.
      writeFileSync(this.#file, token);
      this.#fileId = identifyFile(this.#file);
    } catch (error) {
      if (attempt === PIPE_PUBLISH_ATTEMPTS_MAX) return this.#onError(error);
      this.#retryTimer = setTimeout(() => this.#publish(token, attempt + 1), PIPE_PUBLISH_RETRY_MS).unref();
    }
  }
}

/** The name depends on the directory, so that a copy of the file does not lead to the original's listener. */
function pipeOf(file: string, token: string): string {
  // Some RAM disks lack the native call, which also resolves short names and substituted drives.
  const directory = bestEffort(() => realpathSync.native(dirname(file))) ?? realpathSync(dirname(file));
  return privatePipePath(`${token} ${directory.toLowerCase()}`);
}

function identifyFile(path: string): string {
  const { dev, ino } = lstatSync(path, { bigint: true });
  return `${dev}:${ino}`;
}
