/**
 * The calls between the dashboard's page and its server. They are private to one version of the package.
 *
 * Every URL differs from the page's only in its query, so the dashboard works under any path and behind any
 * proxy: `GET ?file=NAME` returns a static file, and `POST ?call=NAME` takes and returns JSON.
 */
import type { Members } from "../client/cluster.ts";
import type { Diagnostics } from "../client/diagnostics.ts";
import type { Child, LeaseSummary, SearchMatch } from "../client/inspection.ts";
import type {
  JobInfo,
  JobScheduleInfo,
  JobState,
  Queue,
  QueueActivity,
  QueueCounts,
  QueueSettings,
} from "../features/queues/api.ts";
import type { ImportResult, RevertChange } from "../features/undo/api.ts";
import type { Span } from "../core/key-spans.ts";
import type { Finding } from "../doctor/diagnose.ts";
import type { KeyVersion } from "../client/kv.ts";
import type { Inspection } from "../features/api.ts";

/** No form can send this type, no other origin can without a preflight, and an application's body parsers ignore it. */
export const CALL_CONTENT_TYPE = "application/x-d-engine-call";

/** Bytes as a string with one character per byte, so that any key can be compared and sliced. */
export type ByteString = string;
export type Base64 = string;

type Keyed<T> = Omit<T, "key"> & { readonly key: ByteString };
type Inspected<Name extends keyof Inspection> = Awaited<ReturnType<Inspection[Name]>>;
type NoParams = Record<never, never>;
/** An empty prefix selects all keys. Without a revision, the current one is read. */
type PrefixAt = { prefix: ByteString; revision?: number | undefined };
type Paged = { cursor?: string | undefined };
export type QueueName = { name: string; namespace: string };
/** `text` is sought in a job's ID, key, group, payload and errors. `error` is the pattern of a FailureGroup. */
export type JobFilter = Partial<Record<"text" | "group" | "error", string | undefined>> & { state?: JobState | undefined };
export type JobAction = "retry" | "promote" | "cancel" | "remove";

export interface DashboardSession {
  readonly member: string;
  readonly version: string;
  readonly nowMs: number;
  /** Empty if nobody has logged in. */
  readonly user: string;
  readonly canLogOut: boolean;
  readonly isAdmin: boolean;
  readonly isReadOnly: boolean;
  readonly readable: readonly Span[];
  readonly writable: readonly Span[];
}

export interface StoredValue {
  readonly value: Base64;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | undefined;
  readonly time: Date | undefined;
}

export interface KeyChange extends Keyed<Omit<KeyVersion, "value">> {
  /** In the live feed, only the start of the value. */
  readonly value: Base64 | undefined;
  readonly bytes: number;
}

export interface PrefixSummary {
  readonly revision: number;
  readonly count: number;
  readonly sample: readonly ByteString[];
  /** How many of the first `examined` keys are leased or hold the state of a recipe. */
  readonly managed: number;
  readonly examined: number;
}

export interface RevertPreview {
  readonly count: number;
  readonly skipped: number;
  /** `values` has the current value and the one to restore, unless they are large. */
  readonly sample: readonly { key: ByteString; kind: RevertChange["kind"]; values: readonly Base64[] | undefined }[];
  /** Identifies the whole plan. */
  readonly digest: string;
}

/** Its values are the start of their JSON, and `error` describes the last one. */
export interface JobSummary extends Omit<JobInfo, "data" | "result" | "progress" | "errors"> {
  readonly data: string;
  readonly progress: string;
  /** From 0 to 1, if the progress is `{ done, total }` or `{ percent }`. */
  readonly fraction: number | undefined;
  readonly error: string;
}

export interface JobDetails extends JobSummary, Pick<JobInfo, "errors"> {
  /** Changes when the job finishes, is retried or is replaced. */
  readonly fingerprint: string;
  /** Omitted if the caller knows the fingerprint. */
  readonly values: { readonly data: Base64; readonly result: Base64 } | undefined;
}

/** The failed jobs whose errors differ only in IDs and numbers. */
export interface FailureGroup {
  readonly pattern: string;
  count: number;
  firstAt: Date | undefined;
  readonly latest: JobSummary;
}

/** How many jobs a call has examined, and where to continue if there are more. */
export interface JobScan {
  readonly examined: number;
  readonly cursor: string | undefined;
}

