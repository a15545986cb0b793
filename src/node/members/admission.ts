/**
 * Decides which members this one talks to, and under which incarnation. An incarnation is the
 * random id of a data directory.
 *
 * A refusal never ends a member that has a log. Its log names it with the data directory that it
 * has, so nothing was lost. And anything may answer at the address of a member that is down. An old
 * copy of its disk, for example, remembers the others as they once were.
 */
import { FEATURE_LEVEL } from "../../core/levels.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { tally } from "../../core/raft/quorum.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { Hello, PeerAddress } from "../../transport/transport.ts";
import type { FeatureLevels } from "./feature-levels.ts";
import { foundingText } from "./founding-list.ts";
import type { FoundingReport } from "./founding-report.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";

const PROTOCOL_VERSION = 1;
/**
 * For how long a refusal counts. A member that refuses is dialled again within 5 s, and then
 * refuses again if nothing has changed.
 */
const REFUSAL_MS = 6_000;
/** Beyond this number, the oldest outsider is forgotten. */
const OUTSIDERS_MAX = 64;

export class Admission implements TurnPart {
  readonly #context: NodeContext;
  readonly #foundingReport: FoundingReport;
  readonly #levels: FeatureLevels;
  /** Keeps the last hello of each member. */
  readonly #hellos = new Map<MemberId, Hello>();
  /** The members that say that this one is no member, and when each did so last. */
  readonly #deniedAt = new Map<MemberId, number>();
  /** The addresses of those who were let in, although the configuration does not name them. */
  readonly #outsiders = new Map<MemberId, string>();
  /** The leader for which the peers were chosen last, if there were outsiders then. */
  #leader: MemberId | undefined;
  readonly #onCalled: (name: string) => void;

  /**
   * `onCalled` is called when a member of a cluster has called this one, which has no cluster yet.
   */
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
   * Returns why a member may not talk to this one, or undefined if it may. A member must be in the
   * configuration, with the incarnation that is recorded there.
   */
  judge(hello: Hello): string | undefined {
    const { identity, raft } = this.#context;
    if (raft === undefined) {
      this.#onCalled(hello.name);
      return "joining: this node has not heard yet that it is a member";
    }
    if (hello.clusterId !== identity.clusterId) {
      this.#foundingReport.onOtherCluster(hello.name, `it is a member of the cluster ${hello.clusterId}`);
      return this.#describeOther(hello.clusterId);
    }
    if (hello.memberId === identity.memberId) return `member: this is ${hello.name} itself, or a copy of its data directory`;
    const recorded = raft.configuration.members.find(({ id, incarnation }) => id === hello.memberId && incarnation !== "");
    if (recorded === undefined) return this.#judgeOutsider(hello, raft);
    if (recorded.incarnation !== hello.incarnation) {
      return `incarnation: the cluster knows ${hello.name} with another data directory`;
    }
    return this.#levels.judge(hello) ?? this.#noteHello(hello);
  }

  /** Tells a member of another cluster why it is refused. */
  #describeOther(clusterId: string): string {
    const { bootstrap, restored, clusterId: own } = this.#context.identity;
    const founded = bootstrap === undefined ? "" : `, founded as ${foundingText(bootstrap)}`;
    const origin =
      clusterId === restored?.lostCluster
        ? ", whose majority was lost. This one has taken its place: join it with an empty data directory"
        : ", perhaps an earlier one of the same members";
    return `cluster: this is a member of the cluster ${own}${founded}. Your data directory is of the cluster ${clusterId}${origin}`;
  }

  /**
   * The configuration does not name the other side. But the log of this member may be old, and the
   * other one may lead by now. So it is let in, as long as this member has no other leader.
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

  /** Returns where others reach a member, as it has said itself. Undefined if it was not heard. */
  placeOf(id: MemberId): string | undefined {
    return id === this.#context.identity.memberId ? this.hello().peerAddress : this.#hellos.get(id)?.peerAddress;
  }

  /**
   * Bounds the leader lease. It may only last as long as every follower stays with its leader, and
   * each follower has its own setting for that.
   */
  boundLease(): void {
    const { raft } = this.#context;
    let shortest = Number.POSITIVE_INFINITY;
    for (const { id } of raft?.configuration.members ?? [])
      shortest = Math.min(shortest, this.#hellos.get(id)?.electionTimeoutMs ?? Number.POSITIVE_INFINITY);
    raft?.boundLease(shortest);
  }

  /** The other side has refused this member's hello. */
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

  /** Notes that another member knows this one no more. */
  #onDenied(peer: MemberId): void {
    const { environment, wake } = this.#context;
    this.#deniedAt.set(peer, environment.clock.now());
    wake();
  }

  /**
   * Tells whether the cluster has removed this member. A majority of the voters must say so,
   * because anything may answer at the address of a member that is down. The last configuration
   * that a removed member gets is often the joint one. Then a majority of those that remain is
   * enough.
   */
  isRemoved(raft: Raft): boolean {
    const { identity, environment } = this.#context;
    if (identity.removedFrom !== undefined) return true;
    // A node that has just joined may hear of others that do not know it yet. Its own log does not
    // name it at first either.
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
   * Ends the connections to outsiders as soon as somebody else leads. When they connect again they
   * are refused, and only by that a member learns that it was removed.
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
    // The level may have risen since a member was let in. Its links end, so that it is judged anew.
    const fitting = peers.filter(({ id }) => !this.#hellos.has(id) || this.#levels.judge(this.#hellos.get(id)!) === undefined);
    if (fitting.length < peers.length) this.#context.transport?.setPeers(fitting);
    this.#context.transport?.setPeers(peers);
  }

  #peers(): readonly PeerAddress[] {
    const { raft, identity } = this.#context;
    if (raft === undefined) return [];
    // A member that was added has no process yet.
    const members = raft.configuration.members.filter(({ incarnation }) => incarnation !== "");
    return [...members.map(({ id, peerAddress }) => ({ id, address: peerAddress })), ...this.#outsidersOf(raft)].filter(
      ({ id, address }) => id !== identity.memberId && address !== "",
    );
  }
}
