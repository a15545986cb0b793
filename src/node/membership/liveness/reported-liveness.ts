/**
 * Decides which members listMembers() and watchMembers() report as alive (decision 230). The cluster does not act on it.
 *
 * Only the leader hears from every member, so it tells the others which ones respond. Without a leader, a member asks its peers
 * itself. Each member then applies hysteresis, so that a quick restart or an election causes no event, and a member that
 * keeps failing does not flap.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { linkCheckFrame, respondingPeersFrame } from "../../frames/member-frames.ts";
import type { PeerLiveness } from "./peer-liveness.ts";

/** Election timeouts for which a peer must not respond before it is reported as dead. Noticing its silence takes one more. */
const FAILURE_TIMEOUTS = 1;
/** Election timeouts for which a dead peer must respond before it is reported as alive. It doubles with each relapse. */
const RECOVERY_TIMEOUTS_MIN = 2;
const RECOVERY_TIMEOUTS_MAX = 32;
/** A failure is a relapse if it comes within this many election timeouts of a recovery. */
const RELAPSE_TIMEOUTS = 30;

class PeerReport {
  isAlive = false;
  /** When `isAlive` changes, unless the peer contradicts that first. */
  changesAt: number = Number.POSITIVE_INFINITY;
  /** 0 until the first failure, so that a peer is alive from its first response. */
  recoveryTimeouts = 0;
  recoveredAt: number = Number.NEGATIVE_INFINITY;
}

export class ReportedLiveness implements PolledComponent {
  /** Replaced with a new array on every change. */
  alivePeers: readonly MemberId[] = [];
  /** Likewise the peers that have stopped accepting connections, without hysteresis. */
  downPeers: readonly MemberId[] = [];
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  readonly #reports = new Map<MemberId, PeerReport>();
  /** The last list that this member has sent as the leader, or has received from one. */
  #responding: readonly MemberId[] | undefined;
  #sent = { term: 0, at: 0 };
  #probeAt = 0;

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
    this.#probe(raft, peers, now);
    for (const peer of this.#reports.keys()) if (!peers.includes(peer)) this.#reports.delete(peer);
    const alivePeers = peers.filter((peer) => this.#update(peer, this.#responds(raft, peer, now), now));
    if (!areEqual(alivePeers, this.alivePeers)) this.alivePeers = alivePeers;
    const downPeers = peers.filter((peer) => this.#liveness.isDown(peer));
    if (!areEqual(downPeers, this.downPeers)) this.downPeers = downPeers;
  }

  deadline({ leader }: Raft): number {
    let deadline = leader === undefined ? this.#probeAt : Number.POSITIVE_INFINITY;
    for (const { changesAt } of this.#reports.values()) deadline = Math.min(deadline, changesAt);
    return deadline;
  }

  onRespondingPeers(from: MemberId, frame: Uint8Array, raft: Raft): void {
    if (from === raft.leader) this.#responding = respondingPeersFrame.decode(frame)?.peers ?? this.#responding;
  }

  /** Frames can be lost, so an unchanged list is repeated once per election timeout. */
  #broadcast({ term }: Raft, peers: readonly MemberId[], now: number): void {
    const { options, send } = this.#context;
    const responding = peers.filter((peer) => this.#liveness.isHeard(peer, now));
    const isRecent = term === this.#sent.term && now < this.#sent.at + options.electionTimeoutMs;
    if (isRecent && areEqual(responding, this.#responding ?? [])) return;
    this.#responding = responding;
    this.#sent = { term, at: now };
    // A lone follower has no peer but the leader to learn about.
    if (peers.length === 1) return;
    for (const peer of responding) send(peer, "urgent", respondingPeersFrame.encode({ peers: responding }));
  }

  /** Requests an echo from every peer twice per election timeout, once that long has passed without a leader. */
  #probe({ leader }: Raft, peers: readonly MemberId[], now: number): void {
    if (leader === undefined && now < this.#probeAt) return;
    const { options, send } = this.#context;
    this.#probeAt = now + options.electionTimeoutMs / 2;
    if (leader === undefined) for (const peer of peers) send(peer, "urgent", linkCheckFrame.encode({ step: "request" }));
  }

  #responds({ leader }: Raft, peer: MemberId, now: number): boolean {
    if (peer === leader || leader === undefined || this.#responding === undefined) return this.#liveness.isHeard(peer, now);
    return this.#responding.includes(peer);
  }

  /** Returns whether the peer is now reported as alive. */
  #update(peer: MemberId, responds: boolean, now: number): boolean {
    const { electionTimeoutMs } = this.#context.options;
    let report = this.#reports.get(peer);
    if (report === undefined) this.#reports.set(peer, (report = new PeerReport()));
    if (responds === report.isAlive) {
      report.changesAt = Number.POSITIVE_INFINITY;
      return responds;
    }
    const timeouts = responds ? report.recoveryTimeouts : FAILURE_TIMEOUTS;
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

function areEqual(left: readonly MemberId[], right: readonly MemberId[]): boolean {
  return left.length === right.length && left.every((id, at) => id === right[at]);
}
