/**
 * The plaintext and TLS listeners of one server thread, and their certificates. Certificates can be
 * rotated at any time, and take effect for new connections.
 */
import { createServer, type Server as NetServer, type Socket } from "node:net";
import { createServer as createTlsServer, type Server as TlsServer, type TLSSocket } from "node:tls";
import { checkCertificateRules } from "../host/tls/certificate-rules.ts";
import { FairShare } from "../host/memory/fair-share.ts";
import { listenAt } from "../host/network/node-listener.ts";
import { isPrivatePipe, PipeAuthenticator } from "../host/ipc/node-private-pipe.ts";
import { LogRateLimiter } from "../host/telemetry/log-rate-limiter.ts";
import { sniffTls } from "../host/tls/tls-sniffer.ts";
import type { RpcServer } from "../rpc/index.ts";
import { HandshakeTracker } from "./handshake-tracker.ts";
import { sharePort, type ListenAddress } from "./listen-addresses.ts";
import { reserveDescriptors } from "./descriptor-reserve.ts";
import type { ListenerTls, ResolvedServeOptions } from "./serve-options.ts";
import type { UnauthenticatedConnections } from "./unauthenticated-connections.ts";
import { maxOpenFiles } from "../host/files/node-open-files.ts";
import type { ServerThreadLog } from "./server-thread-log.ts";

/** Timeout for a client's TLS handshake, and for its first bytes on a port that serves both plaintext and TLS. */
const CLIENT_TLS_HANDSHAKE_TIMEOUT_MS = 10_000;
/**
 * Maximum number of connections whose protocol is still unknown on a port that serves both
 * plaintext and TLS. Beyond it, the oldest is closed.
 */
const SNIFFING_CONNECTIONS_MAX = 1_024;

type TcpListenAddress = ListenAddress & { readonly kind: "tcp" };

interface ListenerParts {
  /** This thread's share. */
  readonly maxConnections: number;
  readonly unauthenticated: UnauthenticatedConnections;
  readonly log: ServerThreadLog;
}

export class Listeners {
  readonly #rpc: RpcServer;
  readonly #options: ResolvedServeOptions;
  readonly #parts: ListenerParts;
  readonly #checkDescriptor: (socket: Socket) => void;
  /** Each closes a listener, or connections that have not reached the RPC server. */
  readonly #closers = new Set<() => void>();
  readonly #tlsServers: TlsServer[] = [];
  readonly #openedAddresses: ListenAddress[] = [];
  /** For connections to a port for both http and https that have not sent their first bytes. */
  readonly #sniffingBudget: FairShare;
  readonly #rejectionLogLimiter = new LogRateLimiter();
  #tls: ListenerTls | undefined;

  constructor(rpc: RpcServer, options: ResolvedServeOptions, parts: ListenerParts) {
    this.#rpc = rpc;
    this.#options = options;
    this.#parts = parts;
    this.#tls = options.tls;
    this.#sniffingBudget = new FairShare(Math.min(SNIFFING_CONNECTIONS_MAX, Math.ceil(parts.unauthenticated.maxCount / 2)));
    const message = "refusing connections: remaining file descriptors are reserved for the node";
    this.#checkDescriptor = reserveDescriptors(() => parts.log("warn", message, { maxOpenFiles: maxOpenFiles() ?? 0 }));
  }

