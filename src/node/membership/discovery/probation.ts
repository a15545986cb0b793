/**
 * Decides which learners the leader promotes. With discovery, a newcomer must stay connected for a while before it
 * enlarges the quorum, like a server in Consul's autopilot. Otherwise two replicas of a bad version would become voters,
 * crash, and take the healthy one's quorum with them.
 *
 * A second voter is not delayed. The tiebreaker lets the first survive its crash, whereas a sole voter's crash stops the cluster.
 *
 * Nor is a replacement. It takes the vote of a dead or departing voter directly (autopilot.ts, departures.ts).
 * If it arrives later, it is promoted here without probation, provided that the proven voters remain a quorum without it.
 */
import { assert } from "../../../core/assert.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { LedgerLink } from "./ledger-link.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";

/** A newcomer enlarges the quorum after this many election timeouts. By default that is ten seconds, as in Consul. */
const PROBATION_TIMEOUTS = 10;
/** A newcomer counts as a lost voter's replacement for this long, which covers rescheduling it on a new machine. */
const REPLACEMENT_WINDOW_MS = 600_000;
/** Learners are promoted automatically up to this many voters. More would increase write latency. */
const AUTO_PROMOTE_VOTERS_MAX = 5;

const NO_LOST_VOTERS = { voters: 0, until: 0 };

export class Probation implements PolledComponent {
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  readonly #ledger: LedgerLink;
  readonly #startedAt: number;
  #voters: readonly MemberId[] = [];
  /** The voters that this member promoted before their probation ended, and when it ends. */
  #unproven: ReadonlyMap<MemberId, number> = new Map();
  /** How many voters there were before proven ones were lost, and until when replacements may restore that number. */
  #beforeLoss = NO_LOST_VOTERS;

  constructor(context: NodeContext, liveness: PeerLiveness, ledger: LedgerLink) {
    this.#context = context;
    this.#liveness = liveness;
    this.#ledger = ledger;
    this.#startedAt = context.environment.clock.now();
  }

  isIdle(raft: Raft): boolean {
    return this.#context.options.discovered === undefined || raft.configuration.incoming === this.#voters;
  }

  /** Follows the changes of the voters. */
  poll(raft: Raft, now: number): void {
    const previous = this.#voters;
    const voters = (this.#voters = raft.configuration.incoming);
    const hasLostUnproven = previous.some((id) => !voters.includes(id) && this.#isUnproven(id, now));
    // Replacing an unproven voter at once would let a crash loop vote again and again.
    if (hasLostUnproven || voters.length >= this.#beforeLoss.voters) this.#beforeLoss = NO_LOST_VOTERS;
    if (voters.length < previous.length && raft.hasCaughtUp && !hasLostUnproven)
      this.#beforeLoss = { voters: Math.max(previous.length, this.#restorableVoters(now)), until: now + REPLACEMENT_WINDOW_MS };
    const isPromoted = (id: MemberId): boolean => raft.role === "leader" && previous.length > 0 && !previous.includes(id);
    this.#unproven = new Map(
      voters.map((id) => [id, isPromoted(id) ? now + this.remainingMs(id, now) : (this.#unproven.get(id) ?? 0)]),
    );
  }

  /** Returns how much longer a member must stay connected and responsive. */
  remainingMs(id: MemberId, now: number): number {
    const { options, identity } = this.#context;
    if (options.discovered === undefined) return 0;
    const uptimeMs = id === identity.memberId ? now - this.#startedAt : this.#liveness.uptimeMs(id, now);
    return Math.max(0, PROBATION_TIMEOUTS * options.electionTimeoutMs - uptimeMs);
  }

  /**
   * Returns the learners to promote now, among those that have caught up. The result is an odd number of voters, or a
   * pair with a tiebreaker. Any other even number needs more acknowledgments and tolerates no more failures than one fewer.
   */
  select(raft: Raft, candidates: readonly MemberId[], now: number): readonly MemberId[] {
    if (!this.isIdle(raft)) this.poll(raft, now);
    const { incoming, tiebreaker } = raft.configuration;
    assert(
      candidates.every((id) => !incoming.includes(id)),
      "only learners are promoted",
    );
    const oldestFirst = candidates.toSorted((a, b) => this.remainingMs(a, now) - this.remainingMs(b, now));
    for (let count = Math.min(AUTO_PROMOTE_VOTERS_MAX, incoming.length + candidates.length); count > incoming.length; count--) {
      const isPair = count === 2 && this.#ledger.canBreakTies;
      if (count % 2 === 0 && !isPair) continue;
      const promoted = oldestFirst.slice(0, count - incoming.length);
      const newcomers = promoted.filter((id) => this.remainingMs(id, now) > 0).length;
      const keepsQuorum = promoted.length === 1 && incoming.length % 2 === 0 && tiebreaker === undefined;
      const proven = count - newcomers - incoming.filter((id) => this.#isUnproven(id, now)).length;
      const replacesLostVoters = count <= this.#restorableVoters(now) && proven >= Math.ceil(count / 2);
      if (newcomers === 0 || keepsQuorum || isPair || replacesLostVoters) return promoted;
    }
    return [];
  }

  #isUnproven(id: MemberId, now: number): boolean {
    return now < (this.#unproven.get(id) ?? 0);
  }

  #restorableVoters(now: number): number {
    return now < this.#beforeLoss.until ? this.#beforeLoss.voters : 0;
  }
}
