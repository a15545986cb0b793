/**
 * Remote clients in a simulated cluster, each on its own machine. They run the production client,
 * whose messages reach the production server code as bytes. Only HTTP/2 and the sockets are
 * omitted.
 */
import { decodeProto, encodeProto } from "../../wire/codec/message-codec.ts";
import { WriteWindow } from "../../server/remote/write-window.ts";
import { RemoteStream } from "../../server/remote/remote-stream.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import { EngineError } from "../../errors.ts";
import { resolveConnectOptions, type ConnectOptions, type RemoteClient } from "../../remote/options.ts";
import { openNativeConnection, type CallStream, type CallStreamListener } from "../../remote/native-connection.ts";
import { openRemoteClient } from "../../remote/remote-client.ts";
import { noEndpointError, type Dial } from "../../remote/routing/member-connection.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import type { SimCluster, SimNode } from "./sim-cluster.ts";
import { SimMachine, SimProcess } from "./sim-process.ts";
import type { SimRandom } from "./sim-random.ts";
import { ANONYMOUS, type Caller } from "../../core/kv/auth/caller.ts";

/** Delay before lost bytes on a simulated client stream are retransmitted, as in TCP. */
const SIM_CLIENT_RETRANSMIT_MS = 200;
/** A stream breaks after the same message is lost this many times, which takes a minute. */
const SIM_CLIENT_LOSSES_MAX = 300;
/** A real server's limits on one message, and on the responses and writes in flight on one stream. */
const SIM_CLIENT_MESSAGE_BYTES_MAX = 2 << 20;
const SIM_CLIENT_CALLS_BYTES_MAX = 64 << 20;

type Machines = Pick<SimCluster, "nodes" | "network" | "scheduler" | "random">;

const clientUrl = ({ name }: SimNode): string => `http://${name}:2379`;

export class SimClients {
  /** The names of the clients' machines: c1, c2 and so on. */
  readonly names: string[] = [];
  readonly #cluster: Machines;
  readonly #random: SimRandom;
  /** For each member's process, the functions that break its open streams. */
  readonly #streams = new WeakMap<SimProcess, Set<() => void>>();
  readonly #advertises: boolean;

  /** If `advertises` is false, members do not advertise their addresses, so that the caller can choose them. */
  constructor(cluster: Machines, { advertises = true }: { readonly advertises?: boolean } = {}) {
    this.#advertises = advertises;
    this.#cluster = cluster;
    this.#random = cluster.random.split("clients");
  }

  /** Settles as connect() does. The client uses all nodes as endpoints, and they treat it as `caller`. */
  async connect(
    options: Omit<ConnectOptions, "endpoints">,
    caller: Caller = ANONYMOUS,
    host?: SimProcess,
  ): Promise<RemoteClient> {
    const { nodes, scheduler } = this.#cluster;
    const settings = resolveConnectOptions({ ...options, tls: undefined, endpoints: nodes.map(clientUrl) });
    if (settings.protocol === "etcd")
      throw new EngineError("UNSUPPORTED", "a test cluster does not support the etcd protocol", {
        feature: "protocol",
        server: "test cluster",
      });
    const name = `c${this.names.length + 1}`;
    this.names.push(name);
    for (const node of nodes) this.serve(node);
    const process = host ?? new SimProcess(new SimMachine({ name, scheduler }));
    const dial: Dial = (address, attempt) => {
      const node = nodes.find((candidate) => clientUrl(candidate) === address);
      if (node?.engine === undefined || node.process === undefined) return Promise.reject(noEndpointError("connection refused"));
      return openNativeConnection((listener) => this.#open(process, node, listener, caller), attempt);
    };
    return openRemoteClient(settings, { clock: process.clock, random: this.#random.split(name), dial, close: () => {} });
  }

  /** Advertising a member's address writes to the log, so it is deferred until the first client. */
  serve(node: SimNode): void {
    const { engine, process } = node;
    if (this.names.length === 0 || engine === undefined || process === undefined || this.#streams.has(process)) return;
    const streams = new Set<() => void>();
    this.#streams.set(process, streams);
    process.onKill(() => streams.forEach((hangUp) => hangUp()));
    if (this.#advertises) internalsOf(engine)!.addresses.add([clientUrl(node)]);
  }

  #open(client: SimProcess, node: SimNode, listener: CallStreamListener, caller: Caller): CallStream {
    this.serve(node);
    const member = node.process!;
    const streams = this.#streams.get(member)!;
    const onEnd = (): void => listener.onEnd(noEndpointError("connection lost"));
    const onBroken = (): void => {
      client.deliver(onEnd);
      member.deliver(() => serverStream.close());
    };
    const toMember = this.#createPipe(client, member, onBroken);
    const toClient = this.#createPipe(member, client, onBroken);
    const hangUp = (): void => toClient(onEnd);
    const serverStream = new RemoteStream({
      engine: internalsOf(node.engine!)!,
      caller,
      budget: new ByteBudget(SIM_CLIENT_CALLS_BYTES_MAX),
      // The window is small, to exercise backpressure.
      writes: new WriteWindow(32_768, SIM_CLIENT_CALLS_BYTES_MAX),
      maxMessageBytes: SIM_CLIENT_MESSAGE_BYTES_MAX,
      end: hangUp,
      send: (response) => {
        const bytes = new Uint8Array(encodeProto("d_engine.remote.Response", response));
        toClient(() => {
          stream.bytesReceived++;
          listener.onMessage(decodeProto("d_engine.remote.Response", bytes));
        }, bytes.length);
        return true;
      },
    });
    const stream: CallStream & { bytesReceived: number } = {
      bytesReceived: 0,
      send: (request) => {
        const bytes = encodeProto("d_engine.remote.Request", request);
        toMember(() => serverStream.receive(decodeProto("d_engine.remote.Request", bytes)), bytes.length);
      },
      close: () => {
        streams.delete(hangUp);
        toMember(() => serverStream.close());
      },
    };
    streams.add(hangUp);
    return stream;
  }

  /** Returns one direction of a stream. Delivery is ordered, so a lost message blocks later ones. */
  #createPipe(from: SimProcess, to: SimProcess, onBroken: () => void): (deliver: () => void, bytes?: number) => void {
    const { network, scheduler } = this.#cluster;
    const pending: (() => void)[] = [];
    let arrivesAt = 0;
    let busyUntil = 0;
    let pendingBytes = 0;
    const transmit = (losses: number): void => {
      const { cut, lossRate, delayMinMs, delayMaxMs, bytesPerMs } = network.linkFaults(from.machine.name, to.machine.name);
      if (cut || this.#random.chance(lossRate)) {
        scheduler.after(SIM_CLIENT_RETRANSMIT_MS, losses < SIM_CLIENT_LOSSES_MAX ? () => transmit(losses + 1) : onBroken);
        return;
      }
      busyUntil = Math.max(busyUntil, scheduler.now) + (bytesPerMs === undefined ? 0 : pendingBytes / bytesPerMs);
      pendingBytes = 0;
      arrivesAt = Math.max(arrivesAt, busyUntil + this.#random.between(delayMinMs, delayMaxMs));
      for (const deliver of pending.splice(0)) scheduler.at(arrivesAt, () => to.deliver(deliver));
    };
    return (deliver, bytes = 0) => {
      pendingBytes += bytes;
      if (pending.push(deliver) === 1) transmit(0);
    };
  }
}
