/**
 * d-engine/socket.io: an adapter that connects Socket.IO servers through a channel.
 *
 * All namespaces, requests and responses share the channel, so everything that one server sends stays in order.
 * Each message on it has a header: the IDs of the sending and, for a response, the receiving adapter, then the number of
 * this part and of all parts, each a u16. A header with no parts reports that the sender has failed to publish something.
 */
import {
  Adapter,
  ClusterAdapterWithHeartbeat,
  MessageType,
  type BroadcastOptions,
  type ClusterMessage,
  type ClusterResponse,
  type Room,
} from "socket.io-adapter";
import type { Channel, Subscription } from "../api.ts";
import type { Client } from "../../../client/client.ts";
import { checkOptions } from "../../../client/validation.ts";
import { EngineError, invalidArgument, messageOf } from "../../../errors.ts";
import { createNodeClock } from "../../../host/node-clock.ts";
import { emitProcessWarning } from "../../../host/node-process.ts";
import { invokeCallback } from "../../../client/scope/recipe-errors.ts";
import { checkClient } from "../../../adapters/client-argument.ts";
import { decodeClusterMessage, encodeClusterMessage } from "./socket-io-codec.ts";
import { SOCKET_IO_MESSAGE_BYTES_MAX } from "../limits.ts";

/** A Socket.IO message is published in parts of this size, because the result of fetchSockets() can exceed any limit. */
const SOCKET_IO_PART_BYTES = 64 << 10;
/** Limit on the incomplete messages of all other servers, which holds eight of the largest. */
const SOCKET_IO_PARTIAL_BYTES_MAX = 8 * SOCKET_IO_MESSAGE_BYTES_MAX;
/** After a gap, a server that does not respond within this time no longer counts. Socket.IO's requests time out after 5 s. */
const SOCKET_IO_ROLL_CALL_MS = 2_000;

export interface SocketIoAdapterOptions {
  /** The name of the channel. Defaults to "socket.io". Applications that share a cluster need different names. */
  readonly name?: string | undefined;
  /** Called when this server's clients may have missed events from other servers, so that you can have them reload. */
  readonly onGap?: (() => unknown) | undefined;
  /** Called when an event could not be sent to other servers, or handled here. Defaults to a process warning. */
  readonly onError?: ((error: unknown) => void) | undefined;
}

/** What the adapter uses of Socket.IO's Namespace. */
interface IoNamespace {
  readonly name: string;
  readonly server: { readonly _opts: { readonly connectionStateRecovery?: unknown } };
}

const OPTIONS: ReadonlySet<string> = new Set(["name", "onGap", "onError"]);
const ID_BYTES = 16;
const HEADER_BYTES = 2 * ID_BYTES + 4;
const EVERYONE = "*".repeat(ID_BYTES);
const BYTES = { encode: (bytes: unknown) => bytes as Buffer, decode: (bytes: Uint8Array) => bytes };
const PUBLISHED = Promise.resolve("");

/**
 * Creates an adapter for Socket.IO 4.8 or later. Close the server before the client. Connection state recovery is not
 * supported, and a server that enables it throws UNSUPPORTED.
 *
 * @example
 * const io = new Server(3000, { adapter: createAdapter(engine) });
 * io.to("lobby").emit("hello");
 */
export function createAdapter(client: Client, options: SocketIoAdapterOptions = {}): (namespace: unknown) => Adapter {
  checkClient(client);
  checkOptions(options, OPTIONS, "options");
  for (const name of ["onGap", "onError"] as const)
    if (options[name] !== undefined && typeof options[name] !== "function") throw invalidArgument(name, "must be a function");
  const channel = client.channel<Buffer>(options.name ?? "socket.io", { codec: BYTES });
  const links = new WeakMap<object, ServerLink>();
  // Socket.IO calls it with `new`, which an arrow function does not allow.
  return function (namespace) {
    const { server } = namespace as IoNamespace;
    if (server["_opts"].connectionStateRecovery !== undefined) {
      const message = "connection state recovery is not supported: remove connectionStateRecovery, and reload in onGap instead";
      throw new EngineError("UNSUPPORTED", message, { feature: "connectionStateRecovery", server: "d-engine" });
    }
    if (links.get(server)?.isClosed !== false) links.set(server, new ServerLink(channel, options));
    return new ChannelAdapter(namespace as IoNamespace, links.get(server)!);
  };
}

