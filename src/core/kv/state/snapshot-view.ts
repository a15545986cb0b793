import type { HistoryLimits } from "../../limits.ts";
import type { LeaseColumns } from "./lease-table.ts";
import type { Pin } from "../table/pins.ts";
import type { SessionsCopy } from "./session-table.ts";
import type { Table } from "../table/table.ts";
import type { RecordsView, UnversionedView } from "../unversioned/unversioned-store.ts";

/** The point-in-time view of a state machine from which a snapshot is written. */
export interface SnapshotView {
  readonly table: Table;
  readonly revision: number;
  readonly compactRevision: number;
  readonly clockMs: number;
  readonly limits: HistoryLimits;
  readonly leases: LeaseColumns;
  readonly sessions: SessionsCopy;
  /** The results of AuthStore.copy() and RevisionAuthors.copy(). */
  readonly authStore: readonly string[];
  readonly authors: readonly (() => string)[];
  /** The result of RevisionTimes.copy(). */
  readonly times: readonly string[];
  readonly unversioned: UnversionedView;
  /** Absent from a backup (snapshots/backup-view.ts). */
  readonly evictable?: RecordsView | undefined;
  /** Pins the compact revision and the unversioned records. */
  readonly pin: Pin;
}
