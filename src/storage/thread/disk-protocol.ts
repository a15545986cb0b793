/**
 * The requests of a node to its disk thread, and the answers. They are plain data, so that they can
 * be sent to a thread, or through the simulator. The disk handles requests of the log in order, and
 * before all others.
 */
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { Vote } from "../../core/raft/ready.ts";
import type { WireError } from "../../errors.ts";
import type { StoreRequestBody } from "../records/disk-stores.ts";
import type { LogTail, TailReport } from "../log/lent-tail.ts";
import type { DiscardedTail } from "../storage-failure.ts";

/** Recovers the directory. This must be the first request, and may be sent only once. */
export interface OpenRequest {
  readonly id: number;
  readonly kind: "open";
  readonly tailBytesMax: number;
  /** Reads only the identity, if that is intact, and changes nothing until "setAside". */
  readonly isCorrupt?: boolean | undefined;
}

/**
 * Appends records to the log. The buffer begins with free space for a group's header. The disk
 * reads and writes the buffer until it has answered.
 */
export interface AppendRequest {
  readonly id: number;
  readonly kind: "append";
  readonly records: Uint8Array;
}

export type LogRequest =
  | OpenRequest
  | AppendRequest
  /** Reports what the node's thread has written itself, and asks where it may go on (log/lent-tail.ts). */
  | ({ readonly id: number; readonly kind: "tail" } & TailReport)
  | { readonly id: number; readonly kind: "found"; readonly meta: SnapshotMeta }
  | {
      readonly id: number;
      readonly kind: "nameStore";
      readonly meta: SnapshotMeta;
      readonly store: string;
      readonly resetLog: boolean;
    };

export type OtherRequest =
  | { readonly id: number; readonly kind: "read"; readonly from: number; readonly through: number; readonly bytesMax: number }
  | { readonly id: number; readonly kind: "discard"; readonly through: number }
  | { readonly id: number; readonly kind: "saveIdentity"; readonly bytes: Uint8Array }
  | { readonly id: number; readonly kind: "setAside"; readonly name: string; readonly identity: Uint8Array }
  /**
   * Tries to reserve one more slice of space on a full disk. The answer is 1 if there was space and
   * the node should try again at once, else 0.
   */
  | { readonly id: number; readonly kind: "makeRoom" }
  /** Frees some of the log's reserved space on a full disk, and begins a new segment. */
  | { readonly id: number; readonly kind: "giveRoom" }
  | StoreRequest
  | { readonly id: number; readonly kind: "close" };

/** A request for a record store. */
export type StoreRequest = { readonly id: number } & StoreRequestBody;

export type DiskRequest = LogRequest | OtherRequest;

export function isLogRequest(request: DiskRequest): request is LogRequest {
  const { kind } = request;
  return kind === "append" || kind === "tail" || kind === "open" || kind === "found" || kind === "nameStore";
}

export interface RecoveredWire {
  readonly identity: Uint8Array | undefined;
  readonly log:
    | {
        readonly vote: Vote;
        readonly base: SnapshotMeta;
        /** The record store that the log names. It is not open yet. */
        readonly store: string | null;
        readonly firstIndex: number;
        readonly lastIndex: number;
        readonly terms: readonly { readonly index: number; readonly term: number }[];
        /** Encoded entries. Each buffer holds several, one after another. */
        readonly configurationEntries: readonly Uint8Array[];
        readonly tail: readonly Uint8Array[];
      }
    | undefined;
}

/**
 * The answer to a request. It is RecoveredWire for open, a Uint8Array for read, openStore and
 * readStore, a number for makeRoom and beginReading, the store's name for createStore, and a LogTail
 * for tail.
 */
export type DiskValue = RecoveredWire | LogTail | Uint8Array | number | string | undefined;

export interface DiskGauges {
  readonly firstIndex: number;
  readonly logBytes: number;
  readonly oldLogBytes: number;
  readonly diskBytes: number;
  readonly syncMs: number;
  /**
   * The number of syncs of the log and of batches for the store since the disk was opened, and the
   * time that they took.
   */
  readonly times: { readonly syncs: number; readonly syncMs: number; readonly commits: number; readonly commitMs: number };
  /**
   * It is true if the disk has no space but what the log has reserved. `reserveBytes` of that are
   * left.
   */
  readonly full: boolean;
  readonly reserveBytes: number;
}

export interface DiskReply {
  /**
   * The id of the request. It is 0 if there was no request: for progress, for a disk that became
   * full, and if the thread has ended.
   */
  readonly id: number;
  readonly value?: DiskValue;
  readonly error?: WireError;
  /** It is true if the error ends the storage. After that no request succeeds. */
  readonly fatal?: boolean;
  readonly gauges?: DiskGauges;
  readonly progress?: DiskProgress;
  /** What recovery has dropped since the previous reply. */
  readonly discarded?: readonly DiscardedTail[];
}

/** Says how much of the data recovery has read. */
export interface DiskProgress {
  readonly bytes: number;
  readonly bytesMax: number;
}

/** Connects a storage with its disk server, in whichever thread that runs. */
export interface DiskPort {
  post(request: DiskRequest): void;
  /**
   * Called once, before the first post(). Replies come one at a time, and never during a call of
   * post().
   */
  onReply(callback: (reply: DiskReply) => void): void;
  /**
   * Ends the server's thread, if there is one, and unlocks the directory. It settles even if the
   * server hangs or has failed.
   */
  close(): Promise<void>;
  /**
   * ref() lets the disk keep the process alive while it is idle. This is the default. unref() ends
   * that.
   */
  ref?(): void;
  unref?(): void;
}
