/**
 * Decides which peers this member talks to, and under which incarnation (the random ID of a data
 * directory).
 *
 * A rejection never stops a member that has a log. The log lists the member with its current data
 * directory, so nothing was lost. Besides, anything may respond at the address of a member that is
 * down, such as an old copy of its disk with an outdated view of the others.
 */
import { FEATURE_LEVEL } from "../../core/levels.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { tally } from "../../core/raft/quorum.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { Hello, PeerAddress } from "../../transport/transport.ts";
import { REJECTED_PEER_BACKOFF_MS } from "../../transport/limits.ts";
import type { FeatureLevels } from "./feature-levels.ts";
import { foundingText } from "./founding-list.ts";
import type { FoundingReport } from "./founding-report.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";

const PROTOCOL_VERSION = 1;
/**
 * How long a rejection stays valid. A rejecting member is redialed within 5 s and rejects again if
 * nothing has changed.
 */
const REFUSAL_MS = REJECTED_PEER_BACKOFF_MS + 1_000;
/** Above this number, the oldest outsider is evicted. */
const OUTSIDERS_MAX = 64;

export class Admission implements TurnPart {
  readonly #context: NodeContext;
  readonly #foundingReport: FoundingReport;
  readonly #levels: FeatureLevels;
  /** Each member's latest handshake. */
  readonly #hellos = new Map<MemberId, Hello>();
  /** Members that deny this one's membership, and when each last did so. */
  readonly #deniedAt = new Map<MemberId, number>();
  /** Addresses of peers that were admitted despite not being in the configuration. */
  readonly #outsiders = new Map<MemberId, string>();
  /** The leader when the peers were last chosen, if there were outsiders at the time. */
  #leader: MemberId | undefined;
  readonly #onCalled: (name: string) => void;

  /** `onCalled` is invoked when a member of a cluster dials this node before it has a cluster. */
  constructor(
    context: NodeContext,
    parts: { readonly foundingReport: FoundingReport; readonly levels: FeatureLevels; readonly onCalled: (name: string) => void },
  ) {
    this.#context = context;
    this.#onCalled = parts.onCalled;
    this.#foundingReport = parts.foundingReport;
    this.#levels = parts.levels;
  }

  hello(): Hello {
    const { identity, bootId, options } = this.#context;
    const { clusterId, memberId, incarnation, name } = identity;
    return {
      peerAddress: options.peer?.advertise ?? "",
      clusterId,
      memberId,
      incarnation,
      name,
      bootId,
      protocolMin: PROTOCOL_VERSION,
      protocolMax: PROTOCOL_VERSION,
      featureLevel: FEATURE_LEVEL,
      electionTimeoutMs: options.electionTimeoutMs,
    };
  }

  /**
   * Returns the reason for rejecting a peer, or undefined to admit it. A peer must be in the
   * configuration, with the incarnation recorded there.
   */
  judge(hello: Hello): string | undefined {
    const { identity, raft } = this.#context;
    if (raft === undefined) {
      this.#onCalled(hello.name);
      return "joining: this node has not yet learned that it is a member";
    }
    if (hello.clusterId !== identity.clusterId) {
      this.#foundingReport.onOtherCluster(hello.name, `it is a member of cluster ${hello.clusterId}`);
      return this.#describeOther(hello.clusterId);
    }
    if (hello.memberId === identity.memberId) return `member: this is ${hello.name} itself, or a copy of its data directory`;
    const recorded = raft.configuration.members.find(({ id, incarnation }) => id === hello.memberId && incarnation !== "");
    if (recorded === undefined) return this.#judgeOutsider(hello, raft);
    if (recorded.incarnation !== hello.incarnation) {
      return `incarnation: the cluster has recorded a different data directory for ${hello.name}`;
    }
    return this.#levels.judge(hello) ?? this.#noteHello(hello);
  }

