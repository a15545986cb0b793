/** The errors of BullMQ's own backends. Applications and Bull Board recognize them by their codes and messages. */
import { ErrorCode, UnrecoverableError } from "bullmq";
import { EngineError } from "../../../errors.ts";
import type { DeclinedAck } from "../../queues/commands/ack-and-claim-result.ts";
import type { JobStatus } from "../../queues/commands/job-commands.ts";

interface Subject {
  /** The name of the operation on Redis. */
  readonly command: string;
  readonly jobId?: string | undefined;
  readonly parentKey?: string | undefined;
  readonly state?: string | undefined;
}

type Problem =
  | Exclude<JobStatus | DeclinedAck, "done" | "unchanged" | "noPendingChild" | "canceling" | "noSpace">
  | "parentTaken"
  | "scheduled"
  | "collision"
  | "busy";

const PROBLEMS: Readonly<Record<Problem, readonly [ErrorCode, (subject: Subject) => string]>> = {
  missing: [ErrorCode.JobNotExist, ({ jobId }) => `Missing key for job ${jobId}.`],
  lockMissing: [ErrorCode.JobLockNotExist, ({ jobId }) => `Missing lock for job ${jobId}.`],
  lockMismatch: [ErrorCode.JobLockMismatch, ({ jobId }) => `Lock mismatch for job ${jobId}. Cmd`],
  wrongState: [ErrorCode.JobNotInState, ({ jobId, state }) => `Job ${jobId} is not in the ${state} state.`],
  pendingChildren: [ErrorCode.JobPendingChildren, ({ jobId }) => `Job ${jobId} has pending dependencies.`],
  failedChildren: [
    ErrorCode.JobHasFailedChildren,
    ({ jobId }) => `Cannot complete job ${jobId} because it has at least one failed child.`,
  ],
  parentMissing: [ErrorCode.ParentJobNotExist, ({ parentKey }) => `Missing key for parent job ${parentKey}.`],
  parentTaken: [ErrorCode.ParentJobCannotBeReplaced, ({ parentKey }) => `The parent job ${parentKey} cannot be replaced.`],
  scheduled: [
    ErrorCode.JobBelongsToJobScheduler,
    ({ jobId }) => `Job ${jobId} belongs to a job scheduler and cannot be removed directly.`,
  ],
  collision: [ErrorCode.SchedulerJobIdCollision, () => "Cannot create job scheduler iteration - job ID already exists."],
  busy: [
    ErrorCode.SchedulerJobSlotsBusy,
    () => "Cannot create job scheduler iteration - current and next time slots already have jobs.",
  ],
};

export function bullmqError(problem: Problem, subject: Subject): Error {
  const [code, describe] = PROBLEMS[problem];
  const message = `${describe(subject)} ${subject.command}${problem === "lockMismatch" ? ` from ${subject.state}` : ""}`;
  return Object.assign(problem === "failedChildren" ? new UnrecoverableError(message) : new Error(message), { code });
}

/** Returns whether the command has had an effect, or throws why it has failed. */
export function checkStatus(status: JobStatus | DeclinedAck, subject: Subject): boolean {
  if (status === "done" || status === "unchanged" || status === "noSpace" || status === "noPendingChild")
    return status === "done";
  // The worker then fails the job without a retry, which ends it as canceled.
  if (status === "canceling") throw new UnrecoverableError(`Job ${subject.jobId} has been canceled`);
  throw bullmqError(status, subject);
}

/** Translates the rejection of an add that concerns its parent. */
export function toAddError(error: unknown, parentKey: string | undefined): unknown {
  const reason = EngineError.is(error, "REJECTED") ? error.details.reason : undefined;
  return reason === "parentMissing" || reason === "parentTaken" ? bullmqError(reason, { command: "addJob", parentKey }) : error;
}