/** One server's subscription. It closes with the last of the server's adapters. */
class ServerLink {
  readonly ready: Promise<void>;
  isClosed = false;
  readonly #channel: Channel<Buffer>;
  readonly #options: SocketIoAdapterOptions;
  readonly #subscription: Subscription<Buffer>;
  readonly #byId = new Map<string, ChannelAdapter>();
  readonly #byNamespace = new Map<string, ChannelAdapter>();
  /** The parts received so far, by sender. */
  readonly #partial = new Map<string, { readonly parts: Buffer[]; bytes: number }>();
  #partialBytes = 0;
  #lastPublished: Promise<void> | undefined;
  /** Set from a failure to publish until the next message, which is at the latest a heartbeat. */
  #isGapDue = false;

  constructor(channel: Channel<Buffer>, options: SocketIoAdapterOptions) {
    this.#channel = channel;
    this.#options = options;
    this.#subscription = channel.subscribe();
    this.ready = this.#subscription.ready().catch(() => {}); // The loop reports it.
    this.#receiveAll().catch(this.#onError);
  }

  add(id: string, namespace: string, adapter: ChannelAdapter): void {
    this.#byId.set(id, adapter);
    this.#byNamespace.set(namespace, adapter);
  }

  delete(id: string, namespace: string): void {
    if (!this.#byId.delete(id)) return;
    this.#byNamespace.delete(namespace);
    this.isClosed = this.#byId.size === 0;
    if (this.isClosed) void this.#subscription.close();
  }

  /** Serializes the message before it returns, so that later changes to a payload do not show. Never throws. */
  publish(message: ClusterMessage | ClusterResponse, to: string): void {
    try {
      if (this.#isGapDue) {
        this.#isGapDue = false;
        this.#publishPart(Buffer.from(`${message.uid}${EVERYONE}\0\0\0\0`, "latin1"));
      }
      const bytes = encodeClusterMessage(message);
      const count = Math.ceil(bytes.length / SOCKET_IO_PART_BYTES);
      for (let index = 0; index < count; index++) {
        const start = index * SOCKET_IO_PART_BYTES;
        const part = Buffer.allocUnsafe(HEADER_BYTES + Math.min(SOCKET_IO_PART_BYTES, bytes.length - start));
        part.write(message.uid + to, "latin1");
        part.writeUInt16LE(index, 2 * ID_BYTES);
        part.writeUInt16LE(count, 2 * ID_BYTES + 2);
        bytes.copy(part, HEADER_BYTES, start);
        this.#publishPart(part);
      }
    } catch (error) {
      // An oversized event still reaches this server's clients, unlike one that cannot be serialized.
      this.#isGapDue ||= EngineError.is(error);
      this.#onError(error);
    }
  }

  #publishPart(part: Buffer): void {
    const published = this.#channel.publish(part);
    // The messages of a batch share a promise, and so an error.
    if (published === this.#lastPublished) return;
    this.#lastPublished = published;
    published.catch((error: unknown) => {
      this.#isGapDue = true;
      this.#onError(error);
    });
  }

  async #receiveAll(): Promise<void> {
    for await (const event of this.#subscription) {
      try {
        if (event.kind === "message") this.#onPart(event.data);
        else this.#onGap();
      } catch (error) {
        this.#onError(error);
      }
    }
  }

