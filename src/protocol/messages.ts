/**
 * The plain-data messages between a caller's thread and the node's thread. Frequent calls are
 * packed into one buffer per event-loop tick, and rare ones are objects. Both directions have
 * backpressure: calls are limited by `maxPendingCalls`, and watch events by byte credits.
 * Most of them also pass between processes of different versions (processes/process-messages.ts).
 */
// oxlint-disable-next-line no-restricted-imports -- type-only import
import type { MessagePort } from "node:worker_threads";
import type { Succession } from "./succession.ts";
import type { MemberRecord } from "../core/raft/configuration.ts";
import type { ClusterChange } from "../core/raft/membership.ts";
import type { AuthChange } from "../core/kv/auth/auth-change.ts";
import type { UserQuota } from "../core/kv/auth/user-quota.ts";
import type { Caller } from "../core/kv/auth/caller.ts";
import type { LeaseIds } from "../core/kv/reads/lease-reads.ts";
import type { KeyInterval } from "../core/bytes.ts";
import type { RangeRequest } from "../core/kv/commands/range-request.ts";
import type { SharedTableGrowth, SharedTableHandle } from "../core/kv/table/layout.ts";
import type { WireError } from "../errors.ts";
import type { BackupPosition, BackupReport, BackupTail, StoredTail } from "./backup-messages.ts";
import type { EncodedBackupStatus, EncodedCertificateStatus, EncodedDiagnostics, ThreadDelay } from "./diagnostics-messages.ts";
import type { LedgerReport, LedgerRequests, Redundancy } from "./ledger-messages.ts";
import type { LatencyCounts } from "../core/latency-histogram.ts";
import type { TlsConfig } from "../transport/peer-tls.ts";
import type { PeerTraffic } from "../transport/transport.ts";
import type { UsageLimit } from "../core/kv/auth/usage-limits.ts";
import type { Consistency, FeatureLevelState } from "./public-types.ts";
import type { ConnectionProblemCode } from "../transport/connection-problem.ts";

export type { Consistency, EncodedCertificateStatus, FeatureLevelState };

/** As `maxStalenessMs`, this accepts any local state, even before a restarted node has caught up. */
export const ANY_STALENESS: number = Number.MAX_SAFE_INTEGER;

/** Identifies one call, or one batch of calls that share a response. Never reused while the node is open. */
export type CallId = number;

/** The fields of every call that gets exactly one response. */
export interface TimedCall {
  readonly call: CallId;
  readonly timeoutMs: number;
  /** When the caller issued the call, on the monotonic clock. Only for diagnostics. */
  readonly issuedAt?: number | undefined;
}

/** The fields of every call that waits until the state is recent enough. */
export interface ReadCall extends TimedCall {
  readonly consistency: Consistency;
  readonly minRevision: number;
  /** Only for "eventual". The response reflects every write acknowledged at least this many milliseconds before the call. */
  readonly maxStalenessMs?: number | undefined;
}

