/**
 * d-engine/socket.io: an adapter that connects Socket.IO servers through a channel, and an emitter.
 *
 * All namespaces, requests and responses share the channel, so everything that one server sends stays in order.
 */
import {
  Adapter,
  ClusterAdapterWithHeartbeat,
  MessageType,
  type BroadcastFlags,
  type BroadcastOptions,
  type ClusterMessage,
  type ClusterResponse,
  type Room,
} from "socket.io-adapter";
import type { Client } from "../../../client/client.ts";
import { checkOptions, timeoutError } from "../../../client/validation.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import { createNodeClock } from "../../../host/time/node-clock.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { whenOpen, type WhenOpen } from "../../../adapters/when-open.ts";
import { toSocketIoEmitter, type SocketIoEmitter } from "./socket-io-emitter.ts";
import {
  SOCKET_IO_TIMEOUT_MS,
  SocketIoLink,
  type SocketIoAdapterOptions,
  type SocketIoEmitterOptions,
} from "./socket-io-link.ts";
import { withUnrefTimers, type Timer } from "../../../host/time/clock.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { SOCKET_IO_ROLL_CALL_INTERVAL_MS } from "../limits.ts";
import { realTime } from "../../../host/time/node-timers.ts";

export type { SocketIoAdapterOptions, SocketIoEmitter, SocketIoEmitterOptions };

/** Well within the five seconds that the least patient platforms give a process to stop. */
const SOCKET_IO_CLOSE_WAIT_MS = 2_000;

/** What the adapter uses of Socket.IO's Namespace. */
interface IoNamespace {
  readonly name: string;
  readonly server: { readonly _opts: { readonly connectionStateRecovery?: unknown } };
}

/** The adapter of a namespace, such as `io.of("/").adapter`. */
export interface SocketIoAdapter extends Adapter {
  /** Resolves with the namespace's rooms on all servers, including each socket's own. Rejects with TIMEOUT after 5 s. */
  allRooms(): Promise<Set<Room>>;
}

interface PendingRequest {
  /** The adapters that every roll call since the request has found. Undefined until one has completed. */
  expected: readonly string[] | undefined;
  readonly responded: Set<string>;
  /** Returns whether the sender has now responded in full. */
  readonly onResponse: (response: ClusterResponse) => boolean;
  readonly resolve: () => void;
}

const EMITTER_OPTIONS: ReadonlySet<string> = new Set(["name", "onError"]);
const ADAPTER_OPTIONS: ReadonlySet<string> = new Set([...EMITTER_OPTIONS, "onGap"]);
const PUBLISHED = Promise.resolve("");

/**
 * Creates an adapter for Socket.IO 4.8 or later. It closes with its server or its client. Connection state recovery is not
 * supported, and a server that enables it throws UNSUPPORTED.
 *
 * @example
 * const io = new Server(3000, { adapter: createAdapter(engine) });
 * io.to("lobby").emit("hello");
 */
export function createAdapter(
  client: Client | PromiseLike<Client>,
  options: SocketIoAdapterOptions = {},
): (namespace: unknown) => SocketIoAdapter {
  const opening = checkArguments(client, options, ADAPTER_OPTIONS);
  const links = new WeakMap<object, SocketIoLink>();
  // Socket.IO calls it with `new`, which an arrow function does not allow.
  return function (namespace) {
    const { server } = namespace as IoNamespace;
    if (server["_opts"].connectionStateRecovery !== undefined) {
      const message = "connection state recovery is not supported: remove connectionStateRecovery, and reload in onGap instead";
      throw new EngineError("UNSUPPORTED", message, { feature: "connectionStateRecovery", server: "d-engine" });
    }
    // A socket may still create a dynamic namespace after the client has closed, which must not throw.
    const isClientClosed = opening.value !== undefined && scopeOf(opening.value).isClosed;
    if (!links.has(server) || (links.get(server)!.isClosed && !isClientClosed))
      links.set(server, new SocketIoLink(opening, options, "server"));
    return new ChannelAdapter(namespace as IoNamespace, links.get(server)!);
  };
}

/**
 * Creates an emitter for a worker or a script. It is not a server, so no request waits for it, and it needs no closing.
 *
 * @example
 * await createEmitter(engine).to("user-7").emit("report ready");
 */
export function createEmitter(client: Client | PromiseLike<Client>, options: SocketIoEmitterOptions = {}): SocketIoEmitter {
  const opening = checkArguments(client, options, EMITTER_OPTIONS);
  return toSocketIoEmitter(new SocketIoLink(opening, options, "emitter"));
}

