/**
 * The one place that knows whether a peer is alive. Every component that depends on that asks this class, which combines
 * these sources. They differ in speed and in what they prove, so each question names the one that it relies on.
 *
 *   source                 known to        shows                                          questions
 *   ---------------------  --------------  ---------------------------------------------  --------------------------------
 *   connections            every member    an exit, within a round trip                   isConnected, isDown, hasExited
 *   its own announcement   every member    a planned stop, before it happens              isStopping
 *   frames                 leader          silence for an election timeout                isHeard
 *   frames and pongs       leader, pair    a connection that works in one direction only  isInboundBlocked, isOutboundBlocked
 *   Raft's messages        pair            silence, in any role                           isPartnerAlive
 *   Raft's progress        leader          silence for an election timeout, or longer     isActive, isReachable, unreachableMs
 *   acknowledgments        leader          a slow disk or network                         isStalling, isOnTrial
 *   a new heartbeat round  leader          that a quorum is alive right now               confirmQuorum
 *
 * All times are on the node's monotonic clock.
 */
import { assert } from "../../../core/assert.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { hasCaughtUp, hasTiebreaker } from "../voters.ts";
import { STALLED_VOTER_BACKOFF_MS_MIN, STALLED_VOTER_BACKOFF_MS_MAX } from "../../limits.ts";

/** A peer stalls if an acknowledgment takes this many election timeouts. A tiebreak then ends before a call times out. */
const STALL_TIMEOUTS = 2;
/** It votes again once none has taken half as long, for this many. */
const TRIAL_TIMEOUTS = 5;
/** Without a leader, a voter of a pair is silent after this many election timeouts. A live one campaigns within two. */
const LEADERLESS_SILENCE_TIMEOUTS = 3;
/** An announced stop counts for this many election timeouts. By then a peer that has stopped is no longer active. */
const STOPPING_TIMEOUTS = 3;

class PeerState {
  /** Since when it has been connected and responsive. Undefined while it is not connected. */
  upSince: number | undefined;
  /** How redialing it has failed since it was last connected. */
  redial: "notFailed" | "failed" | "refused" = "notFailed";
  /** Until when it counts as alive without a response, because this leader has just added it. */
  connectDeadline: number = Number.NEGATIVE_INFINITY;
  /** Until when its announcement that it is stopping is valid. */
  stoppingUntil = 0;
  /** When its last frame arrived, or it connected. Infinity until then, because only a peer that was heard can fall silent. */
  heardAt: number = Number.POSITIVE_INFINITY;
  /** The first and the last pong since it fell silent. */
  pongs: { readonly firstAt: number; readonly lastAt: number } | undefined;
  /** Until when its report that none of this member's frames arrive is valid. */
  outboundBlockedUntil = 0;
  /** When it counts as silent unless another Raft message arrives. 0 unless there is a tiebreaker. */
  silentAt = 0;
  /** For how long this leader has had no response. Undefined if it was active at the last measurement. */
  unreachableMs: number | undefined;
  /** Whether an acknowledgment is overdue. */
  isStalling = false;
  /** How many heartbeats in a row have taken an election timeout. One may just span an outage. */
  slowRounds = 0;
  /** After a stall, until when it must keep up. */
  trialUntil = 0;
  /** When it last lost its vote for stalling commits, and how long it must wait for it. */
  stall: { readonly at: number; readonly backoffMs: number } | undefined;
  /** When it last lost its vote in a pair for being silent. */
  demotedAt: number = Number.NEGATIVE_INFINITY;
}

export class PeerLiveness {
  /** Returns whether the peer has reported a full disk (space-alarms.ts). */
  readonly hasFullDisk: (peer: MemberId) => boolean;
  readonly #context: NodeContext;
  readonly #peers = new Map<MemberId, PeerState>();
  /** How long a frame, a pong or a report counts. They are repeated with every heartbeat. */
  readonly #validMs: number;
  /** The term and time of the last measureUnreachable(). */
  #measured = { term: 0, at: 0 };
  /** The heartbeat round after which each call of confirmQuorum() was first made. */
  readonly #quorumChecks = new Map<string, { readonly round: number; readonly expiresAt: number }>();

  constructor(context: NodeContext, hasFullDisk: (peer: MemberId) => boolean) {
    this.#context = context;
    this.hasFullDisk = hasFullDisk;
    this.#validMs = Math.max(context.options.electionTimeoutMs / 2, 2 * context.options.heartbeatMs);
  }

