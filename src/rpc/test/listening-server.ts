/**
 * A server with its own listener, for tests and benchmarks. An RpcServer only serves connections
 * accepted elsewhere.
 */
import { createServer, type AddressInfo, type ListenOptions, type Server, type Socket } from "node:net";
import { createServer as createTlsServer, type TlsOptions } from "node:tls";
import { RpcServer, type RpcServerOptions } from "../grpc/server.ts";

/** RpcServer options, plus the certificate if the listener uses TLS. */
export interface ListeningServerOptions extends RpcServerOptions {
  readonly tls?: TlsOptions;
}

/** A server that listens on one address. */
export class ListeningServer extends RpcServer {
  readonly #listener: Server;

  constructor({ tls, ...options }: ListeningServerOptions = {}) {
    super(options);
    const accept = (socket: Socket): void => this.accept(socket);
    if (tls === undefined) {
      this.#listener = createServer({ noDelay: true }, accept);
    } else {
      const ALPNProtocols = options.http1 === undefined ? ["h2"] : ["h2", "http/1.1"];
      this.#listener = createTlsServer({ ...tls, ALPNProtocols }, accept);
      this.#listener.on("tlsClientError", (_error, socket: Socket) => socket.destroy());
    }
  }

  /** The number of open HTTP/2 connections. */
  get connections(): number {
    return this.sessions.size;
  }

  /** The number of running handlers. */
  get runningCalls(): number {
    return this.context.running;
  }

  /** Bytes held for incomplete or unread requests. */
  get memoryBytes(): number {
    return this.context.memory.bytes;
  }

  /** Resolves with the port once listening. Defaults to a free port. */
  async listen(address: ListenOptions = { port: 0, host: "127.0.0.1" }): Promise<number> {
    await new Promise<void>((resolve, reject) => this.#listener.once("error", reject).listen(address, resolve));
    return (this.#listener.address() as AddressInfo).port;
  }

  override close(options: { readonly graceMs?: number } = {}): Promise<void> {
    this.#listener.close();
    return super.close(options);
  }
}