  /** Builds the rejection message for a member of another cluster. */
  #describeOther(clusterId: string): string {
    const { bootstrap, restored, clusterId: own } = this.#context.identity;
    const founded = bootstrap === undefined ? "" : `, bootstrapped with ${foundingText(bootstrap)}`;
    const origin =
      clusterId === restored?.lostCluster
        ? ", which lost its quorum and was replaced by this one: join with an empty data directory"
        : ", possibly an earlier cluster with the same members";
    return `cluster: this member belongs to cluster ${own}${founded}. Your data directory belongs to cluster ${clusterId}${origin}`;
  }

  /**
   * Handles a peer that is not in the configuration. The local log may be stale and the peer may be
   * the leader by now, so it is admitted as long as this member has no other leader.
   */
  #judgeOutsider(hello: Hello, raft: Raft): string | undefined {
    const { memberId, name, peerAddress } = hello;
    if (raft.leader !== undefined && raft.leader !== memberId) return `unknown: ${name} is not a member`;
    const tooOld = this.#levels.judge(hello);
    if (tooOld !== undefined) return tooOld;
    if (!this.#outsiders.has(memberId)) {
      const [oldest] = this.#outsiders.keys();
      if (this.#outsiders.size >= OUTSIDERS_MAX) this.#outsiders.delete(oldest!);
      this.#outsiders.set(memberId, peerAddress);
      this.#context.later(() => this.setPeers());
    }
    return this.#noteHello(hello);
  }

  #outsidersOf({ leader, configuration }: Raft): readonly PeerAddress[] {
    const isOutside = (id: MemberId): boolean =>
      configuration.members.every((member) => member.id !== id || member.incarnation === "");
    return [...this.#outsiders]
      .filter(([id]) => (leader === undefined || leader === id) && isOutside(id))
      .map(([id, address]) => ({ id, address }));
  }

  #noteHello(hello: Hello): undefined {
    this.#deniedAt.delete(hello.memberId);
    this.#levels.onHello(hello);
    this.#hellos.set(hello.memberId, hello);
    this.boundLease();
  }

  /** Returns the peer address that a member itself advertised, or undefined if it has not been heard from. */
  placeOf(id: MemberId): string | undefined {
    return id === this.#context.identity.memberId ? this.hello().peerAddress : this.#hellos.get(id)?.peerAddress;
  }

  /**
   * Limits the leader lease to the shortest time for which any follower stays with its leader,
   * which each follower configures separately.
   */
  boundLease(): void {
    const { raft } = this.#context;
    let shortest = Number.POSITIVE_INFINITY;
    for (const { id } of raft?.configuration.members ?? [])
      shortest = Math.min(shortest, this.#hellos.get(id)?.electionTimeoutMs ?? Number.POSITIVE_INFINITY);
    raft?.boundLease(shortest);
  }

  /** Called when a peer has rejected this member's handshake. */
  onRefused(peer: MemberId, reason: string): void {
    const { phase, raft } = this.#context;
    if (phase !== "open") return;
    this.#levels.onRefused(peer, reason);
    const [kind, ...rest] = reason.split(": ");
    const name = raft?.configuration.members.find(({ id }) => id === peer)?.name ?? peer;
    // Startup scripts for etcd wait for this error.
    if (kind === "cluster") this.#foundingReport.onOtherCluster(name, rest.join(": "), "cluster ID mismatch");
    if (kind === "incarnation") this.#foundingReport.onLost(name, rest.join(": "));
    if (kind === "unknown") this.#onDenied(peer);
  }

  /** Records that a peer no longer recognizes this member. */
  #onDenied(peer: MemberId): void {
    const { environment, wake } = this.#context;
    this.#deniedAt.set(peer, environment.clock.now());
    wake();
  }

  /**
   * Returns whether the cluster has removed this member. A majority of voters must say so, because
   * anything may respond at the address of a member that is down. The last configuration that a
   * removed member receives is often the joint one, in which case a majority of the remaining
   * voters suffices.
   */
  isRemoved(raft: Raft): boolean {
    const { identity, environment } = this.#context;
    if (identity.removedFrom !== undefined) return true;
    // A node that has just joined may hear from peers that do not know it yet, and at first its own
    // log does not list it either.
    if (this.#deniedAt.size === 0 || raft.lastIndex < (identity.joinedIndex ?? 0)) return false;
    const since = environment.clock.now() - REFUSAL_MS;
    const denies = (id: MemberId): boolean => (this.#deniedAt.get(id) ?? Number.NEGATIVE_INFINITY) >= since;
    const { incoming, learners, learnersNext } = raft.configuration;
    const isLeaving = ![...incoming, ...learners, ...learnersNext].includes(identity.memberId);
    return (isLeaving && 2 * incoming.filter(denies).length > incoming.length) || tally(raft.configuration, denies) === "won";
  }

  isIdle(raft: Raft): boolean {
    return this.#outsiders.size === 0 || raft.leader === this.#leader;
  }

  /**
   * Disconnects outsiders as soon as another member is leader. They are rejected when they
   * reconnect, which is the only way a member learns that it was removed.
   */
  poll(raft: Raft): void {
    this.#leader = raft.leader;
    this.setPeers();
  }

  deadline(): number {
    return Number.POSITIVE_INFINITY;
  }

  setPeers(): void {
    const peers = this.#peers();
    // The feature level may have risen since a peer was admitted. Drop its connections so that it
    // goes through admission again.
    const fitting = peers.filter(({ id }) => !this.#hellos.has(id) || this.#levels.judge(this.#hellos.get(id)!) === undefined);
    if (fitting.length < peers.length) this.#context.transport?.setPeers(fitting);
    this.#context.transport?.setPeers(peers);
  }

  #peers(): readonly PeerAddress[] {
    const { raft, identity } = this.#context;
    if (raft === undefined) return [];
    // A newly added member has no process yet.
    const members = raft.configuration.members.filter(({ incarnation }) => incarnation !== "");
    return [...members.map(({ id, peerAddress }) => ({ id, address: peerAddress })), ...this.#outsidersOf(raft)].filter(
      ({ id, address }) => id !== identity.memberId && address !== "",
    );
  }
}
