/**
 * Named pipes between the processes of one Windows user. Other users can list and open pipes, and
 * can take a name once its server has gone, so both ends first prove that they know the user's secret:
 *
 *   1. The client sends a nonce.
 *   2. The server sends a nonce and its proof.
 *   3. The client verifies that, and sends its own proof.
 *
 * A proof is an HMAC of the sender's role, the pipe's name and both nonces, so it cannot be reflected,
 * relayed to another pipe, or replayed. What follows needs no protection: only a pipe's creator may add
 * instances to it, so nobody can get between two ends that agree on the name.
 *
 * Node.js can neither set a pipe's ACL nor ask who is at its other end, and Bun and Deno lack TLS with a pre-shared key.
 */
import type { Socket } from "node:net";
import { createHash, createHmac, loadCrypto } from "../node-builtins.ts";
import { loadUserSecret } from "./node-user-secret.ts";
import { realTime } from "../time/node-timers.ts";

/** How long either end of a pipe waits for the other to authenticate. That takes one and a half local round trips. */
const PIPE_HANDSHAKE_TIMEOUT_MS = 5_000;
/** Maximum number of unauthenticated connections to a pipe. It lets all attached engines reconnect at once. */
export const PIPE_HANDSHAKES_MAX = 512;
const PREFIX = "\\\\.\\pipe\\d-engine-private-";
const NONCE_BYTES = 32;
const PROOF_BYTES = 32;

/** `seed` must be unpredictable, so that nobody can take the name first. */
export function privatePipePath(seed: string): string {
  return PREFIX + createHash("sha256").update(seed).digest("hex").slice(0, 32);
}

export function isPrivatePipe(path: string): boolean {
  return path.startsWith(PREFIX);
}

/** The client's side. Destroys the socket with EACCES if the server's proof is wrong. Write nothing before the callback. */
export function authenticatePipe(socket: Socket, path: string, onAuthenticated: () => void): void {
  const stopTimer = limitHandshake(socket);
  const nonce = loadCrypto().randomBytes(NONCE_BYTES);
  socket.write(nonce);
  receive(socket, NONCE_BYTES + PROOF_BYTES, (response) => {
    const proofs = computeProofs(path, nonce, response.subarray(0, NONCE_BYTES));
    checkProof(response.subarray(NONCE_BYTES), proofs.server);
    stopTimer();
    socket.write(proofs.client);
    onAuthenticated();
  });
}

/** The server's side. */
export class PipeAuthenticator {
  readonly #path: string;
  /** Connections that have not sent their nonce yet, and those that have not sent their proof yet. Both are oldest first. */
  readonly #silent = new Set<Socket>();
  readonly #challenged = new Set<Socket>();

  constructor(path: string) {
    this.#path = path;
  }

  accept(socket: Socket, onAuthenticated: () => void): void {
    // Evict instead of rejecting, so that idle connections keep nobody out. Other users can open the pipe only for reading, so
    // their connections stay in #silent.
    if (this.#silent.size + this.#challenged.size >= PIPE_HANDSHAKES_MAX) {
      const [oldest] = this.#silent.size > this.#challenged.size ? this.#silent : this.#challenged;
      this.#forget(oldest!.destroy());
    }
    this.#silent.add(socket);
    const stopTimer = limitHandshake(socket);
    socket.on("error", () => socket.destroy()).once("close", () => this.#forget(socket));
    receive(socket, NONCE_BYTES, (clientNonce) => {
      this.#silent.delete(socket);
      this.#challenged.add(socket);
      const nonce = loadCrypto().randomBytes(NONCE_BYTES);
      const proofs = computeProofs(this.#path, clientNonce, nonce);
      socket.write(Buffer.concat([nonce, proofs.server]));
      receive(socket, PROOF_BYTES, (proof) => {
        checkProof(proof, proofs.client);
        stopTimer();
        this.#forget(socket);
        onAuthenticated();
      });
    });
  }

  /** Aborts the pending handshakes. */
  close(): void {
    for (const socket of [...this.#silent, ...this.#challenged]) socket.destroy();
  }

  #forget(socket: Socket): void {
    this.#silent.delete(socket);
    this.#challenged.delete(socket);
  }
}

function computeProofs(path: string, clientNonce: Buffer, serverNonce: Buffer): Record<"client" | "server", Buffer> {
  const secret = loadUserSecret();
  const prove = (role: string): Buffer =>
    createHmac("sha256", secret).update(`${role} ${path}`).update(clientNonce).update(serverNonce).digest();
  return { client: prove("client"), server: prove("server") };
}

function checkProof(received: Buffer, expected: Buffer): void {
  if (!loadCrypto().timingSafeEqual(received, expected))
    throw Object.assign(new Error("the other end of the pipe belongs to another user"), { code: "EACCES" });
}

/** Returns a function that lifts the time limit. */
function limitHandshake(socket: Socket): () => void {
  const timer = realTime.setTimeout(() => socket.destroy(), PIPE_HANDSHAKE_TIMEOUT_MS).unref();
  const stop = (): void => realTime.clearTimeout(timer);
  socket.once("close", stop);
  return stop;
}

/** Leaves further bytes to the listener that `onReceived` adds. If that throws, destroys the socket with its error. */
function receive(socket: Socket, bytes: number, onReceived: (received: Buffer) => void): void {
  let received = Buffer.alloc(0);
  const onData = (chunk: Buffer): void => {
    received = Buffer.concat([received, chunk]);
    if (received.length < bytes || socket.destroyed) return;
    socket.off("data", onData).pause();
    if (received.length > bytes) socket.unshift(received.subarray(bytes));
    try {
      onReceived(received.subarray(0, bytes));
      socket.resume();
    } catch (error) {
      socket.destroy(error as Error);
    }
  };
  socket.on("data", onData);
}