  #onPart(part: Buffer): void {
    const from = part.toString("latin1", 0, ID_BYTES);
    if (this.#byId.has(from)) return;
    if (part[ID_BYTES] !== EVERYONE.charCodeAt(0) && !this.#byId.has(part.toString("latin1", ID_BYTES, 2 * ID_BYTES))) return;
    const [index, count] = [part.readUInt16LE(2 * ID_BYTES), part.readUInt16LE(2 * ID_BYTES + 2)];
    if (count === 0) return this.#onGap();
    let bytes = part.subarray(HEADER_BYTES);
    if (count > 1) {
      const previous = this.#partial.get(from);
      this.#partial.delete(from);
      this.#partialBytes -= previous?.bytes ?? 0;
      const partial = index === 0 ? { parts: [], bytes: 0 } : previous;
      if (partial?.parts.length !== index) return;
      if (partial.parts.push(bytes) < count) {
        // A short part is charged in full, which also limits their number.
        partial.bytes += Math.max(bytes.length, SOCKET_IO_PART_BYTES);
        this.#partial.set(from, partial);
        this.#partialBytes += partial.bytes;
        if (this.#partialBytes > SOCKET_IO_PARTIAL_BYTES_MAX) this.#onGap();
        return;
      }
      bytes = Buffer.concat(partial.parts);
    }
    const message = decodeClusterMessage(bytes) as ClusterMessage;
    this.#byNamespace.get(message.nsp)?.onMessage(message);
  }

  #onGap(): void {
    this.#partial.clear();
    this.#partialBytes = 0;
    for (const adapter of this.#byId.values()) adapter.callRoll();
    invokeCallback(() => this.#options.onGap?.(), this.#onError);
  }

  readonly #onError = (error: unknown): void => {
    // An application that shuts down may close its client first.
    if (EngineError.is(error, "CLOSED")) return;
    const warn = (cause: unknown): void => emitProcessWarning(new Error(`Socket.IO adapter: ${messageOf(cause)}`, { cause }));
    invokeCallback(() => (this.#options.onError ?? warn)(error), warn);
  };
}

/**
 * The base class acts on local sockets only after it has published, so a direct emit would overtake a broadcast, and a
 * socket that leaves a room right after one would miss it. This class acts on them at once, like the built-in adapter.
 */
class ChannelAdapter extends ClusterAdapterWithHeartbeat {
  readonly #namespace: string;
  readonly #link: ServerLink;
  /** The other servers, each with the number of the last roll call that had started when it was heard. */
  readonly #heardIn = new Map<string, number>();
  readonly #clock = createNodeClock();
  #rollCalls = 0;
  #isClosed = false;

  constructor(namespace: IoNamespace, link: ServerLink) {
    super(namespace, {});
    this.#namespace = namespace.name;
    this.#link = link;
    link.add(this.uid, namespace.name, this);
  }

  override init(): void {
    void this.#link.ready.then(() => this.callRoll());
  }

  override close(): void {
    this.#isClosed = true;
    super.close();
    this.#link.delete(this.uid, this.#namespace);
  }

  /** Asks all servers for a heartbeat. Otherwise, requests would wait for a dead one until it expires, and time out. */
  callRoll(): void {
    if (this.#isClosed) return;
    super.init();
    this.#dropSilentServers();
  }

  #dropSilentServers(): void {
    const rollCall = ++this.#rollCalls;
    const timer = this.#clock.setTimer(SOCKET_IO_ROLL_CALL_MS, () => {
      for (const [uid, heardIn] of this.#heardIn)
        if (heardIn < rollCall) this.onMessage({ type: MessageType.ADAPTER_CLOSE, uid, nsp: this.#namespace });
    });
    timer.unref?.();
  }

  override onMessage(message: ClusterMessage): void {
    // All servers respond to another's roll call too. A replacement thus evicts a server that died without causing a gap.
    if (message.type === MessageType.INITIAL_HEARTBEAT) this.#dropSilentServers();
    if (message.type === MessageType.ADAPTER_CLOSE) this.#heardIn.delete(message.uid);
    else this.#heardIn.set(message.uid, this.#rollCalls);
    super.onMessage(message);
  }

  override broadcast(packet: unknown, options: BroadcastOptions): Promise<void> {
    this.#forward(MessageType.BROADCAST, options, { packet });
    return Promise.resolve(Adapter.prototype.broadcast.call(this, packet, options));
  }

  override addSockets(options: BroadcastOptions, rooms: Room[]): Promise<void> {
    this.#forward(MessageType.SOCKETS_JOIN, options, { rooms });
    return Promise.resolve(Adapter.prototype.addSockets.call(this, options, rooms));
  }

  override delSockets(options: BroadcastOptions, rooms: Room[]): Promise<void> {
    this.#forward(MessageType.SOCKETS_LEAVE, options, { rooms });
    return Promise.resolve(Adapter.prototype.delSockets.call(this, options, rooms));
  }

  override disconnectSockets(options: BroadcastOptions, close: boolean): Promise<void> {
    this.#forward(MessageType.DISCONNECT_SOCKETS, options, { close });
    return Promise.resolve(Adapter.prototype.disconnectSockets.call(this, options, close));
  }

  #forward(type: MessageType, { rooms, except = new Set(), flags }: BroadcastOptions, fields: object): void {
    if (flags?.local === true) return;
    const data = { opts: { rooms: [...rooms], except: [...except], flags }, ...fields };
    this.publish({ type, data } as ClusterMessage);
  }

  protected override doPublish(message: ClusterMessage): Promise<string> {
    this.#link.publish(message, EVERYONE);
    return PUBLISHED;
  }

  protected override doPublishResponse(requester: string, response: ClusterResponse): Promise<void> {
    return Promise.resolve(this.#link.publish(response, requester));
  }
}
