/**
 * Leadership transfer (thesis 3.10). The leader stops accepting proposals, waits until the target
 * has its entire log, and then instructs the target to campaign immediately.
 *
 * The leader aborts the transfer after an election timeout. It cannot know whether the target will
 * still campaign, so the leader lease stays forfeited for the rest of the term.
 */
import type { MemberId } from "./configuration.ts";
import { isJoint } from "./membership.ts";
import { forfeitLease } from "./leader-lease.ts";
import type { Progress } from "./progress.ts";
import { isTransferTarget } from "./quorum.ts";
import type { RaftState } from "./state.ts";

/**
 * Starts a transfer. Returns undefined on success, or a message explaining why it was rejected. If
 * `to` is undefined, the target is the most up-to-date voter.
 */
export function transferLeadership(state: RaftState, to: MemberId | undefined): string | undefined {
  if (state.role !== "leader") return "this member is not the leader";
  if (state.transfer !== undefined) return to === state.transfer.to ? undefined : "a leadership transfer is in progress";
  if (to === state.id) return "this member is already the leader";
  const target = to === undefined ? bestTransferTarget(state) : state.progress.get(to);
  if (target === undefined) return to === undefined ? "no other voter is active" : `member ${to} not found`;
  if (!isTransferTarget(state.configuration, target.id)) return `member ${target.id} is not a voter`;
  state.transfer = { to: target.id, deadline: state.now + state.timing.electionTimeoutMs, sent: false };
  state.flushNeeded = true;
  continueTransfer(state);
  return undefined;
}

/** Sends TimeoutNow once the target has the entire log. Called whenever the target may have caught up. */
export function continueTransfer(state: RaftState): void {
  const { transfer } = state;
  if (transfer === undefined || transfer.sent) return;
  if (state.progress.get(transfer.to)?.matchIndex !== state.log.lastIndex) return;
  transfer.sent = true;
  sendTimeoutNow(state, transfer.to);
}

/** Aborts a transfer that has taken an election timeout. */
export function expireTransfer(state: RaftState): void {
  if (state.transfer !== undefined && state.now >= state.transfer.deadline) state.transfer = undefined;
}

/**
 * When a leader steps down, instructs the most up-to-date voter to campaign if it has the entire
 * log, so that the cluster does not have to wait for an election timeout.
 */
export function transferOnStepDown(state: RaftState): void {
  const target = bestTransferTarget(state);
  if (target !== undefined && target.matchIndex === state.log.lastIndex && !isJoint(state.configuration))
    sendTimeoutNow(state, target.id);
}

function sendTimeoutNow(state: RaftState, to: MemberId): void {
  forfeitLease(state);
  state.send({ kind: "TimeoutNow", from: state.id, to, term: state.term });
}

/**
 * Returns the voter with the longest log among those heard from within an election timeout. Voters
 * that are being probed, as after a broken connection, rank last, and excluded ones just before them.
 */
function bestTransferTarget(state: RaftState): Progress | undefined {
  let best: Progress | undefined;
  for (const progress of state.progress.values()) {
    if (!isTransferTarget(state.configuration, progress.id)) continue;
    if (progress.heardAt + state.timing.electionTimeoutMs <= state.now) continue;
    if (best === undefined || isBetterTarget(state, progress, best)) best = progress;
  }
  return best;
}

function isBetterTarget({ excluded }: RaftState, a: Progress, b: Progress): boolean {
  const isReplicating = a.state === "replicate";
  if (isReplicating !== (b.state === "replicate")) return isReplicating;
  return excluded.includes(a.id) === excluded.includes(b.id) ? a.matchIndex > b.matchIndex : excluded.includes(b.id);
}