export type ToNode =
  /**
   * `record` is a command batch with space reserved for its headers, which the node may now write
   * to. `inSessions` means that the caller numbered the commands in its own session, so it can
   * resend the batch to any member and have it applied only once. An urgent batch, such as a lease
   * renewal, is sent ahead of all others.
   */
  | (TimedCall & {
      readonly kind: "write";
      readonly record: Uint8Array;
      readonly commands: number;
      readonly inSessions?: boolean | undefined;
      readonly isUrgent?: boolean | undefined;
      /** An administrator's change to users and roles. The batch stays in order but has reserved capacity. */
      readonly isAuthChange?: boolean | undefined;
      /** The batch has a wide command (core/kv/commands/wide-commands.ts). */
      readonly isWide?: boolean | undefined;
      /** The results go to a remote client, which reads their omitted values at its own pace. */
      readonly isRelayed?: boolean | undefined;
    })
  | (ReadCall & {
      readonly kind: "read";
      readonly reads: Uint8Array;
      readonly count: number;
      /** The revision to read at, or 0 for the current one. */
      readonly revision: number;
      /** Reads the values that a write's result has omitted: for each key, the version with this modRevision. */
      readonly modRevisions?: readonly number[] | undefined;
    })
  /**
   * A packed read-only transaction. The response is "written", because its results are packed like
   * those of a write transaction.
   */
  | (ReadCall & {
      readonly kind: "readTxn";
      readonly txn: Uint8Array;
      /** Larger responses are rejected. 0 means that only the node's own limit applies. */
      readonly maxBytes: number;
    })
  | (ReadCall & {
      readonly kind: "range";
      readonly request: RangeRequest;
      /**
       * The response is cut off after this many bytes and sets `more`. 0 means that only the node's
       * own limit applies.
       */
      readonly maxBytes: number;
      /** Both describe one page of a larger range. See RangeOptions. */
      readonly isCounted?: boolean | undefined;
      readonly skip?: number | undefined;
      /**
       * If the response is truncated, keeps the revision readable until this call is canceled. The
       * call ID identifies the pin.
       */
      readonly pin: boolean;
      /** The call whose pinned revision to read at, or 0 for none. */
      readonly pinned: CallId;
      /** The requesting user's limit on pins. */
      readonly quota?: UserQuota | undefined;
    })
  /** Lists or searches the keys that `caller` may read. `query` is an encoded ListingQuery (core/listings.ts). */
  | (ReadCall & {
      readonly kind: "listing";
      readonly query: Uint8Array;
      /** Defaults to the application. */
      readonly caller?: Caller | undefined;
    })
  /**
   * Reads the unversioned records under the prefix `key`, and responds with a "listing". `query` is JSON
   * (queue-lookups.ts, limiter-lookups.ts). The node may wait up to `waitMs` for the query's condition. With
   * the consistency "lease", which is only for leased records, the node uses its read lease.
   */
  | (ReadCall & {
      readonly kind: "lookup";
      readonly key: Uint8Array;
      readonly query: Uint8Array;
      readonly waitMs: number;
      readonly caller?: Caller | undefined;
    })
  | {
      readonly kind: "watch";
      readonly call: CallId;
      readonly interval: KeyInterval;
      readonly fromRevision: number | undefined;
      readonly initial: boolean;
      readonly prevKv: boolean;
      readonly only: "puts" | "deletes" | undefined;
      readonly ifCompacted: "throw" | "reset";
      readonly progressMs: number;
      readonly creditBytes: number;
    }
  /** Grants each of these watches additional send credit, in bytes. */
  | { readonly kind: "watchCredit"; readonly watches: ArrayLike<number>; readonly bytes: ArrayLike<number> }
  | { readonly kind: "watchProgress"; readonly watch: CallId }
  /**
   * Publishes a batch (channel-batch.ts). A remote client adds its random ID and an increasing number, because its
   * batches can take different paths.
   */
  | (TimedCall & {
      readonly kind: "publish";
      readonly batch: Uint8Array;
      readonly publisher?: number | undefined;
      readonly sequence?: number | undefined;
    })
  /** Collects the messages of the channels whose keys are in the interval, until this call is canceled. */
  | (TimedCall & { readonly kind: "subscribe"; readonly interval: KeyInterval })
  /** A long poll for what the call `subscription` has collected. It ends only with its subscription or its response. */
  | (TimedCall & { readonly kind: "receive"; readonly subscription: CallId; readonly maxBytes: number })
  /** The thread with the ID `reader` has consumed this many bytes of read and write responses. No response. */
  | { readonly kind: "consumed"; readonly reader: CallId; readonly bytes: number }
  /**
   * Cancels whatever the caller started under this ID. A call gets no response, and a write not yet
   * proposed is dropped. A watch, snapshot, lease keep-alive or range pin ends.
   */
  | { readonly kind: "cancel"; readonly call: CallId }
  | (TimedCall & { readonly kind: "members" })
  /** Sets the client addresses that this member advertises. No response. */
  | { readonly kind: "announce"; readonly clientAddresses: readonly string[] }
  /** Sets the certificates for future peer connections. No response. */
  | { readonly kind: "reloadPeerTls"; readonly tls: TlsConfig }
  /** Reports one engine's certificates for inspections, until it repeats or cancels the call. No response. */
  | {
      readonly kind: "certificates";
      readonly call: CallId;
      readonly certificates: readonly EncodedCertificateStatus[];
      readonly peerPortWarning?: string | undefined;
    }
  /** Transfers leadership. If `to` is undefined, the target is the member with the most up-to-date log. */
  | (TimedCall & {
      readonly kind: "moveLeader";
      readonly to: string | undefined;
      readonly isAutomatic?: true;
      readonly isTakeover?: true;
    })
  /**
   * Asks the leader to remove, promote or demote a member, or to raise the feature level. The node
   * replaces level 0 with the newest that any member supports.
   */
  | (TimedCall & { readonly kind: "changeMember"; readonly change: ClusterChange })
  /** Lists the IDs of all leases. */
  | (Omit<ReadCall, "maxStalenessMs"> & { readonly kind: "leases" })
  | (Omit<ReadCall, "maxStalenessMs"> & {
      readonly kind: "lease";
      /** The lease ID, as 16 lower-case hex digits. */
      readonly lease: string;
      readonly keys: boolean;
    })
  /**
   * Keeps this lease alive until the call is canceled. See leases/lease-deadline.ts for `slot` and
   * leases/application-heartbeat.ts for `pulse`.
   */
  | {
      readonly kind: "keepAlive";
      readonly call: CallId;
      readonly lease: string;
      readonly ttlMs: number;
      /** Send time, on the node's clock, of the most recently acknowledged grant or renewal. */
      readonly sentAt: number;
      readonly maxAppLagMs: number;
      readonly slot: BigInt64Array;
      readonly pulse: BigInt64Array;
      /** The identity under which renewals are authorized. Defaults to the application. */
      readonly caller?: Caller | undefined;
    }
  | LeadershipKeepAliveCall
  /** Revokes these leases for a thread that is exiting, and then sets `isDone`, which is shared. Never leaves its process. */
  | {
      readonly kind: "revokeAtExit";
      readonly leases: readonly { readonly id: string; readonly caller: Caller | undefined; readonly isGranted: boolean }[];
      readonly timeoutMs: number;
      readonly isDone: Int32Array;
    }
  /** Subscribes to the auth store: a full copy, then every change until the call is canceled. */
  | { readonly kind: "subscribeAuth"; readonly call: CallId }
  /** A linearizable read of whether auth is enabled, and of a list of users or roles without passwords. */
  | (TimedCall & { readonly kind: "authInfo"; readonly list: "none" | "users" | "roles" })
  /**
   * A linearizable read of the timestamps and authors of these revisions. `keys` is packed like point
   * reads. An author is reported only if the revision wrote the key at the same position.
   */
  | (TimedCall & { readonly kind: "revisions"; readonly revisions: readonly number[]; readonly keys: Uint8Array })
  /** A linearizable read of the revision that was current at this wall-clock time. */
  | (TimedCall & { readonly kind: "revisionAt"; readonly timeMs: number })
  /** Inspects the node. Per-user and per-prefix limits are included only with `limitsFor`. */
  | (TimedCall & { readonly kind: "inspect"; readonly limitsFor?: "all" | { readonly user: string } | undefined })
  /** Collects every member's report, with the history after this wall-clock time. */
  | (TimedCall & { readonly kind: "diagnostics"; readonly sinceMs: number })
  /**
   * The shared-memory reads and the longest event-loop delay of the thread with the ID `sender`, since its last report.
   * No response.
   */
  | { readonly kind: "threadReport"; readonly sender: CallId; readonly reads: number; readonly delayMs: number }
  /** Hashes the key-value data at `revision`, or at the latest locally applied revision if 0. */
  | (TimedCall & { readonly kind: "hash"; readonly revision: number })
  /**
   * Requests the next chunk of a snapshot. `snapshot` 0 starts a new one, identified from then on by
   * this call's ID. Chunks arrive in request order. In the first call, `etcdClusterId` requests an etcd
   * database with that cluster ID instead of the snapshot stream.
   */
  | (TimedCall & { readonly kind: "snapshot"; readonly snapshot: CallId; readonly etcdClusterId?: string | undefined })
  /** Asks whether this member should upload the continuous backup, and how far it has applied the log. */
  | (TimedCall & { readonly kind: "backupPosition" })
  /** Requests one chunk of the committed entries in this range. */
  | (TimedCall & { readonly kind: "backupEntries"; readonly from: number; readonly through: number; readonly maxBytes: number })
  /** Reports what a synchronous backup has stored, and waits for more entries. */
  | (TimedCall & { readonly kind: "backupTail"; readonly stored: StoredTail | undefined; readonly waitMs: number })
  /** Reports the uploader's progress. No response. */
  | { readonly kind: "backupReport"; readonly report: BackupReport }
  /** The node's process may end at any time from now on, so another voter had better lead. */
  | { readonly kind: "prepareToStop" }
  /** Reports what this replica has read from or written to discovery's ledger. No response. */
  | { readonly kind: "ledgerReport"; readonly report: LedgerReport }
  /** Attaches another thread, whose first ID is `call`. The response is "opened" or "failed". */
  | { readonly kind: "attach"; readonly call: CallId }
  /** Closes the node if sent by the thread that opened it. From any other thread, detaches that thread. */
  | { readonly kind: "close"; readonly timeoutMs: number };

