/**
 * Leadership transfers requested by local callers. The leader validates the request and starts the
 * transfer (thesis 3.10). A non-leader forwards the request and detects success by following a
 * different leader, so no essential response can be lost: a response only says that a transfer has
 * started, or why it will not.
 *
 * A request is valid for one term. A delayed frame finds a different leader or term and has no
 * effect. A failed transfer is not retried in the same term, because all writes block during a
 * transfer.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { EngineError, toWire, overLimitError } from "../../errors.ts";
import type { CallId } from "../../protocol/messages.ts";
import { moveLeaderFrame, moveLeaderResponseFrame, type MoveLeaderFrame, type MoveOutcome } from "../frames/cluster-frames.ts";
import type { NodeContext } from "../context/node-context.ts";
import { expireDue, type PendingCalls, type PolledComponent } from "../context/node-component.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { MemberProgress } from "../../core/raft/progress.ts";
import type { LeaderExclusions } from "./leader-exclusions.ts";

/** Maximum number of pending leadership transfer requests from local callers. */
export const LEADER_TRANSFERS_MAX = 64;
/** Maximum lag of a transfer target, because the leader accepts no writes until the target has caught up. */
const LEADER_TRANSFER_LAG_ENTRIES_MAX = 1_000;
/** Election timeouts to wait for a started transfer to become visible. Raft aborts it after one. */
const LEADER_TRANSFER_WAIT_TIMEOUTS = 2;

interface Transfer {
  readonly to: MemberId | undefined;
  /** Set if the engine itself has asked, which does not exclude the old leader. */
  readonly isAutomatic: boolean;
  readonly isTakeover: true | undefined;
  readonly timeoutMs: number;
  readonly deadline: number;
  /** The leader when this request was first processed. */
  from: MemberId | undefined;
  /** The term in which the leader was last asked, and when to retry within that term. */
  requestedTerm: number;
  retryAt: number;
  /**
   * When to stop waiting for a transfer that the leader has started. Infinity if none started in
   * `requestedTerm`.
   */
  abortAt: number;
  /**
   * `wasRequested`: a leader may have started the transfer in `requestedTerm` or earlier.
   * `wasRequestedEarlier`: the same, for earlier terms only.
   */
  wasRequested: boolean;
  wasRequestedEarlier: boolean;
  /**
   * "yes" once a leader has responded since the call was made. Until then, the leader known to this
   * member may have been deposed long ago.
   */
  leaderConfirmed: "no" | "pending" | "yes";
}

/** Calls `done` after a linearizable read, which itself fails the call on timeout. */
type CatchUp = (call: CallId, timeoutMs: number, done: () => void) => void;

/** A request and the leader's decision. */
interface Decision {
  readonly moveRequest: MoveLeaderFrame;
  readonly outcome: MoveOutcome;
}

export class LeadershipTransfers implements PolledComponent, PendingCalls {
  readonly #context: NodeContext;
  readonly #exclusions: LeaderExclusions;
  readonly #catchUp: CatchUp;
  readonly #transfers = new Map<CallId, Transfer>();
  /** Leader only. Each member's latest request, so that a duplicate gets the same response. */
  readonly #decisions = new Map<MemberId, Decision>();

  constructor(context: NodeContext, exclusions: LeaderExclusions, catchUp: CatchUp) {
    this.#exclusions = exclusions;
    this.#catchUp = catchUp;
    this.#context = context;
  }

