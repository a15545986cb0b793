/**
 * Leadership transfer (thesis 3.10). The leader takes no more proposals, waits until the target
 * has its whole log, and tells the target to campaign at once.
 *
 * The leader gives up after an election timeout. It cannot know then whether the target will still
 * campaign. That is why the leader lease stays forfeited for the rest of the term.
 */
import type { MemberId } from "./configuration.ts";
import { isJoint } from "./membership.ts";
import { forfeitLease } from "./leader-lease.ts";
import type { Progress } from "./progress.ts";
import { isTransferTarget } from "./quorum.ts";
import type { RaftState } from "./state.ts";

/** A transfer that is under way. `sent` is true once the target was told to campaign. */
export interface Transfer {
  readonly to: MemberId;
  readonly deadline: number;
  sent: boolean;
}

/**
 * Begins a transfer. Returns a text that says why it is refused, or undefined if it has begun.
 * With `to` undefined, the target is the voter whose log is furthest.
 */
export function transferLeadership(state: RaftState, to: MemberId | undefined): string | undefined {
  if (state.role !== "leader") return "this member is not the leader";
  if (state.transfer !== undefined) return to === state.transfer.to ? undefined : "a transfer of leadership is under way";
  if (to === state.id) return "this member is the leader already";
  const target = to === undefined ? furthest(state) : state.progress.get(to);
  if (target === undefined) return to === undefined ? "no other voter was heard from" : `member ${to} is not a member`;
  if (!isTransferTarget(state.configuration, target.id)) return `member ${target.id} is not a voter`;
  state.transfer = { to: target.id, deadline: state.now + state.timing.electionTimeoutMs, sent: false };
  state.flushNeeded = true;
  continueTransfer(state);
  return undefined;
}

/**
 * Sends TimeoutNow once the target has the whole log. It is called whenever the target may have
 * caught up.
 */
export function continueTransfer(state: RaftState): void {
  const { transfer } = state;
  if (transfer === undefined || transfer.sent) return;
  if (state.progress.get(transfer.to)?.matchIndex !== state.log.lastIndex) return;
  transfer.sent = true;
  sendTimeoutNow(state, transfer.to);
}

/** Gives up a transfer that has taken an election timeout. */
export function expireTransfer(state: RaftState): void {
  if (state.transfer !== undefined && state.now >= state.transfer.deadline) state.transfer = undefined;
}

/**
 * Lets a leader that steps down tell the furthest voter to campaign, if that voter has the whole
 * log. The cluster then does not have to wait for an election timeout.
 */
export function handOver(state: RaftState): void {
  const target = furthest(state);
  if (target !== undefined && target.matchIndex === state.log.lastIndex && !isJoint(state.configuration))
    sendTimeoutNow(state, target.id);
}

function sendTimeoutNow(state: RaftState, to: MemberId): void {
  forfeitLease(state);
  state.send({ kind: "TimeoutNow", from: state.id, to, term: state.term });
}

/**
 * Returns the voter with the longest log among those that the leader has heard from within an
 * election timeout. Those come last that it probes, as it does after their links have broken.
 */
function furthest(state: RaftState): Progress | undefined {
  let best: Progress | undefined;
  for (const progress of state.progress.values()) {
    if (!isTransferTarget(state.configuration, progress.id)) continue;
    if (progress.heardAt + state.timing.electionTimeoutMs <= state.now) continue;
    if (best === undefined || isFurther(progress, best)) best = progress;
  }
  return best;
}

function isFurther(one: Progress, other: Progress): boolean {
  const isReached = one.state === "replicate";
  return isReached === (other.state === "replicate") ? one.matchIndex > other.matchIndex : isReached;
}