/** Each call's parameters and result. */
export interface DashboardReads {
  session: [NoParams, DashboardSession];
  members: [NoParams, Members];
  diagnostics: [{ sinceMs: number }, Diagnostics & { findings: readonly Finding[] }];
  children: [
    PrefixAt & { sizes: boolean; cursor?: string | undefined },
    { children: Keyed<Child>[]; cursor: string | undefined; revision: number },
  ];
  search: [
    PrefixAt & { text: string; in: string; cursor?: string | undefined },
    { matches: Keyed<SearchMatch>[]; cursor: string | undefined },
  ];
  get: [{ key: ByteString; revision?: number | undefined }, { stored: StoredValue | undefined }];
  history: [{ key: ByteString }, { versions: KeyChange[]; more: boolean }];
  revisionAt: [{ time: string }, { revision: number }];
  timeOf: [{ revision: number }, { time: Date | undefined }];
  changes: [
    { prefix: ByteString; internal: boolean; after?: number | undefined },
    { changes: KeyChange[]; revision: number; hidden: number; isPartial: boolean },
  ];
  summarize: [PrefixAt, PrefixSummary];
  export: [PrefixAt & { start?: ByteString | undefined }, { lines: string; next: ByteString | undefined }];
  previewImport: [{ lines: Base64; overwrite: boolean }, ImportResult];
  previewRevert: [{ prefix: ByteString; revision: number }, RevertPreview];
  locks: [{ prefix: string }, Inspected<"locks">];
  leases: [NoParams, { leases: (Omit<LeaseSummary, "keys"> & { keys: ByteString[] })[]; cursor: string | undefined }];
  schedules: [{ prefix: string }, Inspected<"schedules">];
  queues: [NoParams, Inspected<"queues">];
  queue: [QueueName, { prefix: string; counts: QueueCounts; settings: QueueSettings }];
  activity: [QueueName, QueueActivity];
  /** `exact` is the job, in any state, whose ID is `text`. */
  jobs: [QueueName & JobFilter & Paged, JobScan & { jobs: JobSummary[]; exact: JobSummary | undefined }];
  job: [QueueName & { id: string; fingerprint?: string | undefined }, { job: JobDetails | undefined }];
  failures: [QueueName & Paged, JobScan & { groups: FailureGroup[]; more: boolean }];
  /** `selection` has the fingerprints of all matches. */
  previewJobs: [QueueName & JobFilter & Paged, JobScan & { count: number; sample: JobSummary[]; selection: Base64 }];
  groups: [QueueName & Paged, Awaited<ReturnType<Queue["listGroups"]>>];
  workers: [QueueName & Paged, Awaited<ReturnType<Queue["listWorkers"]>>];
  jobSchedules: [
    QueueName & Paged,
    { schedules: (Omit<JobScheduleInfo, "data"> & { data: string })[]; cursor: string | undefined },
  ];
}

/** `modRevision`, `revision`, `digest`, `token` and `fingerprint` say what the user saw. A call rejects with REJECTED if that has changed. */
export interface DashboardWrites {
  put: [{ key: ByteString; value: Base64; modRevision: number }, void];
  delete: [{ key: ByteString; modRevision: number }, void];
  restore: [{ key: ByteString; revision: number; modRevision: number }, void];
  deletePrefix: [{ prefix: ByteString; revision: number }, { deleted: number }];
  import: [{ lines: Base64; overwrite: boolean }, ImportResult];
  revert: [{ prefix: ByteString; revision: number; digest: string }, { applied: number; conflicts: number }];
  forceRelease: [{ name: string; token: number }, void];
  runSchedule: [{ name: string }, void];
  pauseSchedule: [{ name: string; isPaused: boolean }, void];
  pauseQueue: [QueueName & { isPaused: boolean }, void];
  /** Without `forMs`, until it is resumed. 0 resumes it. */
  pauseGroup: [QueueName & { group: string; forMs?: number | undefined }, void];
  /** Replaces the limits of the queue, or of one group. */
  setLimits: [
    QueueName & { group?: string | undefined } & Partial<Record<"concurrency" | "max" | "windowMs", number | undefined>>,
    void,
  ];
  removeJobSchedule: [QueueName & { schedule: string }, void];
  changeJob: [QueueName & { id: string; action: JobAction; fingerprint: string }, void];
  /** Skips the selected jobs that have changed. `error` says why it stopped after changing some. */
  changeJobs: [
    QueueName & Paged & { state: JobState; action: JobAction; selection: Base64 },
    { changed: number; error?: string },
  ];
}

export interface DashboardCalls extends DashboardReads, DashboardWrites {}
