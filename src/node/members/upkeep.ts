/**
 * The leader's automatic handling of unreachable members. Machines and their names come and go, so
 * without these rules a cluster would accumulate dead members until it lost quorum.
 *
 *   - A voter that is unreachable for `replaceAfterMs` swaps roles with a caught-up learner.
 *   - If there is no such learner, unreachable voters are demoted when that shrinks the quorum.
 *     Five voters with two down become three, which tolerates one more failure. At least three
 *     always remain.
 *   - A learner that is unreachable for `removeAfterMs` is removed, so a voter must be demoted
 *     first.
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
import type { TurnPart } from "../context/node-part.ts";
import { hasCaughtUp, isSettled } from "./member-changes.ts";
import { isActive } from "./member-activity.ts";

/** Unreachable voters are demoted without a replacement only if this many voters remain. */
const VOTERS_MIN = 3;

/** One per node. */
export class Upkeep implements TurnPart {
  readonly #context: NodeContext;
  #term = 0;
  #lookedAt = 0;
  #lookAt = 0;
  /** Unresponsive members, and how long each has been unreachable from this leader. */
  #missedMs: ReadonlyMap<MemberId, number> = new Map();

  constructor(context: NodeContext) {
    this.#context = context;
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" || raft.configuration.members.length === 1;
  }

  poll(raft: Raft, now: number): void {
    if (raft.term !== this.#term) {
      this.#term = raft.term;
      this.#missedMs = new Map();
      this.#lookedAt = now;
    } else if (now < this.#lookAt) return;
    // A member is active if it was heard from within this time, so no response is missed between
    // two checks.
    const lookMs = this.#context.options.electionTimeoutMs;
    const passedMs = Math.min(now - this.#lookedAt, 2 * lookMs);
    const missing = raft.progress().filter(({ active }) => !active);
    this.#missedMs = new Map(missing.map(({ id }) => [id, (this.#missedMs.get(id) ?? 0) + passedMs]));
    this.#lookedAt = now;
    this.#lookAt = now + lookMs;
    // Only one change at a time. The next check comes soon.
    if (this.#context.phase === "open" && raft.ready && isSettled(raft)) this.#mend(raft);
  }

  deadline(): number {
    return this.#lookAt;
  }

  #mend(raft: Raft): void {
    assert(raft.role === "leader", "only a leader replaces unreachable members");
    const { replaceAfterMs, removeAfterMs } = this.#context.options;
    const { incoming, learners, members } = raft.configuration;
    const missedFor = (ms: number) => (id: MemberId) => (this.#missedMs.get(id) ?? 0) >= ms;
    const voters = incoming.filter(missedFor(replaceAfterMs));
    if (voters.length > 0 && (this.#substitute(raft, voters[0]!) || this.#shrink(raft, voters))) return;
    // A learner added by an operator may not have started yet, so it does not count as lost.
    const hasStarted = (id: MemberId): boolean => members.some((member) => member.id === id && member.incarnation !== "");
    const gone = learners.filter(hasStarted).find(missedFor(removeAfterMs));
    if (gone !== undefined) this.#remove(raft, gone);
  }

  /** Swaps the roles of a learner and a voter in a single change. */
  #substitute(raft: Raft, gone: MemberId): boolean {
    const { incoming, learners, members } = raft.configuration;
    const by = members.find(({ id, promotable }) => promotable && learners.includes(id) && hasCaughtUp(raft, id))?.id;
    if (by === undefined) return false;
    const voters = incoming.map((id) => (id === gone ? by : id));
    const change = { voters, learners: learners.map((id) => (id === by ? gone : id)) };
    return this.#propose(raft, change, [gone], "replacing an unreachable voter with a learner", { learner: nameOf(raft, by) });
  }

  /** Demotes as few unreachable voters as possible while leaving an odd number. */
  #shrink(raft: Raft, gone: readonly MemberId[]): boolean {
    const { incoming, learners } = raft.configuration;
    const leaving = gone.slice(0, incoming.length % 2 === 0 ? 1 : 2);
    const voters = incoming.filter((id) => !leaving.includes(id));
    if (voters.length < VOTERS_MIN || voters.length % 2 === 0) return false;
    const change = { voters, learners: [...learners, ...leaving] };
    return this.#propose(raft, change, leaving, "demoting unreachable voters", {
      voters: voters.length,
    });
  }

  #remove(raft: Raft, gone: MemberId): void {
    const { incoming: voters, learners } = raft.configuration;
    const change = { voters, learners: learners.filter((id) => id !== gone) };
    this.#propose(raft, change, [gone], "removing an unreachable learner", {});
  }

  #propose(
    raft: Raft,
    { voters, learners }: Omit<ConfigurationChange, "members">,
    gone: readonly MemberId[],
    message: string,
    fields: Readonly<Record<string, string | number>>,
  ): boolean {
    const reached = voters.filter((id) => isActive(raft, id)).length;
    if (2 * reached <= voters.length) return false;
    const members = raft.configuration.members.flatMap((member) => {
      if (voters.includes(member.id)) return [{ ...member, promotable: false }];
      if (!learners.includes(member.id)) return [];
      if (!gone.includes(member.id)) return [member];
      // It is promoted again only if that makes the number of voters odd, even if an operator added
      // it.
      const { isAdded: _, ...record } = member;
      return [{ ...record, promotable: true }];
    });
    const names = gone.map((id) => nameOf(raft, id)).join(", ");
    if (raft.proposeConfiguration({ voters, learners, members }) !== undefined) return false;
    const { post, identity } = this.#context;
    const goneMs = Math.round(Math.min(...gone.map((id) => this.#missedMs.get(id) ?? 0)));
    post({ kind: "log", level: "warn", message, fields: { name: identity.name, gone: names, goneMs, ...fields } });
    return true;
  }
}

function nameOf({ configuration }: Raft, id: MemberId): string {
  return configuration.members.find((member) => member.id === id)!.name;
}
