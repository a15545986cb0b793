/**
 * A proxied network for a cluster on the local host. Every peer connection passes through this
 * process, so each direction can be cut, held or delayed independently.
 *
 * There is one port per pair of members, because a proxy cannot tell who dialed it. The members'
 * threads dial these ports instead of the real ones (../support/faulty/peer-routes.ts).
 */
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import type { ChaosNetwork, TrafficDirection, PeerNetworkFault, NetworkEndpoint } from "./network.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

export type Condition = PeerNetworkFault | { readonly kind: "open" };

export const OPEN: Condition = { kind: "open" };
/** Maximum bytes buffered in the proxy before it applies backpressure to the sender. */
const BUFFERED_BYTES_MAX = 1 << 20;

/** One direction of one connection. */
export class Flow {
  readonly #from: Socket;
  readonly #to: Socket;
  readonly #condition: () => Condition;
  /** Chunks not yet forwarded. `undefined` marks the end of the connection. */
  readonly #queue: { readonly bytes: Buffer | undefined; readonly at: number }[] = [];
  #queuedBytes = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(from: Socket, to: Socket, condition: () => Condition) {
    this.#from = from;
    this.#to = to;
    this.#condition = condition;
    from.on("data", (bytes: Buffer) => this.#enqueue(bytes));
    from.on("error", () => {});
    from.on("close", () => this.#enqueue(undefined));
    to.on("drain", () => this.flush());
  }

  #enqueue(bytes: Buffer | undefined): void {
    const condition = this.#condition();
    this.#queue.push({ bytes, at: performance.now() + (condition.kind === "slow" ? condition.delayMs : 0) });
    this.#queuedBytes += bytes?.length ?? 0;
    if (this.#queuedBytes > BUFFERED_BYTES_MAX) this.#from.pause();
    this.flush();
  }

  /** Forwards the chunks that are due. */
  flush(): void {
    clearTimeout(this.#timer);
    while (this.#condition().kind !== "held" && !this.#to.writableNeedDrain) {
      const next = this.#queue[0];
      if (next === undefined) break;
      const remainingMs = next.at - performance.now();
      if (remainingMs > 0) {
        this.#timer = setTimeout(() => this.flush(), remainingMs);
        break;
      }
      this.#queue.shift();
      this.#queuedBytes -= next.bytes?.length ?? 0;
      if (next.bytes === undefined) this.#to.destroy();
      else if (!this.#to.destroyed) this.#to.write(next.bytes);
    }
    if (this.#queuedBytes <= BUFFERED_BYTES_MAX) this.#from.resume();
  }
}

interface Connection {
  readonly from: string;
  readonly to: string;
  readonly flows: readonly Flow[];
  destroy(): void;
}

export class ProxyNetwork implements ChaosNetwork {
  readonly #conditions = new Map<string, Condition>();
  readonly #connections = new Set<Connection>();
  readonly #servers: Server[] = [];
  readonly #endpoints = new Map<string, NetworkEndpoint>();

  /** `names` lists every member that may ever exist. */
  static async open(names: readonly string[]): Promise<ProxyNetwork> {
    const network = new ProxyNetwork();
    const peers = await freeAddresses(names);
    const clients = await freeAddresses(names);
    for (const from of names) {
      const routes: Record<string, number> = {};
      for (const to of names) {
        const port = Number(peers[to]?.split(":")[1]);
        if (from !== to) routes[port] = await network.#listen(from, to, port);
      }
      network.#endpoints.set(from, { peer: { listen: peers[from]! }, clientAddress: clients[from]!, launcher: [], routes });
    }
    return network;
  }

  async #listen(from: string, to: string, port: number): Promise<number> {
    const server = createServer((inbound) => this.#connect(from, to, { inbound, port }));
    this.#servers.push(server);
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    return (server.address() as AddressInfo).port;
  }

  #connect(from: string, to: string, { inbound, port }: { readonly inbound: Socket; readonly port: number }): void {
    if (this.#isCut(from, to)) {
      inbound.destroy();
      return;
    }
    const outbound = connect({ host: "127.0.0.1", port, noDelay: true });
    inbound.setNoDelay(true);
    const flows = [
      new Flow(inbound, outbound, () => this.#condition(from, to)),
      new Flow(outbound, inbound, () => this.#condition(to, from)),
    ];
    const sockets = [inbound, outbound];
    const connection: Connection = { from, to, flows, destroy: () => sockets.forEach((socket) => socket.destroy()) };
    this.#connections.add(connection);
    for (const socket of sockets) {
      socket.on("close", () => {
        if (sockets.every(({ destroyed }) => destroyed)) this.#connections.delete(connection);
      });
    }
  }

  #condition(from: string, to: string): Condition {
    return this.#conditions.get(`${from} ${to}`) ?? OPEN;
  }

  #isCut(a: string, b: string): boolean {
    return this.#condition(a, b).kind === "cut" || this.#condition(b, a).kind === "cut";
  }

  endpointOf(name: string): NetworkEndpoint {
    return this.#endpoints.get(name)!;
  }

  async withFault(fault: PeerNetworkFault, directions: readonly TrafficDirection[], during: () => Promise<void>): Promise<void> {
    for (const [from, to] of directions) this.#set(from, to, fault);
    await during();
    for (const [from, to] of directions) this.#set(from, to, OPEN);
  }

  /** Sets the condition of the traffic from `from` to `to`. */
  #set(from: string, to: string, condition: Condition): void {
    this.#conditions.set(`${from} ${to}`, condition);
    for (const connection of this.#connections) {
      const { from: a, to: b } = connection;
      if (this.#isCut(a, b)) connection.destroy();
      else if ([a, b].includes(from) && [a, b].includes(to)) for (const flow of connection.flows) flow.flush();
    }
  }

  async reset(): Promise<void> {
    for (const connection of this.#connections) connection.destroy();
  }

  close(): Promise<void> {
    for (const server of this.#servers) server.close();
    return this.reset();
  }
}
