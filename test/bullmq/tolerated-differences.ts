/**
 * The differences from BullMQ on Redis that generated programs can meet, each under its description. Programs avoid
 * those after which the states would differ, and the others are removed from both results. known-differences.ts has the rest.
 */
import { ErrorCode, type Job, type JobsOptions } from "bullmq";
import type { Step } from "./program.ts";
import { STATES, UNORDERED_STATES, type QueueObservation, type State } from "./side.ts";

export interface StepResult {
  readonly outcome: { readonly result?: unknown; readonly error?: unknown };
  readonly queues: Record<string, QueueObservation>;
}

export interface Situation {
  readonly step: Step;
  /** The queues on Redis before the step. */
  readonly before: Readonly<Record<string, QueueObservation>>;
  readonly earlier: readonly Step[];
}

const jobsIn = ({ step, before }: Situation, ...states: State[]): Job[] =>
  states.flatMap((state) => before[step.queue]?.jobs[state] ?? []);

const targetOf = (situation: Situation): Job | undefined =>
  jobsIn(situation, ...STATES).find(({ id }) => id === situation.step.id);

const calls = ({ method }: Step, ...methods: string[]): boolean => methods.includes(method);

const movesToFront = (step: Step): boolean =>
  calls(step, "moveToWait") || (calls(step, "changePriority") && (step.args[0] as JobsOptions).lifo === true);

function addedOptions({ method, args }: Step): JobsOptions[] {
  if (method === "addBulk") return (args[0] as { opts: JobsOptions }[]).map(({ opts }) => opts);
  return method === "add" ? [args[2] as JobsOptions] : [];
}

const keepsLast = ({ deduplication }: JobsOptions): boolean => deduplication?.keepLastIfActive === true;

/** The steps that programs leave out. */
const AVOIDED: Readonly<Record<string, (situation: Situation) => boolean>> = {
  "Redis keeps the delay of a job that promoteJobs() has moved, and applies it again once the job's children have ended": (
    situation,
  ) => calls(situation.step, "moveToWaitingChildren", "waitForChild") && (targetOf(situation)?.delay ?? 0) > 0,
  "Redis sorts the jobs that were moved to the front of a priority by ID, and d-engine puts the last one first": (situation) =>
    movesToFront(situation.step) &&
    jobsIn(situation, "prioritized").some(({ id }) => situation.earlier.some((step) => step.id === id && movesToFront(step))),
  "With more expired jobs than the `limit` of a retention, Redis removes the newest, and d-engine the oldest": (situation) => {
    const { removeOnComplete, removeOnFail } = targetOf(situation)?.opts ?? {};
    const exceeds = (keep: unknown, state: State): boolean =>
      jobsIn(situation, state).length > (keep as { limit: number })?.limit;
    return (
      (calls(situation.step, "moveToCompleted") && exceeds(removeOnComplete, "completed")) ||
      (calls(situation.step, "moveToFailed") && exceeds(removeOnFail, "failed"))
    );
  },
  "Removing a deduplication key adds the job that keepLastIfActive has kept at once, and on Redis when the active one ends": (
    situation,
  ) => calls(situation.step, "removeDeduplicationKey") && situation.earlier.flatMap(addedOptions).some(keepsLast),
  "The ID of a job that keepLastIfActive has kept is taken, where Redis adds another job with it and later overwrites that": ({
    step,
    earlier,
  }) => {
    const keptIds = earlier.flatMap(addedOptions).flatMap((options) => (keepsLast(options) && options.jobId) || []);
    return addedOptions(step).some(({ jobId }) => keptIds.includes(jobId!));
  },
  "On Redis, a parent waits forever for a child that deduplication has replaced, and here it fails": (situation) =>
    addedOptions(situation.step).some(({ deduplication }) =>
      jobsIn(situation, "delayed").some(
        (job) => deduplication?.replace && job.parentKey && job.deduplicationId === deduplication.id,
      ),
    ),
  "Redis does not replace a scheduler's waiting job while the queue is paused, and adds a second one": (situation) =>
    calls(situation.step, "upsertJobScheduler") &&
    situation.earlier.findLast((step) => step.queue === situation.step.queue && calls(step, "pause", "resume"))?.method ===
      "pause" &&
    jobsIn(situation, "waiting").some(({ repeatJobKey }) => repeatJobKey),
};

