/**
 * Decides when a running replica sends which requests to the ledger. These are pure functions: ledger-agent.ts makes the
 * observations and runs the tasks. A process that may be a copy of its member runs none.
 *
 *   task       needed                                            due
 *   ---------  ------------------------------------------------  ------------------------------
 *   tiebreak   if the node asks, and the store can be trusted    at once
 *   heartbeat  on the leader                                     as heartbeat-recorder.ts says
 *   claims     always                                            10 s after the last success
 *   epoch      if the store has epochs                           2 s after the last attempt
 *   leader     if a replica that has been ready has no leader    2 s after that, and then every 2 s
 */
import { DISCOVERY_CHECK_MS, DISCOVERY_POLL_MS_MAX, DISCOVERY_POLL_MS_MIN, LEDGER_RETRY_MS } from "../limits.ts";

/** Maximum attempts of a task in flight. Requests to S3 time out before that, but those to a hung mount never do. */
const LEDGER_ATTEMPTS_MAX = 30;
/** An attempt counts as hung after twice as long as the last one took, but at most this long. */
const LEDGER_PATIENCE_MS_MAX = 20_000;
const NEVER = Number.POSITIVE_INFINITY;

export const LEDGER_TASKS = ["tiebreak", "heartbeat", "claims", "epoch", "leader"] as const;
export type LedgerTask = (typeof LEDGER_TASKS)[number];

/** An agent is "unclaimed" until the ledger has this run of its member, and "starting" until its replica is ready. */
export type AgentPhase = "unclaimed" | "starting" | "running" | "stopped";

export interface TaskState {
  /** What has become of the latest attempt. */
  readonly kind: "idle" | "pending" | "succeeded" | "failed";
  /** When that attempt started, when it counts as hung, and when it ended. */
  readonly startedAt: number;
  readonly hungAt: number;
  readonly endedAt: number;
  /** When the latest successful attempt started, and how long it took. */
  readonly succeededAt: number;
  readonly durationMs: number;
  readonly unfinished: number;
}

export interface TaskObservations {
  readonly now: number;
  readonly phase: AgentPhase;
  /** When the node's status last changed. */
  readonly changedAt: number;
  readonly needsTiebreak: boolean;
  readonly trustsStore: boolean;
  readonly heartbeatDueAt: number;
  readonly hasEpochs: boolean;
  /** A second attempt would only wait for the same connection as the first. */
  readonly isDatabase: boolean;
  readonly leaderlessSince: number | undefined;
}

export type TaskStep = { readonly kind: "run" | "unneeded" | "unresponsive" } | { readonly kind: "wait"; readonly until: number };

export function createTaskState(now: number): TaskState {
  return { kind: "idle", startedAt: -NEVER, hungAt: NEVER, endedAt: -NEVER, succeededAt: now, durationMs: 0, unfinished: 0 };
}

export function nextTaskStep(task: LedgerTask, state: TaskState, observed: TaskObservations): TaskStep {
  if (observed.phase === "unclaimed" || observed.phase === "stopped") return { kind: "unneeded" };
  const earliest = nextAttemptAt(state, observed);
  if (observed.now < earliest) return { kind: "wait", until: earliest };
  if (state.unfinished >= LEDGER_ATTEMPTS_MAX) return { kind: "unresponsive" };
  const until = dueAt(task, state, observed);
  if (until === NEVER) return { kind: "unneeded" };
  return observed.now < until ? { kind: "wait", until } : { kind: "run" };
}

export function beginAttempt(state: TaskState, now: number): TaskState {
  const patienceMs = Math.min(LEDGER_PATIENCE_MS_MAX, Math.max(LEDGER_RETRY_MS, 2 * state.durationMs));
  return { ...state, kind: "pending", startedAt: now, hungAt: now + patienceMs, unfinished: state.unfinished + 1 };
}

export function endAttempt(state: TaskState, kind: "succeeded" | "failed", startedAt: number, now: number): TaskState {
  const latest = startedAt === state.startedAt ? { kind, endedAt: now } : {};
  const success = { succeededAt: Math.max(state.succeededAt, startedAt), durationMs: now - startedAt };
  return { ...state, ...latest, ...(kind === "succeeded" ? success : {}), unfinished: state.unfinished - 1 };
}

function nextAttemptAt({ kind, startedAt, hungAt, endedAt }: TaskState, observed: TaskObservations): number {
  switch (kind) {
    case "idle":
      return -NEVER;
    case "pending":
      // If it hangs, another starts beside it. Too early, each heartbeat would keep the previous from being confirmed.
      return observed.isDatabase ? NEVER : hungAt + DISCOVERY_POLL_MS_MIN;
    case "succeeded":
      // The node needs a moment to react, and its next status says whether there is more to do.
      return observed.changedAt > startedAt ? endedAt : endedAt + DISCOVERY_POLL_MS_MIN;
    case "failed":
      return endedAt + LEDGER_RETRY_MS;
  }
}

function dueAt(task: LedgerTask, { startedAt, succeededAt }: TaskState, observed: TaskObservations): number {
  switch (task) {
    case "tiebreak":
      return observed.needsTiebreak && observed.trustsStore ? observed.now : NEVER;
    case "heartbeat":
      return observed.heartbeatDueAt;
    case "claims":
      return succeededAt + DISCOVERY_CHECK_MS;
    case "epoch":
      return observed.hasEpochs ? startedAt + DISCOVERY_POLL_MS_MAX : NEVER;
    case "leader":
      // Until the replica is ready, startup watches the cluster.
      if (observed.phase !== "running") return NEVER;
      return Math.max(observed.leaderlessSince ?? NEVER, startedAt) + DISCOVERY_POLL_MS_MAX;
  }
}
