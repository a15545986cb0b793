/**
 * Decides which peers this member talks to, and under which incarnation (the random ID of a data
 * directory).
 *
 * A rejection never stops a member that has a log. The log lists the member with its current data
 * directory, so nothing was lost. Also, any process may be listening at the address of a member
 * that is down, such as an old copy of its disk with an outdated view of the others. The exception
 * is a peer that has just heard from this member's twin (twins.ts).
 */
import { assert } from "../../../core/assert.ts";
import { PEER_PROTOCOL } from "../../frames/peer-frames.ts";
import { FEATURE_LEVEL } from "../../../core/feature-levels.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import { tallyVotes } from "../../../core/raft/quorum.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { Hello, PeerAddress } from "../../../transport/transport.ts";
import type { FeatureLevels } from "../changes/feature-levels.ts";
import { formatBootstrapList } from "../identity/bootstrap-list.ts";
import type { BootstrapLogger } from "../formation/bootstrap-logger.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { isDialOnly } from "../../context/node-options.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import { PEER_REJECTION_VALID_MS } from "../../limits.ts";
import { VersionCheck } from "./version-check.ts";
import type { MembershipPolicy } from "../discovery/membership-policy.ts";
import { formatHandshakeRejection, type HandshakeRejection } from "../../../transport/handshake-rejection.ts";

/** Maximum number of admitted peers that are not in the configuration. Above it, the oldest is evicted. */
const UNKNOWN_PEERS_MAX = 64;

export class Admission implements PolledComponent {
  readonly versions: VersionCheck;
  readonly #twins: MembershipPolicy["twins"];
  readonly #context: NodeContext;
  readonly #bootstrapLogger: BootstrapLogger;
  readonly #featureLevels: FeatureLevels;
  /** Each member's latest handshake. */
  readonly #hellos = new Map<MemberId, Hello>();
  /** Members that deny this one's membership, and when each last did so. */
  readonly #deniedAt = new Map<MemberId, number>();
  /** Addresses of peers that were admitted despite not being in the configuration. */
  readonly #unknownPeers = new Map<MemberId, string>();
  /** The leader when the peers were last chosen, if there were unknown peers at the time. */
  #leader: MemberId | undefined;
  /** For a member that only dials: its last peers, and the leader that another member has named. */
  #lastPeers: readonly PeerAddress[] = [];
  #foundLeader: PeerAddress | undefined;
  readonly #onDialed: (name: string) => void;

