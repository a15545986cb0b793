/**
 * Simulated peer connections. As in the real transport, a member sends to a peer over a connection
 * that it dialed itself, so each direction starts and fails independently. A member that is backing
 * off redials immediately when the other side dials it. A peer that is not at its own address is
 * sought at the one that it last dialed from, and at the hints.
 * One without an address is connected while its own connection is up.
 *
 * A lane's frames arrive in order unless reordering is enabled. Dropping, duplicating and
 * reordering individual frames is harsher than TCP. Raft tolerates it, and so must everything else
 * that is sent here. On a link with limited bandwidth, all frames share one queue, so a heartbeat
 * waits behind earlier entries as it would in a socket buffer.
 */
import { EngineError } from "../../errors.ts";
import { type Hello, type Lane, type PeerAddress, type Transport, type TransportEvents } from "../../transport/transport.ts";
import { DIAL_ONLY_BACKOFF_MS_MAX, TRANSPORT_LIMITS } from "../../transport/limits.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import type { SimProcess } from "./sim-process.ts";
import type { SimRandom } from "./sim-random.ts";
import type { SimScheduler } from "./sim-scheduler.ts";
import { parseHandshakeRejection } from "../../transport/handshake-rejection.ts";

/** As in the real transport: the backoff between dials, and the delay after a rejected handshake. */
const SIM_REDIAL_MS_MIN = TRANSPORT_LIMITS.backoffMinMs;
const SIM_REDIAL_MS_MAX = TRANSPORT_LIMITS.backoffMaxMs;
export const SIM_REDIAL_REJECTED_MS: number = TRANSPORT_LIMITS.backoffRejectedMs;
/** A sender learns this quickly of a reset, or that the peer's process is gone, because its machine still responds. */
const SIM_RESET_DELAY_MS = 5;
/** Timeout for a one-off request to a peer, whose process may be paused or may exit before it responds. */
const SIM_REQUEST_TIMEOUT_MS = 5_000;
/** Delay before a sender learns that the peer's machine has vanished. Long, because only its silence reveals that. */
const SIM_SILENCE_MS = 10_000;
/** send() rejects more than this in flight, as in the real transport. */
const SIM_LANE_BYTES_MAX: Readonly<Record<Lane, number>> = { urgent: 1 << 20, bulk: 40 << 20, snapshot: 34 << 20 };

/** Faults for the frames in one direction between two members. */
export interface LinkFaults {
  readonly delayMinMs: number;
  readonly delayMaxMs: number;
  readonly lossRate: number;
  readonly duplicateRate: number;
  /** Fraction of frames that others can overtake, by up to reorderMs. */
  readonly reorderRate: number;
  readonly reorderMs: number;
  /** The bandwidth. Default: unlimited. */
  readonly bytesPerMs?: number | undefined;
  /** Nothing arrives. */
  readonly cut: boolean;
}

/** A healthy local network. */
export const HEALTHY_LINK: LinkFaults = {
  delayMinMs: 0.1,
  delayMaxMs: 0.6,
  lossRate: 0,
  duplicateRate: 0,
  reorderRate: 0,
  reorderMs: 0,
  cut: false,
};

export type NetworkCounts = Record<"sent" | "lost" | "duplicated" | "reordered" | "resets", number>;

export interface SimEndpointOptions {
  readonly process: SimProcess;
  readonly address: string;
  readonly hello: () => Hello;
  readonly events: TransportEvents;
  /** Returns addresses at which any of the members may be found. */
  readonly hints?: () => readonly string[];
}

export class SimNetwork {
  /** The probability that the connections to a process that exits are reset. Otherwise its machine vanishes with it. */
  resetOnExitRate = 0.7;
  readonly counts: NetworkCounts = { sent: 0, lost: 0, duplicated: 0, reordered: 0, resets: 0 };
  /** Called with every frame as it is sent, before any fault. The observer must not retain the frame. */
  observe: ((from: Hello, to: string, lane: Lane, frame: Uint8Array) => void) | undefined;
  protected readonly scheduler: SimScheduler;
  protected readonly random: SimRandom;
  protected readonly endpoints: Map<string, SimEndpoint> = new Map();
  protected readonly faultsByLink: Map<string, LinkFaults> = new Map();

