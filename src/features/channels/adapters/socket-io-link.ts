/**
 * Connects a Socket.IO server or emitter to its channel, and finds out which servers there are.
 *
 * Silence cannot tell a busy server from a dead one, but each has one subscription, which the members count. A roll call is
 * complete once that many servers have responded. It is a fetchSockets() that matches nothing.
 */
import { MessageType, type ClusterMessage, type ClusterResponse } from "socket.io-adapter";
import type { Channel, Subscription } from "../api.ts";
import type { WhenOpen } from "../../../adapters/when-open.ts";
import type { Client } from "../../../client/client.ts";
import { scopeOf, type Scope, type ScopedResource } from "../../../client/scope/scope.ts";
import { SOCKET_IO_HEADER_BYTES, SOCKET_IO_ID_BYTES, SocketIoSendQueue } from "./socket-io-send-queue.ts";
import { invokeCallback } from "../../../client/scope/feature-errors.ts";
import { EngineError, messageOf } from "../../../errors.ts";
import { decodeClusterMessage } from "./socket-io-codec.ts";
import { SOCKET_IO_MESSAGE_BYTES_MAX } from "../limits.ts";
import { MessageAssembler } from "../../../core/message-parts.ts";
import { withUnrefTimers, type Timer } from "../../../host/time/clock.ts";
import { createNodeClock } from "../../../host/time/node-clock.ts";
import { emitProcessWarning } from "../../../host/process/node-process.ts";
import { randomId } from "../../../host/random.ts";

/** Limit on the incomplete messages of all other servers. */
const SOCKET_IO_PARTIAL_BYTES_MAX = 2 * SOCKET_IO_MESSAGE_BYTES_MAX;
/** A server that has lost its subscription still counts for this long, because it may be failing over to another member. */
const SOCKET_IO_RESUBSCRIBE_MS = 2_000;
/** The timeout of a roll call, and Socket.IO's default for requests. */
export const SOCKET_IO_TIMEOUT_MS = 5_000;
/** Socket.IO's cluster adapter does not count this sender as a server. */
export const SOCKET_IO_EMITTER_ID = "emitter";
/** Every server has this namespace. */
const MAIN = "/";
const ROLL_CALL = "roll-call-";
const BYTES = { encode: (bytes: unknown) => bytes as Buffer, decode: (bytes: Uint8Array) => bytes };

export interface SocketIoEmitterOptions {
  /** The name of the channel. Defaults to "socket.io". Applications that share a cluster need different names. */
  readonly name?: string | undefined;
  /** Called when an event could not be sent to other servers, or handled here. Defaults to a process warning. */
  readonly onError?: ((error: unknown) => void) | undefined;
}

export interface SocketIoAdapterOptions extends SocketIoEmitterOptions {
  /** Called when this server's clients may have missed events from other servers, so that you can have them reload. */
  readonly onGap?: (() => unknown) | undefined;
}

interface LinkedAdapter {
  readonly id: string;
  onMessage(message: ClusterMessage | ClusterResponse): void;
  close(): Promise<void>;
}

interface RollCall {
  readonly namespace: string;
  /** The adapters that have responded, in the main namespace and in the one that was asked. */
  readonly servers: Set<string>;
  readonly adapters: Set<string>;
  /** Infinity until the member has counted them. */
  subscribers: number;
  /** Whether this link has received the call too, which proves that it was counted and can receive responses. */
  isEchoed: boolean;
  readonly resolve: (adapters: ReadonlySet<string> | undefined) => void;
}

/** A server's link closes with the last of its adapters. */
export class SocketIoLink implements ScopedResource {
  isClosed = false;
  readonly #options: SocketIoAdapterOptions;
  readonly #opened: WhenOpen<SocketIoSendQueue>;
  /** These are set once the client is open. Nothing is received before that. */
  #scope!: Scope;
  #channel!: Channel<Buffer>;
  #ready!: Promise<unknown>;
  #sendQueue!: SocketIoSendQueue;
  /** Undefined for an emitter. */
  #subscription: Subscription<Buffer> | undefined;
  readonly #clock = withUnrefTimers(createNodeClock());
  /** The adapters that are open, or still wait for responses. */
  readonly #byId = new Map<string, LinkedAdapter>();
  readonly #byNamespace = new Map<string, LinkedAdapter>();
  readonly #rollCalls = new Map<string, RollCall>();
  /** The other servers, each with the number of the last round that had started when it was heard. */
  readonly #heardIn = new Map<string, number>();
  #rounds = 0;
  readonly #assembler = new MessageAssembler(SOCKET_IO_PARTIAL_BYTES_MAX);

  constructor(client: WhenOpen<Client>, options: SocketIoAdapterOptions, role: "server" | "emitter") {
    this.#options = options;
    this.#opened = client.map((opened) => this.#open(opened, role));
  }