  #stateOf(peer: MemberId): PeerState {
    let state = this.#peers.get(peer);
    if (state === undefined) this.#peers.set(peer, (state = new PeerState()));
    return state;
  }

  /** Forgets former members. A connected peer may be a member that this log does not list yet, so its connection is kept. */
  prune({ configuration: { members } }: Raft): void {
    for (const [peer, { upSince }] of this.#peers) {
      if (members.some(({ id }) => id === peer)) continue;
      if (upSince === undefined) this.#peers.delete(peer);
      else this.#peers.set(peer, Object.assign(new PeerState(), { upSince }));
    }
  }

  // Connections

  onConnected(peer: MemberId, now: number): void {
    const state = this.#stateOf(peer);
    state.upSince = now;
    state.redial = "notFailed";
    state.stoppingUntil = 0;
    this.onFrame(peer, now);
  }

  onDisconnected(peer: MemberId): void {
    const state = this.#peers.get(peer);
    if (state !== undefined) state.upSince = undefined;
  }

  onRedialFailed(peer: MemberId, { isRefused }: { readonly isRefused: boolean }): void {
    const state = this.#stateOf(peer);
    if (state.redial !== "refused") state.redial = isRefused ? "refused" : "failed";
  }

  isConnected(peer: MemberId): boolean {
    return this.#peers.get(peer)?.upSince !== undefined;
  }

  /** Returns for how long the peer has been connected and responsive. */
  uptimeMs(peer: MemberId, now: number): number {
    return now - (this.#peers.get(peer)?.upSince ?? now);
  }

  /** Returns whether the peer's address has stopped accepting connections, which suggests that its process has exited. */
  isDown(peer: MemberId): boolean {
    return (this.#peers.get(peer)?.redial ?? "notFailed") !== "notFailed";
  }

  /** Returns whether the peer's machine has said that nothing listens at its address. A partition rarely looks like that. */
  hasExited(peer: MemberId): boolean {
    return this.#peers.get(peer)?.redial === "refused";
  }

  /** Returns whether this member is a voter of a pair with a tiebreaker, and the other has exited. */
  hasPartnerExited({ id, configuration: { incoming, tiebreaker } }: Raft): boolean {
    return tiebreaker !== undefined && incoming.includes(id) && incoming.some((voter) => this.hasExited(voter));
  }

  // Planned stops (vote-handover.ts)

  onStopping(peer: MemberId, now: number): void {
    this.#stateOf(peer).stoppingUntil = now + STOPPING_TIMEOUTS * this.#context.options.electionTimeoutMs;
  }

  /** Returns whether the peer is about to stop, or just has. No new quorum may depend on it. */
  isStopping(peer: MemberId, now: number): boolean {
    return now < (this.#peers.get(peer)?.stoppingUntil ?? 0);
  }

  // Frames and pongs. one-way-probe.ts sends the pings, and explains the protocol.

  onFrame(peer: MemberId, now: number): void {
    const state = this.#stateOf(peer);
    state.heardAt = now;
    state.pongs = undefined;
  }

  onPong(peer: MemberId, now: number): void {
    const state = this.#peers.get(peer);
    // An earlier one may have been sent just before the peer died.
    if (state !== undefined && now >= state.heardAt + this.#validMs)
      state.pongs = { firstAt: state.pongs?.firstAt ?? now, lastAt: now };
  }

  /** Records the peer's report that none of this member's frames arrive. */
  onOutboundBlocked(peer: MemberId, now: number): void {
    this.#stateOf(peer).outboundBlockedUntil = now + this.#validMs;
  }

  /** Returns whether a frame has arrived from the peer within an election timeout. */
  isHeard(peer: MemberId, now: number): boolean {
    const heardAt = this.#peers.get(peer)?.heardAt ?? Number.POSITIVE_INFINITY;
    return Number.isFinite(heardAt) && now < heardAt + this.#context.options.electionTimeoutMs;
  }

  /** Returns the peers whose frames have stopped arriving. */
  listQuietPeers(now: number): readonly MemberId[] {
    const quiet: MemberId[] = [];
    for (const [peer, { heardAt }] of this.#peers) if (now >= heardAt + this.#validMs) quiet.push(peer);
    return quiet;
  }

  /** Returns whether the peer responds to pings although none of its frames arrive. */
  isInboundBlocked(peer: MemberId, now: number): boolean {
    const pongs = this.#peers.get(peer)?.pongs;
    return pongs !== undefined && now < pongs.lastAt + this.#validMs;
  }

  /** Returns whether that has lasted. When a paused peer resumes, its pongs may arrive just before its frames. */
  isInboundBlockConfirmed(peer: MemberId, now: number): boolean {
    const { heartbeatMs, electionTimeoutMs } = this.#context.options;
    const state = this.#peers.get(peer);
    if (state?.pongs === undefined || !this.isInboundBlocked(peer, now)) return false;
    return state.pongs.lastAt >= state.pongs.firstAt + heartbeatMs && now >= state.heardAt + electionTimeoutMs;
  }

  /** Returns whether the peer reports that none of this member's frames arrive. */
  isOutboundBlocked(peer: MemberId, now: number): boolean {
    return now < (this.#peers.get(peer)?.outboundBlockedUntil ?? 0);
  }

  // Raft's messages. Raft itself starts over with each leader, and only a leader tracks its peers.

  /** Called after Raft has processed a message from the peer. Without a leader, messages are rarer. */
  onRaftMessage(peer: MemberId, raft: Raft, now: number): void {
    if (!hasTiebreaker(raft)) return;
    const timeouts = raft.leader === undefined ? LEADERLESS_SILENCE_TIMEOUTS : 1;
    this.#stateOf(peer).silentAt = now + timeouts * this.#context.options.electionTimeoutMs;
  }

  /** Times the silence of all members while there is a tiebreaker. Call this before isPartnerAlive(). */
  watchPair(raft: Raft, now: number): void {
    const watched = hasTiebreaker(raft) ? raft.configuration.members : [];
    for (const [peer, state] of this.#peers) if (watched.every(({ id }) => id !== peer)) state.silentAt = 0;
    for (const { id } of watched) if (id !== raft.id && this.#stateOf(id).silentAt === 0) this.onRaftMessage(id, raft, now);
  }

  /** Returns whether a voter of a pair can still count on this peer. */
  isPartnerAlive(peer: MemberId, now: number): boolean {
    return !this.isDown(peer) && !this.isOutboundBlocked(peer, now) && now < (this.#peers.get(peer)?.silentAt ?? 0);
  }

  // Raft's progress, on the leader

  /** Returns whether the member is the leader, or has responded to it within an election timeout. */
  isActive(raft: Raft, id: MemberId): boolean {
    return id === raft.id || raft.progressOf(id)?.active === true;
  }

  /** Like isActive(), unless the connections already show that it has gone. */
  isResponding(raft: Raft, id: MemberId): boolean {
    return this.isActive(raft, id) && !this.isDown(id);
  }

  /** A new leader presumes that every peer is active, so the peer must also have acknowledged an entry. */
  isReachable(raft: Raft, id: MemberId): boolean {
    return this.isResponding(raft, id) && raft.progressOf(id)?.matchIndex !== 0;
  }

  /** Records that this leader has added a member, whose process has until `connectDeadline` to respond. */
  onAdded(id: MemberId, connectDeadline: number): void {
    this.#stateOf(id).connectDeadline = connectDeadline;
  }

  /** Returns whether the member is responding, or has just been added and is about to. */
  mayBeRunning(raft: Raft, id: MemberId, now: number): boolean {
    const isConnecting = now <= (this.#peers.get(id)?.connectDeadline ?? Number.NEGATIVE_INFINITY);
    return !this.isDown(id) && (isConnecting || this.isActive(raft, id));
  }

  /**
   * Adds to the time for which inactive peers have been unreachable. Call this once per election timeout, so that no response
   * is missed. A new leader starts from zero. Each call adds a capped interval, so a leader that was paused for a day does not
   * conclude that the others were down for a day.
   */
  measureUnreachable(raft: Raft, now: number): void {
    assert(raft.role === "leader", "only a leader expects responses from all peers");
    const isSameTerm = raft.term === this.#measured.term;
    const elapsedMs = isSameTerm ? Math.min(now - this.#measured.at, 2 * this.#context.options.electionTimeoutMs) : 0;
    this.#measured = { term: raft.term, at: now };
    const inactive = raft.progress().flatMap(({ id, active }) => (active ? [] : [id]));
    for (const [peer, state] of this.#peers) if (!isSameTerm || !inactive.includes(peer)) state.unreachableMs = undefined;
    for (const peer of inactive) {
      const state = this.#stateOf(peer);
      state.unreachableMs = (state.unreachableMs ?? 0) + elapsedMs;
      if (state.upSince !== undefined) state.upSince = now;
    }
  }

  /** Returns whether the peer was inactive at the last measureUnreachable(). */
  isUnreachable(peer: MemberId): boolean {
    return this.#peers.get(peer)?.unreachableMs !== undefined;
  }

  unreachableMs(peer: MemberId): number {
    return this.#peers.get(peer)?.unreachableMs ?? 0;
  }

  /** The last measurement may be an election timeout old, and the peer may have returned since. */
  isUnreachableFor(raft: Raft, peer: MemberId, durationMs: number): boolean {
    return this.unreachableMs(peer) >= durationMs && !this.isActive(raft, peer);
  }

  /**
   * Returns whether a majority of these voters has acknowledged a heartbeat since the first such call, in the last two election
   * timeouts. Before the cluster is made to depend on them, being active is not enough:
   *
   *   1. C dies. Leader A still considers it active for one election timeout.
   *   2. A is asked to remove B, and proposes A and C as the voters.
   *   3. Nothing can commit without C anymore, not even a rollback.
   */
  confirmQuorum(raft: Raft, voters: readonly MemberId[]): boolean {
    assert(raft.role === "leader", "only a leader sends heartbeats");
    const { environment, options } = this.#context;
    const now = environment.clock.now();
    const checks = this.#quorumChecks;
    for (const [key, { expiresAt }] of checks) if (now > expiresAt) checks.delete(key);
    const key = [raft.term, raft.configurationIndex, ...voters].join();
    const check = checks.get(key) ?? { round: raft.round, expiresAt: now + 2 * options.electionTimeoutMs };
    checks.set(key, check);
    return 2 * voters.filter((id) => raft.hasRespondedAfter(id, check.round)).length > voters.length;
  }

  // Fitness to vote

  /** Records for how long the leader has been waiting for one acknowledgment (ack-timer.ts), or 0. */
  onAckPending(peer: MemberId, waitedMs: number, now: number): void {
    const { electionTimeoutMs } = this.#context.options;
    const stallMs = STALL_TIMEOUTS * electionTimeoutMs;
    const state = this.#stateOf(peer);
    state.isStalling = waitedMs >= stallMs;
    if (waitedMs >= stallMs / 2 && now < state.trialUntil)
      state.trialUntil = Math.max(state.trialUntil, now + TRIAL_TIMEOUTS * electionTimeoutMs);
  }

  /** Records how long the response to a heartbeat has taken. */
  onRoundTrip(peer: MemberId, durationMs: number, now: number): void {
    const { electionTimeoutMs } = this.#context.options;
    const state = this.#stateOf(peer);
    state.slowRounds = durationMs < electionTimeoutMs ? 0 : state.slowRounds + 1;
    if (state.slowRounds > 1) state.trialUntil = Math.max(state.trialUntil, now + TRIAL_TIMEOUTS * electionTimeoutMs);
  }

  /** Returns whether the peer has been too slow to vote, and has yet to show that it keeps up. */
  isOnTrial(peer: MemberId, now: number): boolean {
    return now < (this.#peers.get(peer)?.trialUntil ?? 0);
  }

  isStalling(peer: MemberId): boolean {
    const state = this.#peers.get(peer);
    return state !== undefined && (state.isStalling || state.slowRounds > 1);
  }

  /** Records that a peer responds, but has lost its vote because it persists too slowly. Each return would stall writes again. */
  onStalled(peer: MemberId, now: number): void {
    const state = this.#stateOf(peer);
    const last = state.stall;
    const isRepeated = last !== undefined && now < last.at + 2 * STALLED_VOTER_BACKOFF_MS_MAX;
    const backoffMs = isRepeated ? nextBackoff(last.backoffMs, STALLED_VOTER_BACKOFF_MS_MIN, STALLED_VOTER_BACKOFF_MS_MAX, 4) : 0;
    state.stall = { at: now, backoffMs };
    state.trialUntil = now + Math.max(backoffMs, TRIAL_TIMEOUTS * this.#context.options.electionTimeoutMs);
  }

  /**
   * Records that a pair goes on without a silent peer. After one partition or pause it votes again at once. But a long delay that
   * comes and goes looks like a series of those, and each would cost a failover.
   */
  onSilent(peer: MemberId, now: number): void {
    if (this.hasExited(peer)) return;
    const state = this.#stateOf(peer);
    const trialMs = TRIAL_TIMEOUTS * this.#context.options.electionTimeoutMs;
    if (now < state.demotedAt + 2 * trialMs) state.trialUntil = Math.max(state.trialUntil, now + trialMs);
    state.demotedAt = now;
  }

  /** Returns whether a learner is fit for automatic promotion. */
  isPromotable(raft: Raft, id: MemberId, now: number): boolean {
    if (this.isDown(id) || this.hasFullDisk(id) || this.isOnTrial(id, now)) return false;
    if (this.#stateOf(id).slowRounds > 0) return false;
    if (this.isStopping(id, now)) return false;
    // One that was demoted for a hung disk is only a few entries behind, but lacks the configuration that demoted it.
    return hasCaughtUp(raft, id) && raft.progressOf(id)!.matchIndex >= raft.configurationIndex;
  }
}