  constructor(options: { readonly scheduler: SimScheduler; readonly random: SimRandom }) {
    this.scheduler = options.scheduler;
    this.random = options.random;
  }

  /** Opens a process's endpoint at `address`. Any earlier endpoint there must be dead or closed. */
  open(options: SimEndpointOptions): Transport {
    const endpoint = this.createEndpoint(options);
    this.endpoints.set(options.address, endpoint);
    return endpoint;
  }

  protected createEndpoint(options: SimEndpointOptions): SimEndpoint {
    return new SimEndpoint(this, this.scheduler, this.random, options);
  }

  /** Sets the faults for one direction, by machine name. Undefined removes them. */
  setLinkFaults(from: string, to: string, faults: LinkFaults | undefined): void {
    const name = `${from}>${to}`;
    if (faults === undefined) this.faultsByLink.delete(name);
    else this.faultsByLink.set(name, faults);
  }

  linkFaults(from: string, to: string): LinkFaults {
    return this.faultsByLink.get(`${from}>${to}`) ?? HEALTHY_LINK;
  }

  /**
   * Partitions the network so that members can reach only their own group. A name that is omitted
   * is isolated. Replaces earlier cuts.
   */
  partition(names: readonly string[], groups: readonly (readonly string[])[]): void {
    for (const from of names) {
      for (const to of names.filter((name) => name !== from)) {
        const isSameGroup = groups.some((group) => group.includes(from) && group.includes(to));
        this.setLinkFaults(from, to, { ...this.linkFaults(from, to), cut: !isSameGroup });
      }
    }
  }

  heal(): void {
    this.faultsByLink.clear();
  }

  /** @internal */
  endpointAt(address: string): SimEndpoint | undefined {
    return this.endpoints.get(address);
  }
}

export interface SimPeerConnection {
  readonly peer: PeerAddress;
  state: "down" | "waiting" | "dialing" | "up";
  /** The connection's generation. Frames sent in an earlier generation never arrive. */
  generation: number;
  redialMs: number;
  /** The peer dialed us during this dial, so a rejection is retried soon. */
  wasDialedByPeer: boolean;
  /** The address that the peer advertised when it last dialed us, if that is not its own. */
  movedTo: string | undefined;
  /** Index of the next dial among all addresses. */
  attempts: number;
  remote: SimEndpoint | undefined;
  /** The boot ID of the remote process. */
  bootId: number;
  readonly pendingBytes: Record<Lane, number>;
  /** Arrival time of each lane's last frame, which the next one does not overtake. */
  readonly arrival: Record<Lane, number>;
  /** When a link with limited bandwidth will have transmitted the queued frames. */
  busyUntil: number;
}

interface AcceptedConnection {
  readonly dialer: SimEndpoint;
  readonly memberId: string;
  readonly generation: number;
}

/** One process's transport. */
export class SimEndpoint implements Transport {
  readonly listening: string;
  readonly machineName: string;
  readonly #network: SimNetwork;
  readonly #scheduler: SimScheduler;
  readonly #random: SimRandom;
  protected readonly process: SimProcess;
  readonly #hello: () => Hello;
  protected readonly events: TransportEvents;
  readonly #hints: SimEndpointOptions["hints"];
  #connections = new Map<string, SimPeerConnection>();
  /** Other members' connections to this one, from the moment of their admission. */
  readonly #accepted = new Map<SimPeerConnection, AcceptedConnection>();
  /** Callbacks of the members that are connected to this endpoint. */
  readonly #exitListeners: (() => void)[] = [];
  #closed = false;

