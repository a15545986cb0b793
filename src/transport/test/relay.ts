/**
 * A TCP relay to a member that a test can cut, so that one direction between two members can be
 * broken or frozen independently.
 */
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";

export class Relay {
  readonly #target: string;
  readonly #sockets = new Set<Socket>();
  readonly #toTarget = new WeakSet<Socket>();
  #isCut = false;
  /** Number of incoming connections, including those made while cut. */
  dials = 0;
  readonly #server: Server = createServer((inbound) => {
    this.dials += 1;
    this.#track(inbound);
    if (this.#isCut) {
      inbound.destroy();
      return;
    }
    const outbound = connect({ host: "127.0.0.1", port: Number(this.#target.slice(this.#target.lastIndexOf(":") + 1)) });
    this.#track(outbound);
    this.#toTarget.add(outbound);
    inbound.pipe(outbound);
    outbound.pipe(inbound);
    inbound.on("close", () => outbound.destroy());
    outbound.on("close", () => inbound.destroy());
  });

  constructor(target: string) {
    this.#target = target;
  }

  async listen(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen({ host: "127.0.0.1", port: 0 }, resolve));
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Breaks all connections, and every new one until heal(). */
  cut(): void {
    this.#isCut = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  heal(): void {
    this.#isCut = false;
  }

  /** Keeps the connections open but stops forwarding data. */
  freeze(): void {
    for (const socket of this.#sockets) {
      socket.unpipe();
      socket.pause();
    }
  }

  /** Keeps forwarding to the member on open connections, but drops its responses. */
  dropResponses(): void {
    for (const socket of this.#sockets) if (this.#toTarget.has(socket)) socket.unpipe().resume();
  }

  async close(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    await new Promise<void>((resolve) => this.#server.close(() => resolve()));
  }

  #track(socket: Socket): void {
    this.#sockets.add(socket);
    socket.on("error", () => {});
    socket.on("close", () => this.#sockets.delete(socket));
  }
}
