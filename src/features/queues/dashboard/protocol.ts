/** The dashboard's calls about queues. See dashboard/protocol.ts. */
import type { Client } from "../../../client/client.ts";
import type { Base64, NoParams, WithCursor } from "../../../dashboard/protocol.ts";
import type { JobState, JobInfo, QueueCounts, QueueSettings, QueueActivity, Queue } from "../api.ts";
import type { JobInspection } from "../client/job-inspection.ts";
import type { InspectedSchedule } from "../client/schedule-inspection.ts";

export type QueueName = { name: string; namespace: string };
/** `text` is sought in a job's ID, name, key, group, payload and errors. `error` is the pattern of a FailureKind. */
export type JobFilter = Partial<Record<"text" | "group" | "error", string | undefined>> & { state?: JobState | undefined };
export type JobAction = "retry" | "promote" | "cancel" | "remove";

/** Its values are the start of their JSON, and `error` describes the last one. */
export interface JobSummary extends Omit<JobInfo, "data" | "result" | "progress" | "errors"> {
  readonly data: string;
  readonly progress: string;
  /** From 0 to 1, if the progress is `{ done, total }` or `{ percent }`. */
  readonly fraction: number | undefined;
  readonly error: string;
}

export interface JobDetails extends JobSummary, JobInspection, Pick<JobInfo, "errors"> {
  /** Changes when the job finishes, is retried or is replaced. */
  readonly fingerprint: string;
  /** Omitted if the caller knows the fingerprint. */
  readonly values: { readonly data: Base64; readonly result: Base64 } | undefined;
}

/** The failed jobs whose errors differ only in IDs and numbers. */
export interface FailureKind {
  readonly pattern: string;
  count: number;
  firstAt: Date | undefined;
  readonly latest: JobSummary;
}

type JobScheduleSummary = Omit<InspectedSchedule, "data"> & { data: string; isDeclared: boolean };

/** How many jobs a call has examined, and where to continue if there are more. */
export type JobScan = { readonly examined: number } & WithCursor;

export interface QueueReads {
  queues: [NoParams, Awaited<ReturnType<Client["inspect"]["listQueues"]>>];
  queue: [QueueName, { prefix: string; counts: QueueCounts; settings: QueueSettings }];
  activity: [QueueName, QueueActivity];
  /** `exact` is the job, in any state, whose ID is `text`. */
  jobs: [QueueName & JobFilter & WithCursor, JobScan & { jobs: JobSummary[]; exact: JobSummary | undefined }];
  job: [QueueName & { id: string; fingerprint?: string | undefined }, { job: JobDetails | undefined }];
  failures: [QueueName & WithCursor, JobScan & { groups: FailureKind[]; more: boolean }];
  /** `selection` has the fingerprints of all matches. */
  previewJobs: [QueueName & JobFilter & WithCursor, JobScan & { count: number; sample: JobSummary[]; selection: Base64 }];
  groups: [QueueName & WithCursor, Awaited<ReturnType<Queue["listGroups"]>>];
  workers: [QueueName & WithCursor, Awaited<ReturnType<Queue["listWorkers"]>>];
  jobSchedules: [QueueName & WithCursor, { schedules: JobScheduleSummary[] } & WithCursor];
}

export interface QueueWrites {
  pauseQueue: [QueueName & { isPaused: boolean }, void];
  /** Without `forMs`, until it is resumed. 0 resumes it. */
  pauseGroup: [QueueName & { group: string; forMs?: number | undefined }, void];
  /** Replaces the limits of the queue, or of one group. */
  setLimits: [
    QueueName & { group?: string | undefined } & Partial<Record<"concurrency" | "max" | "windowMs", number | undefined>>,
    void,
  ];
  runJobSchedule: [QueueName & { schedule: string }, { readonly id: string }];
  pauseJobSchedule: [QueueName & { schedule: string; isPaused: boolean }, void];
  removeJobSchedule: [QueueName & { schedule: string }, void];
  /** `data` replaces the payload of a job that is retried. */
  changeJob: [QueueName & { id: string; action: JobAction; fingerprint: string; data?: Base64 }, void];
  /** Skips the selected jobs that have changed. `error` says why it stopped after changing some. */
  changeJobs: [
    QueueName & WithCursor & { state: JobState; action: JobAction; selection: Base64 },
    { changed: number; error?: string },
  ];
}