  /** `onDialed` is invoked when a member of a cluster dials this node before it has a cluster. */
  constructor(
    context: NodeContext,
    bootstrapLogger: BootstrapLogger,
    levels: FeatureLevels,
    twins: MembershipPolicy["twins"],
    onDialed: (name: string) => void,
  ) {
    this.#twins = twins;
    this.#context = context;
    this.#onDialed = onDialed;
    this.#bootstrapLogger = bootstrapLogger;
    this.#featureLevels = levels;
    this.versions = new VersionCheck(context, () => context.defer(() => this.setPeers()));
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
      minProtocol: PEER_PROTOCOL,
      maxProtocol: PEER_PROTOCOL,
      featureLevel: FEATURE_LEVEL,
      electionTimeoutMs: options.electionTimeoutMs,
    };
  }

  /**
   * Returns the reason for rejecting a peer, or undefined to admit it. A peer must be in the
   * configuration, with the incarnation recorded there.
   */
  admit(hello: Hello): string | undefined {
    const { identity, raft } = this.#context;
    if (raft === undefined) {
      this.#onDialed(hello.name);
      return "joining: this node has not yet learned that it is a member";
    }
    if (hello.clusterId !== identity.clusterId) {
      this.#bootstrapLogger.onClusterMismatch(hello.name, `it is a member of cluster ${hello.clusterId}`);
      return this.#describeClusterMismatch(hello.clusterId);
    }
    if (hello.memberId === identity.memberId) return `member: this is ${hello.name} itself, or a copy of its data directory`;
    const recorded = raft.configuration.members.find(({ id, incarnation }) => id === hello.memberId && incarnation !== "");
    if (recorded === undefined) return this.#admitUnknownPeer(hello, raft);
    if (recorded.incarnation !== hello.incarnation) {
      return formatHandshakeRejection("incarnation", `the cluster has recorded a different data directory for ${hello.name}`);
    }
    return this.#checkVersion(hello) ?? this.#twins.checkHello(hello) ?? this.#recordHello(hello);
  }

  #checkVersion(hello: Hello): string | undefined {
    return this.#featureLevels.checkHello(hello) ?? this.versions.checkHello(hello);
  }

  #describeClusterMismatch(clusterId: string): string {
    const { bootstrap, restored, clusterId: ownClusterId } = this.#context.identity;
    const initialMembers = bootstrap === undefined ? "" : `, bootstrapped with ${formatBootstrapList(bootstrap)}`;
    const origin =
      clusterId === restored?.lostCluster
        ? ", which lost its quorum and was replaced by this one: join with an empty data directory, and keep the old one"
        : ", possibly an earlier cluster with the same members";
    return formatHandshakeRejection(
      "cluster",
      `this member belongs to cluster ${ownClusterId}${initialMembers}. ` +
        `Your data directory belongs to cluster ${clusterId}${origin}`,
    );
  }

  /**
   * Handles a peer that is not in the configuration. The local log may be stale and the peer may be
   * the leader by now, so it is admitted as long as this member has no other leader.
   */
  #admitUnknownPeer(hello: Hello, raft: Raft): string | undefined {
    const { memberId, name, peerAddress } = hello;
    if (raft.leader !== undefined && raft.leader !== memberId)
      return formatHandshakeRejection("unknown", `${name} is not a member`);
    const versionRejection = this.#checkVersion(hello);
    if (versionRejection !== undefined) return versionRejection;
    if (!this.#unknownPeers.has(memberId)) {
      const [oldest] = this.#unknownPeers.keys();
      if (this.#unknownPeers.size >= UNKNOWN_PEERS_MAX) this.#unknownPeers.delete(oldest!);
      assert(this.#unknownPeers.size < UNKNOWN_PEERS_MAX, "the number of unknown peers is bounded");
      this.#unknownPeers.set(memberId, peerAddress);
      this.#context.defer(() => this.setPeers());
    }
    return this.#recordHello(hello);
  }

  #listUnknownPeers({ leader, configuration }: Raft): readonly PeerAddress[] {
    const isUnknown = (id: MemberId): boolean =>
      configuration.members.every((member) => member.id !== id || member.incarnation === "");
    return [...this.#unknownPeers]
      .filter(([id]) => (leader === undefined || leader === id) && isUnknown(id))
      .map(([id, address]) => ({ id, address }));
  }

  #recordHello(hello: Hello): undefined {
    this.#deniedAt.delete(hello.memberId);
    this.#featureLevels.onHello(hello);
    this.versions.onHello(hello);
    this.#hellos.set(hello.memberId, hello);
    this.limitLeaderLease();
  }

  /** Returns the peer address that a member itself advertised, or undefined if it has not been heard from. */
  advertisedAddress(id: MemberId): string | undefined {
    return id === this.#context.identity.memberId ? this.hello().peerAddress : this.#hellos.get(id)?.peerAddress;
  }

  /**
   * Caps the leader lease by the shortest election timeout among the peers, since each member
   * configures its own. Unknown peers count too, because they may turn out to be members.
   */
  limitLeaderLease(): void {
    const { raft } = this.#context;
    let shortestTimeoutMs = Number.POSITIVE_INFINITY;
    for (const id of [...(raft?.configuration.members ?? []).map((member) => member.id), ...this.#unknownPeers.keys()])
      shortestTimeoutMs = Math.min(shortestTimeoutMs, this.#hellos.get(id)?.electionTimeoutMs ?? Number.POSITIVE_INFINITY);
    raft?.limitLease(shortestTimeoutMs);
  }

  onRejected(peer: MemberId, { code, detail }: HandshakeRejection): void {
    const { phase, raft, environment, wake } = this.#context;
    if (phase !== "open") return;
    if (code === "level") this.#featureLevels.onRejected(peer, detail);
    const name = raft?.configuration.members.find(({ id }) => id === peer)?.name ?? peer;
    // Startup scripts written for etcd look for the text "cluster ID mismatch" in the log.
    if (code === "cluster") this.#bootstrapLogger.onClusterMismatch(name, detail, "cluster ID mismatch");
    if (code === "incarnation") this.#bootstrapLogger.onDataDirectoryMismatch(name, detail);
    if (code !== "unknown") return;
    this.#deniedAt.set(peer, environment.clock.now());
    wake();
  }

  /**
   * Returns whether the cluster has removed this member. A majority of voters must say so, because
   * any process may be listening at the address of a member that is down. The last configuration
   * that a removed member receives is often the joint one, in which case a majority of the
   * remaining voters suffices.
   */
  isRemoved(raft: Raft): boolean {
    const { identity, environment } = this.#context;
    if (identity.removedFrom !== undefined) return true;
    // A node that has just joined may hear from peers that do not know it yet, and at first its own
    // log does not list it either.
    if (this.#deniedAt.size === 0 || raft.lastIndex < (identity.joinedIndex ?? 0)) return false;
    const cutoff = environment.clock.now() - PEER_REJECTION_VALID_MS;
    const denies = (id: MemberId): boolean => (this.#deniedAt.get(id) ?? Number.NEGATIVE_INFINITY) >= cutoff;
    const { incoming, learners, learnersNext } = raft.configuration;
    const isLeaving = ![...incoming, ...learners, ...learnersNext].includes(identity.memberId);
    return (
      (isLeaving && 2 * incoming.filter(denies).length > incoming.length) || tallyVotes(raft.configuration, denies) === "won"
    );
  }

  isIdle(raft: Raft): boolean {
    return (this.#unknownPeers.size === 0 && !isDialOnly(this.#context.options)) || raft.leader === this.#leader;
  }

  /**
   * Disconnects unknown peers as soon as another member is leader. They are rejected when they
   * reconnect, which is the only way a member learns that it was removed.
   */
  poll(raft: Raft): void {
    this.#leader = raft.leader;
    this.setPeers();
  }

  onLeaderFound(leader: PeerAddress): void {
    this.#foundLeader = leader;
    this.setPeers();
  }

  /** No leader can dial a member that only dials, so it keeps its leader while it replays configurations that lack it. */
  #withLeader(peers: readonly PeerAddress[]): readonly PeerAddress[] {
    const leaderId = this.#context.raft?.leader;
    if (leaderId !== undefined) this.#foundLeader = undefined;
    const leader = this.#foundLeader ?? this.#lastPeers.find(({ id }) => id === leaderId);
    this.#lastPeers = [...peers.filter(({ id, address }) => id !== leader?.id && address !== ""), ...(leader ? [leader] : [])];
    return this.#lastPeers;
  }

  setPeers(): void {
    const peers = isDialOnly(this.#context.options) ? this.#withLeader(this.#peers()) : this.#peers();
    // Since a peer was admitted, the feature level may have risen, or its version become known. Drop its
    // connections so that it goes through admission again.
    const compatible = peers.filter(({ id }) => !this.#hellos.has(id) || this.#checkVersion(this.#hellos.get(id)!) === undefined);
    if (compatible.length < peers.length) this.#context.transport?.setPeers(compatible);
    this.versions.retain(peers);
    this.#context.transport?.setPeers(peers);
  }

  #peers(): readonly PeerAddress[] {
    const { raft, identity } = this.#context;
    if (raft === undefined) return [];
    // A newly added member has no process yet.
    const members = raft.configuration.members.filter(({ incarnation }) => incarnation !== "");
    return [...members.map(({ id, peerAddress }) => ({ id, address: peerAddress })), ...this.#listUnknownPeers(raft)].filter(
      ({ id }) => id !== identity.memberId,
    );
  }
}