/** Those that only a step's result on Redis reveals. The program ends with such a step. */
const FINAL: Readonly<Record<string, (situation: Situation, result: StepResult) => boolean>> = {
  "Redis ignores the priority of a parent whose last child is removed": (_, { queues }) =>
    Object.values(queues).some(({ jobs }) => jobs.waiting.some(({ priority }) => priority > 0)),
};

export function isAvoided(situation: Situation): boolean {
  return Object.values(AVOIDED).some((applies) => applies(situation));
}

export function isFinal(situation: Situation, result: StepResult): boolean {
  return Object.values(FINAL).some((applies) => applies(situation, result));
}

/** An add that is rejected because the job has another parent uses up a job number only on Redis. */
export function isLastComparable({ outcome }: StepResult): boolean {
  return (outcome.error as { code?: unknown } | undefined)?.code === ErrorCode.ParentJobCannotBeReplaced;
}

const isRemoval = (step: Step): boolean => calls(step, "remove", "removeUnprocessedChildren");

/** Those that have no later effect. Each function removes its difference from one queue's observation. */
const HIDDEN: Readonly<Record<string, (queue: QueueObservation, before: QueueObservation, situation: Situation) => void>> = {
  "Active jobs, and parents that began to wait in the same millisecond, are listed in another order": (queue) => {
    for (const state of UNORDERED_STATES) queue.jobs[state].sort((a, b) => a.id!.localeCompare(b.id!));
  },
  "When it removes a flow, Redis emits `waiting` for the parents that it then removes too": (queue, before, { step }) => {
    for (const { id } of isRemoval(step) ? before.jobs["waiting-children"] : []) {
      if (queue.events.some(({ event, jobId }) => event === "removed" && jobId === id))
        queue.events = [...queue.events.filter(({ jobId }) => jobId !== id), { event: "removed", jobId: id! }];
    }
  },
  "If a child fails a delayed parent, Redis reports that parent as coming from `waiting-children`": (queue, before, { step }) => {
    for (const { id } of calls(step, "moveToFailed") ? before.jobs.delayed : []) {
      const isFailed = STATES.some((state) => queue.jobs[state].some((job) => job.id === id && job.deferredFailure));
      if (isFailed) queue.events = queue.events.map((each) => (each.jobId === id ? { event: each.event, jobId: id! } : each));
    }
  },
  "Redis emits no event for a parent that clean() or drain() has released": (queue, _, { step }) => {
    if (calls(step, "clean", "drain")) queue.events = queue.events.filter(({ event }) => event !== "waiting");
  },
  "If one call removes jobs, the events of different jobs can have another order": (queue, _, situation) => {
    if (isRemoval(situation.step) || (calls(situation.step, "moveToFailed") && targetOf(situation)?.opts.removeOnFail))
      queue.events.sort((a, b) => String(a.jobId).localeCompare(String(b.jobId)));
  },
};

/** Returns what an application would serialize of the result, without the differences that have no later effect. */
export function normalize(result: StepResult, situation: Situation): StepResult {
  const { step, earlier, before } = situation;
  // Redis keeps `delay` in promoteJobs(), as AVOIDED says. The events still show when each job is due.
  const hidesDelays = [...earlier, step].some((each) => calls(each, "promoteJobs"));
  const json = JSON.stringify(result, function (this: object, key, value: unknown) {
    return hidesDelays && key === "delay" && "attemptsMade" in this ? undefined : value;
  });
  const plain = JSON.parse(json) as StepResult;
  for (const [name, queue] of Object.entries(plain.queues))
    for (const hide of Object.values(HIDDEN)) hide(queue, before[name]!, situation);
  return plain;
}
