/**
 * One client's way to a PostgreSQL server. It can fail, delay statements, and lead to another server, as an
 * address does after a failover.
 */
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { postgresUrl } from "./postgres.ts";

export class PostgresProxy {
  /** Called with what the client sends. It reaches the server when the result resolves, even if the client has gone by then. */
  onRequest: ((text: string) => Promise<void> | undefined) | undefined;
  /** Delays each response. */
  delayMs = 0;
  /** The highest number of connections that have been open at once. */
  peakConnections = 0;
  #connections = 0;
  readonly #server = createServer({ noDelay: true }, (inbound) => this.#forward(inbound));
  readonly #sockets = new Set<Socket>();
  #port: number;
  #fault: "slow" | "unreachable" | undefined;

  private constructor(port: number) {
    this.#port = port;
  }

  static async start({ port }: { readonly port: number }): Promise<PostgresProxy> {
    const proxy = new PostgresProxy(port);
    await once(proxy.#server.listen(0, "127.0.0.1"), "listening");
    return proxy;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  get url(): string {
    return postgresUrl(this.port);
  }

  /** A slow server never responds to what it gets meanwhile, and an unreachable one resets each connection. */
  setFault(fault: "slow" | "unreachable" | undefined): void {
    this.#fault = fault;
    if (fault === "unreachable") this.#disconnect();
  }

  switchTo({ port }: { readonly port: number }): void {
    this.#port = port;
    this.#disconnect();
  }

  close(): void {
    this.#server.close();
    this.#disconnect();
  }

  #disconnect(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  #forward(inbound: Socket): void {
    if (this.#fault === "unreachable") return void inbound.destroy();
    const outbound = connect({ host: "127.0.0.1", port: this.#port, noDelay: true });
    for (const socket of [inbound, outbound]) {
      this.#sockets.add(socket);
      socket.on("error", () => {}).on("close", () => this.#sockets.delete(socket));
    }
    this.peakConnections = Math.max(this.peakConnections, ++this.#connections);
    inbound.on("close", () => this.#connections--);
    let sent: Promise<unknown> = Promise.resolve();
    inbound.on("data", (chunk: Buffer) => {
      if (this.#fault === "slow") return;
      sent = Promise.all([sent, this.onRequest?.(chunk.toString("latin1"))]).then(() => outbound.write(chunk));
    });
    inbound.on("close", () => void sent.then(() => outbound.end()));
    let received: Promise<unknown> = Promise.resolve();
    outbound.on("data", (chunk: Buffer) => {
      received = Promise.all([received, this.delayMs > 0 && sleep(this.delayMs)]).then(() => inbound.write(chunk));
    });
    outbound.on("close", () => void received.then(() => inbound.end()));
  }
}
