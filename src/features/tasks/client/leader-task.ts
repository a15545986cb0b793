/**
 * whileLeader(): a singleton for which only the Raft leader queues. The lock supplies the fencing token, and keeps the processes
 * of one member from running it together.
 */
import type { LeadershipHandle } from "../../../client/cluster/own-leadership.ts";
import type { StatusTracker } from "../../../client/cluster/status-tracker.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { checkCallback, checkOptions } from "../../../client/validation.ts";
import { EngineError } from "../../../errors.ts";
import { Cancellation, onAbort } from "../../../host/async/cancellation.ts";
import type { Clock, Timer } from "../../../host/time/clock.ts";
import { readClocks } from "../../../protocol/leases/lease-deadline.ts";
import { BACKGROUND_OPTIONS } from "../../../client/supervision/supervisor.ts";
import type { LockContext } from "../../locks/api.ts";
import type { Singleton, WhileLeaderOptions } from "../api.ts";
import { LEADER_APP_LAG_MS_DEFAULT, PREDECESSOR_GRACE_MS, TAKEOVER } from "../limits.ts";
import { LeaderTakeover } from "./leader-takeover.ts";
import { formatClaim, removePredecessors } from "./predecessors.ts";
import { startSingleton } from "./singleton.ts";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set([
  ...BACKGROUND_OPTIONS,
  "leaseTtlMs",
  "owner",
  "maxAppLagMs",
  "restartDelayMs",
]);

export function startLeaderTask(
  scope: Scope,
  status: StatusTracker,
  name: string,
  options: WhileLeaderOptions,
  work: (context: LockContext) => unknown,
): Singleton {
  checkOptions(options, KNOWN_OPTIONS, "options");
  checkCallback(work, "fn");
  const { clock } = scope.host;
  const takeover = new LeaderTakeover(scope, status, name);
  let current: { readonly term: number; readonly tenure: Cancellation };
  const runForTenure = async (context: LockContext): Promise<void> => {
    const { term, tenure } = current;
    // A closing function outlasts its tenure, and may still ask about the leadership.
    const leadership = status.ownLeadership.follow(term);
    const stable = clock.setTimer(TAKEOVER.stableMs, () => takeover.onStable());
    let hasFailed = true;
    try {
      await abandonIfStuck(clock, name, context.signal, work(withLeadership(context, name, leadership, tenure)));
      // A function that has returned may have left timers or listeners, which rely on the signal.
      await new Promise<void>((resolve) => onAbort(context.signal, resolve));
      hasFailed = false;
    } finally {
      const { reason } = context.signal;
      if (EngineError.is(reason, "LOST") ? reason.details.resource !== "leadership" : hasFailed) takeover.onFailure();
      stable.cancel();
      leadership.release();
    }
  };
  const { maxAppLagMs = LEADER_APP_LAG_MS_DEFAULT } = options;
  return startSingleton(scope, name, { ...options, maxAppLagMs, rebalance: false }, runForTenure, {
    takeExplanation: () => takeover.takeExplanation(),
    waitUntilEligible: async (tenure, owner) => {
      const term = await waitForLeadership(status, name, tenure, takeover);
      current = { term, tenure };
      const leadership = status.ownLeadership.follow(term);
      tenure.onCancel(leadership.release);
      const claim = { owner: owner as string, memberId: status.node.memberId, term };
      const startedAt = readClocks(clock);
      await removePredecessors(scope, status, name, claim, tenure);
      leadership.confirm(startedAt);
      return formatClaim(claim);
    },
  });
}

/** A successor does not wait for the lock's lease, so the function can rely on the lock only while its member leads. */
function withLeadership(context: LockContext, name: string, leadership: LeadershipHandle, tenure: Cancellation): LockContext {
  return {
    ...context,
    remainingMs: () => Math.min(context.remainingMs(), leadership.remainingMs()),
    throwIfLost: () => {
      context.throwIfLost();
      if (leadership.remainingMs() > 0) return;
      const error = lostError(name);
      tenure.cancel(() => error);
      throw EngineError.is(tenure.reason, "LOST") ? tenure.reason : error;
    },
  };
}

function lostError(name: string): EngineError {
  return new EngineError("LOST", `${name} must stop, because this member no longer leads`, { resource: "leadership", name });
}

/**
 * Settles as `running` does, but rejects if that outlasts the loss of the leadership for as long as a successor waits. Otherwise
 * the work would run nowhere once this member leads again. close() has its own grace period.
 */
async function abandonIfStuck(clock: Clock, name: string, signal: AbortSignal, running: unknown): Promise<void> {
  const stuck = new Cancellation();
  const timeoutMs = PREDECESSOR_GRACE_MS;
  const message = `the function of ${name} still runs ${timeoutMs} ms after its signal aborted, and may overlap the next run`;
  let timer: Timer | undefined;
  const undo = onAbort(signal, () => {
    if (!EngineError.is(signal.reason, "LOST")) return;
    timer = clock.setTimer(timeoutMs, () =>
      stuck.cancel(() => new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "function" })),
    );
  });
  try {
    await stuck.race(Promise.resolve(running));
  } finally {
    undo();
    timer?.cancel();
  }
}

/** Resolves with the term once this member leads, and cancels `tenure` when that ends. */
async function waitForLeadership(
  status: StatusTracker,
  name: string,
  tenure: Cancellation,
  takeover: LeaderTakeover,
): Promise<number> {
  const ownTerm = (): number | undefined => {
    const leader = status.leader.value;
    return leader?.id === status.node.memberId ? leader.term : undefined;
  };
  const waitUntil = async (condition: () => boolean): Promise<void> => {
    for await (const _ of status.leader.subscribe(tenure.signal)) if (condition()) return;
    // The stream also ends with its engine, which then closes this task.
    await tenure.wait();
  };
  while (ownTerm() === undefined) {
    const leader = status.leader.value;
    const standby = new Cancellation();
    if (leader !== undefined) void takeover.supervise(leader, standby);
    await waitUntil(() => status.leader.value !== leader).finally(() => standby.cancel(() => closedError("standby")));
    tenure.throwIfCancelled();
  }
  const term = ownTerm()!;
  void waitUntil(() => ownTerm() !== term).then(() => tenure.cancel(() => lostError(name)));
  return term;
}