  #open(client: Client, role: "server" | "emitter"): SocketIoSendQueue {
    this.#scope = scopeOf(client);
    this.#channel = client.channel<Buffer>(this.#options.name ?? "socket.io", { codec: BYTES });
    if (role === "server") {
      this.#scope.register(this);
      this.#subscription = this.#channel.subscribe();
      this.#receiveAll(this.#subscription).catch(this.#onError);
    }
    // A member that has just started knows where to send events only once a subscription of its own is ready.
    this.#ready = Promise.allSettled([this.#subscription?.ready() ?? this.#whileSubscribed(() => undefined)]);
    const host = { ready: this.#ready, confirm: () => this.#confirm(), onError: this.#onError };
    this.#sendQueue = new SocketIoSendQueue(this.#scope, this.#channel.name, host);
    return this.#sendQueue;
  }

  add(adapter: LinkedAdapter, namespace?: string): void {
    this.#byId.set(adapter.id, adapter);
    if (namespace !== undefined) this.#byNamespace.set(namespace, adapter);
  }

  /** The main namespace stays, because it responds to roll calls for as long as the subscription is counted. */
  deleteNamespace(namespace: string): void {
    if (namespace !== MAIN) this.#byNamespace.delete(namespace);
  }

  delete(adapter: LinkedAdapter): void {
    this.#byId.delete(adapter.id);
    this.isClosed = this.#byId.size === 0;
    if (!this.isClosed) return;
    const closed = this.#opened.use(async (sendQueue) => {
      this.#scope.unregister(this);
      await sendQueue.close();
      await this.#subscription?.close();
    });
    closed.catch(this.#onError);
  }

  /** A closing client takes its adapters with it, which notify the other servers. */
  async close(): Promise<void> {
    for (const adapter of this.#byId.values()) void adapter.close();
    this.#cancelRollCalls();
    await this.#sendQueue.close();
  }

  /** Never throws, and the caller may ignore a rejection. */
  send(message: object): Promise<void> {
    if (this.#opened.value !== undefined) return this.#sendQueue.send(message);
    const sent = this.#opened.use((sendQueue) => sendQueue.send(message));
    // The queue reports its own failures.
    sent.catch((error: unknown) => this.#opened.value ?? this.#onError(error));
    return sent;
  }

  respond(requester: string, response: ClusterResponse): void {
    // In the queue, two servers that both send a burst would wait for each other. A lost response is asked for again.
    if (response.data.requestId.startsWith(ROLL_CALL))
      this.#sendQueue.sendNow([response], this.#sendQueue.id, requester).catch(() => {});
    else void this.#sendQueue.send(response, requester);
  }

  /** Resolves with the other servers' adapters of a namespace, or with undefined after a gap. Rejects if it takes too long. */
  async callRoll(namespace: string = MAIN, uid: string = this.#mainId): Promise<ReadonlySet<string> | undefined> {
    await this.#opened.use(() => this.#ready);
    const id = randomId(this.#scope.host.random);
    const data = { requestId: ROLL_CALL + id, opts: { rooms: [ROLL_CALL + id], except: [] } };
    // The main namespace comes last, so that its response shows whether the server has the other one.
    const messages = [{ type: MessageType.FETCH_SOCKETS, uid, nsp: namespace, data }];
    if (namespace !== MAIN) messages.push({ ...messages[0]!, uid: this.#mainId, nsp: MAIN });
    this.#dropSilentServers();
    let timer: Timer | undefined;
    return await new Promise<ReadonlySet<string> | undefined>((resolve, reject) => {
      const call: RollCall = {
        namespace,
        servers: new Set(),
        adapters: new Set(),
        subscribers: Infinity,
        isEchoed: false,
        resolve,
      };
      this.#rollCalls.set(id, call);
      timer = this.#clock.setTimer(SOCKET_IO_TIMEOUT_MS, () => reject(new Error("a server missed the roll call")));
      this.#sendQueue.sendNow(messages, id).then((subscribers) => this.#check(Object.assign(call, { subscribers })), reject);
    }).finally(() => {
      timer?.cancel();
      this.#rollCalls.delete(id);
    });
  }

  get #mainId(): string {
    return this.#byNamespace.get(MAIN)?.id ?? SOCKET_IO_EMITTER_ID;
  }

  #check({ servers, adapters, subscribers, isEchoed, resolve }: RollCall): void {
    const isServer = this.#subscription !== undefined;
    if (servers.size + Number(isServer) < subscribers || (isServer && !isEchoed)) return;
    if ([...this.#heardIn.keys()].every((server) => servers.has(server))) resolve(adapters);
  }

  #confirm(): Promise<unknown> {
    return this.#subscription === undefined ? this.#whileSubscribed(() => this.callRoll()) : this.callRoll();
  }

  /** An emitter listens only for responses. It subscribes to the name as a prefix, which the members do not count. */
  async #whileSubscribed(run: () => unknown): Promise<unknown> {
    const subscription = this.#channel.subscribe({ asPrefix: true });
    this.#receiveAll(subscription).catch(() => this.#cancelRollCalls()); // Without it, the emitter only loses its pacing.
    try {
      await subscription.ready({ timeoutMs: SOCKET_IO_TIMEOUT_MS });
      return await run();
    } finally {
      await subscription.close();
    }
  }

  /** Forgets the servers that do not respond to a roll call in time. The members still count one that is only busy. */
  #dropSilentServers(): void {
    const round = ++this.#rounds;
    this.#clock.setTimer(SOCKET_IO_RESUBSCRIBE_MS, () => {
      for (const [uid, heardIn] of this.#heardIn)
        if (heardIn < round) this.#onMessage({ type: MessageType.ADAPTER_CLOSE, uid, nsp: MAIN });
    });
  }

  async #receiveAll(subscription: Subscription<Buffer>): Promise<void> {
    for await (const event of subscription) {
      try {
        if (event.kind !== "message") this.#onGap();
        else if (event.channel === this.#channel.name) this.#onPart(event.data);
      } catch (error) {
        this.#onError(error);
      }
    }
  }

  #onPart(part: Buffer): void {
    const from = part.toString("latin1", 0, SOCKET_IO_ID_BYTES);
    if (from === this.#sendQueue.id) return;
    const echoed = this.#rollCalls.get(from);
    if (echoed !== undefined) return this.#check(Object.assign(echoed, { isEchoed: true }));
    const to = part.toString("latin1", SOCKET_IO_ID_BYTES, 2 * SOCKET_IO_ID_BYTES);
    const isForAll = to[0] === "*" && this.#subscription !== undefined;
    if (!isForAll && !this.#byId.has(to) && !to.startsWith(this.#mainId)) return;
    const index = part.readUInt16LE(2 * SOCKET_IO_ID_BYTES);
    const count = part.readUInt16LE(2 * SOCKET_IO_ID_BYTES + 2);
    if (count === 0) return this.#onGap();
    const own = part.subarray(SOCKET_IO_HEADER_BYTES);
    // Responses to roll calls overtake the queue, so they must not disturb their sender's incomplete message.
    const parts = count === 1 ? [own] : this.#assembler.add({ id: from, index, count, bytes: own });
    if (parts === "full" || parts === "tooLarge") return this.#onGap();
    // A missing part preceded this subscription, or has been reported as a gap.
    if (parts === "incomplete" || parts === "missing") return;
    const bytes = count === 1 ? own : Buffer.concat(parts);
    this.#onMessage(decodeClusterMessage(bytes) as ClusterMessage | ClusterResponse, this.#byId.get(to));
  }

  #onMessage(message: ClusterMessage | ClusterResponse, requester?: LinkedAdapter): void {
    const { type, uid, nsp } = message;
    if (nsp === MAIN && uid !== SOCKET_IO_EMITTER_ID && uid !== this.#mainId) {
      // All servers respond to a new one. A replacement thus evicts a server that died without causing a gap.
      if (type === MessageType.INITIAL_HEARTBEAT) this.#dropSilentServers();
      if (type !== MessageType.ADAPTER_CLOSE) this.#heardIn.set(uid, this.#rounds);
      else if (this.#heardIn.delete(uid)) for (const call of this.#rollCalls.values()) this.#check(call);
    }
    (requester ?? this.#byNamespace.get(nsp))?.onMessage(message);
    if (type !== MessageType.FETCH_SOCKETS_RESPONSE) return;
    const call = this.#rollCalls.get(message.data.requestId.slice(ROLL_CALL.length));
    if (call === undefined) return;
    if (nsp === call.namespace) call.adapters.add(uid);
    if (nsp === MAIN) call.servers.add(uid);
    this.#check(call);
  }

  #onGap(): void {
    this.#assembler.clear();
    this.#cancelRollCalls();
    // A gap may be a server's death, which the next request should not have to wait for.
    if (this.#subscription !== undefined) this.callRoll().catch(() => {});
    invokeCallback(() => this.#options.onGap?.(), this.#onError);
  }

  #cancelRollCalls(): void {
    for (const call of this.#rollCalls.values()) call.resolve(undefined);
  }

  readonly #onError = (error: unknown): void => {
    // A server that shuts down may close its client first.
    if (this.#subscription !== undefined && EngineError.is(error, "CLOSED")) return;
    /**
     * @message Socket.IO adapter
     * A call of the adapter failed, so other servers may have missed a broadcast. Look up the error that follows, or handle
     * it with the adapter's `onError`.
     */
    const warn = (cause: unknown): void => emitProcessWarning(new Error(`Socket.IO adapter: ${messageOf(cause)}`, { cause }));
    invokeCallback(() => (this.#options.onError ?? warn)(error), warn);
  };
}
