/**
 * Moves the leadership to this member if the leader does not do the work of whileLeader(). Followers decide that, because a hung
 * application cannot, and because only a follower that runs this code can take the work over.
 */
import type { LeaderInfo } from "../../../client/cluster.ts";
import type { StatusTracker } from "../../../client/cluster/status-tracker.ts";
import type { Key, KeyRange, KeyValue, Revision } from "../../../client/kv.ts";
import { OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";
import { closedError, isOutage } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { warnApplication } from "../../../client/settings.ts";
import { describeStoredError } from "../../../client/stored-error.ts";
import { FailureLog } from "../../../client/supervision/failure-log.ts";
import type { WatchEvent } from "../../../client/watch.ts";
import { EngineError, messageOf } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import { isCandidate, readHolder } from "../../locks/client/lock-keys.ts";
import { TAKEOVER } from "../limits.ts";
import { formatClaim } from "./predecessors.ts";
import { parseRunLog, type RunLogState } from "./run-log-state.ts";
import { runLogKey } from "./task-keys.ts";

interface Problem {
  readonly kind: "failing" | "absent";
  readonly text: string;
}

/**
 * For each member, the task that it last took the leadership for. The others share that task's wait, because a takeover restarts
 * them all. The kinds are separate, so that a task which fails everywhere does not keep a hung leader in place.
 */
const LAST_TAKEOVERS = new WeakMap<StatusTracker, Map<Problem["kind"], LeaderTakeover>>();

export class LeaderTakeover {
  readonly #scope: Scope;
  readonly #status: StatusTracker;
  readonly #name: string;
  #backoffMs = 0;
  #retryAt = 0;
  #lastTakeover: string | undefined;
  #failureLog: FailureLog | undefined;

  constructor(scope: Scope, status: StatusTracker, name: string) {
    this.#scope = scope;
    this.#status = status;
    this.#name = name;
  }

  /** Records that this member could not do the work. */
  onFailure(): void {
    this.#retryAt = this.#scope.host.clock.now() + Math.max(this.#backoffMs, TAKEOVER.backoffMsMin);
  }

  /** Records that the work has run for a while on some member, so that its next failure is a new one. */
  onStable(): void {
    this.#backoffMs = this.#retryAt = 0;
  }

  /** Returns why this member has taken the leadership, once. */
  takeExplanation(): string | undefined {
    const explanation = this.#lastTakeover;
    this.#lastTakeover = undefined;
    return explanation;
  }

  /** Follows the work on another member until the cancellation, which must come when that stops leading. Never rejects. */
  async supervise(leader: LeaderInfo, until: Cancellation): Promise<void> {
    while (!until.isCancelled()) {
      try {
        const problem = await this.#findProblem(leader, until);
        if (problem === undefined) continue;
        // The followers take turns, so that the first one's transfer cancels the others.
        await until.sleep(this.#scope.host.clock, this.#rank(leader) * TAKEOVER.turnMs);
        if (!until.isCancelled() && this.#mayTakeOver(problem)) await this.#takeOver(leader, problem);
        else await until.sleep(this.#scope.host.clock, TAKEOVER.absenceMs);
      } catch (error) {
        if (!until.isCancelled() && !isOutage(error) && !EngineError.is(error, "CLOSED")) this.#reportFailure(leader, error);
        await until.sleep(this.#scope.host.clock, OUTAGE_RETRY_DELAY_MS + TAKEOVER.absenceMs);
      }
    }
  }

  #reportFailure(leader: LeaderInfo, error: unknown): void {
    const { clock, log } = this.#scope.host;
    /**
     * @message cannot be taken over from
     * The leader may not run the function of `whileLeader`, and this member cannot take the leadership, for example because it
     * has not caught up. It keeps trying.
     */
    const event = `cannot be taken over from ${leader.name}: ${messageOf(error)}`;
    (this.#failureLog ??= new FailureLog(clock, log)).warn(event, { kind: "singleton", name: this.#name });
  }

  /** Resolves with what is wrong, or with undefined once it is time to look again. */
  async #findProblem(leader: LeaderInfo, until: Cancellation): Promise<Problem | undefined> {
    const { client } = this.#scope;
    const options = { signal: until.signal };
    const { holder, revision } = await readHolder(client, this.#name, options);
    const log = await client.get(runLogKey(this.#name), options);
    const failures = recentFailures(parseRunLog(log?.value), leader);
    const [last, first] = [failures.at(0), failures.at(-1)];
    const failingMs = last === first ? 0 : last!.startedAt + (last!.durationMs ?? 0) - first!.startedAt;
    // A failed run keeps the lock until it restarts, and each run has a key of its own.
    const isRunning = holder !== undefined && (log?.modRevision ?? 0) < holder.createRevision;
    if (isRunning || failingMs < TAKEOVER.failingMs) {
      if (await this.#waitForChange(holder, revision, until)) return undefined;
      if (holder !== undefined) return void this.onStable();
    }
    if (last?.error !== undefined)
      return { kind: "failing", text: `keeps failing on ${leader.name} (${describeStoredError(last.error)})` };
    return { kind: "absent", text: `does not run on ${leader.name}, whose application hangs or has not called whileLeader()` };
  }

  /** Resolves with true once the holder has gone or failed or, without one, once there is one, and with false after a while. */
  async #waitForChange(holder: KeyValue | undefined, revision: Revision, until: Cancellation): Promise<boolean> {
    const { client, host } = this.#scope;
    const wait = new Cancellation();
    wait.cancelWith(until);
    wait.onCancel(wait.cancelAfter(host.clock, holder ? TAKEOVER.stableMs : TAKEOVER.absenceMs, () => closedError("wait")));
    const waitFor = (target: Key | KeyRange, isChange: (event: WatchEvent) => boolean): Promise<void> =>
      wait.consumeWatch(
        client.watch(target, { fromRevision: revision + 1, ifCompacted: "reset", progressMs: 0 }),
        (batch) => batch.kind !== "events" || batch.events.some(isChange),
      );
    try {
      if (holder === undefined)
        await waitFor({ prefix: `${this.#name}/` }, (event) => event.kind === "put" && isCandidate(this.#name, event.kv));
      else
        await Promise.race([
          waitFor(holder.keyBytes, ({ kind }) => kind === "delete"),
          waitFor(runLogKey(this.#name), ({ kind }) => kind === "put"),
        ]);
      until.throwIfCancelled();
      return !wait.isCancelled();
    } finally {
      wait.cancel(() => closedError("wait"));
    }
  }

  #rank(leader: LeaderInfo): number {
    const { members, memberId } = this.#status.node;
    return members.members.filter(({ id, role }) => role === "voter" && id !== leader.id && id < memberId).length;
  }

  #lastFor(kind: Problem["kind"]): LeaderTakeover {
    return LAST_TAKEOVERS.get(this.#status)?.get(kind) ?? this;
  }

  #mayTakeOver({ kind }: Problem): boolean {
    const { role, isInMaintenance } = this.#status.node;
    const retryAt = Math.max(this.#retryAt, this.#lastFor(kind).#retryAt);
    return role === "follower" && isInMaintenance !== true && this.#scope.host.clock.now() >= retryAt;
  }

  async #takeOver(leader: LeaderInfo, { kind, text: problem }: Problem): Promise<void> {
    const { host } = this.#scope;
    const { name } = this.#status.node;
    // The function may start before the call has resolved.
    this.#lastTakeover = `${name} has taken the leadership, because the work ${problem}`;
    try {
      await this.#status.ownLeadership.takeOver();
    } catch (error) {
      this.#lastTakeover = undefined;
      throw error;
    }
    // Several tasks can ask for the same takeover, which counts once.
    const last = this.#lastFor(kind);
    const backoffMs = Math.max(this.#backoffMs, last.#backoffMs);
    if (last !== this && host.clock.now() < last.#retryAt) {
      [this.#backoffMs, this.#retryAt] = [backoffMs, last.#retryAt];
      return;
    }
    LAST_TAKEOVERS.getOrInsertComputed(this.#status, () => new Map()).set(kind, this);
    this.#backoffMs = nextBackoff(backoffMs, TAKEOVER.backoffMsMin, TAKEOVER.backoffMsMax);
    this.#retryAt = host.clock.now() + this.#backoffMs;
    /**
     * @message has taken the leadership, because
     * The function of `whileLeader` did not run on the previous leader, and now runs here. Look at that member's log, and restart
     * its application if it hangs.
     */
    const message = `this member has taken the leadership, because task ${this.#name} ${problem}`;
    warnApplication(host.log, message, { kind: "singleton", name: this.#name, from: leader.name });
  }
}

/** Returns the leader's latest runs that have failed soon after their start, newest first. */
function recentFailures(log: RunLogState | undefined, { id, term }: LeaderInfo): RunLogState["runs"] {
  const runs = log?.runs ?? [];
  const end = runs.findIndex(
    ({ outcome, owner, durationMs = 0 }) =>
      outcome !== "failed" || durationMs >= TAKEOVER.stableMs || !owner.endsWith(formatClaim({ owner: "", memberId: id, term })),
  );
  return end < 0 ? runs : runs.slice(0, end);
}
