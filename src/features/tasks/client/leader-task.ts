/**
 * whileLeader(): a singleton for which only the Raft leader queues. The lock supplies the fencing token, and keeps the processes
 * of one member from running it together.
 */
import type { LeadershipHandle } from "../../../client/cluster/own-leadership.ts";
import type { StatusTracker } from "../../../client/cluster/status-tracker.ts";
import type { Value } from "../../../client/kv.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { checkOptions } from "../../../client/validation.ts";
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import type { Clock } from "../../../host/time/clock.ts";
import { readClocks } from "../../../protocol/leases/lease-deadline.ts";
import { BACKGROUND_OPTIONS, type StepResult } from "../../../client/supervision/supervisor.ts";
import type { LockContext } from "../../locks/api.ts";
import type { Singleton, WhileLeaderOptions } from "../api.ts";
import { LEADER_APP_LAG_MS_DEFAULT, PREDECESSOR_GRACE_MS, TAKEOVER } from "../limits.ts";
import { LeaderTakeover } from "./leader-takeover.ts";
import { formatClaim, removePredecessors } from "./predecessors.ts";
import { logFailedRun, SingletonTask, type TaskFunction } from "./singleton.ts";
import type { TaskTenure } from "./task-tenure.ts";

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
  work: TaskFunction,
): Singleton {
  checkOptions(options, KNOWN_OPTIONS, "options");
  return new LeaderTask(scope, status, name, options, work).open();
}

class LeaderTask extends SingletonTask {
  readonly #status: StatusTracker;
  readonly #takeover: LeaderTakeover;
  /** The term of the latest tenure. */
  #term = 0;
  #tenure: Cancellation | undefined;

  constructor(scope: Scope, status: StatusTracker, name: string, options: WhileLeaderOptions, work: TaskFunction) {
    const { maxAppLagMs = LEADER_APP_LAG_MS_DEFAULT } = options;
    super(scope, name, { ...options, maxAppLagMs, rebalance: false }, work);
    this.#status = status;
    this.#takeover = new LeaderTakeover(scope, status, name);
  }

  protected override async waitUntilEligible(tenure: Cancellation, owner: Value): Promise<Value> {
    const status = this.#status;
    this.#term = await waitForLeadership(status, this.name, tenure, this.#takeover);
    this.#tenure = tenure;
    const leadership = status.ownLeadership.follow(this.#term);
    tenure.onCancel(leadership.release);
    const claim = { owner: owner as string, memberId: status.node.memberId, term: this.#term };
    const startedAt = readClocks(this.scope.host.clock);
    // The tenure would retain its signal, which is large.
    const removing = new Cancellation();
    const undo = removing.cancelWith(tenure);
    await removePredecessors(this.scope, status, this.name, claim, removing).finally(undo);
    leadership.confirm(startedAt);
    return formatClaim(claim);
  }

  protected override runWhileHeld(tenure: TaskTenure): Promise<StepResult> {
    const error = this.#takeover.takeExplanation();
    if (error === undefined) return super.runWhileHeld(tenure);
    return logFailedRun(this.scope, tenure, { outcome: "lost", error, durationMs: 0 }).then(() => super.runWhileHeld(tenure));
  }

  protected override async callWork(context: LockContext, run: Cancellation): Promise<void> {
    const { clock } = this.scope.host;
    // A closing function outlasts its tenure, and may still ask about the leadership.
    const leadership = this.#status.ownLeadership.follow(this.#term);
    const startedAt = clock.now();
    let hasFailed = true;
    try {
      const running = super.callWork(withLeadership(context, this.name, leadership, this.#tenure!), run);
      await untilStopped(clock, this.name, run, Promise.resolve(running));
      hasFailed = false;
    } finally {
      if (clock.now() - startedAt >= TAKEOVER.stableMs) this.#takeover.onStable();
      const { reason } = run;
      if (EngineError.is(reason, "LOST") ? reason.details.resource !== "leadership" : hasFailed) this.#takeover.onFailure();
      leadership.release();
    }
  }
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
 * Resolves once the function has returned and the run is canceled, because a function may have left timers or listeners that
 * rely on its signal. Rejects as `running` does, or if that outlasts the loss of the leadership for as long as a successor
 * waits. Otherwise the work would run nowhere once this member leads again. close() has its own grace period.
 */
function untilStopped(clock: Clock, name: string, run: Cancellation, running: Promise<unknown>): Promise<void> {
  return new Promise((resolve, reject) => {
    running.catch(reject);
    run.onCancel(() => {
      const timer = EngineError.is(run.reason, "LOST")
        ? clock.setTimer(PREDECESSOR_GRACE_MS, () => reject(stuckError(name)))
        : undefined;
      running.finally(() => timer?.cancel()).then(() => resolve(), reject);
    });
  });
}

function stuckError(name: string): EngineError {
  const timeoutMs = PREDECESSOR_GRACE_MS;
  const message = `the function of ${name} still runs ${timeoutMs} ms after its signal aborted, and may overlap the next run`;
  return new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "function" });
}

function ownTerm({ leader, node }: StatusTracker): number | undefined {
  return leader.value?.id === node.memberId ? leader.value.term : undefined;
}

/** Resolves with the term once this member leads, and cancels `tenure` when that ends. */
async function waitForLeadership(
  status: StatusTracker,
  name: string,
  tenure: Cancellation,
  takeover: LeaderTakeover,
): Promise<number> {
  while (ownTerm(status) === undefined) {
    const leader = status.leader.value;
    const standby = new Cancellation();
    standby.cancelWith(tenure);
    standby.cancelWith(status.leader.changed);
    if (leader !== undefined) void takeover.supervise(leader, standby);
    await standby.wait();
    tenure.throwIfCancelled();
  }
  const term = ownTerm(status)!;
  cancelAfterTerm(status, name, tenure, term);
  return term;
}

function cancelAfterTerm(status: StatusTracker, name: string, tenure: Cancellation, term: number): void {
  if (ownTerm(status) !== term) return tenure.cancel(() => lostError(name));
  const undoCleanUp = tenure.onCancel(
    status.leader.changed.onCancel(() => {
      undoCleanUp();
      cancelAfterTerm(status, name, tenure, term);
    }),
  );
}