  /**
   * Listens on an address. With `reusePort`, other threads share it and the kernel distributes the
   * connections. Resolves with the address and its bound port, or rejects with the system error.
   */
  async open(address: ListenAddress, reusePort: boolean): Promise<ListenAddress> {
    if (this.#openedAddresses.some((other) => sharePort(other, address))) return address;
    this.#openedAddresses.push(address);
    const { servers, port } = await listenAt(() => this.#create(address), address, reusePort ? { reusePort } : {});
    for (const server of servers) this.#closers.add(() => server.close());
    return address.kind === "unix" ? address : { ...address, port };
  }

  #create(address: ListenAddress): NetServer {
    if (address.kind === "unix" && !address.isSecure && isPrivatePipe(address.path)) {
      const authenticator = new PipeAuthenticator(address.path);
      this.#closers.add(() => authenticator.close());
      return createServer((socket) => authenticator.accept(socket, () => this.#accept(socket)));
    }
    const isMixed = this.#options.listen.some((other) => sharePort(other, address));
    const listener = address.isSecure && !isMixed ? this.#createTls() : createServer({ noDelay: true });
    listener.maxConnections = this.#parts.maxConnections;
    listener.on("connection", this.#checkDescriptor);
    if (isMixed) {
      const tlsServer = this.#createTls();
      listener.on("connection", (socket: Socket) => this.#sniff(socket, tlsServer));
    } else if (!address.isSecure) listener.on("connection", (socket: Socket) => this.#accept(socket));
    return listener;
  }

  /** `tlsServer` does not listen. It only performs handshakes. */
  #sniff(socket: Socket, tlsServer: TlsServer): void {
    if (socket.destroyed) return;
    const destroy = (): void => void socket.destroy();
    const share = this.#sniffingBudget.add(socket.remoteAddress ?? "local", this, destroy);
    this.#closers.add(destroy);
    const timer = setTimeout(destroy, CLIENT_TLS_HANDSHAKE_TIMEOUT_MS);
    const stopSniffing = (): void => {
      clearTimeout(timer);
      share.release();
      this.#closers.delete(destroy);
    };
    socket.on("error", () => {}).once("close", stopSniffing);
    const onTls = (): void => {
      stopSniffing();
      tlsServer.emit("connection", socket);
    };
    sniffTls(socket, onTls, () => {
      stopSniffing();
      this.#accept(socket);
    });
    share.grow(1);
  }

  logDropped(ip: string, error: string): void {
    const times = this.#rejectionLogLimiter.record(`${ip} ${error}`, performance.now());
    /**
     * @message dropped connection of a client
     * The client has violated HTTP/2, exceeded a limit such as the rate of canceled calls, or stopped responding. The record says
     * which. Its calls in flight have failed, and it may connect again.
     */
    if (times > 0) this.#parts.log("warn", "dropped connection of a client", { ip, error, times });
  }

  #logRejection(socket: Socket, error: string): void {
    const ip = socket.remoteAddress ?? "unknown";
    const times = this.#rejectionLogLimiter.record(`${ip} ${error}`, performance.now());
    /**
     * @message rejected connection on client endpoint
     * @message rejected OpenID Connect token
     * A client was denied, and the record says why. If the client is yours, fix its TLS settings or credentials
     * (docs/security.md).
     */
    if (times > 0) this.#parts.log("warn", "rejected connection on client endpoint", { ip, error, times });
  }

  #accept(socket: Socket): void {
    this.#rpc.accept(socket);
    if (!socket.destroyed) this.#parts.unauthenticated.add(socket);
  }

  #createTls(): TlsServer {
    const listener = createTlsServer({
      noDelay: true,
      handshakeTimeout: CLIENT_TLS_HANDSHAKE_TIMEOUT_MS,
      ...this.#tls,
      ALPNProtocols: this.#options.http === undefined ? ["h2"] : ["h2", "http/1.1"],
    });
    listener.on("tlsClientError", ({ code = "" }: NodeJS.ErrnoException, socket) => {
      // Health checks connect and close without a handshake.
      if (code.startsWith("ERR_SSL")) this.#logRejection(socket, code);
      socket.destroy();
    });
    const handshakes = new HandshakeTracker(listener, Math.ceil(this.#parts.unauthenticated.maxCount / 2));
    this.#closers.add(() => handshakes.destroyAll());
    listener.on("secureConnection", (socket) => {
      if (!rejectByCertificateRules(socket, this.#tls)) this.#accept(socket);
    });
    this.#tlsServers.push(listener);
    return listener;
  }

  /**
   * Uses these certificates for new connections. If they are invalid, throws the node:tls error and
   * keeps the old ones.
   */
  setCertificates(tls: ListenerTls): void {
    for (const listener of this.#tlsServers) listener.setSecureContext(tls);
    this.#tls = tls;
  }

  /** Stops accepting and aborts pending handshakes. Established connections stay with the RPC server. */
  close(): void {
    for (const close of this.#closers) close();
  }
}

/**
 * Closes a connection whose certificate passed verification but is rejected by the rules. Returns
 * whether it did.
 */
export function rejectByCertificateRules(socket: TLSSocket, tls: ListenerTls | undefined): boolean {
  const rules = tls?.rules;
  if (rules === undefined || checkCertificateRules(socket.getPeerX509Certificate(), rules) === undefined) return false;
  socket.on("error", () => {});
  socket.destroy();
  return true;
}

/**
 * Finds a port for several threads to share. Binds it exclusively first, because another process
 * might already be sharing the port and would receive our connections. Rejects with the system
 * error.
 */
export async function findSharedPort(address: TcpListenAddress): Promise<TcpListenAddress> {
  const { servers, port } = await listenAt(createServer, address);
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return { ...address, port };
}

/**
 * Returns whether the OS load-balances a port's connections across threads. Other systems either fail or give all connections
 * to the last listener. Transferring accepted sockets to the threads would work there too, but it costs more CPU time per
 * connection, makes every new connection wait for the application's thread, and is missing from Bun and Deno.
 */
export function canSharePort(): boolean {
  return process.platform === "linux";
}