function checkArguments(
  client: Client | PromiseLike<Client>,
  options: SocketIoAdapterOptions,
  known: ReadonlySet<string>,
): WhenOpen<Client> {
  checkOptions(options, known, "options");
  for (const name of ["onGap", "onError"] as const)
    if (options[name] !== undefined && typeof options[name] !== "function") throw invalidArgument(name, "must be a function");
  return whenOpen(client, (opened) => {
    if (options.name !== undefined) opened.channel(options.name);
    return opened;
  });
}

/**
 * The base class responds to requests, and sends heartbeats. This class replaces the rest:
 *
 * - It acts on local sockets at once, like the built-in adapter. Otherwise a direct emit would overtake a broadcast, and a
 *   socket that leaves a room right after one would miss it.
 * - Its requests wait for the servers of a roll call. Heartbeats omit those that are busy, or not yet known in a new namespace.
 */
class ChannelAdapter extends ClusterAdapterWithHeartbeat {
  readonly id: string = this.uid;
  readonly #namespace: string;
  readonly #link: SocketIoLink;
  readonly #clock = createNodeClock();
  readonly #requests = new Map<string, PendingRequest>();
  /** The requests of this tick, which share a roll call. */
  readonly #newRequests: PendingRequest[] = [];
  #isRollCallScheduled = false;
  #lastRequestId = 0;
  #isClosed = false;
  #onDrained: (() => void) | undefined;

  constructor(namespace: IoNamespace, link: SocketIoLink) {
    super(namespace, {});
    this.#namespace = namespace.name;
    this.#link = link;
    link.add(this, namespace.name);
  }