/**
 * A newly opened node replays old states of the auth store from its log, so until it has caught up,
 * it cannot conclude that auth is disabled. "all": auth was enabled in this member's last known
 * state. "data": the member is new and has no state yet.
 */
export type AuthStaleness = "all" | "data" | "none";

/** Updates sent to each thread that subscribes to the auth store. */
export type AuthUpdate =
  /** `texts` come from AuthStore.copy() and replace the thread's entire copy. */
  | { readonly kind: "copy"; readonly texts: readonly string[]; readonly staleness: AuthStaleness }
  /** `ageMs` is the time since the change was proposed. */
  | { readonly kind: "change"; readonly change: AuthChange; readonly caller: Caller | undefined; readonly ageMs: number }
  | { readonly kind: "caughtUp" };

export interface MembersState {
  readonly members: readonly (MemberRecord & { readonly role: "voter" | "learner" })[];
  readonly leader: string | undefined;
  /** The members that are reported as alive. etcd does not say. */
  readonly alive?: readonly string[];
  /** Whether a node that has just started may still be wrong about the members' roles or liveness. */
  readonly isProvisional?: boolean;
  readonly index: number;
  /** The cluster's feature level (core/feature-levels.ts). */
  readonly featureLevel: number;
}

/** Watch events, as sent by the node. */
export type WatchUpdate = FromNode & { readonly kind: "watchUpdate" };