  add({ call, to, timeoutMs, isAutomatic, isTakeover }: Call<"moveLeader">, now: number): void {
    if (this.#transfers.size >= LEADER_TRANSFERS_MAX) {
      const { electionTimeoutMs } = this.#context.options;
      const message = `too many pending leadership transfers (limit ${LEADER_TRANSFERS_MAX})`;
      return this.#fail(call, overLimitError(message, "leadership transfers", LEADER_TRANSFERS_MAX, electionTimeoutMs));
    }
    this.#transfers.set(call, {
      to,
      isAutomatic: isAutomatic === true,
      isTakeover,
      timeoutMs,
      deadline: now + timeoutMs,
      from: undefined,
      requestedTerm: -1,
      retryAt: 0,
      abortAt: Number.POSITIVE_INFINITY,
      wasRequested: false,
      wasRequestedEarlier: false,
      leaderConfirmed: "no",
    });
  }

  cancel(call: CallId): void {
    this.#transfers.delete(call);
  }

  isIdle(): boolean {
    return this.#transfers.size === 0;
  }

  poll(raft: Raft, now: number): void {
    for (const [call, transfer] of this.#transfers) {
      if (raft.term !== transfer.requestedTerm) transfer.abortAt = Number.POSITIVE_INFINITY;
      if (raft.leader !== undefined) this.#advance(call, transfer, raft, raft.leader, now);
      if (now >= transfer.abortAt && this.#transfers.has(call)) this.#fail(call, transferTimeoutError(transfer));
    }
  }

  expire(now: number): number {
    return expireDue(this.#transfers, now, (call, transfer) => this.#fail(call, transferTimeoutError(transfer)));
  }

  #advance(call: CallId, transfer: Transfer, raft: Raft, leader: MemberId, now: number): void {
    transfer.from ??= leader;
    const isRequested = transfer.requestedTerm === raft.term;
    if (isFulfilled(transfer, leader)) {
      // The new leader cannot be relied on until it has committed an entry.
      if (raft.termAt(raft.commitIndex) !== raft.term) return;
      if (transfer.leaderConfirmed !== "yes" && raft.leaseUntil() <= now) return this.#confirmLeader(call, transfer, now);
      this.#transfers.delete(call);
      this.#context.post({ kind: "leaderMoved", call });
      return;
    }
    if (isRequested && (now < transfer.retryAt || transfer.abortAt !== Number.POSITIVE_INFINITY)) return;
    if (!isRequested) transfer.wasRequestedEarlier = transfer.wasRequested;
    const { options, bootId, send } = this.#context;
    transfer.requestedTerm = raft.term;
    transfer.retryAt = now + options.heartbeatMs;
    if (leader === raft.id) {
      const outcome = startTransfer(raft, transfer, transfer.isAutomatic ? undefined : this.#exclusions);
      if (outcome !== undefined) this.#onOutcome(call, transfer, outcome, now);
    } else {
      transfer.wasRequested = true;
      const { to, isTakeover } = transfer;
      send(leader, "urgent", moveLeaderFrame.encode({ bootId, term: raft.term, request: call, to, isTakeover }));
    }
  }

  #confirmLeader(call: CallId, transfer: Transfer, now: number): void {
    if (transfer.leaderConfirmed === "pending") return;
    transfer.leaderConfirmed = "pending";
    // The read times out after the transfer request, whose error reports whether a transfer may
    // have started.
    this.#catchUp(call, Math.max(0, transfer.deadline - now) + 1, () => {
      transfer.leaderConfirmed = "yes";
      this.#context.wake();
    });
  }

  #onOutcome(call: CallId, transfer: Transfer, outcome: MoveOutcome, now: number): void {
    if (outcome === "started") {
      transfer.wasRequested = true;
      transfer.leaderConfirmed = "yes";
      transfer.abortAt = now + LEADER_TRANSFER_WAIT_TIMEOUTS * this.#context.options.electionTimeoutMs;
      return;
    }
    const reason = describeOutcome(outcome, transfer.to);
    const options = { mayHaveApplied: transfer.wasRequestedEarlier };
    this.#fail(call, new EngineError("REJECTED", `leadership transfer rejected: ${reason}`, { reason }, options));
  }

  /** Handles a transfer request that another member forwarded for one of its callers. */
  onMoveLeader(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const moveRequest = moveLeaderFrame.decode(frame);
    if (moveRequest === undefined || raft.role !== "leader" || moveRequest.term !== raft.term) return;
    if (!raft.configuration.members.some(({ id }) => id === from)) return;
    const { bootId, term, request } = moveRequest;
    const previous = this.#decisions.get(from);
    const isSameBoot = previous?.moveRequest.term === term && previous.moveRequest.bootId === bootId;
    // Ignore requests older than the latest, which may be duplicates of a rejected one.
    if (isSameBoot && request < previous.moveRequest.request) return;
    const outcome =
      isSameBoot && request === previous.moveRequest.request
        ? previous.outcome
        : startTransfer(raft, moveRequest, this.#exclusions);
    if (outcome === undefined) return;
    this.#decisions.set(from, { moveRequest, outcome });
    this.#context.send(from, "urgent", moveLeaderResponseFrame.encode({ bootId, term, request, outcome }));
  }

  onResponse(from: MemberId, frame: Uint8Array, raft: Raft, now: number): void {
    const response = moveLeaderResponseFrame.decode(frame);
    if (response === undefined || response.bootId !== this.#context.bootId || from !== raft.leader || response.term !== raft.term)
      return;
    const transfer = this.#transfers.get(response.request);
    // Only the first response counts. The rest are duplicates.
    if (transfer === undefined || transfer.requestedTerm !== response.term || transfer.abortAt !== Number.POSITIVE_INFINITY)
      return;
    this.#onOutcome(response.request, transfer, response.outcome, now);
  }

  deadline(raft: Raft): number {
    let earliest = Number.POSITIVE_INFINITY;
    for (const transfer of this.#transfers.values()) {
      earliest = Math.min(earliest, transfer.abortAt);
      if (raft.leader === undefined || transfer.abortAt !== Number.POSITIVE_INFINITY) continue;
      // After a successful transfer, the new leader's first commit triggers an iteration.
      if (!isFulfilled(transfer, raft.leader))
        earliest = Math.min(earliest, transfer.requestedTerm === raft.term ? transfer.retryAt : 0);
    }
    return earliest;
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const [call, { wasRequested }] of this.#transfers) this.#fail(call, createError(wasRequested));
  }

  #fail(call: CallId, error: EngineError): void {
    this.#transfers.delete(call);
    this.#context.post({ kind: "failed", call, error: toWire(error) });
  }
}

