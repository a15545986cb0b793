/** The cases and the verdict of the sweep over slow parts, which runs in the simulator and with real processes. */
import assert from "node:assert/strict";
import { READ_LEASE_MS } from "../../src/node/consensus/read-leases.ts";

export const SLOW_PARTS = ["disk", "network", "event loop", "store"] as const;
/** No call may fail after this long. */
export const GRACE_MS = 10_000;
/** An intermittent fault is on for this long, and then off for as long. */
export const INTERMITTENT_MS = 4_000;
const ELECTION_TIMEOUT_MS = 1_000;
const FAILOVER_MS_MAX = 3_000;
/** How much longer than a put a write to a cache may take, in the median. With a dead follower, it takes about as long. */
const CACHE_SET_EXCESS_MS_MAX = 100;

export interface SlowCase {
  readonly replicas: number;
  readonly part: (typeof SLOW_PARTS)[number];
  readonly role: "leader" | "follower";
  readonly delayMs: number;
  readonly pattern: "steady" | "intermittent";
}

export interface SlowOutcome {
  /** The calls that failed on a replica that reported itself ready when they began and when they ended. */
  readonly failures: string[];
  successes: number;
  /** The longest successful call on a replica without the fault. */
  slowestMs: number;
  /** The latencies of a replica without the fault, while every replica reads a cache. */
  readonly latenciesMs: Readonly<Record<"put" | "cacheSet", number[]>>;
  /** The longest time in which no replica reported itself ready. */
  unreadyMs: number;
}

export function createOutcome(): SlowOutcome {
  return { failures: [], successes: 0, slowestMs: 0, latenciesMs: { put: [], cacheSet: [] }, unreadyMs: 0 };
}

export function listSlowCases(delays: readonly number[]): readonly SlowCase[] {
  const cases: SlowCase[] = [];
  for (const replicas of [2, 3])
    for (const part of SLOW_PARTS)
      for (const role of ["leader", "follower"] as const)
        for (const pattern of ["steady", "intermittent"] as const)
          cases.push(...delays.map((delayMs) => ({ replicas, part, role, pattern, delayMs })));
  return cases;
}

export function describeSlowCase({ replicas, part, role, delayMs, pattern }: SlowCase): string {
  return `${replicas} replicas, the ${role}'s ${part}, ${pattern}, ${delayMs} ms`;
}

export function assertServed({ failures, unreadyMs, successes, latenciesMs }: SlowOutcome, slowCase?: SlowCase): void {
  // To a pair, each return of such a delay is a new partition, and neither replica is ready during the failover.
  const isFlapping = slowCase?.replicas === 2 && slowCase.part === "network" && slowCase.pattern === "intermittent";
  assert.ok(failures.length === 0, `${failures.length} calls failed on a ready replica, such as ${failures[0]}`);
  assert.ok(unreadyMs <= (isFlapping ? FAILOVER_MS_MAX : 0), `no replica was ready for ${unreadyMs} ms`);
  assert.ok(successes > 0, "no call succeeded");
  if (slowCase?.role !== "follower") return;
  const [putMs, setMs] = [median(latenciesMs.put), median(latenciesMs.cacheSet)];
  // Each such pause deposes a pair's leader, and after any election, writes to a cache wait out the earlier leases.
  const reelects = slowCase.replicas === 2 && slowCase.part === "event loop" && slowCase.delayMs === ELECTION_TIMEOUT_MS;
  const excessMs = CACHE_SET_EXCESS_MS_MAX + (reelects ? READ_LEASE_MS : 0);
  assert.ok(setMs <= putMs + excessMs, `a write to a cache takes ${setMs} ms, and a put ${putMs} ms`);
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? 0;
}
