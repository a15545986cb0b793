/** A job of the reference model (queue-model.ts). Bytes are strings with one character each. */
import { EMPTY_BYTES, mapKey } from "../../../core/bytes.ts";
import { type FailurePolicy, KEY_MODES, type NewJob } from "../commands/job-commands.ts";
import type { ChildState } from "../state/jobs/job-families.ts";
import { AFTER_CHILDREN } from "../state/records/queue-records.ts";

/** In the order of the stored lists. */
export const MODEL_STATES = [
  "ready",
  "poison",
  "grouped",
  "blocked",
  "delayed",
  "active",
  "canceling",
  "completed",
  "failed",
  "canceled",
] as const;
export type ModelState = (typeof MODEL_STATES)[number];

export interface ModelJob {
  readonly id: string;
  payload: string;
  priority: number;
  readonly maxAttempts: number;
  readonly maxStalls: number;
  addedAt: number;
  readonly group: string;
  /** Such as "debounce a", or empty. */
  readonly key: string;
  hasStarted: boolean;
  holdsSlot: boolean;
  /** Whether it was added to its group while the backlog was more than half full. */
  isCharged: boolean;
  /** Whether another job has taken its debounce key, or its unique key while it was being canceled. */
  isSuperseded: boolean;
  progress: string;
  state: ModelState;
  /** When it first became due, and when it entered its state, on the model's own counter. */
  order: number;
  since: number;
  dueAt: number;
  finishedAt: number;
  lease: string;
  token: number;
  attemptsMade: number;
  stalls: number;
  deferrals: number;
  wasStalled: boolean;
  errors: string[];
  result: string;
  readonly metadata: string;
  readonly isPinned: boolean;
  delayMs: number;
  attemptsStarted: number;
  /** That of its last run, if that had one. */
  lock: { readonly secret: string; until: number } | undefined;
  log: string[];
  /** References, or empty. */
  parent: string;
  failedChild: string;
  ifFailed: FailurePolicy;
  /** By reference, in the order in which they have entered their states. */
  children: Map<string, { readonly state: ChildState; readonly value: string }>;
}

export function keyOf(key: Uint8Array): string {
  return key.length === 0 ? "" : `${KEY_MODES[key[0]!]} ${mapKey(key.subarray(1))}`;
}

export function isFinished({ state }: Pick<ModelJob, "state">): boolean {
  return state === "completed" || state === "failed" || state === "canceled";
}

export function isRunning({ state }: ModelJob): boolean {
  return state === "active" || state === "canceling";
}

export function isInBacklog(job: ModelJob): boolean {
  return !isFinished(job) && !isRunning(job);
}

/** Returns the priority by which a waiting job is claimed. */
export function urgencyOf({ priority, wasStalled, order, group }: ModelJob): number {
  return wasStalled && order < 0 && priority > 0 && group === "" ? 0 : priority;
}

export function isSelected({ state }: ModelJob, lists: number): boolean {
  return (lists & (1 << MODEL_STATES.indexOf(state))) !== 0;
}

export function awaitsChildren({ state, dueAt }: ModelJob): boolean {
  return state === "blocked" && dueAt === AFTER_CHILDREN;
}

export function isSuccessor(job: ModelJob): boolean {
  return job.state === "blocked" && !awaitsChildren(job);
}

export function createModelJob(id: string, added: NewJob, addedAt: number): ModelJob {
  const { group, payload, priority, maxAttempts, maxStalls, parent } = added;
  return {
    id,
    payload: mapKey(payload),
    priority,
    maxAttempts,
    maxStalls,
    addedAt,
    group: mapKey(group),
    key: keyOf(added.key),
    hasStarted: false,
    holdsSlot: false,
    isCharged: false,
    isSuperseded: false,
    progress: "",
    state: "ready",
    order: 0,
    since: 0,
    dueAt: 0,
    finishedAt: 0,
    lease: "",
    token: 0,
    attemptsMade: 0,
    stalls: 0,
    deferrals: 0,
    wasStalled: false,
    errors: [],
    result: "",
    metadata: mapKey(added.metadata ?? EMPTY_BYTES),
    isPinned: added.isPinned === true,
    delayMs: added.delayMs,
    attemptsStarted: 0,
    lock: undefined,
    log: [],
    parent: mapKey(parent?.reference ?? EMPTY_BYTES),
    failedChild: "",
    ifFailed: parent?.ifFailed ?? "wait",
    children: new Map(),
  };
}
