/**
 * Requests from a node to its disk thread, and their responses. They are plain data, so that they
 * can be sent to a thread or through the simulator. The disk handles log requests in order, and
 * ahead of all others.
 */
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { RecoveredLog } from "../../core/raft/ready.ts";
import type { WireError } from "../../errors.ts";
import type { BackendSetting } from "../storage.ts";
import type { MoveProgress } from "../backends/open-data.ts";
import type { StoreRequestBody } from "../records/store-manager.ts";
import type { InlineGrant, InlineReport } from "../log/inline-appender.ts";
import type { DiscardedTail } from "../storage-errors.ts";

type LogRequestBody =
  /**
   * Recovers the directory. This must be the first request, and may be sent only once. With `isCorrupt`, it
   * reads only the identity, if that is intact, and changes nothing until "archiveCorrupt".
   */
  | { readonly kind: "open"; readonly maxTailBytes: number; readonly isCorrupt?: boolean | undefined }
  /** The buffer starts with space for a group header. The disk may read and write the buffer until it responds. */
  | { readonly kind: "append"; readonly records: Uint8Array }
  /** Reports the node's inline appends and requests space for more (log/inline-appender.ts). */
  | ({ readonly kind: "tail" } & InlineReport)
  | { readonly kind: "bootstrap"; readonly meta: SnapshotMeta }
  | { readonly kind: "activateStore"; readonly meta: SnapshotMeta; readonly store: string; readonly resetLog: boolean };

type OtherRequestBody =
  | { readonly kind: "read"; readonly from: number; readonly through: number; readonly maxBytes: number }
  | { readonly kind: "discard"; readonly through: number }
  | { readonly kind: "saveIdentity"; readonly bytes: Uint8Array }
  | { readonly kind: "recordOrigin" }
  | { readonly kind: "archiveCorrupt"; readonly name: string; readonly identity: Uint8Array }
  /**
   * Tries to reserve one more slice of space on a full disk. Responds with 1 if there was space and
   * the node should repeat the request immediately, otherwise 0.
   */
  | { readonly kind: "restoreReserve" }
  /** Releases some of the log's reserved space on a full disk, and starts a new segment. */
  | { readonly kind: "releaseReserveAndRoll" }
  | { readonly kind: "releaseHalfOfReserve" }
  | StoreRequestBody
  | { readonly kind: "close" };

export type DiskRequestBody = LogRequestBody | OtherRequestBody;
export type LogRequest = { readonly id: number } & LogRequestBody;
export type OtherRequest = { readonly id: number } & OtherRequestBody;
export type DiskRequest = LogRequest | OtherRequest;
export type AppendRequest = Extract<LogRequest, { kind: "append" }>;
/** The requests that are written to the log as one group. */
export type LogWrites = readonly AppendRequest[] | readonly [Extract<LogRequest, { kind: "activateStore" }>];

export function isLogRequest(request: DiskRequest): request is LogRequest {
  const { kind } = request;
  return kind === "append" || kind === "tail" || kind === "open" || kind === "bootstrap" || kind === "activateStore";
}

export interface RecoveredWire {
  readonly identity: Uint8Array | undefined;
  readonly log: RecoveredLogWire | undefined;
  readonly isCopy?: boolean;
  /** The name of the backend in use, and the setting that selects it. */
  readonly backend: string;
  readonly setting: BackendSetting;
}

export interface RecoveredLogWire extends Omit<RecoveredLog, "configurationEntries" | "tail"> {
  /** The record store that the log references. It is not open yet. */
  readonly store: string | null;
  /** Encoded entries, several concatenated in each buffer. */
  readonly configurationEntries: readonly Uint8Array[];
  readonly tail: readonly Uint8Array[];
}

/**
 * The result of a request: RecoveredWire for open; a Uint8Array for read, openStore and readStore;
 * a number for restoreReserve and openCursor; the store's name for createStore; and an InlineGrant
 * for tail.
 */
export type DiskValue = RecoveredWire | InlineGrant | Uint8Array | number | string | undefined;

export interface DiskGauges {
  readonly firstIndex: number;
  readonly logBytes: number;
  readonly oldLogBytes: number;
  readonly diskBytes: number;
  readonly syncMs: number;
  /** Counts and total durations of log syncs and store batches since the disk was opened. */
  readonly times: { readonly syncs: number; readonly syncMs: number; readonly commits: number; readonly commitMs: number };
  /** Whether the disk is full apart from the log's reserved space, of which `reserveBytes` remain. */
  readonly full: boolean;
  readonly reserveBytes: number;
}

export interface DiskReply {
  /** The request's ID, or 0 for unsolicited replies: progress, a disk that became full, or thread exit. */
  readonly id: number;
  readonly value?: DiskValue;
  readonly error?: WireError;
  /** Whether the error is fatal to the storage, so that no later request succeeds. */
  readonly fatal?: boolean;
  readonly gauges?: DiskGauges;
  readonly progress?: DiskProgress;
  /** What recovery has dropped since the previous reply. */
  readonly discarded?: readonly DiscardedTail[];
}

/** How much data recovery has read. */
export interface DiskProgress {
  readonly bytes: number;
  readonly maxBytes: number;
  /** The size of the store's small records, if it is known before recovery. Only the first report has it. */
  readonly expectedBytes?: number;
  /** Set while the data is moved to another backend. The other fields are then 0. */
  readonly move?: MoveProgress;
}

/** Connects a storage to its disk server, in whichever thread that runs. */
export interface DiskPort {
  /** See DataDirectoryLock.isFallback. */
  readonly hasFallbackLock?: boolean;
  post(request: DiskRequest): void;
  /**
   * Called once, before the first post(). Replies are delivered one at a time, and never
   * synchronously from post().
   */
  onReply(callback: (reply: DiskReply) => void): void;
  /**
   * Called once. Stops the server's thread, if any, and unlocks the directory. Settles even if the
   * server hangs or has failed.
   */
  close(): Promise<void>;
}
