/**
 * The plaintext and TLS listeners of one server thread, and their certificates. Certificates can be
 * rotated at any time, and take effect for new connections.
 */
import { createServer, type Server as NetServer, type Socket } from "node:net";
import { createServer as createTlsServer, type Server as TlsServer, type TLSSocket } from "node:tls";
import { refusalByRules } from "../host/certificate-rules.ts";
import { FairShare } from "../host/fair-share.ts";
import { listenAt } from "../host/node-listening.ts";
import { RareLines } from "../host/rare-lines.ts";
import { sniffTls } from "../host/tls-sniffer.ts";
import type { RpcServer } from "../rpc/index.ts";
import { Handshakes } from "./handshakes.ts";
import { sharePort, type ListenPlace } from "./listen-addresses.ts";
import type { DescriptorReserve } from "./open-files.ts";
import type { ListenerTls } from "./serve-options.ts";
import type { Strangers } from "./strangers.ts";

const HANDSHAKE_MS = 10_000;
/** Beyond this many connections whose protocol is unknown, the oldest from the address with the most is closed. */
const UNDECIDED_MAX = 1_024;

type Log = (level: "warn", message: string, fields: Readonly<Record<string, string | number>>) => void;
type TcpPlace = ListenPlace & { readonly kind: "tcp" };

/** The listeners of one server thread. */
export class Listeners {
  readonly #rpc: RpcServer;
  readonly #connectionsMax: number;
  readonly #reserve: DescriptorReserve;
  readonly #strangers: Strangers;
  readonly #alpn: string[];
  readonly #listeners: NetServer[] = [];
  readonly #secure: TlsServer[] = [];
  readonly #handshakes: Handshakes[] = [];
  readonly #places: readonly ListenPlace[];
  readonly #opened: ListenPlace[] = [];
  /** Connections to a port for both http and https that have not sent their first bytes. */
  readonly #undecided = new Set<Socket>();
  readonly #undecidedBudget: FairShare;
  readonly #log: Log;
  readonly #rejections = new RareLines();
  /** The current certificates and client requirements. */
  #tls: ListenerTls | undefined;

  /** `hasHttp` enables HTTP/1.1 alongside HTTP/2. */
  constructor(
    rpc: RpcServer,
    options: {
      readonly connectionsMax: number;
      readonly hasHttp: boolean;
      readonly reserve: DescriptorReserve;
      readonly strangers: Strangers;
      /** All places that will be opened. */
      readonly places: readonly ListenPlace[];
      readonly log: Log;
    },
  ) {
    this.#rpc = rpc;
    this.#connectionsMax = options.connectionsMax;
    this.#reserve = options.reserve;
    this.#strangers = options.strangers;
    this.#undecidedBudget = new FairShare(Math.min(UNDECIDED_MAX, Math.ceil(options.strangers.countMax / 2)));
    this.#places = options.places;
    this.#log = options.log;
    this.#alpn = options.hasHttp ? ["h2", "http/1.1"] : ["h2"];
  }

