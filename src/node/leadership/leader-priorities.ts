/**
 * Moves leadership to the voter with the highest priority, so that, for example, members near the
 * application lead and a distant one leads only if it must.
 *
 * Each follower with a priority reports it to the leader periodically, but stays silent while unfit
 * to lead: when it is catching up or closing, its disk is full, or its data has diverged. The leader
 * waits until the reports have been steady for a while. It backs off after each attempt, because the
 * target may hand leadership back, for example because of a slow disk.
 *
 * An excluded member (leader-exclusions.ts) ranks below every priority.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PolledComponent } from "../context/node-component.ts";
import { priorityFrame } from "../frames/cluster-frames.ts";
import { hasCaughtUp, isConfigurationSettled } from "../membership/voters.ts";

/** Interval, in election timeouts, at which a follower reports its priority. A report is valid for twice as long. */
const PRIORITY_REPORT_TIMEOUTS = 1;
/**
 * Election timeouts for which a member must have reported its priority without interruption before
 * leadership moves to it.
 */
const PRIORITY_STEADY_TIMEOUTS = 10;
/** Initial backoff, in election timeouts, after a transfer by priority. */
const PRIORITY_BACKOFF_TIMEOUTS_MIN = 20;
/** Maximum backoff, in election timeouts, between transfers by priority. A stable period this long resets it. */
const PRIORITY_BACKOFF_TIMEOUTS_MAX = 1_280;

interface PriorityReport {
  readonly priority: number;
  readonly since: number;
  readonly at: number;
}

export class LeaderPriorities implements PolledComponent {
  readonly #context: NodeContext;
  readonly #reports = new Map<MemberId, PriorityReport>();
  #term = 0;
  #nextReportAt = 0;
  #nextAttemptAt = 0;
  #backoffTimeouts = PRIORITY_BACKOFF_TIMEOUTS_MIN;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  isIdle(raft: Raft): boolean {
    if (raft.role === "leader") return this.#reports.size === 0;
    return this.#context.options.priority === 0 && (raft.leader === undefined || !raft.isExcludedFromLeadership(raft.leader));
  }

  poll(raft: Raft, now: number): void {
    if (raft.role === "leader") this.#maybeTransfer(raft, now);
    else if (now >= this.#nextReportAt) this.#report(raft, now);
  }

  deadline(raft: Raft): number {
    return raft.role === "leader" ? Number.POSITIVE_INFINITY : this.#nextReportAt;
  }

  #report(raft: Raft, now: number): void {
    const { options, phase, storage, identity, send } = this.#context;
    this.#nextReportAt = now + PRIORITY_REPORT_TIMEOUTS * options.electionTimeoutMs;
    const canLead = phase === "open" && raft.hasCaughtUp && !storage.full && identity.isDiverged !== true;
    if (canLead && raft.leader !== undefined) send(raft.leader, "urgent", priorityFrame.encode({ priority: options.priority }));
  }

  /** Handles a follower's priority report. Each one makes the leader consider a transfer. */
  onPriority(from: MemberId, frame: Uint8Array, raft: Raft, now: number): void {
    const priority = priorityFrame.decode(frame)?.priority;
    if (priority === undefined || raft.role !== "leader") return;
    if (raft.term !== this.#term) this.#reports.clear();
    this.#term = raft.term;
    const previous = this.#reports.get(from);
    const isSteady = previous?.priority === priority && this.#isValid(previous, now);
    this.#reports.set(from, { priority, since: isSteady ? previous.since : now, at: now });
  }

  #isValid({ at }: PriorityReport, now: number): boolean {
    return now <= at + 2 * PRIORITY_REPORT_TIMEOUTS * this.#context.options.electionTimeoutMs;
  }

  #maybeTransfer(raft: Raft, now: number): void {
    const { options, phase, identity, log } = this.#context;
    const { electionTimeoutMs } = options;
    for (const [id, report] of this.#reports)
      if (raft.term !== this.#term || !this.#isValid(report, now)) this.#reports.delete(id);
    if (now < this.#nextAttemptAt || phase !== "open" || !raft.ready || !isConfigurationSettled(raft)) return;
    const isEligible = ([id, { priority, since }]: readonly [MemberId, PriorityReport]): boolean =>
      (priority > options.priority || raft.isExcludedFromLeadership(raft.id)) &&
      !raft.isExcludedFromLeadership(id) &&
      now >= since + PRIORITY_STEADY_TIMEOUTS * electionTimeoutMs &&
      raft.configuration.incoming.includes(id) &&
      hasCaughtUp(raft, id);
    const [best] = [...this.#reports].filter(isEligible).toSorted(([, a], [, b]) => b.priority - a.priority);
    if (best === undefined || raft.transferLeadership(best[0]) !== undefined) return;
    // Reset the backoff after a long enough stable period.
    if (now >= this.#nextAttemptAt + PRIORITY_BACKOFF_TIMEOUTS_MAX * electionTimeoutMs)
      this.#backoffTimeouts = PRIORITY_BACKOFF_TIMEOUTS_MIN;
    this.#nextAttemptAt = now + this.#backoffTimeouts * electionTimeoutMs;
    this.#backoffTimeouts = nextBackoff(this.#backoffTimeouts, PRIORITY_BACKOFF_TIMEOUTS_MIN, PRIORITY_BACKOFF_TIMEOUTS_MAX);
    const fields = { name: identity.name, to: best[0], priority: best[1].priority };
    if (raft.isExcludedFromLeadership(raft.id))
      log("info", "transferring leadership, which was moved from this member before", fields);
    else log("info", "transferring leadership to a member with a higher priority", fields);
  }
}
