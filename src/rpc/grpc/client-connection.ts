/** One gRPC client connection: its setup, its cached request headers and the memory budget of its calls. */
import { connect as connectTcp, isIP, type Socket } from "node:net";
import type { ConnectionOptions, TLSSocket } from "node:tls";
import { connectTls } from "../../host/node-builtins.ts";
import { createHeaderTemplate, type HeaderTemplate } from "../hpack/encoder.ts";
import { Http2Connection } from "../http2/connection.ts";
import { ConnectionTimeouts } from "../http2/connection-timeouts.ts";
import type { Http2Limits } from "../limits.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";
import type { WriteBatcher } from "../http2/write-batcher.ts";
import { FrameHandler } from "../http2/frame-handler.ts";
import type { EndpointAddress } from "./address.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { authenticatePipe, isPrivatePipe } from "../../host/ipc/node-private-pipe.ts";

/**
 * Maximum number of cached request header templates per connection: one per method, and more than
 * any service has.
 */
const GRPC_HEADER_TEMPLATES_MAX = 1024;
const USER_AGENT = "grpc-typescript/1.0";

/** Settings shared by all connections of a client. */
export interface ConnectionSettings {
  readonly limits: Http2Limits;
  readonly batcher: WriteBatcher;
  readonly tls: ConnectionOptions | undefined;
  readonly connectTimeoutMs: number;
  readonly keepsAlive: boolean;
  readonly memory: ByteBudget;
  readonly maxConnectionMemoryBytes: number;
}

export interface ClientConnectionEvents {
  /** Called once, when the server's SETTINGS have arrived and calls may start. */
  onReady(): void;
  /** Called when the server accepts no further calls on this connection. */
  onGoaway(code: number, reason: string): void;
  /** Called when a call has ended, which may free capacity for another. */
  onCapacity(): void;
  /** Called once, when the connection has ended or could not be opened. */
  onEnd(error: Error | undefined): void;
}

export class ClientConnection {
  readonly memory: ByteBudget;
  timeouts: ConnectionTimeouts | undefined;
  readonly #address: EndpointAddress;
  readonly #settings: ConnectionSettings;
  readonly #events: ClientConnectionEvents;
  readonly #templates = new Map<string, HeaderTemplate>();
  readonly #socket: Socket;
  readonly #timer: NodeJS.Timeout;
  #connection: Http2Connection | undefined;
  #isReady = false;
  #isEnded = false;

  /** Starts connecting. */
  constructor(address: EndpointAddress, settings: ConnectionSettings, events: ClientConnectionEvents) {
    this.#address = address;
    this.#settings = settings;
    this.#events = events;
    this.memory = new ByteBudget(settings.maxConnectionMemoryBytes, settings.memory);
    this.#socket = openSocket(address, settings);
    const onFailure = (error: Error): void => this.#onEnd(error);
    const onClose = (): void => this.#onEnd(new Error("connection closed"));
    this.#socket.once("error", onFailure).once("close", onClose);
    const onConnected = (): void => {
      if (this.#isEnded) return;
      if (address.isTls && (this.#socket as TLSSocket).alpnProtocol !== "h2")
        return this.#onEnd(new Error("server did not negotiate HTTP/2"));
      this.#socket.off("error", onFailure).off("close", onClose);
      this.#startHttp2();
    };
    if (address.isTls) this.#socket.once("secureConnect", onConnected);
    else if (address.path !== undefined && isPrivatePipe(address.path)) authenticatePipe(this.#socket, address.path, onConnected);
    else this.#socket.once("connect", onConnected);
    this.#timer = setTimeout(
      () => this.#onEnd(new Error(`connection timed out after ${settings.connectTimeoutMs} ms`)),
      settings.connectTimeoutMs,
    );
    if (!settings.keepsAlive) for (const handle of [this.#socket, this.#timer]) handle.unref();
  }

  /** The HTTP/2 connection. Available only after onReady. */
  get http2(): Http2Connection {
    return this.#connection!;
  }

  get bytesRead(): number {
    return this.#socket.bytesRead;
  }

  /** Whether a call can start now. */
  get hasCapacity(): boolean {
    return this.#isReady && this.#connection!.hasCapacity && !this.#connection!.sender.isCongested;
  }

  /** Returns the request headers that are common to all calls of a method. */
  getHeaderTemplate(path: string): HeaderTemplate {
    let template = this.#templates.get(path);
    if (template === undefined) {
      if (this.#templates.size >= GRPC_HEADER_TEMPLATES_MAX) this.#templates.clear();
      const { authority, isTls } = this.#address;
      // prettier-ignore
      template = createHeaderTemplate([
        ":method", "POST", ":scheme", isTls ? "https" : "http", ":path", path, ":authority", authority,
        "content-type", "application/grpc", "te", "trailers",
        "user-agent", USER_AGENT,
      ]);
      this.#templates.set(path, template);
    }
    return template;
  }

  /** Closes the connection and ends all its calls immediately. */
  close(reason: string): void {
    if (this.#connection === undefined) this.#onEnd(undefined);
    else this.#connection.close(Http2ErrorCode.NO_ERROR, reason);
  }

  #startHttp2(): void {
    const { limits, batcher } = this.#settings;
    const onCapacity = (): void => {
      if (this.#isReady) this.#events.onCapacity();
    };
    const connection = new Http2Connection({
      createFrameSink: (created) => new FrameHandler(created),
      socket: this.#socket,
      isServer: false,
      limits,
      batcher,
      events: {
        onReady: () => this.#onSettings(),
        onGoaway: (code, reason) => this.#events.onGoaway(code, reason),
        onStreamEnd: onCapacity,
        onEnd: (error) => this.#onEnd(error),
      },
    });
    this.#connection = connection;
    this.timeouts = new ConnectionTimeouts(connection, performance.now());
    this.#socket.on("drain", onCapacity);
    connection.flush();
  }

  #onSettings(): void {
    if (this.#isEnded) return;
    if (this.#isReady) return this.#events.onCapacity();
    this.#isReady = true;
    clearTimeout(this.#timer);
    this.#events.onReady();
  }

  #onEnd(error: Error | undefined): void {
    if (this.#isEnded) return;
    this.#isEnded = true;
    clearTimeout(this.#timer);
    if (this.#connection !== undefined && !this.#isReady && error !== undefined) {
      const reason =
        "server closed the connection before sending SETTINGS; " +
        "check that it supports HTTP/2 and that both sides agree on whether to use TLS";
      error = new Error(`${reason} (${error.message})`, { cause: error });
    }
    if (this.#connection === undefined) {
      // Ignore late errors, which Node.js would throw if there were no listener.
      this.#socket.on("error", () => {});
      this.#socket.destroy();
    } else if (!this.#isReady) {
      this.#connection.destroy(Http2ErrorCode.CANCEL, "us", "handshake not completed");
    }
    this.#isReady = false;
    this.#events.onEnd(error);
  }
}

function openSocket(address: EndpointAddress, settings: ConnectionSettings): Socket {
  const { host, port, path, ip = host } = address;
  const target = path === undefined ? { host: ip, port } : { path };
  if (!address.isTls) return connectTcp({ ...target, noDelay: true });
  // The server name has no trailing dot (RFC 6066, section 3).
  const sni = path === undefined && isIP(host) === 0 ? { servername: host.replace(/\.$/, "") } : {};
  return connectTls({ ...sni, ...settings.tls, ...target, ALPNProtocols: ["h2"] });
}
