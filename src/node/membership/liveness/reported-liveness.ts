/**
 * Decides which members listMembers() and watchMembers() report as alive. The cluster does not act on it.
 *
 * Only the leader hears from every member, so it tells the others which ones are silent. Without a leader, a member asks its
 * peers itself. Each member then applies hysteresis, so that a quick restart or an election causes no event, and a member that
 * keeps failing does not flap.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { linkCheckFrame, silentPeersFrame } from "../../frames/member-frames.ts";
import type { PeerLiveness } from "./peer-liveness.ts";

/** Election timeouts for which a peer must not respond before it is reported as dead. Noticing its silence takes one more. */
const FAILURE_TIMEOUTS = 1;
/** Election timeouts for which a dead peer must respond before it is reported as alive. It doubles with each relapse. */
const RECOVERY_TIMEOUTS_MIN = 2;
const RECOVERY_TIMEOUTS_MAX = 32;
/** A failure is a relapse if it comes within this many election timeouts of a recovery. */
const RELAPSE_TIMEOUTS = 30;

/** The leader's list of silent peers is valid for this many, in case the frame that empties it is lost. */
const LIST_TIMEOUTS = 3;

class PeerReport {
  isAlive: boolean;
  /** When `isAlive` changes, unless the peer contradicts that first. */
  changesAt: number = Number.POSITIVE_INFINITY;
  /** 0 until the first failure, so that a peer is alive from its first connection. */
  recoveryTimeouts = 0;
  recoveredAt: number = Number.NEGATIVE_INFINITY;

  constructor(isAlive: boolean) {
    this.isAlive = isAlive;
  }
}

export class ReportedLiveness implements PolledComponent {
  /** Replaced with a new array on every change. */
  alivePeers: readonly MemberId[] = [];
  /** Likewise the peers that have stopped accepting connections, without hysteresis. */
  downPeers: readonly MemberId[] = [];
  /** Likewise those that are silent, if this member leads. */
  silentPeers: readonly MemberId[] = [];
  /** Whether all peers have responded since this node started, or have had an election timeout to do so. */
  hasTriedPeers = false;
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  readonly #reports = new Map<MemberId, PeerReport>();
  /** The last list that this member has sent as the leader, or has received from one. */
  #silent = { peers: [] as readonly MemberId[], term: 0, at: 0 };
  /** Infinity until this member has had a leader. Its connections are new until then, so they need no test. */
  #probeAt = Number.POSITIVE_INFINITY;
  /** When `hasTriedPeers` becomes true at the latest. Infinity before the first poll, and once it is true. */
  #firstContactDeadline = Number.POSITIVE_INFINITY;

  constructor(context: NodeContext, liveness: PeerLiveness) {
    this.#context = context;
    this.#liveness = liveness;
  }

  isIdle(raft: Raft): boolean {
    return raft.configuration.members.length === 1 && this.#reports.size === 0;
  }

