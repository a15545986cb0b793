/**
 * The leader's automatic handling of unreachable members. Machines and their names come and go, so
 * without these rules a cluster would accumulate dead members until it lost quorum.
 *
 *   - A voter that is unreachable for `replaceAfterMs` swaps roles with a caught-up learner.
 *   - If there is no such learner, unreachable voters are demoted when that shrinks the quorum.
 *     Five voters with two down become three, which tolerates one more failure. At least three
 *     always remain.
 *   - A learner that is unreachable for `removeAfterMs` is removed, so a voter must be demoted
 *     first. One that was leaving (departures.ts) is removed as soon as it is unreachable.
 *
 * A demoted voter that returns is promoted like any other learner (member-changes.ts).
 *
 * Time accrues only while this member is leader, and a new leader starts from zero. A leader steps
 * down if it loses quorum. Each check adds only a short, capped interval, so a leader that was
 * paused for a day does not conclude that the others were down for a day.
 */
import { assert } from "../../core/assert.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { ConfigurationChange } from "../../core/raft/membership.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PolledComponent } from "../context/node-component.ts";
import { isConfigurationSettled } from "./member-changes.ts";
import { hasCaughtUp, isMemberActive } from "./member-activity.ts";
import { AUTOPILOT_VOTERS_MIN } from "../limits.ts";

/** One per node. */
export class Autopilot implements PolledComponent {
  readonly #context: NodeContext;
  #term = 0;
  #checkedAt = 0;
  #nextCheckAt = 0;
  /** Unresponsive members, and how long each has been unreachable from this leader. */
  #unreachableMs: ReadonlyMap<MemberId, number> = new Map();

  constructor(context: NodeContext) {
    this.#context = context;
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" || raft.configuration.members.length === 1;
  }

  poll(raft: Raft, now: number): void {
    if (raft.term !== this.#term) {
      this.#term = raft.term;
      this.#unreachableMs = new Map();
      this.#checkedAt = now;
    } else if (now < this.#nextCheckAt) return;
    // A member is active if it was heard from within this time, so no response is missed between
    // two checks.
    const intervalMs = this.#context.options.electionTimeoutMs;
    const elapsedMs = Math.min(now - this.#checkedAt, 2 * intervalMs);
    const inactiveMembers = raft.progress().filter(({ active }) => !active);
    this.#unreachableMs = new Map(inactiveMembers.map(({ id }) => [id, (this.#unreachableMs.get(id) ?? 0) + elapsedMs]));
    this.#checkedAt = now;
    this.#nextCheckAt = now + intervalMs;
    // Only one change at a time. The next check comes soon.
    if (this.#context.phase === "open" && raft.ready && isConfigurationSettled(raft)) this.#reconcile(raft);
  }

  deadline(): number {
    return this.#nextCheckAt;
  }

  #reconcile(raft: Raft): void {
    assert(raft.role === "leader", "only a leader replaces unreachable members");
    const { replaceAfterMs, removeAfterMs } = this.#context.options;
    const { incoming, learners, members } = raft.configuration;
    const isUnreachableFor = (ms: number) => (id: MemberId) => (this.#unreachableMs.get(id) ?? 0) >= ms;
    const voters = incoming.filter(isUnreachableFor(replaceAfterMs));
    if (voters.length > 0 && (this.#replaceVoter(raft, voters[0]!) || this.#demoteVoters(raft, voters))) return;
    const left = members.find(({ id, isLeaving }) => isLeaving === true && learners.includes(id) && this.#unreachableMs.has(id));
    if (left !== undefined) return this.#removeLearner(raft, left.id);
    // A learner added by an operator may not have started yet, so it does not count as lost.
    const hasStarted = (id: MemberId): boolean => members.some((member) => member.id === id && member.incarnation !== "");
    const unreachable = learners.filter(hasStarted).find(isUnreachableFor(removeAfterMs));
    if (unreachable !== undefined) this.#removeLearner(raft, unreachable);
  }

  /** Swaps the roles of a learner and a voter in a single change. */
  #replaceVoter(raft: Raft, unreachable: MemberId): boolean {
    const { incoming, learners, members } = raft.configuration;
    const replacement = members.find(({ id, promotable }) => promotable && learners.includes(id) && hasCaughtUp(raft, id))?.id;
    if (replacement === undefined) return false;
    const voters = incoming.map((id) => (id === unreachable ? replacement : id));
    const change = { voters, learners: learners.map((id) => (id === replacement ? unreachable : id)) };
    return this.#propose(raft, change, [unreachable], "replacing an unreachable voter with a learner", {
      learner: memberName(raft, replacement),
    });
  }

  /** Demotes as few unreachable voters as possible while leaving an odd number. */
  #demoteVoters(raft: Raft, unreachable: readonly MemberId[]): boolean {
    const { incoming, learners } = raft.configuration;
    const demoted = unreachable.slice(0, incoming.length % 2 === 0 ? 1 : 2);
    const voters = incoming.filter((id) => !demoted.includes(id));
    if (voters.length < AUTOPILOT_VOTERS_MIN || voters.length % 2 === 0) return false;
    const change = { voters, learners: [...learners, ...demoted] };
    return this.#propose(raft, change, demoted, "demoting unreachable voters", {
      voters: voters.length,
    });
  }

  #removeLearner(raft: Raft, unreachable: MemberId): void {
    const { incoming: voters, learners } = raft.configuration;
    const change = { voters, learners: learners.filter((id) => id !== unreachable) };
    this.#propose(raft, change, [unreachable], "removing an unreachable learner", {});
  }

  #propose(
    raft: Raft,
    { voters, learners }: Omit<ConfigurationChange, "members">,
    unreachable: readonly MemberId[],
    message: string,
    fields: Readonly<Record<string, string | number>>,
  ): boolean {
    const reachable = voters.filter((id) => isMemberActive(raft, id)).length;
    if (2 * reachable <= voters.length) return false;
    const members = raft.configuration.members.flatMap((member) => {
      if (voters.includes(member.id)) return [{ ...member, promotable: false }];
      if (!learners.includes(member.id)) return [];
      if (!unreachable.includes(member.id)) return [member];
      // Clear `isAdded`, so that a demoted voter is promoted again only if that makes the number of voters odd, even if an
      // operator added it.
      const { isAdded: _, ...record } = member;
      return [{ ...record, promotable: true }];
    });
    const names = unreachable.map((id) => memberName(raft, id)).join(", ");
    if (raft.proposeConfiguration({ voters, learners, members }) !== undefined) return false;
    const { log, identity } = this.#context;
    const unreachableMs = Math.round(Math.min(...unreachable.map((id) => this.#unreachableMs.get(id) ?? 0)));
    log("warn", message, { name: identity.name, unreachable: names, unreachableMs, ...fields });
    return true;
  }
}

function memberName({ configuration }: Raft, id: MemberId): string {
  return configuration.members.find((member) => member.id === id)!.name;
}