  /**
   * Listens on an address. With `reusePort`, other threads share it and the kernel distributes the
   * connections. Resolves with the address and its bound port, or rejects with the system error.
   */
  async open(place: ListenPlace, tls: ListenerTls | undefined, reusePort = false): Promise<ListenPlace> {
    this.#tls = tls;
    if (this.#opened.some((other) => sharePort(other, place))) return place;
    this.#opened.push(place);
    const { servers, port } = await listenAt(() => this.#create(place), place, reusePort ? { reusePort } : {});
    this.#listeners.push(...servers);
    return place.kind === "unix" ? place : { ...place, port };
  }

  #create(place: ListenPlace): NetServer {
    const isMixed = this.#places.some((other) => sharePort(other, place));
    const listener = place.isSecure && !isMixed ? this.#createTls() : createServer({ noDelay: true });
    listener.maxConnections = this.#connectionsMax;
    listener.on("connection", (socket: Socket) => this.#reserve.check(socket));
    if (isMixed) {
      const secure = this.#createTls();
      listener.on("connection", (socket: Socket) => this.#sniff(socket, secure));
    } else if (!place.isSecure) listener.on("connection", (socket: Socket) => this.#accept(socket));
    return listener;
  }

  /** `secure` does not listen. It only performs handshakes. */
  #sniff(socket: Socket, secure: TlsServer): void {
    if (socket.destroyed) return;
    const share = this.#undecidedBudget.add(socket.remoteAddress ?? "local", this, () => socket.destroy());
    this.#undecided.add(socket);
    const timer = setTimeout(() => socket.destroy(), HANDSHAKE_MS);
    const decided = (): void => {
      clearTimeout(timer);
      share.release();
      this.#undecided.delete(socket);
    };
    socket.on("error", () => {}).once("close", decided);
    const onTls = (): void => {
      decided();
      secure.emit("connection", socket);
    };
    sniffTls(socket, onTls, () => {
      decided();
      this.#accept(socket);
    });
    share.grow(1);
  }

  #logRejection(socket: Socket, error: string): void {
    const ip = socket.remoteAddress ?? "unknown";
    const times = this.#rejections.due(`${ip} ${error}`, performance.now());
    if (times > 0) this.#log("warn", "rejected connection on client endpoint", { ip, error, times });
  }

  #accept(socket: Socket): void {
    this.#rpc.accept(socket);
    if (!socket.destroyed) this.#strangers.add(socket);
  }

  #createTls(): TlsServer {
    const listener = createTlsServer({ noDelay: true, handshakeTimeout: HANDSHAKE_MS, ...this.#tls, ALPNProtocols: this.#alpn });
    listener.on("tlsClientError", ({ code = "" }: NodeJS.ErrnoException, socket) => {
      // Health checks connect and close without a handshake.
      if (code.startsWith("ERR_SSL")) this.#logRejection(socket, code);
      socket.destroy();
    });
    this.#handshakes.push(new Handshakes(listener, Math.ceil(this.#strangers.countMax / 2)));
    listener.on("secureConnection", (socket) => {
      if (!isRefused(socket, this.#tls)) this.#accept(socket);
    });
    this.#secure.push(listener);
    return listener;
  }

  /**
   * Uses these certificates for new connections. If they are invalid, throws the node:tls error and
   * keeps the old ones.
   */
  renew(tls: ListenerTls): void {
    for (const listener of this.#secure) listener.setSecureContext(tls);
    this.#tls = tls;
  }

  /** Stops accepting and aborts pending handshakes. Established connections stay with the RPC server. */
  close(): void {
    for (const listener of this.#listeners) listener.close();
    for (const socket of this.#undecided) socket.destroy();
    for (const handshakes of this.#handshakes) handshakes.end();
  }
}

/**
 * Closes a connection whose certificate passed verification but is rejected by the rules. Returns
 * whether it did.
 */
export function isRefused(socket: TLSSocket, tls: ListenerTls | undefined): boolean {
  const rules = tls?.rules;
  if (rules === undefined || refusalByRules(socket.getPeerX509Certificate(), rules) === undefined) return false;
  socket.on("error", () => {});
  socket.destroy();
  return true;
}

/**
 * Finds a port for several threads to share. Binds it exclusively first, because another process
 * might already be sharing the port and would receive our connections. Rejects with the system
 * error.
 */
export async function findSharedPort(place: TcpPlace): Promise<TcpPlace> {
  const { servers, port } = await listenAt(createServer, place);
  await Promise.all(servers.map((alone) => new Promise((resolve) => alone.close(resolve))));
  return { ...place, port };
}

/**
 * Returns whether the OS load-balances a port's connections across threads, and this Node.js
 * version can request it.
 */
export function canSharePort(): boolean {
  const [major = 0, minor = 0] = process.versions.node.split(".").map(Number);
  const isKnown = major > 23 || (major === 23 && minor >= 1) || (major === 22 && minor >= 12);
  // Other systems either fail or give all connections to the last listener.
  return isKnown && process.platform === "linux";
}