export type NodePhase = "locking" | "replaying" | "loading" | "joining" | "catchingUp";

export type NodeState =
  | { readonly kind: "starting"; readonly phase: NodePhase; readonly progress: number }
  | { readonly kind: "ready" }
  | { readonly kind: "noQuorum" }
  | { readonly kind: "full"; readonly error: WireError }
  | { readonly kind: "corrupt" }
  | { readonly kind: "failed"; readonly error: WireError }
  | { readonly kind: "removed" }
  | { readonly kind: "closed" };

/** Keeps `slot` ahead while this member leads in the term, until the call is canceled. Never leaves its process. */
export interface LeadershipKeepAliveCall {
  readonly kind: "keepAlive";
  readonly call: CallId;
  readonly term: number;
  readonly ttlMs: number;
  readonly slot: BigInt64Array;
}

/** The node's status, reported whenever any part of it changes. */
export interface NodeStatus {
  readonly state: NodeState;
  readonly name: string;
  readonly memberId: string;
  readonly clusterId: string;
  readonly role: "leader" | "follower" | "candidate" | "learner";
  readonly term: number;
  readonly leader: string | undefined;
  /** Whether this node knows that the current term's leader has committed an entry. */
  readonly ready: boolean;
  /** Whether the state is at least as new as any that this member served before it started. */
  readonly hasCaughtUp?: boolean;
  /** The revision at which it caught up, without the writes that it has accepted since it started. */
  readonly caughtUpRevision?: number | undefined;
  /** Set while entries take too long to be committed, or to be applied here. */
  readonly isStalled?: true;
  /** Set while a voter of a pair has no quorum because the other has exited. */
  readonly isTakingOver?: true;
  /** Set while a member that has deferred its vote serves, but could not yet continue without the others. */
  readonly awaitsVote?: true;
  /** Set once the log has the cluster's seal, which may not be committed yet. */
  readonly isSealed?: true;
  /** The earliest cluster from which this one descends without a lost write. Absent if that is this cluster itself. */
  readonly ancestorId?: string;
  readonly members: MembersState;
  readonly durable: boolean;
  readonly listening: string | undefined;
  /** The peer address that this member advertises. */
  readonly peerAddress: string | undefined;
  /** Peers that have reported that they reject writes that grow the data. */
  readonly spaceAlarms: readonly string[];
  /** Peers whose data diverges from the majority's. */
  readonly corruptMembers: readonly string[];
  /**
   * One message per unreachable peer, for example "n2 at 10.0.0.2:2380: connection refused
   * (ECONNREFUSED)".
   */
  readonly peerProblems: readonly string[];
  /** The code of each, if the node has reported them itself. */
  readonly peerProblemCodes?: readonly ConnectionProblemCode[];
  /** The members that `peerProblems` describes. */
  readonly unreachableMembers?: readonly string[];
  /** The peers that have stopped accepting connections, which suggests that their processes have exited. */
  readonly downPeers?: readonly string[];
  /** On a leader, the peers that it has not heard from for an election timeout. Unlike `members.alive`, without hysteresis. */
  readonly silentPeers?: readonly string[] | undefined;
  /** Set while the leadership stays away from this member, because an operator has moved it from here. */
  readonly isInMaintenance?: true | undefined;
  /** Absent for a remote client. */
  readonly electionTimeoutMs?: number | undefined;
  /** Whether auth is enabled, as far as this member has applied the log. Not used for authorization. */
  readonly isAuthEnabled?: boolean;
  /** Present if the node was opened with a ledger. */
  readonly ledgerRequests?: LedgerRequests;
  /** Set by a port while it waits for the next node. It completes "because". */
  readonly reopenReason?: string | undefined;
  /** Why its store cannot be reached. */
  readonly ledgerProblem?: string;
}

