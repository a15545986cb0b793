/**
 * Tracks a TLS server's connections that are still handshaking. Node.js does not expose them, and
 * leaves them open when the server closes.
 */
import type { Socket } from "node:net";
import type { Server } from "node:tls";
import { FairShare, type Share } from "../host/memory/fair-share.ts";
import { getSocketDescriptor } from "./node-internals.ts";

/** Returns what a raw socket shares with its TLS socket. A Unix domain socket has no address, but only a descriptor. */
function connectionKey(socket: Socket): string | number | undefined {
  const { localAddress, remoteAddress, remotePort } = socket;
  return remotePort ? `${localAddress} ${remoteAddress} ${remotePort}` : getSocketDescriptor(socket);
}

export class HandshakeTracker {
  /** Raw sockets, keyed by connectionKey(). */
  readonly #sockets = new Map<unknown, { readonly socket: Socket; readonly share: Share }>();

  /** Beyond `maxCount`, a handshake is evicted, so that idle connections cannot take all of the listener's slots. */
  constructor(server: Server, maxCount: number = Number.POSITIVE_INFINITY) {
    const budget = new FairShare(maxCount);
    server.on("connection", (socket: Socket) => {
      const key = connectionKey(socket);
      if (key === undefined) return;
      const share = budget.add(socket.remoteAddress ?? "local", this, () => socket.destroy());
      this.#sockets.set(key, { socket, share });
      socket.once("close", () => {
        share.release();
        if (this.#sockets.get(key)?.socket === socket) this.#sockets.delete(key);
      });
      share.grow(1);
    });
    server.on("secureConnection", (socket) => {
      const key = connectionKey(socket);
      this.#sockets.get(key)?.share.release();
      this.#sockets.delete(key);
    });
  }

  destroyAll(): void {
    for (const { socket } of this.#sockets.values()) socket.destroy();
  }
}
