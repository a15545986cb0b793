/**
 * The calls between the dashboard's page and its server. They are private to one version of the package.
 *
 * Every URL differs from the page's only in its query, so the dashboard works under any path and behind any
 * proxy: `GET ?file=NAME` returns a static file, and `POST ?call=NAME` takes and returns JSON.
 */
import type { Members } from "../client/cluster.ts";
import type { Diagnostics } from "../client/diagnostics.ts";
import type { Child, Inspection, LeaseSummary, SearchMatch } from "../client/inspection.ts";
import type { JobInfo, JobState } from "../client/queue.ts";
import type { ImportResult, KeyVersion, RevertChange } from "../client/undo.ts";
import type { Span } from "../core/key-spans.ts";
import type { Finding } from "../doctor/diagnose.ts";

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
type QueueName = { name: string; namespace: string };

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
  changes: [{ prefix: ByteString; after?: number | undefined }, { changes: KeyChange[]; revision: number; isPartial: boolean }];
  summarize: [PrefixAt, PrefixSummary];
  export: [PrefixAt & { start?: ByteString | undefined }, { lines: string; next: ByteString | undefined }];
  previewImport: [{ lines: Base64; overwrite: boolean }, ImportResult];
  previewRevert: [{ prefix: ByteString; revision: number }, RevertPreview];
  locks: [{ prefix: string }, Inspected<"locks">];
  leases: [NoParams, { leases: (Omit<LeaseSummary, "keys"> & { keys: ByteString[] })[]; cursor: string | undefined }];
  schedules: [{ prefix: string }, Inspected<"schedules">];
  queues: [NoParams, Inspected<"queues">];
  jobs: [
    QueueName & { state: JobState; cursor?: string | undefined },
    { jobs: (Omit<JobInfo, "data" | "result"> & { data: string; result: string })[]; cursor: string | undefined },
  ];
}

/** `modRevision`, `revision`, `digest` and `token` say what the user saw. A call rejects with REJECTED if that has changed. */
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
  retryJob: [QueueName & { id: string }, void];
}

export interface DashboardCalls extends DashboardReads, DashboardWrites {}
