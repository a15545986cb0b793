/** What members report about themselves, as callers receive it. */

/** The state of the cluster's continuous backup, as its leader last reported it. */
export interface BackupStatus {
  /** The URL, without its parameters. */
  readonly url: string;
  readonly isEncrypted: boolean;
  /** The history in the bucket that this cluster extends, as `d-engine backup list` shows it. */
  readonly timeline: string;
  /**
   * The newest revision that can be restored. Undefined until the first base is stored, and from the loss of an
   * object until the next.
   */
  readonly restorableRevision: number | undefined;
  /** Every key and job that was written before this time can be restored. Jobs change no revision, so only this covers them. */
  readonly restorableAt: Date | undefined;
  /** When the backup last advanced. In an idle cluster, that is when its base was renewed. */
  readonly lastSuccessAt: Date | undefined;
  /** Why the backup is failing, or undefined if it is not. */
  readonly error: string | undefined;
}

/** The status of a certificate that this member presents. */
export interface CertificateStatus {
  /** Whether the certificate is presented to peers or to a server's clients. */
  readonly use: "members" | "clients";
  /** Earliest expiry of the certificate and its CAs. */
  readonly expiresAt: Date;
  /**
   * Why the certificate needs attention, for example that it expires soon or its replacement files
   * are invalid.
   */
  readonly warning: string | undefined;
}

/** The state and recent history of every member, as collected by one of them. */
export interface Diagnostics {
  readonly clusterId: string;
  /** The member that responded. */
  readonly memberId: string;
  /** The leader, as known to that member. */
  readonly leader: string | undefined;
  /** Sorted by name. */
  readonly members: readonly MemberDiagnostics[];
}

export interface MemberDiagnostics {
  readonly id: string;
  readonly name: string;
  /** The role that the member reports. Without a report, the role that the responder assumes. */
  readonly role: "leader" | "follower" | "candidate" | "learner";
  readonly peerAddress: string;
  readonly clientAddresses: readonly string[];
  /** Why there is no report. */
  readonly error: string | undefined;
  /** The kind of `error`. */
  readonly errorKind: "unreachable" | "timeout" | "notStarted" | undefined;
  readonly report: MemberReport | undefined;
}

/** One member's own account. Timestamps are on that member's clock. */
export interface MemberReport {
  readonly version: string;
  /** The host name. Empty in a simulated cluster. */
  readonly host: string;
  /** Equal for members that share a kernel, even in different containers. Empty if unknown. */
  readonly machineId: string;
  readonly startedAt: Date;
  readonly reportedAt: Date;
  /** How far this member's clock is ahead of the responder's, give or take `clockUncertaintyMs`. */
  readonly clockOffsetMs: number;
  readonly clockUncertaintyMs: number;
  /** The network round trip from the responder. 0 for the responder itself. */
  readonly roundTripMs: number;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  /** Entries that this member has yet to apply, of those that the responder knew to be committed when it asked. */
  readonly lagEntries: number;
  readonly revision: number;
  readonly keys: number;
  readonly maxKeys: number;
  /** Logical size of keys, values and history, which is what the quota `maxDataBytes` counts. */
  readonly dataBytes: number;
  readonly maxDataBytes: number;
  /** The part of the quota that keys cannot use, because it is reserved for jobs, sessions and counters. Absent if it is 0. */
  readonly reservedBytes?: number;
  readonly diskBytes: number;
  /** As in `Status`. */
  readonly recordStore?: string | undefined;
  /** As in `Status`. */
  readonly alarms: readonly string[];
  readonly warnings: readonly string[];
  /** The code of each of `warnings`, in their order. Absent if the member runs 1.0.0-rc.5. */
  readonly warningCodes?: readonly WarningCode[];
  readonly peerProblems: readonly string[];
  /** One message for each peer host name that this member failed to resolve at its last attempt. */
  readonly unresolvedNames: readonly string[];
  readonly certificates: readonly CertificateStatus[];
  readonly backup?: BackupStatus;
  /** The age of the oldest write that the backup lacks, or 0 if it lacks none. Absent until the first base is stored. */
  readonly backupLagMs?: number;
  /** Problems with the application's work, such as a queue without a worker. Only the leader reports them. */
  readonly findings?: readonly {
    readonly check: "queue" | "quota" | "machine" | "task";
    readonly severity: "warning" | "critical";
    readonly message: string;
    readonly advice: string;
  }[];
  /** The process's open file descriptors and their limit. Reported on Linux only. */
  readonly openFiles: number | undefined;
  readonly maxOpenFiles: number | undefined;
  readonly threads: readonly ThreadDelay[];
  /** The WAL syncs of the last five minutes, whatever `startAt` is. `p99Ms` is undefined if there were none. */
  readonly recentSyncs: { readonly count: number; readonly p99Ms: number | undefined };
  /** The completed intervals of the last hour, oldest first. */
  readonly samples: readonly MemberSample[];
  /** The last 200 events and the last 100 slow requests, oldest first. A restart clears them. */
  readonly events: readonly MemberEvent[];
  readonly slowRequests: readonly SlowRequest[];
}