/**
 * A more detailed view of the node than its status. All values come from the iteration that served
 * the request.
 */
export interface NodeInspection {
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly revision: number;
  /** The oldest readable revision. */
  readonly compactRevision: number;
  /** Not reported by etcd. */
  readonly oldestRevisionAgeMs?: number | undefined;
  readonly keys: number;
  /** Logical bytes including history, which is what the quota counts. */
  readonly dataBytes: number;
  readonly maxDataBytes: number;
  /** The part of the quota that keys cannot use, because it is reserved for jobs, sessions and counters. */
  readonly reservedBytes?: number | undefined;
  /** The size of all caches, and SpaceBudget.poolIndexBytes. etcd does not report them. */
  readonly cacheBytes?: number | undefined;
  readonly poolIndexBytes?: number | undefined;
  /** Total size of the log and state files. */
  readonly diskBytes: number;
  /** The name of the storage backend. Undefined without a disk, and for etcd. */
  readonly recordStore?: string | undefined;
  readonly isFull: boolean;
  /** Number of new leaders seen since the node was opened. */
  readonly leaderChanges: number;
  /** Local callers' batches: the number in flight, and the number abandoned since the node was opened. */
  readonly proposalsPending: number;
  readonly proposalsFailed: number;
  readonly watches: number;
  /** One entry per peer to which this member maintains a connection. */
  readonly peers: readonly PeerTraffic[];
  /** Undefined if there is no disk. */
  readonly diskTimes: { readonly sync: LatencyCounts; readonly commit: LatencyCounts } | undefined;
  readonly certificates: readonly EncodedCertificateStatus[];
  /** Set if auth is enabled but the peer port also admits non-members. */
  readonly peerPortWarning: string | undefined;
  readonly featureLevels: FeatureLevelState;
  /** Names of the learners that are not catching up. Known only to the leader. */
  readonly laggingLearners: readonly string[];
  /** Not reported by etcd, nor by a node that has not joined its cluster. */
  readonly redundancy?: Redundancy | undefined;
  /** Set while a peer may still reject this process for running on a copy of a data directory (twins.ts). */
  readonly awaitsAdmission?: true;
  /** By member, a committed index that is on its disk. Reported only by a leader with discovery. */
  readonly durableIndexes?: Readonly<Record<string, number>> | undefined;
  readonly backup?: EncodedBackupStatus;
  /** Set if this member has the backup settings, but no member has ever reported an upload. */
  readonly backupError?: string;
  /** As in EncodedMemberReport. */
  readonly backupLagMs?: number;
  /** `threads` and `slowRequestCount` are not reported by etcd. */
  readonly threads?: readonly ThreadDelay[];
  readonly slowRequestCount?: number;
  readonly channels?: ChannelStats;
  /** The limits that the call requested. */
  readonly limits: readonly LimitInspection[];
}

