/**
 * The calls between the dashboard's page and its server. They are private to one version of the package.
 *
 * Every URL differs from the page's only in its query, so the dashboard works under any path and behind any
 * proxy: `GET ?file=NAME` returns a static file, and `POST ?call=NAME` takes and returns JSON.
 *
 * A table of calls maps each name to its parameters and result. A write's parameters say what the user saw, such as a
 * revision or a fingerprint, and it rejects with REJECTED if that has changed.
 */
import type { Members } from "../client/cluster.ts";
import type { Diagnostics } from "../client/diagnostics.ts";
import type { Child, LeaseSummary, SearchMatch } from "../client/inspection.ts";
import type { Span } from "../core/key-spans.ts";
import type { Finding } from "../doctor/diagnose.ts";
import type { KeyVersion } from "../client/kv.ts";

/**
 * Prevents CSRF: no form can send this type, and another origin needs a preflight. An application's body parsers also ignore it.
 */
export const CALL_CONTENT_TYPE = "application/x-d-engine-call";

/** Bytes as a string with one character per byte, so that any key can be compared and sliced. */
export type ByteString = string;
export type Base64 = string;

type Keyed<T> = Omit<T, "key"> & { readonly key: ByteString };
export type NoParams = Record<never, never>;
/** An empty prefix selects all keys. Without a revision, the current one is read. */
export type PrefixAt = { prefix: ByteString; revision?: number | undefined };
export type WithCursor = { cursor?: string | undefined };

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
  /** How many of the first `examined` keys are leased or hold the state of a feature. */
  readonly managed: number;
  readonly examined: number;
}

export interface ClusterReads {
  session: [NoParams, DashboardSession];
  members: [NoParams, Members];
  diagnostics: [{ sinceMs: number }, Diagnostics & { findings: readonly Finding[] }];
  leases: [NoParams, { leases: (Omit<LeaseSummary, "keys"> & { keys: ByteString[] })[] } & WithCursor];
}

export interface KeyReads {
  children: [PrefixAt & WithCursor & { sizes: boolean }, { children: Keyed<Child>[]; revision: number } & WithCursor];
  search: [PrefixAt & WithCursor & { text: string; in: string }, { matches: Keyed<SearchMatch>[] } & WithCursor];
  get: [{ key: ByteString; revision?: number | undefined }, { stored: StoredValue | undefined }];
  summarize: [PrefixAt, PrefixSummary];
}

export interface KeyWrites {
  put: [{ key: ByteString; value: Base64; modRevision: number }, void];
  delete: [{ key: ByteString; modRevision: number }, void];
  deletePrefix: [{ prefix: ByteString; revision: number }, { deleted: number }];
}

export interface HistoryReads {
  history: [{ key: ByteString }, { versions: KeyChange[]; more: boolean }];
  revisionAt: [{ time: string }, { revision: number }];
  timeOf: [{ revision: number }, { time: Date | undefined }];
  changes: [
    { prefix: ByteString; internal: boolean; after?: number | undefined },
    { changes: KeyChange[]; revision: number; hidden: number; isPartial: boolean },
  ];
}
