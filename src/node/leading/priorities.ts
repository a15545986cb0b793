/**
 * Moves leadership to the voter with the highest priority, so that, for example, members near the
 * application lead and a distant one leads only if it must.
 *
 * Each follower with a priority reports it to the leader periodically, but stays silent while unfit
 * to lead: when it is closing, its disk is full, or its data has diverged. The leader waits until
 * the reports have been steady for a while. It backs off after each attempt, because the target may
 * hand leadership back, for example because of a slow disk.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { nextBackoff } from "../../host/backoff.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import { decodePriority, encodePriority } from "../frames/cluster-frames.ts";
import { hasCaughtUp, isSettled } from "../members/member-changes.ts";

/** Reporting interval. A report is valid for twice as long. All times are in election timeouts. */
const TELL_EVERY = 1;
/** How long a member must have reported its priority without interruption. */
const STEADY = 10;
/** Backoff after an attempt, doubling from the first value up to the second. */
const PAUSE_MIN = 20;
const PAUSE_MAX = 1_280;

interface Told {
  readonly priority: number;
  readonly since: number;
  readonly at: number;
}

/** One per node. */
export class Priorities implements TurnPart {
  readonly #context: NodeContext;
  readonly #told = new Map<MemberId, Told>();
  #term = 0;
  #tellAt = 0;
  #nextAt = 0;
  #pause = PAUSE_MIN;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  isIdle(raft: Raft): boolean {
    return raft.role === "leader" ? this.#told.size === 0 : this.#context.options.priority === 0;
  }

  poll(raft: Raft, now: number): void {
    if (raft.role === "leader") this.#lead(raft, now);
    else if (now >= this.#tellAt) this.#tell(raft, now);
  }

  deadline(raft: Raft): number {
    return raft.role === "leader" ? Number.POSITIVE_INFINITY : this.#tellAt;
  }

  #tell(raft: Raft, now: number): void {
    const { options, phase, storage, identity, send } = this.#context;
    this.#tellAt = now + TELL_EVERY * options.electionTimeoutMs;
    const canLead = phase === "open" && !storage.full && identity.hasWrongData !== true;
    if (canLead && raft.leader !== undefined) send(raft.leader, "urgent", encodePriority(options.priority));
  }

  /** Handles a follower's priority report. Each one makes the leader consider a transfer. */
  onPriority(from: MemberId, frame: Uint8Array, raft: Raft, now: number): void {
    const priority = decodePriority(frame);
    if (priority === undefined || raft.role !== "leader") return;
    if (raft.term !== this.#term) this.#told.clear();
    this.#term = raft.term;
    const before = this.#told.get(from);
    const isSteady = before?.priority === priority && this.#counts(before, now);
    this.#told.set(from, { priority, since: isSteady ? before.since : now, at: now });
  }

  #counts({ at }: Told, now: number): boolean {
    return now <= at + 2 * TELL_EVERY * this.#context.options.electionTimeoutMs;
  }

  #lead(raft: Raft, now: number): void {
    const { options, phase, identity, post } = this.#context;
    const { electionTimeoutMs } = options;
    for (const [id, told] of this.#told) if (raft.term !== this.#term || !this.#counts(told, now)) this.#told.delete(id);
    if (now < this.#nextAt || phase !== "open" || !raft.ready || !isSettled(raft)) return;
    const isFit = ([id, { priority, since }]: readonly [MemberId, Told]): boolean =>
      priority > options.priority &&
      now >= since + STEADY * electionTimeoutMs &&
      raft.configuration.incoming.includes(id) &&
      hasCaughtUp(raft, id);
    const [first] = [...this.#told].filter(isFit).toSorted(([, one], [, other]) => other.priority - one.priority);
    if (first === undefined || raft.transferLeadership(first[0]) !== undefined) return;
    // Reset the backoff after a long enough stable period.
    if (now >= this.#nextAt + PAUSE_MAX * electionTimeoutMs) this.#pause = PAUSE_MIN;
    this.#nextAt = now + this.#pause * electionTimeoutMs;
    this.#pause = nextBackoff(this.#pause, PAUSE_MIN, PAUSE_MAX);
    const fields = { name: identity.name, to: first[0], priority: first[1].priority };
    post({ kind: "log", level: "info", message: "transferring leadership to a member with a higher priority", fields });
  }
}
