/**
 * What this member's connections say about its peers' processes, in any role. Raft notices only that a peer
 * is silent, which takes an election timeout and starts over with each leader.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import { nextBackoff } from "../../../host/backoff.ts";

/** From its second stall on, a peer waits this long for its vote, and up to the maximum after further ones. */
const STALLED_VOTER_BACKOFF_MS_MIN = 60_000;
export const STALLED_VOTER_BACKOFF_MS_MAX = 240_000;

export class PeerLiveness {
  /** Returns whether the peer has reported a full disk (space-alarms.ts). */
  readonly hasFullDisk: (peer: MemberId) => boolean;
  /** Since when each connected peer has been responsive. */
  readonly #upSince = new Map<MemberId, number>();
  readonly #down = new Set<MemberId>();
  readonly #exited = new Set<MemberId>();
  /** When each peer last lost its vote for stalling commits, and how long it must wait for it. */
  readonly #stalls = new Map<MemberId, { readonly at: number; readonly backoffMs: number }>();

  constructor(hasFullDisk: (peer: MemberId) => boolean) {
    this.hasFullDisk = hasFullDisk;
  }

  onConnected(peer: MemberId, now: number): void {
    this.#upSince.set(peer, now);
    this.#down.delete(peer);
    this.#exited.delete(peer);
  }

  onDisconnected(peer: MemberId): void {
    this.#upSince.delete(peer);
  }

  onRedialFailed(peer: MemberId, isRefused: boolean): void {
    this.#down.add(peer);
    if (isRefused) this.#exited.add(peer);
  }

  /** Records that a peer is connected but does not respond. */
  onSilent(peer: MemberId, now: number): void {
    if (this.#upSince.has(peer)) this.#upSince.set(peer, now);
  }

  /** Records that a peer responds, but has lost its vote because it persists too slowly. Each return would stall writes again. */
  onStalled(peer: MemberId, now: number): void {
    const last = this.#stalls.get(peer);
    const isRepeated = last !== undefined && now < last.at + 2 * STALLED_VOTER_BACKOFF_MS_MAX;
    const backoffMs = isRepeated ? nextBackoff(last.backoffMs, STALLED_VOTER_BACKOFF_MS_MIN, STALLED_VOTER_BACKOFF_MS_MAX, 4) : 0;
    this.#stalls.set(peer, { at: now, backoffMs });
  }

  isBackingOff(peer: MemberId, now: number): boolean {
    const stall = this.#stalls.get(peer);
    return stall !== undefined && now < stall.at + stall.backoffMs;
  }

  /** Returns whether the peer's address has stopped accepting connections, which suggests that its process has exited. */
  isDown(peer: MemberId): boolean {
    return this.#down.has(peer);
  }

  /** Returns whether the peer's machine has said that nothing listens at its address. A partition rarely looks like that. */
  hasExited(peer: MemberId): boolean {
    return this.#exited.has(peer);
  }

  /** Returns whether this member is a voter of a pair with a tiebreaker, and the other has exited. */
  hasPartnerExited({ id, configuration: { incoming, tiebreaker } }: Raft): boolean {
    return tiebreaker !== undefined && incoming.includes(id) && incoming.some((voter) => this.#exited.has(voter));
  }

  isConnected(peer: MemberId): boolean {
    return this.#upSince.has(peer);
  }

  /** Returns for how long the peer has been connected and responsive. */
  uptimeMs(peer: MemberId, now: number): number {
    return now - (this.#upSince.get(peer) ?? now);
  }

  /** Forgets former members. */
  prune({ configuration: { members } }: Raft): void {
    for (const peers of [this.#down, this.#exited, this.#stalls])
      for (const peer of peers.keys()) if (members.every(({ id }) => id !== peer)) peers.delete(peer);
  }
}
