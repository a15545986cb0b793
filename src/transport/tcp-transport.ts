/**
 * The peer transport over TCP or mutual TLS. Each member dials every other member, sends on its
 * outbound connections, and receives on its inbound ones. A member that only dials does both on its outbound ones.
 *
 * Peer names are resolved ahead of time (peer-resolver.ts), and nothing here uses libuv's thread
 * pool. Frame bodies are interpreted by the node.
 */
import { isIP } from "../host/node-builtins.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import { invalidArgument } from "../errors.ts";
import { raceTimer, type Clock, type Timer } from "../host/time/clock.ts";
import type { Random } from "../host/random.ts";
import {
  formatMemberEndpoints,
  parseMemberEndpoints,
  withoutSharedEndpoints,
  hostsOf,
  type Address,
  type MemberEndpoint,
} from "../host/network/address.ts";
import { assert } from "../core/assert.ts";
import { TRANSPORT_LIMITS, PEER_ADVERTISED_ENDPOINTS_MAX, DIAL_ONLY_BACKOFF_MS_MAX, type TransportLimits } from "./limits.ts";
import { Listener } from "./listener.ts";
import { OutboundConnection, type PeerContext, type InboundDial } from "./outbound-connection.ts";
import { PeerResolver } from "./peer-resolver.ts";
import { createDialTls, mayUsePlaintext, type DialTls, type PeerSecurity, type TlsConfig } from "./peer-tls.ts";
import { sendPeerRequest } from "./peer-request.ts";
import { ReturnPath } from "./return-path.ts";
import { TrafficMeter } from "./traffic-meter.ts";
import type { Hello, Lane, PeerAddress, PeerTraffic, Transport, TransportEvents } from "./transport.ts";

/**
 * Safeguard timeout for closing the listener. All sockets are destroyed first, so closing normally
 * takes one event-loop iteration.
 */
const TRANSPORT_CLOSE_MS_MAX = 900;
/** Timeout for resolving the host in the peer listen address. */
const LISTEN_RESOLVE_TIMEOUT_MS = 5000;

export interface TcpTransportOptions {
  /**
   * Where to listen: "host:port", "unix:PATH", or a comma-separated list of them. Port 0 picks a
   * free port. If absent, the member only dials.
   */
  readonly listen?: string | undefined;
  /**
   * If absent, peer connections are not encrypted. The caller decides whether that is allowed
   * beyond loopback (address.ts).
   */
  readonly tls?: PeerSecurity | undefined;
  /** Returns this member's handshake. Called for each connection. `memberId` never changes. */
  readonly hello: () => Hello;
  readonly events: TransportEvents;
  readonly clock: Clock;
  readonly random: Random;
  /** Closed together with the transport. Default: a resolver without a hosts file. */
  readonly resolver?: PeerResolver;
  readonly limits?: Partial<TransportLimits>;
  /**
   * Addresses at which unspecified members may be found. They are tried for a peer that is not at
   * its own address.
   */
  readonly hints?: readonly string[];
}

/**
 * Opens a transport. Rejects with IN_USE if the port is taken, and with INVALID_ARGUMENT for an
 * unusable address or invalid certificates.
 *
 * onUp and onDown of TransportEvents are called in pairs. onDown is also called when setPeers()
 * removes a peer, but not by close(). Errors thrown by admit() or by event handlers propagate as
 * uncaught exceptions.
 */
export async function createTcpTransport(options: TcpTransportOptions): Promise<TcpTransport> {
  const resolver = options.resolver ?? new PeerResolver({ clock: options.clock });
  try {
    const transport = new TcpTransport(options, resolver);
    await transport.listen(options.listen);
    return transport;
  } catch (error) {
    resolver.close();
    throw error;
  }
}

interface PeerConnections {
  readonly address: string;
  /** The host names being resolved for this peer. */
  readonly hosts: readonly string[];
  /** Exactly one of the two is set. */
  readonly dialed?: { readonly consensus: OutboundConnection; readonly snapshot: OutboundConnection };
  readonly returnPath?: ReturnPath;
}

function pathOf(peer: PeerConnections | undefined, lane: Lane = "urgent"): OutboundConnection | ReturnPath | undefined {
  return peer?.returnPath ?? peer?.dialed?.[lane === "snapshot" ? "snapshot" : "consensus"];
}

export class TcpTransport implements Transport {
  readonly #context: PeerContext;
  readonly #listener: Listener | undefined;
  readonly #peers = new Map<MemberId, PeerConnections>();
  /** Meters for the same members. A meter survives a change of its member's address. */
  readonly #meters = new Map<MemberId, TrafficMeter>();
  /** Each member's last inbound dial. Entries for non-peers are dropped when the peers change. */
  readonly #inboundDials = new Map<MemberId, InboundDial>();
  /** Number of setPeers() calls. */
  #generation = 0;
  #tls: DialTls | undefined;
  #pingTimer: Timer | undefined;
  #closed = false;
  #closing: Promise<void> | undefined;
  #listening: string | undefined;