  /** Waits briefly for the requests of "disconnect" listeners, because the application closes its client next. */
  // oxlint-disable-next-line typescript/no-misused-promises -- Socket.IO awaits it, as Adapter declares
  override async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    super.close();
    this.#link.deleteNamespace(this.#namespace);
    if (this.#requests.size === 0) return this.#link.delete(this);
    await new Promise<void>((resolve) => {
      this.#onDrained = resolve;
      withUnrefTimers(this.#clock).setTimer(SOCKET_IO_CLOSE_WAIT_MS, resolve);
    });
  }

  override onMessage(message: ClusterMessage): void {
    if (message.type !== MessageType.FETCH_SOCKETS || !("isForRooms" in message.data)) return super.onMessage(message);
    const data = { requestId: message.data.requestId, sockets: [{ rooms: [...this.rooms.keys()] }] };
    this.publishResponse(message.uid, { type: MessageType.FETCH_SOCKETS_RESPONSE, data });
  }

  override onResponse(response: ClusterResponse): void {
    const request = this.#requests.get(response.data.requestId);
    if (request?.onResponse(response) !== true) return;
    request.responded.add(response.uid);
    resolveIfComplete(request);
  }

  /** Resolves once every server has responded or is gone. Rejects with TIMEOUT, or if the request cannot be sent. */
  #request(
    type: MessageType,
    data: object,
    onResponse: PendingRequest["onResponse"],
    timeoutMs = SOCKET_IO_TIMEOUT_MS,
  ): Promise<void> {
    const requestId = String(++this.#lastRequestId);
    let timer: Timer | undefined;
    return new Promise<void>((resolve, reject) => {
      if (this.#link.isClosed) throw closedError("Socket.IO server");
      // An empty dynamic namespace closes just before the listeners of its last socket's "disconnect" run.
      this.#link.add(this);
      const request = { expected: undefined, responded: new Set<string>(), onResponse, resolve };
      this.#requests.set(requestId, request);
      if (this.#newRequests.push(request) === 1) realTime.queueMicrotask(() => this.#callRoll(this.#newRequests.splice(0)));
      const message = `timeout reached: a Socket.IO server did not respond within ${timeoutMs} ms; try again`;
      timer = this.#clock.setTimer(timeoutMs, () => reject(timeoutError(message, timeoutMs, "queue")));
      this.#link.send({ type, uid: this.uid, nsp: this.#namespace, data: { ...data, requestId } }).catch(reject);
    }).finally(() => {
      timer?.cancel();
      if (!this.#requests.delete(requestId) || !this.#isClosed || this.#requests.size > 0) return;
      this.#link.delete(this);
      this.#onDrained?.();
    });
  }

  #callRoll(requests: readonly PendingRequest[]): void {
    if (requests.length === 0) return;
    if (!this.#isRollCallScheduled)
      withUnrefTimers(this.#clock).setTimer(SOCKET_IO_ROLL_CALL_INTERVAL_MS, () => {
        this.#isRollCallScheduled = false;
        this.#callRoll([...this.#requests.values()]);
      });
    this.#isRollCallScheduled = true;
    const onRollCall = (present: ReadonlySet<string> | undefined): void => {
      if (present === undefined) return;
      for (const request of requests) {
        request.expected = (request.expected ?? [...present]).filter((id) => present.has(id));
        resolveIfComplete(request);
      }
    };
    this.#link.callRoll(this.#namespace, this.uid).then(onRollCall, () => {}); // The next one may succeed.
  }

  override async fetchSockets(options: BroadcastOptions): Promise<unknown[]> {
    const local = Adapter.prototype.fetchSockets.call(this, options);
    const remote =
      options.flags?.local === true ? [] : await this.#fetch({ opts: encodeOptions(options) }, options.flags?.timeout);
    return [...(await local), ...remote];
  }

  async allRooms(): Promise<Set<Room>> {
    const remote = await this.#fetch({ opts: { rooms: [], except: [] }, isForRooms: true });
    return new Set([...this.rooms.keys(), ...remote.flatMap((socket) => (socket as { rooms: Room[] }).rooms)]);
  }

  async #fetch(data: object, timeoutMs?: number): Promise<unknown[]> {
    const sockets: unknown[][] = [];
    const onResponse = (response: ClusterResponse): boolean =>
      "sockets" in response.data && sockets.push(response.data.sockets) > 0;
    await this.#request(MessageType.FETCH_SOCKETS, data, onResponse, timeoutMs);
    return sockets.flat();
  }

  override serverSideEmit(packet: unknown[]): Promise<void> {
    if (typeof packet.at(-1) !== "function") return super.serverSideEmit(packet);
    const ack = packet.pop() as (error: unknown, replies: unknown[]) => void;
    const replies: unknown[] = [];
    const onResponse = ({ data }: ClusterResponse): boolean => replies.push((data as { packet?: unknown }).packet) > 0;
    return this.#request(MessageType.SERVER_SIDE_EMIT, { packet }, onResponse).then(
      () => ack(null, replies),
      (error: unknown) => ack(error, replies),
    );
  }

  /** Socket.IO waits for serverCount() reports of how many clients will acknowledge. They are held back until all have. */
  override broadcastWithAck(
    packet: unknown,
    options: BroadcastOptions,
    report: (clients: number) => void,
    ack: (reply: unknown) => void,
  ): void {
    const { local, timeout, expectSingleResponse }: BroadcastFlags & { expectSingleResponse?: boolean } = options.flags ?? {};
    const owed = new Map<string, number>();
    let clients = 0;
    const onResponse = ({ type, uid, data }: ClusterResponse): boolean => {
      const isCount = type === MessageType.BROADCAST_CLIENT_COUNT;
      owed.set(uid, (owed.get(uid) ?? 0) + (isCount ? data.clientCount : -1));
      // The clients of a server that has gone are not waited for, except the one socket that the caller has addressed.
      if (expectSingleResponse === true) clients += isCount ? data.clientCount : 0;
      else if (!isCount) clients++;
      if (type === MessageType.BROADCAST_ACK) ack(data.packet);
      return owed.get(uid) === 0;
    };
    const data = { packet, opts: encodeOptions(options) };
    const responded = local === true ? undefined : this.#request(MessageType.BROADCAST, data, onResponse, timeout);
    const reportAll = ([servers]: [number, unknown]): void => {
      for (let at = 0; at < servers; at++) report(at === 0 ? clients : 0);
    };
    Promise.all([this.serverCount(), responded]).then(reportAll, () => {}); // Socket.IO reports its own timeout.
    Adapter.prototype.broadcastWithAck.call(this, packet, options, (count) => (clients += count), ack);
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

  #forward(type: MessageType, options: BroadcastOptions, fields: object): void {
    if (options.flags?.local !== true)
      this.publish({ type, data: { opts: encodeOptions(options), ...fields } } as ClusterMessage);
  }

  protected override doPublish(message: ClusterMessage): Promise<string> {
    void this.#link.send(message);
    return PUBLISHED;
  }

  protected override doPublishResponse(requester: string, response: ClusterResponse): Promise<void> {
    return Promise.resolve(this.#link.respond(requester, response));
  }
}

function encodeOptions({ rooms, except = new Set(), flags }: BroadcastOptions): object {
  return { rooms: [...rooms], except: [...except], flags };
}

function resolveIfComplete({ expected, responded, resolve }: PendingRequest): void {
  if (expected?.every((id) => responded.has(id)) === true) resolve();
}