/** One member's counters since it started. A message counts as delivered once for each subscription. */
export type ChannelStats = Readonly<
  Record<"subscriptions" | "publishedMessages" | "deliveredMessages" | "gaps" | "backlogBytes", number>
>;

/**
 * One member's usage counters for a limit. Operations are counted since the limit was set or the
 * member started.
 */
export interface LimitUsage {
  readonly watches: number;
  readonly operations: number;
  readonly rejectedOperations: number;
}

export interface LimitInspection extends UsageLimit {
  /** Both are undefined if the limit covers neither, or while they are being counted. */
  readonly keys: number | undefined;
  readonly bytes: number | undefined;
  /** Each is present only if its limit is set. */
  readonly held?: { readonly leases?: number; readonly sessions?: number };
  /** Filled in by the caller's thread, since the node does not know it. */
  readonly usage?: LimitUsage;
}

export type FromNode =
  /** `shared` is the memory that callers' threads read without going through the node. */
  | {
      readonly kind: "opened";
      readonly status: NodeStatus;
      readonly shared: SharedMemory | undefined;
      /** The first call ID of an attached thread. */
      readonly firstCall?: CallId;
    }
  | { readonly kind: "openFailed"; readonly error: WireError }
  | { readonly kind: "status"; readonly status: NodeStatus }
  | { readonly kind: "shared"; readonly shared: SharedMemory }
  | { readonly kind: "sharedGrowth"; readonly table: keyof SharedMemory; readonly growth: SharedTableGrowth }
  /** A message for the application's log. */
  | {
      readonly kind: "log";
      /** Without a logger, it becomes a process warning. */
      readonly isUrgent?: true;
      /**
       * Left out of the member's recent events, because it repeats what they or the samples show, and would displace the rest.
       */
      readonly isRoutine?: true;
      readonly level: "info" | "warn" | "error";
      readonly message: string;
      readonly fields: Readonly<Record<string, string | number | boolean>>;
    }
  | { readonly kind: "written"; readonly call: CallId; readonly results: Uint8Array }
  /** `result` is an encoded ListingResult. */
  | { readonly kind: "listing"; readonly call: CallId; readonly result: Uint8Array }
  /** `omitted` holds the packed reads that were not served and must be resubmitted. */
  | { readonly kind: "read"; readonly call: CallId; readonly results: Uint8Array; readonly omitted?: Uint8Array }
  | {
      readonly kind: "range";
      readonly call: CallId;
      readonly kvs: Uint8Array;
      readonly returned: number;
      readonly count: number;
      readonly more: boolean;
      readonly revision: number;
      /** The store's revision when the read began. Absent from the responses of etcd. */
      readonly storeRevision?: number;
    }
  | { readonly kind: "members"; readonly call: CallId; readonly members: MembersState }
  | { readonly kind: "authUpdate"; readonly call: CallId; readonly update: AuthUpdate }
  | {
      readonly kind: "authInfo";
      readonly call: CallId;
      readonly isEnabled: boolean;
      readonly revision: number;
      /** JSON for each listed user (`{ user, roles }`) or role (`{ role, grants }`). */
      readonly texts: readonly string[];
    }
  /** A time is 0 if it is unknown. A name is empty if the author is not a user or is no longer known. */
  | { readonly kind: "revisions"; readonly call: CallId; readonly times: readonly number[]; readonly authors: readonly string[] }
  | { readonly kind: "revisionAt"; readonly call: CallId; readonly revision: number }
  /** The "moveLeader" transfer has completed. */
  | { readonly kind: "leaderMoved"; readonly call: CallId }
  /** The "changeMember" change has taken effect. */
  | { readonly kind: "memberChanged"; readonly call: CallId }
  /** Ordered by expiry, earliest first. */
  | ({ readonly kind: "leases"; readonly call: CallId } & LeaseIds)
  | {
      readonly kind: "lease";
      readonly call: CallId;
      /** Keys are included only on request, packed as described in reads/lease-reads.ts. */
      readonly info:
        | { readonly ttlMs: number; readonly remainingMs: number; readonly keys: Uint8Array; readonly count: number }
        | undefined;
    }
  | { readonly kind: "inspect"; readonly call: CallId; readonly inspection: NodeInspection }
  | { readonly kind: "diagnostics"; readonly call: CallId; readonly diagnostics: EncodedDiagnostics }
  | {
      readonly kind: "hash";
      readonly call: CallId;
      readonly hash: number;
      readonly revision: number;
      /** The oldest readable revision. */
      readonly compactRevision: number;
    }
  /** The first chunk carries `description` and no bytes. `last` marks the end. */
  | {
      readonly kind: "snapshot";
      readonly call: CallId;
      readonly description: Omit<SnapshotDescription, "clusterId"> | undefined;
      readonly bytes: Uint8Array;
      readonly last: boolean;
      /** With `last`, the hash of the state (SnapshotSerializer.hash). */
      readonly stateHash?: number;
    }
  /** `position` is undefined unless this member leads. */
  | {
      readonly kind: "backupPosition";
      readonly call: CallId;
      readonly position: BackupPosition | undefined;
      readonly report: BackupReport | undefined;
      /** This member's ID, if it is a voter that follows another and is fit to lead. */
      readonly candidate: string | undefined;
    }
  /** The records of `count` entries. There are none if the log no longer has the first. */
  | { readonly kind: "backupEntries"; readonly call: CallId; readonly bytes: Uint8Array; readonly count: number }
  /** `tail` is undefined if there are no entries yet, and "ended" once the backup is asynchronous for good. */
  | { readonly kind: "backupTail"; readonly call: CallId; readonly tail: BackupTail | "ended" | undefined }
  /** The lease that this call keeps alive is gone or can no longer be relied on. */
  | { readonly kind: "lost"; readonly call: CallId }
  | { readonly kind: "failed"; readonly call: CallId; readonly error: WireError }
  /** `subscribers` counts those of the channel on all members, except to prefixes. */
  | { readonly kind: "publish"; readonly call: CallId; readonly subscribers: number }
  | { readonly kind: "subscribe"; readonly call: CallId }
  /**
   * Subscriptions share these bytes, so they are not transferred. With `isPartial`, there is only a part of one batch. The
   * next response starts with more of it, or with a gap.
   */
  | { readonly kind: "receive"; readonly call: CallId; readonly batches: readonly Uint8Array[]; readonly isPartial: boolean }
  | { readonly kind: "watchCreated"; readonly call: CallId; readonly revision: number }
  | {
      readonly kind: "watchUpdate";
      readonly call: CallId;
      readonly type: "events" | "progress" | "reset" | "ended";
      readonly revision: number;
      readonly bytes: Uint8Array;
      readonly count: number;
      readonly reason: "initial" | "compacted" | "restored" | undefined;
      /** Only with "ended": the oldest revision that can still be watched. */
      readonly compactRevision: number;
      /**
       * The watch's next message continues this one (WatchOutput), because a reset or revision is
       * fragmented.
       */
      readonly more: boolean;
    }
  /** The connection of another process has closed. Sent on its own, and only to the thread that opened the node. */
  | { readonly kind: "processDetached" }
  /** Sent by a port that has moved on to a cluster whose history does not continue the one that the client has seen. */
  | { readonly kind: "restored" }
  /** Sent by a port whose node is gone, and will not respond to the pending calls. */
  | { readonly kind: "disconnected"; readonly error: WireError }
  | { readonly kind: "closed" };