  poll(raft: Raft, now: number): void {
    const peers = raft.configuration.members.map(({ id }) => id).filter((id) => id !== raft.id);
    if (raft.role === "leader") this.#broadcast(raft, peers, now);
    const silentPeers = raft.role === "leader" ? this.#silent.peers : [];
    if (!areEqual(silentPeers, this.silentPeers)) this.silentPeers = silentPeers;
    this.#probe(raft, peers, now);
    for (const peer of this.#reports.keys()) if (!peers.includes(peer)) this.#reports.delete(peer);
    for (const peer of peers) if (!this.#reports.has(peer)) this.#reports.set(peer, new PeerReport(hasJustJoined(raft, peer)));
    const alivePeers = peers.filter((peer) => this.#update(peer, this.#responds(raft, peer, now), now));
    if (!areEqual(alivePeers, this.alivePeers)) this.alivePeers = alivePeers;
    const downPeers = peers.filter((peer) => this.#liveness.isDown(peer));
    if (!areEqual(downPeers, this.downPeers)) this.downPeers = downPeers;
    if (!this.hasTriedPeers) this.#checkFirstContact(peers, now);
  }

  deadline({ leader }: Raft): number {
    let deadline = Math.min(this.#firstContactDeadline, leader === undefined ? this.#probeAt : Number.POSITIVE_INFINITY);
    for (const { changesAt } of this.#reports.values()) deadline = Math.min(deadline, changesAt);
    return deadline;
  }

  onSilentPeers(from: MemberId, frame: Uint8Array, raft: Raft, now: number): void {
    const peers = silentPeersFrame.decode(frame)?.peers;
    if (from === raft.leader && peers !== undefined) this.#silent = { peers, term: raft.term, at: now };
  }

  #checkFirstContact(peers: readonly MemberId[], now: number): void {
    const deadline = Math.min(this.#firstContactDeadline, now + this.#context.options.electionTimeoutMs);
    this.hasTriedPeers = now >= deadline || this.alivePeers.length === peers.length;
    this.#firstContactDeadline = this.hasTriedPeers ? Number.POSITIVE_INFINITY : deadline;
  }

  /** Frames can be lost, so a list that is not empty is repeated once per election timeout. A healthy cluster sends nothing. */
  #broadcast({ term }: Raft, peers: readonly MemberId[], now: number): void {
    const { options, send } = this.#context;
    const last = this.#silent;
    const silent = peers.filter((peer) => !this.#liveness.isHeard(peer, now));
    const isRecent = term === last.term && now < last.at + options.electionTimeoutMs;
    if (areEqual(silent, last.peers) && (isRecent || silent.length === 0)) return;
    this.#silent = { peers: silent, term, at: now };
    for (const peer of peers) if (!silent.includes(peer)) send(peer, "urgent", silentPeersFrame.encode({ peers: silent }));
  }

  /** Requests an echo from every peer twice per election timeout, once that long has passed without a leader. */
  #probe({ leader }: Raft, peers: readonly MemberId[], now: number): void {
    if (leader === undefined && now < this.#probeAt) return;
    const { options, send } = this.#context;
    this.#probeAt = now + options.electionTimeoutMs / 2;
    if (leader === undefined) for (const peer of peers) send(peer, "urgent", linkCheckFrame.encode({ step: "request" }));
  }

  #responds({ id, leader }: Raft, peer: MemberId, now: number): boolean {
    if (this.#probeAt === Number.POSITIVE_INFINITY) return this.#liveness.isConnected(peer);
    if (leader === undefined || leader === id || leader === peer) return this.#liveness.isHeard(peer, now);
    const { peers, at } = this.#silent;
    return !peers.includes(peer) || now >= at + LIST_TIMEOUTS * this.#context.options.electionTimeoutMs;
  }

  /** Returns whether the peer is now reported as alive. */
  #update(peer: MemberId, responds: boolean, now: number): boolean {
    const { electionTimeoutMs } = this.#context.options;
    const report = this.#reports.get(peer)!;
    if (responds === report.isAlive) {
      report.changesAt = Number.POSITIVE_INFINITY;
      return responds;
    }
    // Without a connection, the only evidence may be that the leader's list has yet to arrive.
    const recoveryTimeouts = Math.max(report.recoveryTimeouts, this.#liveness.isConnected(peer) ? 0 : RECOVERY_TIMEOUTS_MIN);
    const timeouts = responds ? recoveryTimeouts : FAILURE_TIMEOUTS;
    report.changesAt = Math.min(report.changesAt, now + timeouts * electionTimeoutMs);
    if (now < report.changesAt) return report.isAlive;

    report.isAlive = responds;
    report.changesAt = Number.POSITIVE_INFINITY;
    if (responds) report.recoveredAt = now;
    else {
      const isRelapse = now < report.recoveredAt + RELAPSE_TIMEOUTS * electionTimeoutMs;
      const doubled = isRelapse ? 2 * report.recoveryTimeouts : 0;
      report.recoveryTimeouts = Math.min(Math.max(doubled, RECOVERY_TIMEOUTS_MIN), RECOVERY_TIMEOUTS_MAX);
    }
    return responds;
  }
}

/** Its request to join shows that a new peer is running, although it accepts connections only once it has its log. */
function hasJustJoined(raft: Raft, peer: MemberId): boolean {
  const { learners, members } = raft.configuration;
  if (raft.leader === undefined || raft.termAt(raft.configurationIndex) !== raft.term) return false;
  return learners.includes(peer) && members.some(({ id, incarnation }) => id === peer && incarnation !== "");
}

function areEqual(left: readonly MemberId[], right: readonly MemberId[]): boolean {
  return left.length === right.length && left.every((id, at) => id === right[at]);
}
