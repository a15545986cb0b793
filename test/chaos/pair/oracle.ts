/** What a round records, and the pure functions that check it. All times are the test process's performance.now(). */
import { LOCK_STATE_SEGMENT } from "../../../src/core/feature-keys.ts";
import { CheckFailure, DataModel, isWrite, type DataChange, type Operation } from "../../simulation/checkers/history.ts";
import { checkLinearizability } from "../../simulation/checkers/linearizability.ts";
import type { Hold } from "../soak/replica-load.ts";
import { checkHolds } from "../soak/soak-checks.ts";
import { SAMPLE_GAP_MS_MAX, STAND_DOWN_MS_MAX } from "./limits.ts";

export const LOCK_NAME = "lock";

export interface Health {
  readonly live: boolean;
  readonly ready: boolean;
  readonly state: string;
  readonly memberId: string;
  readonly isLeader: boolean;
}

/** `node` names one process, as REPLICA#BOOT. All processes are asked at the same instants. */
interface HealthSample extends Pick<Health, "ready"> {
  readonly node: string;
  readonly at: number;
}

/** An object under discovery/tiebreakers/. It may have been stored long after its request reached the bucket's proxy. */
interface Tiebreaker {
  readonly name: string;
  readonly winner: string;
  readonly sentAt: number;
}

/** What the bucket says about the cluster. */
export interface Ledger {
  readonly tiebreakers: readonly Tiebreaker[];
  /** When a cluster was last sealed, after which it needs no disk. */
  readonly sealedAt: number;
}

export interface Facts {
  readonly operations: Operation[];
  /** The calls that failed with TIMEOUT. */
  readonly timeouts: { readonly node: string; readonly call: number; readonly end: number }[];
  readonly holds: (Hold & { readonly node: string })[];
  readonly samples: HealthSample[];
  /** `to` is infinite while the fault is active. */
  readonly faults: { readonly from: number; to: number }[];
  readonly lostDisks: { readonly replica: string; readonly memberId: string; readonly at: number }[];
  /** Calls of close() that leave the cluster. */
  readonly closes: { readonly replica: string; readonly at: number }[];
  /** Processes whose claim a regional bucket accepted, and overwrote when it converged. */
  readonly losers: { readonly node: string; readonly claimedAt: number; readonly convergedAt: number }[];
}

export function createFacts(): Facts {
  return { operations: [], timeouts: [], holds: [], samples: [], faults: [], lostDisks: [], closes: [], losers: [] };
}

/** The exceptions in docs/guarantees.md under which a pair waits for a disk. */
export const EXCEPTIONS = {
  winnerLost: "the winner lost its disk before the other replica voted again",
  bothLost: "both replicas lost their disks",
  lostWhileClosing: "one replica lost its disk while the other was closing",
} as const;

export type Exception = keyof typeof EXCEPTIONS;

/** Returns the last time at which two replicas were ready and no fault was active. Either could be lost then. */
export function lastRedundantAt({ samples, faults }: Facts): number {
  const seen = new Set<number>();
  for (const { at, ready } of samples.toReversed()) {
    if (!ready || faults.some(({ from, to }) => from <= at && at <= to)) continue;
    if (seen.has(at)) return at;
    seen.add(at);
  }
  return Number.NEGATIVE_INFINITY;
}

/** Returns the exception that applies now. Nothing counts that happened before the pair was last redundant or sealed. */
export function findException(facts: Facts, { tiebreakers, sealedAt }: Ledger): Exception | undefined {
  const since = Math.max(lastRedundantAt(facts), sealedAt);
  const losses = facts.lostDisks.filter(({ at }) => at >= since);
  if (new Set(losses.map(({ replica }) => replica)).size > 1) return "bothLost";
  if (losses.some(({ memberId }) => tiebreakers.some(({ winner, sentAt }) => winner === memberId && sentAt >= since)))
    return "winnerLost";
  if (losses.some((loss) => facts.closes.some(({ replica, at }) => replica !== loss.replica && at >= since)))
    return "lostWhileClosing";
  return undefined;
}

/**
 * A call must not time out on a replica that was ready throughout.
 * A fault that began during the call may not have been noticed yet.
 */
export function checkReadiness({ timeouts, samples, faults }: Facts): void {
  for (const { node, call, end } of timeouts) {
    if (faults.some(({ from }) => call <= from && from <= end)) continue;
    const during = samples.filter((sample) => sample.node === node && call <= sample.at && sample.at <= end);
    const times = [call, ...during.map(({ at }) => at), end];
    if (during.every(({ ready }) => ready) && times.every((at, i) => at - (times[i - 1] ?? at) <= SAMPLE_GAP_MS_MAX))
      throw new CheckFailure(
        "readiness",
        `${node} was ready throughout a call that timed out, from ${Math.round(call)} to ${Math.round(end)}`,
      );
  }
}

/** Returns whether a result came from the losing side of a regional bucket, in the window that the guarantees except. */
function isExcepted({ losers }: Facts, node: string, { from, to }: { readonly from: number; readonly to: number }): boolean {
  return losers.some((loser) => loser.node === node && to >= loser.claimedAt && from <= loser.convergedAt + STAND_DOWN_MS_MAX);
}

function bindingHolds(facts: Facts): readonly Hold[] {
  return facts.holds.filter(({ node, fromMs, toMs }) => !isExcepted(facts, node, { from: fromMs, to: toMs }));
}

/** The lock has one holder at a time, and each has a higher fencing token than the last. */
export function checkLock(facts: Facts): void {
  const [violation] = checkHolds(bindingHolds(facts));
  if (violation !== undefined) throw new CheckFailure("locks", violation);
}

/** Checks every response, and every fencing token, against the history that the cluster has in the end. */
export function checkData(facts: Facts, changes: readonly DataChange[]): void {
  const isCandidate = ({ key }: { readonly key: string }): boolean => key.startsWith(`${LOCK_NAME}/`);
  const isLockKey = (event: { readonly key: string }): boolean =>
    isCandidate(event) || event.key.startsWith(LOCK_NAME + LOCK_STATE_SEGMENT);
  const model = new DataModel((changes[0]?.revision ?? 2) - 1);
  for (const { revision, events } of changes) model.apply({ revision, events: events.filter((event) => !isLockKey(event)) });
  const operations = facts.operations.flatMap((operation): Operation[] => {
    if (operation.outcome !== "ok" || !isExcepted(facts, operation.node, { from: operation.call, to: operation.end }))
      return [operation];
    // The write may have reached the winner before the two parted.
    return isWrite(operation.body)
      ? [{ ...operation, outcome: "unknown", end: Number.POSITIVE_INFINITY, revision: undefined }]
      : [];
  });
  checkLinearizability(operations, model);
  const requests = changes.filter(({ events }) => events.some((event) => isCandidate(event) && event.kind === "put"));
  const tokens = new Set(requests.map(({ revision }) => revision));
  const lost = bindingHolds(facts).find(({ token }) => !tokens.has(token));
  if (lost !== undefined) throw new CheckFailure("locks", `token ${lost.token} was issued, but is not in the history`);
}
