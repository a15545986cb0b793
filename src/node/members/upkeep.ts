/**
 * Decides what a leader does by itself about members that are gone. Machines come and go, and
 * their names with them. Without these rules a cluster would collect dead members until it has no
 * majority.
 *
 *  - A voter that is gone for `replaceAfterMs` swaps roles with a learner that has caught up.
 *  - If there is no such learner, gone voters become learners if fewer votes then make a majority.
 *    Of five voters with two gone, three remain, and one more may fail. Three always remain.
 *  - A learner that is gone for `removeAfterMs` is removed. So a voter must become a learner first.
 *
 * A voter that comes back as a learner is promoted again as any other (member-changes.ts).
 *
 * Time counts only while this member leads, and a new leader begins to count anew. A leader steps
 * down if no majority answers. Each look counts as a short time at most. So if a leader was stopped
 * for a day, nobody else is gone for a day.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { ConfigurationChange } from "../../core/raft/membership.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import { hasCaughtUp, isActive, isSettled } from "./member-changes.ts";

/** Gone voters lose their votes without a substitute only if this number of voters remains. */
const VOTERS_MIN = 3;

/** Each node has one. */
export class Upkeep implements TurnPart {
  readonly #context: NodeContext;
  #term = 0;
  #lookedAt = 0;
  #lookAt = 0;
  /** The members that do not answer, and for how long this leader has missed each. */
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
    // A member is active if it was heard within this time. So no answer falls between two looks.
    const lookMs = this.#context.options.electionTimeoutMs;
    const passedMs = Math.min(now - this.#lookedAt, 2 * lookMs);
    const missing = raft.progress().filter(({ active }) => !active);
    this.#missedMs = new Map(missing.map(({ id }) => [id, (this.#missedMs.get(id) ?? 0) + passedMs]));
    this.#lookedAt = now;
    this.#lookAt = now + lookMs;
    // There is one change at a time. The next look comes soon.
    if (this.#context.phase === "open" && raft.ready && isSettled(raft)) this.#mend(raft);
  }

  deadline(): number {
    return this.#lookAt;
  }

  #mend(raft: Raft): void {
    const { replaceAfterMs, removeAfterMs } = this.#context.options;
    const { incoming, learners, members } = raft.configuration;
    const missedFor = (ms: number) => (id: MemberId) => (this.#missedMs.get(id) ?? 0) >= ms;
    const voters = incoming.filter(missedFor(replaceAfterMs));
    if (voters.length > 0 && (this.#substitute(raft, voters[0]!) || this.#shrink(raft, voters))) return;
    // A learner that an operator has added may start later. It is not gone.
    const hasStarted = (id: MemberId): boolean => members.some((member) => member.id === id && member.incarnation !== "");
    const gone = learners.filter(hasStarted).find(missedFor(removeAfterMs));
    if (gone !== undefined) this.#remove(raft, gone);
  }

  /** Lets a learner vote in the place of a voter, which becomes a learner in the same step. */
  #substitute(raft: Raft, gone: MemberId): boolean {
    const { incoming, learners, members } = raft.configuration;
    const by = members.find(({ id, promotable }) => promotable && learners.includes(id) && hasCaughtUp(raft, id))?.id;
    if (by === undefined) return false;
    const voters = incoming.map((id) => (id === gone ? by : id));
    const change = { voters, learners: learners.map((id) => (id === by ? gone : id)) };
    return this.#propose(raft, change, [gone], "a voter is gone: a learner takes over its vote", { learner: nameOf(raft, by) });
  }

  /** Takes the votes of as few gone voters as possible, so that an odd number of voters remains. */
  #shrink(raft: Raft, gone: readonly MemberId[]): boolean {
    const { incoming, learners } = raft.configuration;
    const leaving = gone.slice(0, incoming.length % 2 === 0 ? 1 : 2);
    const voters = incoming.filter((id) => !leaving.includes(id));
    if (voters.length < VOTERS_MIN || voters.length % 2 === 0) return false;
    const change = { voters, learners: [...learners, ...leaving] };
    return this.#propose(raft, change, leaving, "voters are gone: the others go on without their votes", {
      voters: voters.length,
    });
  }

  #remove(raft: Raft, gone: MemberId): void {
    const { incoming: voters, learners } = raft.configuration;
    const change = { voters, learners: learners.filter((id) => id !== gone) };
    this.#propose(raft, change, [gone], "a learner is gone: it is removed", {});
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
      // It votes again only if the number of voters is odd then, even if an operator has added it.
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
