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
import type { MemberProgress, Raft } from "../../core/raft/raft.ts";
import { EngineError, toWire } from "../../errors.ts";
import type { CallId } from "../context/boundary.ts";
import {
  decodeMoveLeader,
  decodeMoveLeaderAnswer,
  encodeMoveLeader,
  encodeMoveLeaderAnswer,
  type MoveLeaderFrame,
  type MoveOutcome,
} from "../frames/cluster-frames.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PendingCalls, TurnPart } from "../context/node-part.ts";

/** Maximum number of pending requests from local callers. */
const MOVES_MAX = 64;
/**
 * Maximum lag, in entries, of a transfer target. The leader accepts no writes until the target has
 * caught up.
 */
const LAG_ENTRIES_MAX = 1_000;
/** Election timeouts to wait for a transfer to become visible here. Raft aborts it after one. */
const SHOWN_WITHIN = 2;

interface Move {
  readonly to: MemberId | undefined;
  readonly timeoutMs: number;
  readonly deadline: number;
  /** The leader when this request was first processed. */
  from: MemberId | undefined;
  /** The term in which the leader was last asked, and when to retry within that term. */
  askedTerm: number;
  askAt: number;
  /**
   * When to stop waiting for a transfer that the leader has started. Infinity if none started in
   * `askedTerm`.
   */
  giveUpAt: number;
  /**
   * `wasAsked`: a leader may have started the transfer in `askedTerm` or earlier.
   * `wasAskedEarlier`: the same, for earlier terms only.
   */
  wasAsked: boolean;
  wasAskedEarlier: boolean;
  /**
   * "yes" once a leader has responded since the call was made. Until then, the leader known to this
   * member may have been deposed long ago.
   */
  isCurrent: "no" | "asked" | "yes";
}

/** Calls `done` after a linearizable read, which itself fails the call on timeout. */
type CatchUp = (call: CallId, timeoutMs: number, done: () => void) => void;

/** A request and the leader's decision. */
interface Judged {
  readonly wish: MoveLeaderFrame;
  readonly outcome: MoveOutcome;
}

/** One per node. */
export class LeadershipTransfers implements TurnPart, PendingCalls {
  readonly #context: NodeContext;
  readonly #catchUp: CatchUp;
  readonly #moves = new Map<CallId, Move>();
  /** Leader only. Each member's latest request, so that a duplicate gets the same response. */
  readonly #judged = new Map<MemberId, Judged>();

  constructor(context: NodeContext, catchUp: CatchUp) {
    this.#catchUp = catchUp;
    this.#context = context;
  }