  constructor(options: TcpTransportOptions, resolver: PeerResolver) {
    const isListening = options.listen !== undefined;
    const backoff = isListening ? {} : { backoffMaxMs: DIAL_ONLY_BACKOFF_MS_MAX, backoffRejectedMs: DIAL_ONLY_BACKOFF_MS_MAX };
    const { tls } = options;
    if (tls !== undefined) this.#tls = createDialTls(tls);
    this.#context = {
      clock: options.clock,
      random: options.random,
      limits: { ...TRANSPORT_LIMITS, ...backoff, ...options.limits },
      resolver,
      isListening,
      hello: options.hello,
      events: options.events,
      meter: (member) => this.#meters.get(member),
      tls: () => this.#tls,
      mayUsePlaintext: () => mayUsePlaintext(this.#tls, options.events.mayHaveLevel1Peers?.() === true),
      hints: (options.hints ?? []).flatMap((address) => parseMemberEndpoints(address) ?? []),
      lastInboundDial: (member) => this.#inboundDials.get(member),
      hasInboundConnection: (member) => this.#listener?.hasAccepted(member) === true,
    };
    if (options.listen !== undefined) {
      this.#listener = new Listener(this.#context, tls, {
        onAccepted: ({ memberId, bootId, peerAddress }, ip) => {
          const endpoints = this.#toEndpoints(peerAddress).slice(0, PEER_ADVERTISED_ENDPOINTS_MAX);
          this.#inboundDials.set(memberId, { ip, endpoints });
          this.#peers.get(memberId)?.dialed?.consensus.onInboundDial(bootId);
        },
        returnPath: (member) => this.#peers.get(member)?.returnPath,
      });
    }
    for (const host of hostsOf(this.#context.hints)) resolver.retain(host);
    resolver.onChange((host) => {
      for (const peer of this.#peers.values()) peer.dialed?.consensus.onResolved(host);
    });
  }

  async listen(text: string | undefined): Promise<void> {
    if (this.#listener !== undefined && text !== undefined) {
      const endpoints = parseMemberEndpoints(text);
      if (endpoints === undefined) throw invalidArgument("peer.listen", `${JSON.stringify(text)} is not of the form "host:port"`);
      const bound: MemberEndpoint[] = [];
      for (const endpoint of endpoints) {
        const listening = await this.#listener.listen(
          "path" in endpoint ? endpoint : { ...endpoint, host: await this.#resolveListen(endpoint) },
        );
        bound.push("path" in listening ? listening : { ...endpoint, port: listening.port });
      }
      this.#listening = formatMemberEndpoints(bound);
    }
    this.#armPingTimer();
  }

  get listening(): string | undefined {
    return this.#closed ? undefined : this.#listening;
  }

  /** Numbers of handshaking and established inbound connections. */
  get connections(): { readonly handshaking: number; readonly accepted: number } {
    return this.#listener?.counts ?? { handshaking: 0, accepted: 0 };
  }

  setPeers(peers: readonly PeerAddress[]): void {
    if (this.#closed) return;
    const localId = this.#context.hello().memberId;
    const addresses = new Map(peers.filter(({ id }) => id !== localId).map(({ id, address }) => [id, address]));
    this.#generation += 1;
    const generation = this.#generation;
    for (const id of this.#meters.keys()) if (!addresses.has(id)) this.#meters.delete(id);
    for (const id of this.#inboundDials.keys()) if (!addresses.has(id)) this.#inboundDials.delete(id);
    for (const id of addresses.keys()) if (!this.#meters.has(id)) this.#meters.set(id, new TrafficMeter());
    for (const [id, peer] of this.#peers) {
      if (addresses.get(id) === peer.address) continue;
      this.#peers.delete(id);
      const reason = addresses.has(id) ? "the peer's address changed" : "no longer a peer";
      const wasUp = pathOf(peer)!.isUp;
      pathOf(peer)!.close(reason);
      if (wasUp && !this.#closed) this.#context.events.onDown(id, reason);
      peer.dialed?.snapshot.close(reason);
      for (const host of peer.hosts) this.#context.resolver.release(host);
      // onDown may have reentered setPeers() with a newer list.
      if (this.#generation !== generation) return;
    }
    // If only its address has changed, a peer's inbound connections stay open.
    this.#listener?.retainMembers(addresses);
    for (const [id, address] of addresses) {
      if (!this.#peers.has(id)) this.#addPeer(id, address);
    }
  }

  send(to: MemberId, lane: Lane, frame: readonly Uint8Array[]): boolean {
    const peer = this.#peers.get(to);
    const connection = pathOf(peer, lane);
    if (lane === "snapshot") peer?.dialed?.snapshot.follow(peer.dialed.consensus);
    let bytes = 0;
    for (const part of frame) bytes += part.byteLength;
    assert(bytes > 0, "a frame must contain at least its type");
    if (connection !== undefined && bytes <= this.#context.limits.maxFrameBytes && connection.send(lane, frame)) return true;
    const meter = this.#meters.get(to);
    if (meter !== undefined) meter.sendFailures++;
    return false;
  }

  sendRequest(address: string, request: Uint8Array): Promise<Uint8Array> {
    const endpoints = this.#toEndpoints(address);
    // The names stay in the resolver until the transport closes. Only a joining node makes these
    // requests, and it retries.
    for (const host of hostsOf(endpoints)) this.#context.resolver.retain(host);
    return sendPeerRequest(this.#context, endpoints, request);
  }

  flush(): void {
    for (const peer of this.#peers.values()) pathOf(peer)!.queue?.flush();
  }

  unresolvedNames(): readonly string[] {
    return this.#context.resolver.failures();
  }

  traffic(): readonly PeerTraffic[] {
    return [...this.#meters].map(([member, { sentBytes, receivedBytes, sendFailures, roundTrips }]) => {
      const isUp = pathOf(this.#peers.get(member))?.isUp === true;
      return { member, isUp, sentBytes, receivedBytes, sendFailures, roundTrips };
    });
  }

  preconnectSnapshot(to: MemberId): void {
    this.#peers.get(to)?.dialed?.snapshot.preconnect();
  }

  ping(to: MemberId): void {
    pathOf(this.#peers.get(to))?.ping();
  }

  roundTripMs(to: MemberId): number {
    return pathOf(this.#peers.get(to))?.roundTripMs ?? 0;
  }

  pendingBytes(to: MemberId, lane: Lane): number {
    return pathOf(this.#peers.get(to), lane)?.queue?.pendingBytes(lane) ?? 0;
  }

  setTls(tls: TlsConfig): void {
    assert(this.#tls !== undefined, "certificates can be reloaded only on a TLS transport");
    this.#tls = createDialTls(tls);
    this.#listener?.setTls(tls);
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    this.#closed = true;
    this.#pingTimer?.cancel();
    const peers = [...this.#peers.values()];
    this.#peers.clear();
    for (const peer of peers) {
      pathOf(peer)!.close("the transport is closing");
      peer.dialed?.snapshot.close("the transport is closing");
    }
    this.#context.resolver.close();
    if (this.#listener !== undefined) await raceTimer(this.#context.clock, TRANSPORT_CLOSE_MS_MAX, this.#listener.close());
  }

  /** Returns the endpoints at which another member can be dialed. */
  #toEndpoints(address: string): readonly MemberEndpoint[] {
    const endpoints = parseMemberEndpoints(withoutSharedEndpoints(address, this.#context.hello().peerAddress)) ?? [];
    return endpoints.filter((endpoint) => "path" in endpoint || endpoint.port !== 0);
  }

  #addPeer(id: MemberId, address: string): void {
    const endpoints = this.#toEndpoints(address);
    if (endpoints.length === 0) {
      this.#peers.set(id, { address, hosts: [], returnPath: new ReturnPath(this.#context, id) });
      this.#listener?.offerReturnPath(id);
      return;
    }
    const consensus = new OutboundConnection(this.#context, id, endpoints, "consensus");
    const snapshot = new OutboundConnection(this.#context, id, endpoints, "snapshot");
    const hosts = hostsOf(endpoints);
    this.#peers.set(id, { address, hosts, dialed: { consensus, snapshot } });
    for (const host of hosts) this.#context.resolver.retain(host);
    consensus.start();
  }

  async #resolveListen({ host }: Address): Promise<string> {
    // This name stands for two addresses, regardless of the hosts file.
    if (host === "localhost") return host;
    this.#context.resolver.retain(host);
    if (this.#context.resolver.addresses(host).length === 0) {
      let unsubscribe!: () => void;
      const resolved = new Promise<void>((resolve) => {
        unsubscribe = this.#context.resolver.onChange((changed) => changed === host && resolve());
      });
      await raceTimer(this.#context.clock, LISTEN_RESOLVE_TIMEOUT_MS, resolved).finally(unsubscribe);
    }
    const addresses = this.#context.resolver.addresses(host);
    // Prefer IPv4, as the client listeners do.
    const ip = addresses.find((address) => isIP(address) === 4) ?? addresses[0];
    const problem = this.#context.resolver.problem(host);
    this.#context.resolver.release(host);
    if (ip === undefined) throw invalidArgument("peer.listen", `cannot resolve ${host}: ${problem ?? "no addresses"}`);
    return ip;
  }

  #armPingTimer(): void {
    this.#pingTimer = this.#context.clock.setTimer(this.#context.limits.pingIntervalMs, () => {
      this.#armPingTimer();
      for (const peer of this.#peers.values()) {
        peer.dialed?.consensus.checkLiveness();
        peer.dialed?.snapshot.checkLiveness();
        peer.returnPath?.ping();
      }
      this.#listener?.checkLiveness();
    });
  }
}