  constructor(network: SimNetwork, scheduler: SimScheduler, random: SimRandom, options: SimEndpointOptions) {
    this.#hints = options.hints;
    this.#network = network;
    this.#scheduler = scheduler;
    this.#random = random;
    this.process = options.process;
    this.#hello = options.hello;
    this.events = options.events;
    this.listening = options.address;
    this.machineName = options.process.machine.name;
    this.process.onKill(() => this.#notifyExit());
  }

  get isOpen(): boolean {
    return !this.#closed && this.process.alive;
  }

  setPeers(peers: readonly PeerAddress[]): void {
    const connections = new Map<string, SimPeerConnection>();
    for (const peer of peers) {
      const existing = this.#connections.get(peer.id);
      if (existing !== undefined && existing.peer.address === peer.address) {
        connections.set(peer.id, existing);
        continue;
      }
      const connection: SimPeerConnection = {
        peer,
        state: "down",
        generation: 0,
        redialMs: SIM_REDIAL_MS_MIN,
        wasDialedByPeer: false,
        movedTo: undefined,
        attempts: 0,
        remote: undefined,
        bootId: 0,
        pendingBytes: { urgent: 0, bulk: 0, snapshot: 0 },
        arrival: { urgent: 0, bulk: 0, snapshot: 0 },
        busyUntil: 0,
      };
      connections.set(peer.id, connection);
      this.dialAfter(connection, 0);
    }
    const dropped = [...this.#connections.values()].filter((connection) => connections.get(connection.peer.id) !== connection);
    this.#connections = connections;
    for (const connection of dropped) this.#disconnect(connection, "no longer a peer");
    for (const [connection, { dialer, memberId, generation }] of this.#accepted) {
      const isOpen = connection.generation === generation && dialer.isOpen;
      if (isOpen && connections.has(memberId)) continue;
      this.#accepted.delete(connection);
      if (!isOpen) continue;
      if (connection.state === "dialing") dialer.#redial(connection);
      else dialer.#reset(connection);
    }
  }

  send(to: string, lane: Lane, frame: readonly Uint8Array[]): boolean {
    const connection = this.#connections.get(to);
    const copy = new Uint8Array(Buffer.concat(frame));
    if (!this.isOpen || connection?.state !== "up" || connection.pendingBytes[lane] + copy.byteLength > SIM_LANE_BYTES_MAX[lane])
      return false;
    this.#network.counts.sent++;
    this.#network.observe?.(this.#hello(), to, lane, copy);
    const faults = this.#faultsTo(connection.remote!);
    connection.pendingBytes[lane] += copy.byteLength;
    this.#transmit(connection, lane, copy, faults, true);
    if (faults.duplicateRate > 0 && this.#random.chance(faults.duplicateRate)) {
      this.#network.counts.duplicated++;
      this.#transmit(connection, lane, copy.slice(), faults, false);
    }
    return true;
  }

  flush(): void {}

  /** The pong returns on the same connection, so a cut in the other direction does not affect it. */
  ping(to: string): void {
    const { state, remote } = this.#connections.get(to) ?? {};
    if (state !== "up" || remote === undefined || this.#faultsTo(remote).cut) return;
    const onPong = (): void => void (this.#closed || this.events.onPong?.(to));
    remote.process.deliver(() => void (remote.isOpen && this.process.deliverAfter(this.roundTripMs(to), onPong)));
  }

  /** The response arrives later, unless either side exits, the network is cut, or the connection breaks. */
  sendRequest(address: string, request: Uint8Array): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const fail = (): void => reject(new EngineError("UNAVAILABLE", "no answer", { reason: "noEndpoint" }));
      const remote = this.#network.endpointAt(address);
      if (remote === undefined) return this.process.deliverAfter(this.delay(), fail);
      // The other process may be paused, or may exit before it responds.
      this.process.deliverAfter(SIM_REQUEST_TIMEOUT_MS, fail);
      const isReachable = (): boolean => remote.isOpen && this.#canReach(remote) && !this.#isBroken(remote);
      this.process.deliverAfter(this.#requestDelay(remote), () => {
        if (!isReachable()) return fail();
        remote.process.deliver(() => {
          if (!remote.isOpen) return;
          const response = remote.events.onRequest?.(request, true);
          this.process.deliverAfter(this.#requestDelay(remote), () =>
            response !== undefined && isReachable() ? resolve(response) : fail(),
          );
        });
      });
    });
  }