/** The tables that callers' threads read. Those of records are shared only once the node has a read lease. */
export interface SharedMemory {
  readonly keys: SharedTableHandle;
  readonly records: SharedTableHandle | undefined;
  readonly evictable?: SharedTableHandle | undefined;
}

/** Shared-memory slots of the keys' table, written by the node and read by callers' threads (SharedTableReader.shared). */
export const SHARED_LEASE_UNTIL = 0;
export const SHARED_COMMIT_INDEX = 1;
export const SHARED_APPLIED_INDEX = 2;
/**
 * Wall clock minus monotonic clock as of the last iteration. A change indicates that the machine
 * was suspended.
 */
export const SHARED_WALL_OFFSET = 3;
/** 1 while eventual reads may be served from shared memory. */
export const SHARED_OPEN = 4;
/** Version of the node's auth store. Incremented before any later revision becomes readable. */
export const SHARED_AUTH_VERSION = 5;
/** 1 while the node leads a single-member cluster. Cleared before anything is sent to another member. */
export const SHARED_SINGLE_MEMBER = 6;
/** The node's read lease. Its index is stored before its two limits. */
export const SHARED_READ_LEASE_INDEX = 7;
export const SHARED_READ_LEASE_UNTIL = 8;
export const SHARED_READ_LEASE_WALL_UNTIL = 9;
/** The cluster's wall clock minus the monotonic clock, as of the last change of the read lease. */
export const SHARED_CLUSTER_TIME_OFFSET = 10;
/** The sequence number through which the unversioned records are settled (node/data/settled-sequence.ts). */
export const SHARED_SETTLED_SEQUENCE = 11;

