/**
 * Tracks a TLS server's connections that are still handshaking. Node.js does not expose them, and
 * leaves them open when the server closes.
 */
import type { Socket } from "node:net";
import type { Server } from "node:tls";
import { FairShare, type Share } from "../host/fair-share.ts";
import { getSocketDescriptor } from "./descriptor-reserve.ts";

export class HandshakeTracker {
  /** Raw sockets, keyed by the file descriptor that they share with their TLS sockets. */
  readonly #sockets = new Map<number, { readonly socket: Socket; readonly share: Share }>();

  /** Beyond `maxCount`, a handshake is evicted, so that idle connections cannot take all of the listener's slots. */
  constructor(server: Server, maxCount: number = Number.POSITIVE_INFINITY) {
    const budget = new FairShare(maxCount);
    server.on("connection", (socket: Socket) => {
      const descriptor = getSocketDescriptor(socket);
      if (descriptor < 0) return;
      const share = budget.add(socket.remoteAddress ?? "local", this, () => socket.destroy());
      this.#sockets.set(descriptor, { socket, share });
      socket.once("close", () => {
        share.release();
        if (this.#sockets.get(descriptor)?.socket === socket) this.#sockets.delete(descriptor);
      });
      share.grow(1);
    });
    server.on("secureConnection", (socket) => {
      const descriptor = getSocketDescriptor(socket);
      this.#sockets.get(descriptor)?.share.release();
      this.#sockets.delete(descriptor);
    });
  }

  /** Destroys the connections. */
  destroyAll(): void {
    for (const { socket } of this.#sockets.values()) socket.destroy();
  }
}
