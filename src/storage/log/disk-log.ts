/** A log as the disk server uses it. segment-log.ts documents the methods, and backends/record-log.ts has them too. */
import type { Entry } from "../../core/raft/entry.ts";
import type { Eventually } from "../eventually.ts";
import type { InlineGrant, InlineReport } from "./inline-appender.ts";
import type { LogBase, LogState } from "./log-state.ts";

export interface EntryRange {
  readonly from: number;
  readonly through: number;
  readonly maxBytes: number;
}

/** Calls of append(), setBase() and reset() must not overlap each other. */
export interface DiskLog {
  readonly state: LogState;
  readonly full: boolean;
  readonly reserveBytes: number;
  readonly diskBytes: number;
  readonly usedBytes: number;
  readonly bytesAfterBase: number;
  readonly syncMs: number;
  readonly syncs: number;
  readonly syncTotalMs: number;
  append(parts: readonly Uint8Array[]): Eventually<void>;
  setBase(base: LogBase): Eventually<void>;
  reset(base: LogBase): Eventually<void>;
  /** Fails with INVALID_ARGUMENT if the range is not in the log. */
  read(range: EntryRange): Eventually<Uint8Array>;
  discard(through: number): Eventually<void>;
  grantInlineAppend?(report: InlineReport): InlineGrant | undefined;
  runBackgroundSlice(onlyUrgent: boolean): boolean;
  markFull(): void;
  restoreReserve(): boolean;
  releaseReserve(): boolean;
  releaseReserveAndRoll(): void;
  close(): Eventually<void>;
  /** Records where the log ends after a clean close(), so that the next start notices if it has lost its end. */
  recordShutdown(): void;
}

export interface LogRecovery {
  /** The opened log, or undefined if the directory has none yet. */
  readonly log: DiskLog | undefined;
  /** Size of the built-in log's spare segment, which may be incomplete. */
  readonly spareBytes: number;
  /**
   * First index of the longest log suffix that fits in `maxTailBytes`. The last entry is always
   * included, if there is one after the base.
   */
  readonly tailFrom: number;
  /** All configuration entries above the base. */
  readonly configurationEntries: readonly Entry[];
}