  /** A network that drops frames also breaks connections. */
  #isBroken(remote: SimEndpoint): boolean {
    const { lossRate } = this.#faultsTo(remote);
    return lossRate > 0 && this.#random.chance(lossRate);
  }

  /** Each request has its own connection, so requests and responses can be reordered. */
  #requestDelay(remote: SimEndpoint): number {
    const { delayMinMs, delayMaxMs, reorderRate, reorderMs } = this.#faultsTo(remote);
    const isLate = reorderRate > 0 && this.#random.chance(reorderRate);
    return this.#random.between(delayMinMs, delayMaxMs) + (isLate ? this.#random.fraction() * reorderMs : 0);
  }

  /** Returns the mean of what pings would measure on an idle link. */
  roundTripMs(to: string): number {
    const connection = this.#connections.get(to);
    if (connection?.state !== "up") return 0;
    const links = [this.#faultsTo(connection.remote!), connection.remote!.#faultsTo(this)];
    return links.reduce((sum, { delayMinMs, delayMaxMs }) => sum + (delayMinMs + delayMaxMs) / 2, 0);
  }

  pendingBytes(to: string, lane: Lane): number {
    return this.#connections.get(to)?.pendingBytes[lane] ?? 0;
  }

  close(): Promise<void> {
    this.#closed = true;
    for (const connection of this.#connections.values()) this.#disconnect(connection, "closed");
    this.#connections.clear();
    this.#notifyExit();
    return Promise.resolve();
  }

  /** @internal */
  resetTo(machineName: string): void {
    for (const connection of this.#connections.values()) {
      if (connection.state === "up" && connection.remote?.machineName === machineName) this.#reset(connection);
    }
  }

  #reset(connection: SimPeerConnection): void {
    this.#network.counts.resets++;
    this.#dropAfter(connection, SIM_RESET_DELAY_MS * this.#random.fraction(), "connection reset");
  }

  #transmit(connection: SimPeerConnection, lane: Lane, bytes: Uint8Array, faults: LinkFaults, isCounted: boolean): void {
    const generation = connection.generation;
    const remote = connection.remote as SimEndpoint;
    const from = this.#hello().memberId;
    const delayMs = this.#random.between(faults.delayMinMs, faults.delayMaxMs);
    const transmitMs = bytes.byteLength / (faults.bytesPerMs ?? Number.POSITIVE_INFINITY);
    connection.busyUntil = Math.max(this.#scheduler.now, connection.busyUntil) + transmitMs;
    let arrival = Math.max(connection.busyUntil + delayMs, connection.arrival[lane]);
    if (faults.reorderRate > 0 && this.#random.chance(faults.reorderRate)) {
      this.#network.counts.reordered++;
      arrival += this.#random.fraction() * faults.reorderMs;
    } else {
      connection.arrival[lane] = arrival;
    }
    const isLost = faults.cut || (faults.lossRate > 0 && this.#random.chance(faults.lossRate));
    if (isLost) this.#network.counts.lost++;
    this.#scheduler.at(arrival, () => {
      if (isCounted) connection.pendingBytes[lane] -= bytes.byteLength;
      if (isLost || connection.generation !== generation || !remote.isOpen) return;
      // A cut that began while the frame was in flight drops it too.
      if (this.#faultsTo(remote).cut) this.#network.counts.lost++;
      else remote.#deliver(() => remote.events.onFrame(from, lane, bytes));
    });
  }

  protected dialAfter(connection: SimPeerConnection, delayMs: number): void {
    this.#closeOtherDirection(connection);
    const generation = ++connection.generation;
    connection.state = "waiting";
    connection.remote = undefined;
    if (connection.peer.address === "") return;
    const waitMs = this.#hello().peerAddress === "" ? Math.min(delayMs, DIAL_ONLY_BACKOFF_MS_MAX) : delayMs;
    this.#scheduler.after(waitMs + this.delay(), () => {
      if (connection.generation === generation && this.isOpen) this.#dial(connection);
    });
  }

  /** Both directions between a member that only dials and its peer are one connection. */
  #closeOtherDirection({ state, peer, remote }: SimPeerConnection): void {
    if (state !== "up" || !this.isOpen || (peer.address !== "" && this.#hello().peerAddress !== "")) return;
    const other = remote!.#connections.get(this.#hello().memberId);
    if (other?.remote === this) remote!.#dropAfter(other, this.delay(), "connection closed");
  }

  /** A member that only dials has connected. */
  #openReturnPath(remote: SimEndpoint, hello: Hello): void {
    const connection = this.#connections.get(hello.memberId);
    if (!this.isOpen || remote.#connections.get(this.#hello().memberId)?.remote !== this) return;
    // The real transport keeps the connection until the member is a peer.
    if (connection?.peer.address !== "") return remote.resetTo(this.machineName);
    if (connection.state === "up") this.events.onDown(hello.memberId, "replaced by a newer connection");
    connection.generation++;
    this.#establish(connection, remote, hello);
  }

  /** The peer has dialed and was admitted. */
  #onAccepted({ memberId, bootId, peerAddress }: Hello): void {
    const connection = this.#connections.get(memberId);
    if (connection === undefined || connection.peer.address === "") return;
    connection.movedTo = peerAddress === "" || peerAddress === connection.peer.address ? undefined : peerAddress;
    connection.attempts = 0;
    const isStale = connection.state === "up" && connection.bootId !== bootId;
    if (isStale || connection.state === "waiting") this.dialAfter(connection, 0);
    connection.wasDialedByPeer = true;
    if (isStale) this.events.onDown(memberId, "the peer restarted");
  }

  #dial(connection: SimPeerConnection): void {
    connection.state = "dialing";
    connection.wasDialedByPeer = false;
    const addresses = [connection.movedTo ?? [], connection.peer.address, this.#hints?.() ?? []].flat();
    const address = addresses[connection.attempts++ % addresses.length]!;
    const remote = this.#network.endpointAt(address);
    // Whatever else is at a guessed address says nothing about the peer.
    if (address !== connection.peer.address && (remote?.isOpen !== true || remote.#hello().memberId !== connection.peer.id))
      return this.#redial(connection);
    this.connect(connection, address);
  }

  /** The peer's response takes another event, and requires its process to be running. */
  protected connect(connection: SimPeerConnection, address: string): void {
    const generation = connection.generation;
    const remote = this.#network.endpointAt(address);
    if (remote === undefined || !remote.isOpen || !this.#canReach(remote)) {
      this.#redial(connection);
      // A cut may also refuse connections, so followers sometimes conclude that a running leader has exited.
      if (remote !== undefined && connection.bootId !== 0)
        this.process.deliverAfter(this.#minRoundTripMs(remote), () => {
          if (!this.#closed) this.events.onRedialFailed?.(connection.peer.id, !remote.isOpen && this.#canReach(remote));
        });
      return;
    }
    const hello = this.#hello();
    remote.process.deliver(() => {
      if (!remote.isOpen) return;
      const rejection = remote.events.admit(hello);
      const remoteHello = remote.#hello();
      if (rejection === undefined) {
        // A dial that has timed out must not replace the record of a later one.
        if (connection.generation === generation)
          remote.#accepted.set(connection, { dialer: this, memberId: hello.memberId, generation });
        remote.#onAccepted(hello);
      }
      // One round trip for TCP's handshake, and one for ours.
      this.process.deliverAfter(this.delay() + 2 * this.#minRoundTripMs(remote), () => {
        if (connection.generation !== generation || !this.isOpen) return;
        if (!remote.isOpen || !this.#canReach(remote)) this.#redial(connection);
        else this.#finishHandshake(connection, remote, remoteHello, rejection);
      });
    });
    // Without a response, for example because the other process is paused, the member times out and
    // redials.
    this.#scheduler.after(5_000, () => {
      if (connection.generation === generation && connection.state === "dialing" && this.isOpen) this.#redial(connection);
    });
  }

  #finishHandshake(connection: SimPeerConnection, remote: SimEndpoint, remoteHello: Hello, rejection: string | undefined): void {
    if (rejection !== undefined) {
      const isProvisional = parseHandshakeRejection(rejection).code === "retry";
      if (isProvisional) connection.attempts = Math.max(0, connection.attempts - 1);
      this.dialAfter(connection, connection.wasDialedByPeer || isProvisional ? SIM_REDIAL_MS_MIN : SIM_REDIAL_REJECTED_MS);
      return this.events.onRejected(connection.peer.id, rejection);
    }
    const localRejection =
      remoteHello.memberId === connection.peer.id
        ? this.events.admit(remoteHello)
        : `this address belongs to member ${remoteHello.memberId}`;
    if (localRejection !== undefined) {
      this.dialAfter(connection, SIM_REDIAL_REJECTED_MS);
      const from = this.#hello().memberId;
      return remote.process.deliver(() => remote.events.onRejected(from, localRejection));
    }
    this.#establish(connection, remote, remoteHello);
    const hello = this.#hello();
    if (hello.peerAddress === "") remote.process.deliver(() => remote.#openReturnPath(this, hello));
  }

  #establish(connection: SimPeerConnection, remote: SimEndpoint, remoteHello: Hello): void {
    connection.state = "up";
    connection.attempts = Math.max(0, connection.attempts - 1);
    connection.remote = remote;
    connection.bootId = remoteHello.bootId;
    connection.redialMs = SIM_REDIAL_MS_MIN;
    for (const lane of ["urgent", "bulk", "snapshot"] as const) connection.arrival[lane] = this.#scheduler.now;
    connection.busyUntil = 0;
    this.#watchRemote(connection, remote);
    this.events.onUp(connection.peer.id, remoteHello);
  }

  #watchRemote(connection: SimPeerConnection, remote: SimEndpoint): void {
    const { generation } = connection;
    remote.#exitListeners.push(() => {
      if (connection.generation !== generation) return;
      const isReset = this.#random.chance(this.#network.resetOnExitRate);
      this.#dropAfter(connection, isReset ? SIM_RESET_DELAY_MS * this.#random.fraction() : SIM_SILENCE_MS, "gone");
    });
  }

  #notifyExit(): void {
    for (const listener of this.#exitListeners.splice(0)) listener();
  }

  #dropAfter(connection: SimPeerConnection, delayMs: number, reason: string): void {
    const generation = connection.generation;
    this.#scheduler.after(delayMs, () => {
      if (connection.generation !== generation || connection.state !== "up" || !this.isOpen) return;
      this.dialAfter(connection, connection.redialMs);
      this.#deliver(() => this.events.onDown(connection.peer.id, reason));
    });
  }

  #redial(connection: SimPeerConnection): void {
    const delayMs = connection.redialMs * this.#random.between(0.5, 1);
    connection.redialMs = nextBackoff(connection.redialMs, SIM_REDIAL_MS_MIN, SIM_REDIAL_MS_MAX);
    this.dialAfter(connection, delayMs);
  }

  #disconnect(connection: SimPeerConnection, reason: string): void {
    this.#closeOtherDirection(connection);
    const wasUp = connection.state === "up";
    connection.generation++;
    connection.state = "down";
    if (wasUp && this.isOpen) this.process.deliverAfter(0, () => this.events.onDown(connection.peer.id, reason));
  }

  #faultsTo(remote: SimEndpoint): LinkFaults {
    return this.#network.linkFaults(this.machineName, remote.machineName);
  }

  #canReach(remote: SimEndpoint): boolean {
    return !this.#faultsTo(remote).cut && !remote.#faultsTo(this).cut;
  }

  /** Returns the part of a round trip that is due to distance, beyond that of a local network. */
  #minRoundTripMs(remote: SimEndpoint): number {
    return Math.max(0, this.#faultsTo(remote).delayMinMs + remote.#faultsTo(this).delayMinMs - 2 * HEALTHY_LINK.delayMinMs);
  }

  /** Runs the callback in the process, unless the transport has closed by then. */
  #deliver(run: () => void): void {
    this.process.deliver(() => void (this.#closed || run()));
  }

  protected delay(): number {
    return this.#random.between(HEALTHY_LINK.delayMinMs, HEALTHY_LINK.delayMaxMs);
  }
}
