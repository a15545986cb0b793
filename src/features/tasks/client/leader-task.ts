/**
 * whileLeader(): a singleton for which only the Raft leader queues. The lock supplies the fencing token, and keeps the processes
 * of one member from running it together. Each candidate's value names its member and term, so that a new leader can delete the
 * keys of earlier terms instead of waiting for their leases.
 */
import type { StatusTracker } from "../../../client/cluster/status-tracker.ts";
import type { KeyValue } from "../../../client/kv.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { checkCallback, checkOptions } from "../../../client/validation.ts";
import { EngineError } from "../../../errors.ts";
import { Cancellation, onAbort } from "../../../host/async/cancellation.ts";
import { decodeText } from "../../../host/text.ts";
import type { Clock, Timer } from "../../../host/time/clock.ts";
import { BACKGROUND_OPTIONS } from "../../../client/supervision/supervisor.ts";
import type { LockContext } from "../../locks/api.ts";
import { isCandidate } from "../../locks/client/lock-keys.ts";
import type { Singleton, WhileLeaderOptions } from "../api.ts";
import { PREDECESSOR_GRACE_MS, PREDECESSOR_POLL_MS } from "../limits.ts";
import { startSingleton } from "./singleton.ts";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set([
  ...BACKGROUND_OPTIONS,
  "leaseTtlMs",
  "owner",
  "maxAppLagMs",
  "restartDelayMs",
]);

/** What a candidate's value says. */
interface Claim {
  readonly owner: string;
  readonly memberId: string;
  readonly term: number;
}

export function startLeaderTask(
  scope: Scope,
  status: StatusTracker,
  name: string,
  options: WhileLeaderOptions,
  work: (context: LockContext) => unknown,
): Singleton {
  checkOptions(options, KNOWN_OPTIONS, "options");
  checkCallback(work, "fn");
  // A function that has returned may have left timers or listeners, which rely on the signal.
  const runForTenure = async (context: LockContext): Promise<void> => {
    await abandonIfStuck(scope.host.clock, name, context.signal, work(context));
    await new Promise<void>((resolve) => onAbort(context.signal, resolve));
  };
  return startSingleton(scope, name, { ...options, rebalance: false }, runForTenure, {
    waitUntilEligible: async (tenure, owner) => {
      const term = await waitForLeadership(status, name, tenure);
      const claim = { owner: owner as string, memberId: status.node.memberId, term };
      await removePredecessors(scope, status, name, claim, tenure);
      return formatClaim(claim);
    },
  });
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
async function waitForLeadership(status: StatusTracker, name: string, tenure: Cancellation): Promise<number> {
  const ownTerm = (): number | undefined => {
    const leader = status.leader.value;
    return leader?.id === status.node.memberId ? leader.term : undefined;
  };
  const waitUntil = async (condition: () => boolean): Promise<void> => {
    for await (const _ of status.leader.subscribe(tenure.signal)) if (condition()) return;
    // The stream also ends with its engine, which then closes this task.
    await tenure.wait();
  };
  await waitUntil(() => ownTerm() !== undefined);
  tenure.throwIfCancelled();
  const term = ownTerm();
  const lostError = (): EngineError =>
    new EngineError("LOST", `${name} must stop, because this member no longer leads`, { resource: "leadership", name });
  if (term === undefined) throw lostError();
  void waitUntil(() => ownTerm() !== term).then(() => tenure.cancel(lostError));
  return term;
}

/** Deletes the candidates of earlier terms. One whose function may still be stopping first gets time to release the lock. */
async function removePredecessors(
  { client, host }: Scope,
  status: StatusTracker,
  name: string,
  own: Claim,
  tenure: Cancellation,
): Promise<void> {
  const options = { signal: tenure.signal };
  const graceEndsAt = host.clock.now() + PREDECESSOR_GRACE_MS;
  const mayBeStopping = ({ owner, memberId }: Claim): boolean => {
    // This process's tenures do not overlap, so its own key is left from one that could not release the lock.
    if (host.clock.now() >= graceEndsAt || (owner === own.owner && memberId === own.memberId)) return false;
    const { members, downPeers = [] } = status.node;
    return members.alive?.includes(memberId) === true && !downPeers.includes(memberId);
  };
  for (let isWaiting = true; isWaiting;) {
    isWaiting = false;
    for await (const kv of client.scan({ prefix: `${name}/` }, options)) {
      const claim = isCandidate(name, kv) ? parseClaim(kv) : undefined;
      if (claim === undefined || claim.term >= own.term) continue;
      if (mayBeStopping(claim)) isWaiting = true;
      else await client.delete(kv.keyBytes, options);
    }
    if (isWaiting) await tenure.sleep(host.clock, PREDECESSOR_POLL_MS);
    tenure.throwIfCancelled();
  }
}

/** A stored format (docs/formats.md), which members of 1.0.0-rc.5 read and write too. It is also the lock's `owner`. */
function formatClaim({ owner, memberId, term }: Claim): string {
  return `${owner} (member ${memberId}, term ${term})`;
}

/** Returns undefined for the candidate of a plain lock or singleton, which is waited for like any other. */
function parseClaim({ value }: KeyValue): Claim | undefined {
  const match = /^(.*) \(member ([0-9a-f]{16}), term (\d+)\)$/s.exec(decodeText(value) ?? "");
  return match === null ? undefined : { owner: match[1]!, memberId: match[2]!, term: Number(match[3]) };
}