/** Identifies a warning, whatever its wording. A later version may add codes. */
export type WarningCode =
  | "backupFailing"
  | "bucketFailing"
  | "failover"
  | "misplacedTable"
  | "noRedundancy"
  | "probation"
  | "recovery"
  | "slowStore"
  | "unsafeRegions"
  | "unsafeSetting"
  | "other";

/** The longest event-loop delay of one thread in the last minute. */
export interface ThreadDelay {
  /**
   * "node", "application", "server-N", or "process-N" for an attached process. The "disk" thread has no event loop, and its
   * delay is the time that a WAL write took, including the wait for its turn.
   */
  readonly thread: string;
  readonly delayMs: number;
}

/** The activity of a member's own clients in one interval. Percentiles are accurate to about 5%. */
export interface MemberSample {
  /** The end of the interval, a multiple of `intervalMs`. */
  readonly recordedAt: Date;
  readonly intervalMs: number;
  readonly writes: number;
  /** Includes the reads that were served from shared memory. */
  readonly reads: number;
  /** Write latency. Undefined if there were no writes. */
  readonly p50Ms: number | undefined;
  readonly p99Ms: number | undefined;
  /** Undefined if the WAL was not synced. */
  readonly syncP99Ms: number | undefined;
  /** The longest delay on any of the member's event loops. */
  readonly eventLoopDelayMs: number;
  readonly dataBytes: number;
  readonly keys: number;
}

/** Something that an operator would want to know, such as an election or a lost peer. */
export interface MemberEvent {
  readonly recordedAt: Date;
  readonly level: "info" | "warn" | "error";
  readonly message: string;
}

/** A batch of calls that took at least `slowRequestMs`. The four phases add up to `durationMs`. */
export interface SlowRequest {
  /** When it ended. */
  readonly recordedAt: Date;
  /** The first call's operation, such as "put", "txn", "get" or "range". */
  readonly operation: string;
  /** The first call's key, or the start of its range. Truncated, with unprintable bytes as `\xNN`. */
  readonly key: string | undefined;
  /** The first call's user. Undefined for the application, and for reads, which the node serves anonymously. */
  readonly user: string | undefined;
  /** Number of calls in the batch. */
  readonly count: number;
  readonly durationMs: number;
  /** Waiting for a thread, for a leader, or behind other requests. */
  readonly queueMs: number;
  /** Waiting for this member's disk. */
  readonly syncMs: number;
  /** Waiting for other members: the network, their disks and their threads. */
  readonly replicationMs: number;
  /** Applying committed entries and, for a read, computing the result. */
  readonly applyMs: number;
  /** The error code if it failed, or "ABORTED" if its caller stopped waiting. */
  readonly error: string | undefined;
  /** Number of slow requests that the rate limit has dropped since the previous one. */
  readonly suppressed: number;
}