function isFulfilled({ to, from }: Transfer, leader: MemberId): boolean {
  return to === undefined ? from !== undefined && leader !== from : leader === to;
}

/**
 * Starts a transfer on the leader. Returns undefined if it cannot decide yet or another transfer is
 * in progress.
 */
function startTransfer(
  raft: Raft,
  { to, isTakeover }: Pick<MoveLeaderFrame, "to" | "isTakeover">,
  exclusions: LeaderExclusions | undefined,
): MoveOutcome | undefined {
  if (!raft.ready || to === raft.id) return undefined;
  const { members, incoming } = raft.configuration;
  if (to !== undefined && !incoming.includes(to)) return members.some(({ id }) => id === to) ? "learner" : "unknown";
  const voters = raft.progress().filter(({ id }) => incoming.includes(id) && (to === undefined || id === to));
  const rank = ({ id }: MemberProgress): number => Number(raft.isExcludedFromLeadership(id));
  const target = voters.filter(({ active }) => active).toSorted((a, b) => rank(a) - rank(b) || b.matchIndex - a.matchIndex)[0];
  if (target === undefined) return voters.length === 0 ? "noCandidate" : "unreachable";
  if (isLagging(target, raft)) return "lagging";
  // Right after an election, the leader does not yet know which entries this member has.
  if (target.matchIndex === 0) return undefined;
  if (raft.transferLeadership(target.id) !== undefined) return undefined;
  exclusions?.onMove(raft, target.id, isTakeover);
  return "started";
}

function isLagging(target: MemberProgress, raft: Raft): boolean {
  return (
    target.state === "snapshot" || (target.matchIndex > 0 && target.matchIndex + LEADER_TRANSFER_LAG_ENTRIES_MAX < raft.lastIndex)
  );
}

function describeOutcome(outcome: MoveOutcome, to: MemberId | undefined): string {
  const target = `member ${to ?? ""}`;
  switch (outcome) {
    case "unknown":
      return `${target} is not a member of this cluster`;
    case "learner":
      return `${target} is a learner`;
    case "unreachable":
      return to === undefined ? "no other voter is reachable" : `${target} is unreachable`;
    case "lagging":
      return to === undefined ? "no other voter has caught up" : `${target} has not caught up`;
    default:
      return "there is no other voter";
  }
}

function transferTimeoutError({ to, timeoutMs, wasRequested, abortAt, deadline }: Transfer): EngineError {
  const target = to === undefined ? "another member" : `member ${to}`;
  const message =
    abortAt < deadline
      ? `leadership transfer to ${target} started but did not complete; it may still complete`
      : `leadership was not transferred to ${target} within ${timeoutMs} ms`;
  return new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "leader" }, { mayHaveApplied: wasRequested });
}
