/**
 * A proxied network for a cluster on the local host. Every peer connection passes through this
 * process, so each direction can be cut, held or delayed independently.
 *
 * There is one port per pair of members, because a proxy cannot tell who dialed it. The members'
 * threads dial these ports instead of the real ones (../faulty/worker.ts).
 */
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { freeAddresses } from "../../src/host/node-free-ports.ts";
import type { ChaosNetwork, LinkDirection, LinkFault, NetworkPlace } from "./network.ts";

type Condition = LinkFault | { readonly kind: "open" };

const OPEN: Condition = { kind: "open" };
/** Maximum bytes buffered in the proxy before it applies backpressure to the sender. */
const WAITING_BYTES_MAX = 1 << 20;

/** One direction of one connection. */
class Flow {
  readonly #from: Socket;
  readonly #to: Socket;
  readonly #condition: () => Condition;
  /** Chunks not yet forwarded. `undefined` marks the end of the connection. */
  readonly #waiting: { readonly bytes: Buffer | undefined; readonly at: number }[] = [];
  #waitingBytes = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(from: Socket, to: Socket, condition: () => Condition) {
    this.#from = from;
    this.#to = to;
    this.#condition = condition;
    from.on("data", (bytes: Buffer) => this.#add(bytes));
    from.on("error", () => {});
    from.on("close", () => this.#add(undefined));
    to.on("drain", () => this.pass());
  }

  #add(bytes: Buffer | undefined): void {
    const condition = this.#condition();
    this.#waiting.push({ bytes, at: performance.now() + (condition.kind === "slow" ? condition.delayMs : 0) });
    this.#waitingBytes += bytes?.length ?? 0;
    if (this.#waitingBytes > WAITING_BYTES_MAX) this.#from.pause();
    this.pass();
  }

  /** Forwards the chunks that are due. */
  pass(): void {
    clearTimeout(this.#timer);
    while (this.#condition().kind !== "held" && !this.#to.writableNeedDrain) {
      const next = this.#waiting[0];
      if (next === undefined) break;
      const early = next.at - performance.now();
      if (early > 0) {
        this.#timer = setTimeout(() => this.pass(), early);
        break;
      }
      this.#waiting.shift();
      this.#waitingBytes -= next.bytes?.length ?? 0;
      if (next.bytes === undefined) this.#to.destroy();
      else if (!this.#to.destroyed) this.#to.write(next.bytes);
    }
    if (this.#waitingBytes <= WAITING_BYTES_MAX) this.#from.resume();
  }
}

interface Connection {
  readonly from: string;
  readonly to: string;
  readonly flows: readonly Flow[];
  end(): void;
}

export class ProxyNetwork implements ChaosNetwork {
  readonly #conditions = new Map<string, Condition>();
  readonly #connections = new Set<Connection>();
  readonly #servers: Server[] = [];
  readonly #places = new Map<string, NetworkPlace>();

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
      network.#places.set(from, { peer: { listen: peers[from]! }, clientAddress: clients[from]!, launcher: [], routes });
    }
    return network;
  }

  async #listen(from: string, to: string, port: number): Promise<number> {
    const server = createServer((dialler) => this.#connect(from, to, { dialler, port }));
    this.#servers.push(server);
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    return (server.address() as AddressInfo).port;
  }

  #connect(from: string, to: string, { dialler, port }: { readonly dialler: Socket; readonly port: number }): void {
    if (this.#isCut(from, to)) {
      dialler.destroy();
      return;
    }
    const dialled = connect({ host: "127.0.0.1", port, noDelay: true });
    dialler.setNoDelay(true);
    const flows = [
      new Flow(dialler, dialled, () => this.#condition(from, to)),
      new Flow(dialled, dialler, () => this.#condition(to, from)),
    ];
    const sockets = [dialler, dialled];
    const connection: Connection = { from, to, flows, end: () => sockets.forEach((socket) => socket.destroy()) };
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

  #isCut(one: string, other: string): boolean {
    return this.#condition(one, other).kind === "cut" || this.#condition(other, one).kind === "cut";
  }

  placeOf(name: string): NetworkPlace {
    return this.#places.get(name)!;
  }

  async withFault(fault: LinkFault, directions: readonly LinkDirection[], meanwhile: () => Promise<void>): Promise<void> {
    for (const [from, to] of directions) this.#set(from, to, fault);
    await meanwhile();
    for (const [from, to] of directions) this.#set(from, to, OPEN);
  }

  /** Sets the condition of the traffic from `from` to `to`. */
  #set(from: string, to: string, condition: Condition): void {
    this.#conditions.set(`${from} ${to}`, condition);
    for (const connection of this.#connections) {
      const { from: one, to: other } = connection;
      if (this.#isCut(one, other)) connection.end();
      else if ([one, other].includes(from) && [one, other].includes(to)) for (const flow of connection.flows) flow.pass();
    }
  }

  async reset(): Promise<void> {
    for (const connection of this.#connections) connection.end();
  }

  close(): Promise<void> {
    for (const server of this.#servers) server.close();
    return this.reset();
  }
}
