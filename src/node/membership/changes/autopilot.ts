/**
 * The leader's automatic handling of unreachable members. Machines and their names come and go, so
 * without these rules a cluster would accumulate dead members until it lost quorum.
 *
 *   - A voter is gone once it has been unreachable for `replaceAfterMs`, or has lost a pair's tiebreak. With
 *     discovery, so is one whose address stops accepting connections. It swaps roles with a caught-up learner.
 *   - If there is no such learner, gone voters are demoted when the rest then tolerate more failures:
 *     five voters become three, and three become a pair if that has a tiebreaker. A pair's winner goes on alone.
 *   - A pair's voter whose disk is full counts as gone, because no write could commit without it.
 *   - A healthy pair whose tiebreaker is missing, or may be taken, gets a new one.
 *   - A learner that is unreachable for `removeAfterMs` is removed, so a voter must be demoted
 *     first. One that was leaving (departures.ts) is removed as soon as it is unreachable. With
 *     discovery, dead learners also make way when the cluster is nearly full.
 *
 * A demoted voter that returns is promoted like any other learner (member-changes.ts).
 * peer-liveness.ts measures how long a member has been unreachable.
 */
import { assert } from "../../../core/assert.ts";
import { MEMBERS_MAX } from "../../../core/limits.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import { lacksVoters } from "../../../core/raft/membership.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import { isConfigurationSettled, promotableLearners, proposeVoters } from "../voters.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import type { MembershipPolicy } from "../discovery/membership-policy.ts";

/**
 * Unreachable voters are demoted without a replacement only if this many voters remain, the fewest
 * that tolerate a failure.
 */
const AUTOPILOT_VOTERS_MIN = 3;
/** With discovery, unreachable learners are removed early to keep this many slots free, or a crash loop could block joining. */
const AUTOPILOT_FREE_SLOTS_MIN = 8;

interface Proposal {
  readonly voters: readonly MemberId[];
  readonly removed?: MemberId;
  /** For the log: the members that the change is about, and what it does. */
  readonly unreachable: readonly MemberId[];
  readonly level?: "info" | "warn";
  readonly message: string;
  readonly fields?: Readonly<Record<string, string | number>>;
}

export class Autopilot implements PolledComponent {
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  readonly #ledger: MembershipPolicy["ledger"];
  #term = 0;
  #nextCheckAt = 0;

  constructor(context: NodeContext, liveness: PeerLiveness, ledger: MembershipPolicy["ledger"]) {
    this.#context = context;
    this.#liveness = liveness;
    this.#ledger = ledger;
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" || raft.configuration.members.length === 1;
  }