/** The caller's end of the thread boundary. Messages arrive in order, in batches. */
export interface NodePort {
  post(messages: readonly ToNode[]): void;
  onMessages(receive: (messages: readonly FromNode[]) => void): void;
  /** Calls back once when the node's thread exits, including after a clean close. */
  onExit(listener: (reason: string | undefined) => void): void;
  ref(): void;
  unref(): void;
  /** Terminates the thread unconditionally. */
  terminate(): Promise<void>;
  /**
   * Returns a port for another thread of this process (attached-port.ts). Absent if the node has no
   * thread of its own.
   */
  attach?(): MessagePort;
  /** Attaches the processes that a provisional node has kept waiting (process-listener.ts). */
  acceptProcesses?(): void;
  /** Makes the node stop listening, find out which attached processes still run, and report that in `succession`. */
  callRoll?(): void;
  /** Present if other processes may attach. */
  readonly succession?: Succession | undefined;
  /** Returns the latest revision seen. Present only on ports without shared memory. */
  revision?(): number;
  /** Whether another thread carries out "revokeAtExit" while the caller's is blocked. */
  readonly canRevokeAtExit?: boolean;
  /** Whether calls are waiting for another process to start the node, which does not count toward their timeouts. */
  readonly isAwaitingNode?: boolean;
  /** Whether the node has closed. Unlike onExit(), it works while the caller's thread is blocked. */
  hasStopped?(): boolean;
}

/** The message that a node sends once it is open. */
export type Opened = FromNode & { readonly kind: "opened" };

/** Identifies the state in a snapshot file, or in a base of the continuous backup. */
export interface SnapshotDescription {
  readonly clusterId: string;
  readonly revision: number;
  /** The sequence of the unversioned records. */
  readonly sequence: number;
  /** The snapshot has no events at or below this revision. */
  readonly compactRevision: number;
  /** The index of the last log entry that the snapshot includes. */
  readonly index: number;
  /** The lease clock at that entry, in milliseconds. */
  readonly clockMs: number;
  /** The feature level required to read the snapshot (core/feature-levels.ts). */
  readonly featureLevel: number;
  /** The d-engine version that wrote the snapshot. */
  readonly writtenBy: string;
}