  add(wish: { readonly call: CallId; readonly to: MemberId | undefined; readonly timeoutMs: number }, now: number): void {
    const { call, to, timeoutMs } = wish;
    if (this.#moves.size >= MOVES_MAX) {
      const details = { limit: "leadership transfers", max: MOVES_MAX, retryAfterMs: this.#context.options.electionTimeoutMs };
      this.#fail(call, new EngineError("OVERLOADED", `too many pending leadership transfers (limit ${MOVES_MAX})`, details));
      return;
    }
    const deadline = now + timeoutMs;
    this.#moves.set(call, {
      to,
      timeoutMs,
      deadline,
      from: undefined,
      askedTerm: -1,
      askAt: 0,
      giveUpAt: Number.POSITIVE_INFINITY,
      wasAsked: false,
      wasAskedEarlier: false,
      isCurrent: "no",
    });
  }

  cancel(call: CallId): void {
    this.#moves.delete(call);
  }

  isIdle(): boolean {
    return this.#moves.size === 0;
  }

  poll(raft: Raft, now: number): void {
    for (const [call, move] of this.#moves) {
      if (raft.term !== move.askedTerm) move.giveUpAt = Number.POSITIVE_INFINITY;
      if (raft.leader !== undefined) this.#pursue(call, move, raft, raft.leader, now);
      if (now >= move.giveUpAt && this.#moves.has(call)) this.#fail(call, tooLate(move));
    }
  }

  expire(now: number): number {
    let next = Number.POSITIVE_INFINITY;
    for (const [call, move] of this.#moves) {
      if (now >= move.deadline) this.#fail(call, tooLate(move));
      else next = Math.min(next, move.deadline);
    }
    return next;
  }

  #pursue(call: CallId, move: Move, raft: Raft, leader: MemberId, now: number): void {
    move.from ??= leader;
    const isAsked = move.askedTerm === raft.term;
    if (isFulfilled(move, leader)) {
      // The new leader cannot be relied on until it has committed an entry.
      if (raft.termAt(raft.commitIndex) !== raft.term) return;
      if (move.isCurrent !== "yes" && raft.leaseUntil() <= now) return this.#confirm(call, move, now);
      this.#moves.delete(call);
      this.#context.post({ kind: "moved", call });
      return;
    }
    if (isAsked && (now < move.askAt || move.giveUpAt !== Number.POSITIVE_INFINITY)) return;
    if (!isAsked) move.wasAskedEarlier = move.wasAsked;
    const { options, bootId, send } = this.#context;
    move.askedTerm = raft.term;
    move.askAt = now + options.heartbeatMs;
    if (leader === raft.id) {
      const outcome = begin(raft, move.to);
      if (outcome !== undefined) this.#onOutcome(call, move, outcome, now);
    } else {
      move.wasAsked = true;
      send(leader, "urgent", encodeMoveLeader({ bootId, term: raft.term, request: call, to: move.to }));
    }
  }

  #confirm(call: CallId, move: Move, now: number): void {
    if (move.isCurrent === "asked") return;
    move.isCurrent = "asked";
    // The read times out after the transfer request, whose error reports whether a transfer may
    // have started.
    this.#catchUp(call, Math.max(0, move.deadline - now) + 1, () => {
      move.isCurrent = "yes";
      this.#context.wake();
    });
  }

  #onOutcome(call: CallId, move: Move, outcome: MoveOutcome, now: number): void {
    if (outcome === "begun") {
      move.wasAsked = true;
      move.isCurrent = "yes";
      move.giveUpAt = now + SHOWN_WITHIN * this.#context.options.electionTimeoutMs;
      return;
    }
    const reason = reasonOf(outcome, move.to);
    this.#fail(
      call,
      new EngineError("REFUSED", `leadership transfer rejected: ${reason}`, { reason }, { mayHaveApplied: move.wasAskedEarlier }),
    );
  }

  /** Handles a transfer request that another member forwarded for one of its callers. */
  onMoveLeader(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const wish = decodeMoveLeader(frame);
    if (wish === undefined || raft.role !== "leader" || wish.term !== raft.term) return;
    if (!raft.configuration.members.some(({ id }) => id === from)) return;
    const { bootId, term, request } = wish;
    const before = this.#judged.get(from);
    const isSameBoot = before?.wish.term === term && before.wish.bootId === bootId;
    // Ignore requests older than the latest, which may be duplicates of a rejected one.
    if (isSameBoot && request < before.wish.request) return;
    const outcome = isSameBoot && request === before.wish.request ? before.outcome : begin(raft, wish.to);
    if (outcome === undefined) return;
    this.#judged.set(from, { wish, outcome });
    this.#context.send(from, "urgent", encodeMoveLeaderAnswer({ bootId, term, request, outcome }));
  }

  onAnswer(from: MemberId, frame: Uint8Array, raft: Raft, now: number): void {
    const answer = decodeMoveLeaderAnswer(frame);
    if (answer === undefined || answer.bootId !== this.#context.bootId || from !== raft.leader || answer.term !== raft.term)
      return;
    const move = this.#moves.get(answer.request);
    // Only the first response counts. The rest are duplicates.
    if (move === undefined || move.askedTerm !== answer.term || move.giveUpAt !== Number.POSITIVE_INFINITY) return;
    this.#onOutcome(answer.request, move, answer.outcome, now);
  }

  deadline(raft: Raft): number {
    let at = Number.POSITIVE_INFINITY;
    for (const move of this.#moves.values()) {
      at = Math.min(at, move.giveUpAt);
      if (raft.leader === undefined || move.giveUpAt !== Number.POSITIVE_INFINITY) continue;
      // After a successful transfer, the new leader's first commit triggers an iteration.
      if (!isFulfilled(move, raft.leader)) at = Math.min(at, move.askedTerm === raft.term ? move.askAt : 0);
    }
    return at;
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    for (const [call, { wasAsked }] of this.#moves) this.#fail(call, make(wasAsked));
  }

  #fail(call: CallId, error: EngineError): void {
    this.#moves.delete(call);
    this.#context.post({ kind: "failed", call, error: toWire(error) });
  }
}

function isFulfilled({ to, from }: Move, leader: MemberId): boolean {
  return to === undefined ? from !== undefined && leader !== from : leader === to;
}

/**
 * Starts a transfer on the leader. Returns undefined if it cannot decide yet or another transfer is
 * in progress.
 */
function begin(raft: Raft, to: MemberId | undefined): MoveOutcome | undefined {
  if (!raft.ready || to === raft.id) return undefined;
  const { members, incoming } = raft.configuration;
  if (to !== undefined && !incoming.includes(to)) return members.some(({ id }) => id === to) ? "learner" : "unknown";
  const voters = raft.progress().filter(({ id }) => incoming.includes(id) && (to === undefined || id === to));
  const target = voters.filter(({ active }) => active).toSorted((a, b) => b.matchIndex - a.matchIndex)[0];
  if (target === undefined) return voters.length === 0 ? "nobody" : "unreachable";
  if (isLagging(target, raft)) return "lagging";
  // Right after an election, the leader does not yet know which entries this member has.
  if (target.matchIndex === 0) return undefined;
  return raft.transferLeadership(target.id) === undefined ? "begun" : undefined;
}

function isLagging(target: MemberProgress, raft: Raft): boolean {
  return target.state === "snapshot" || (target.matchIndex > 0 && target.matchIndex + LAG_ENTRIES_MAX < raft.lastIndex);
}

function reasonOf(outcome: MoveOutcome, to: MemberId | undefined): string {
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

function tooLate({ to, timeoutMs, wasAsked, giveUpAt, deadline }: Move): EngineError {
  const who = to === undefined ? "another member" : `member ${to}`;
  const message =
    giveUpAt < deadline
      ? `leadership transfer to ${who} started but did not complete; it may still complete`
      : `leadership was not transferred to ${who} within ${timeoutMs} ms`;
  return new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "leader" }, { mayHaveApplied: wasAsked });
}