  poll(raft: Raft, now: number): void {
    if (raft.term !== this.#term || now >= this.#nextCheckAt) {
      this.#term = raft.term;
      this.#nextCheckAt = now + this.#context.options.electionTimeoutMs;
      this.#liveness.measureUnreachable(raft, now);
    } else if (!this.#isUrgent(raft)) return;
    // Only one change at a time. The next check comes soon.
    if (this.#context.phase === "open" && raft.ready && isConfigurationSettled(raft)) this.#reconcile(raft);
  }

  /** With discovery, the next crash may come at any moment, so a known problem does not wait for the next check. */
  #isUrgent(raft: Raft): boolean {
    if (this.#context.options.discovered === undefined) return false;
    const { incoming } = raft.configuration;
    return isCrowded(raft) || this.#ledger.needsRenewal(raft) || incoming.some((id) => this.#isGone(raft, id));
  }

  #isGone(raft: Raft, id: MemberId): boolean {
    const { replaceAfterMs, discovered } = this.#context.options;
    if (id === raft.id) return false;
    if (this.#blocksPair(raft, id)) return true;
    const hasLostTiebreak = !raft.voters.incoming.includes(id);
    if (hasLostTiebreak || this.#liveness.isUnreachableFor(raft, id, replaceAfterMs)) return true;
    return discovered !== undefined && Number.isFinite(replaceAfterMs) && this.#liveness.isDown(id);
  }

  /** Returns whether the peer's full disk keeps a pair from committing, although this member has space. */
  #blocksPair({ configuration }: Raft, id: MemberId): boolean {
    return configuration.tiebreaker !== undefined && this.#liveness.hasFullDisk(id) && !this.#context.storage.full;
  }

  deadline(): number {
    return this.#nextCheckAt;
  }

  #reconcile(raft: Raft): void {
    assert(raft.role === "leader", "only a leader replaces unreachable members");
    if (this.#renewTiebreaker(raft)) return;
    const { replaceAfterMs, removeAfterMs, discovered } = this.#context.options;
    const { incoming, learners, members } = raft.configuration;
    const isUnreachableFor = (ms: number) => (id: MemberId) => this.#liveness.isUnreachableFor(raft, id, ms);
    const voters = incoming.filter((id) => this.#isGone(raft, id));
    if (voters.length > 0 && (this.#replaceVoter(raft, voters[0]!) || this.#demoteVoters(raft, voters))) return;
    const left = members.find(
      ({ id, isLeaving }) => isLeaving === true && learners.includes(id) && this.#liveness.isUnreachable(id),
    );
    if (left !== undefined) return this.#removeDeparted(raft, left.id);
    // Removing the stopped voters would let the rest acknowledge writes alone, which is for an operator to decide.
    if (lacksVoters(raft.configuration)) return;
    // A learner added by an operator may not have started yet, so it does not count as lost.
    const hasStarted = (id: MemberId): boolean => members.some((member) => member.id === id && member.incarnation !== "");
    const isEvicted = (id: MemberId): boolean =>
      discovered !== undefined && isCrowded(raft) && isUnreachableFor(replaceAfterMs)(id);
    const unreachable = learners.filter(hasStarted).find((id) => isUnreachableFor(removeAfterMs)(id) || isEvicted(id));
    if (unreachable !== undefined) this.#removeLearner(raft, unreachable);
  }

  /** A taken tiebreaker would lock out its loser if the winner failed. */
  #renewTiebreaker(raft: Raft): boolean {
    const { incoming: voters, learners, members } = raft.configuration;
    if (!this.#ledger.needsRenewal(raft)) return false;
    const isHealthy = (id: MemberId): boolean =>
      id === raft.id || (this.#liveness.isReachable(raft, id) && raft.progressOf(id)!.matchIndex >= raft.commitIndex);
    return (
      voters.every(isHealthy) && raft.proposeConfiguration({ voters, learners, members, renewsTiebreaker: true }) === undefined
    );
  }

  /** Swaps the roles of a learner and a voter in a single change. */
  #replaceVoter(raft: Raft, unreachable: MemberId): boolean {
    const { clock } = this.#context.environment;
    const now = clock.now();
    const [replacement] = promotableLearners(raft)
      .filter((id) => this.#liveness.isPromotable(raft, id, now))
      .sort((a, b) => this.#liveness.uptimeMs(b, now) - this.#liveness.uptimeMs(a, now));
    if (replacement === undefined) return false;
    const voters = raft.configuration.incoming.map((id) => (id === unreachable ? replacement : id));
    const fields = { learner: memberName(raft, replacement) };
    const message = "replacing an unreachable voter with a learner";
    return this.#propose(raft, { voters, unreachable: [unreachable], message, fields });
  }

  /** Demotes as few unreachable voters as possible while leaving an odd number or a pair. */
  #demoteVoters(raft: Raft, unreachable: readonly MemberId[]): boolean {
    const { incoming } = raft.configuration;
    const demoted = unreachable.slice(0, incoming.length % 2 === 0 ? 1 : 2);
    const voters = incoming.filter((id) => !demoted.includes(id));
    const goesAlone = raft.voters.incoming.length < incoming.length || this.#blocksPair(raft, demoted[0]!);
    const isPair = voters.length === 2 && this.#ledger.canBreakTies;
    if (!goesAlone && !isPair && (voters.length < AUTOPILOT_VOTERS_MIN || voters.length % 2 === 0)) return false;
    const isStalled = goesAlone && this.#ledger.wasPeerStalled;
    const stalled = demoted.filter((id) => isStalled && !this.#liveness.hasFullDisk(id));
    const fields = { voters: voters.length };
    /**
     * @message demoting unreachable voters
     * @message replacing an unreachable voter with a learner
     * @message removing an unreachable learner
     * The leader stops relying on a member that does not respond. Restart or replace that member to regain the redundancy.
     */
    if (!this.#propose(raft, { voters, unreachable: demoted, message: "demoting unreachable voters", fields })) return false;
    const { clock } = this.#context.environment;
    for (const id of stalled) this.#liveness.onStalled(id, clock.now());
    if (goesAlone && !isStalled) for (const id of demoted) this.#liveness.onSilent(id, clock.now());
    return true;
  }

  #removeLearner(raft: Raft, unreachable: MemberId): void {
    const { incoming: voters } = raft.configuration;
    assert(!voters.includes(unreachable), "a voter is demoted before it is removed");
    this.#propose(raft, { voters, removed: unreachable, unreachable: [unreachable], message: "removing an unreachable learner" });
  }

  /** This is routine: a member waits only briefly for its own removal, and in a new cluster each change waits for the backup. */
  #removeDeparted(raft: Raft, id: MemberId): void {
    const { incoming: voters } = raft.configuration;
    this.#propose(raft, { voters, removed: id, unreachable: [id], level: "info", message: "removing a member that has left" });
  }

  /** Returns whether the change was proposed. A majority of the new voters must be reachable. */
  #propose(raft: Raft, { voters, removed, unreachable, level = "warn", message, fields }: Proposal): boolean {
    assert(
      unreachable.every((id) => !voters.includes(id)),
      "an unreachable member does not keep its vote",
    );
    const reachable = voters.filter((id) => this.#liveness.isReachable(raft, id)).length;
    if (2 * reachable <= voters.length) return false;
    const names = unreachable.map((id) => memberName(raft, id)).join(", ");
    if (!proposeVoters(raft, voters, removed)) return false;
    const { log, identity } = this.#context;
    const unreachableMs = Math.round(Math.min(...unreachable.map((id) => this.#liveness.unreachableMs(id))));
    log(level, message, { name: identity.name, unreachable: names, unreachableMs, ...fields });
    return true;
  }
}

function isCrowded({ configuration }: Raft): boolean {
  return configuration.members.length > MEMBERS_MAX - AUTOPILOT_FREE_SLOTS_MIN;
}

function memberName({ configuration }: Raft, id: MemberId): string {
  return configuration.members.find((member) => member.id === id)!.name;
}
