/**
 * Limits unauthenticated connections while auth is enabled. Otherwise any client could occupy all
 * connection slots indefinitely.
 *
 * After a minute, an unauthenticated connection is drained without failing any call: with GOAWAY,
 * or with "Connection: close" on its next response. Probes and scrapers, which never authenticate,
 * are therefore unaffected. A connection that stays open is later destroyed. Over the limit, the
 * oldest connection of the address with the most connections is closed immediately, so that a new
 * client always has a chance to authenticate.
 */
import type { Socket } from "node:net";
import { FairShare, type Share } from "../host/memory/fair-share.ts";
import { getCallPeer, type CallPeer } from "../rpc/index.ts";
import { UNAUTHENTICATED_TIMEOUTS_DEFAULT } from "./limits.ts";

interface TrackedConnection {
  readonly socket: Socket;
  readonly sinceMs: number;
  readonly share: Share;
  isDraining: boolean;
}

interface UnauthenticatedConnectionsOptions {
  readonly maxCount: number;
  readonly onEvicted?: () => void;
  readonly isAuthEnabled: () => boolean;
  /** Asks an HTTP/2 client to move to a new connection. */
  readonly drain: (socket: Socket) => void;
}

/** The unauthenticated connections of one server thread. */
export class UnauthenticatedConnections {
  readonly maxCount: number;
  readonly #options: UnauthenticatedConnectionsOptions;
  readonly #timeouts: typeof UNAUTHENTICATED_TIMEOUTS_DEFAULT;
  /** Oldest first. */
  readonly #connections = new Map<CallPeer, TrackedConnection>();
  readonly #budget: FairShare;
  #timer: NodeJS.Timeout | undefined;

  constructor(
    options: UnauthenticatedConnectionsOptions,
    timeouts: typeof UNAUTHENTICATED_TIMEOUTS_DEFAULT = UNAUTHENTICATED_TIMEOUTS_DEFAULT,
  ) {
    this.maxCount = options.maxCount;
    this.#options = options;
    this.#timeouts = timeouts;
    this.#budget = new FairShare(options.maxCount);
  }

  add(socket: Socket): void {
    if (!this.#options.isAuthEnabled()) return;
    const peer = getCallPeer(socket);
    const share = this.#budget.add(peer.address, this, () => {
      this.#options.onEvicted?.();
      this.#destroy(peer);
    });
    this.#connections.set(peer, { socket, sinceMs: performance.now(), share, isDraining: false });
    socket.once("close", () => this.#untrack(peer));
    this.#timer ??= setInterval(() => this.#check(), this.#timeouts.checkIntervalMs).unref();
    share.grow(1);
  }

  /** Records that an authenticated user made a call on this peer's connection. */
  markAuthenticated(peer: CallPeer): void {
    if (this.#connections.size > 0) this.#untrack(peer);
  }

  /** Returns whether this peer's connection should close after its next response. */
  shouldClose(peer: CallPeer): boolean {
    return this.#connections.get(peer)?.isDraining === true;
  }

  #check(): void {
    if (!this.#options.isAuthEnabled()) for (const peer of this.#connections.keys()) this.#untrack(peer);
    const nowMs = performance.now();
    for (const [peer, connection] of this.#connections) {
      const ageMs = nowMs - connection.sinceMs;
      if (ageMs < this.#timeouts.drainAfterMs) break;
      if (!connection.isDraining) this.#options.drain(connection.socket);
      else if (ageMs >= this.#timeouts.closeAfterMs) this.#destroy(peer);
      connection.isDraining = true;
    }
    if (this.#connections.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #destroy(peer: CallPeer): void {
    this.#connections.get(peer)?.socket.destroy();
    this.#untrack(peer);
  }

  #untrack(peer: CallPeer): void {
    this.#connections.get(peer)?.share.release();
    this.#connections.delete(peer);
  }
}
