/** Node options: validated, with defaults applied, and plain data that can be sent to another thread. */
import { type WireError, type OptionNames } from "../../errors.ts";
import type { Consistency } from "../../protocol/messages.ts";
import type { BackendSetting } from "../../storage/storage.ts";
import type { PeerSecurity } from "../../transport/peer-tls.ts";
import type { RetentionPolicy } from "./retention-policy.ts";
import type { StatusWarning } from "../../protocol/warning-codes.ts";

export interface PeerListener {
  /** If the member only dials, these are undefined and empty. */
  readonly listen: string | undefined;
  readonly advertise: string;
  /** False if no advertised address was configured, in which case it is the listen address. */
  readonly isAdvertised: boolean;
  readonly tls: PeerSecurity | undefined;
}

interface DiscoveredCluster {
  readonly clusterId: string | undefined;
  /** As in the ledger's claim. */
  readonly ancestorId?: string | undefined;
  /** An index that the ledger knows to be in this member's log. A shorter log is an outdated copy. */
  readonly durableIndex?: number | undefined;
  /** The index of a configuration that the ledger knows to be committed. */
  readonly configurationIndex?: number | undefined;
  /** Whether this joining node has found no recent heartbeat. If the leader records them, the node's store is a copy. */
  readonly isLedgerStale?: boolean;
}

export interface NodeOptions extends RetentionPolicy {
  /** An absolute path, or undefined for an in-memory node. */
  readonly directory: string | undefined;
  /** If empty, the name stored in the directory is used, or defaultName for a new directory. */
  readonly name: string;
  readonly defaultName: string;
  readonly peer: PeerListener | undefined;
  /**
   * Names and peer addresses of all initial members, including this one. Undefined for a
   * single-node cluster.
   */
  readonly bootstrap: Readonly<Record<string, string>> | undefined;
  readonly bootstrapToken?: string | undefined;
  /** Addresses of members of the cluster to join. Empty for a node that bootstraps one. */
  readonly join: readonly string[];
  /** Set if discovery (src/discovery) has chosen `join`, and the cluster if it has a ledger. */
  readonly discovered?: DiscoveredCluster | undefined;
  /** The availability zone and the release, as the hosting platform names it (failure-domains.ts). */
  readonly zone?: string | undefined;
  readonly release?: string | undefined;
  /** The platform's settings under which a routine stop loses the cluster. */
  readonly unsafeSettings?: readonly StatusWarning[] | undefined;
  /** How messages spell options, if not as the API does. */
  readonly optionNames?: OptionNames | undefined;
  /** Whether a joining node takes only a vacant vote until it has served its probation. */
  readonly defersVote?: boolean | undefined;
  /** Whether a joining node remains a learner instead of becoming a voter. */
  readonly staysLearner: boolean;
  /** Whether this node may replace a member of the same name that has lost its disk. */
  readonly replacesLostDisk: boolean;
  /** How long a voter, or a learner, must be unreachable before the leader acts (autopilot.ts). */
  readonly replaceAfterMs: number;
  readonly removeAfterMs: number;
  /** The voter with the highest priority leads (leadership/leader-priorities.ts). */
  readonly priority: number;
  /** How long all members must support a higher feature level before it is raised automatically. */
  readonly finishUpgradeAfterMs: number;
  /** Requests that take this long are logged. Default: SLOW_REQUEST_MS_DEFAULT. */
  readonly slowRequestMs?: number | undefined;
  readonly unsafeNoFsync: boolean;
  /** How long to wait for another process to release the directory. */
  readonly waitForDirMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  readonly consistency: Consistency;
  /** The quota that this node enforces on its proposals: logical bytes including history, and key count. */
  readonly maxDataBytes: number;
  readonly maxKeys: number;
  /** Set if `maxDataBytes` is only a default, so that the data may keep a larger quota (data/quota-policy.ts). */
  readonly quotaCapacity?: QuotaCapacity | undefined;
  /** Default: PINNED_HISTORY_BYTES_MIN. */
  readonly minPinnedHistoryBytes?: number | undefined;
  /** If set, the memory that the indexes of keys and leases take beyond this counts toward the quota. */
  readonly indexBytesFree?: number | undefined;
  /** Limits both the log entries kept in memory and a leader's unsettled entries (see RaftLimits). */
  readonly maxLogMemoryBytes: number;
  /**
   * Bytes of log that may accumulate while the record store is being written. Beyond that, a leader
   * stops proposing until the write completes.
   */
  readonly maxStoreLagBytes: number;
  /** Maximum total bytes of queued and in-flight writes. */
  readonly maxPendingBytes: number;
  readonly maxRequestBytes: number;
  readonly maxWatches: number;
  /** Maximum size of one entry's results. Default: RESULT_BYTES_MAX. */
  readonly maxResponseBytes?: number;
  /**
   * A new snapshot is taken once the log after the last one exceeds both this size and that
   * snapshot's size.
   */
  readonly minSnapshotLogBytes: number;
  readonly logSegmentBytes: number;
  /**
   * Maximum records applied, and read, per iteration regardless of remaining time. Simulations need
   * it because virtual time does not advance within an iteration.
   */
  readonly maxIterationRecords?: number;
  /** Interval between divergence checks. Simulations cannot wait ten minutes. */
  readonly corruptionCheckMs?: number;
  /**
   * Revisions with up to this many events are delivered to watches unfragmented. Simulations lower
   * it because their revisions are small.
   */
  readonly watchFragmentEvents?: number;
  /** The storage backend, or undefined to keep the directory's. "memory" is the built-in one with only snapshots. */
  readonly store: BackendSetting | "memory" | undefined;
  /** For a lone member, what its backup had just before the start, if that could be read. */
  readonly backedUp?: BackupSummary | undefined;
  /** Why this node must not start a new, empty cluster. */
  readonly bootstrapError?: WireError | undefined;
  /** Search domains for peer hostnames that contain no dot. */
  readonly searchDomains: readonly string[];
}

export interface BackupSummary {
  /** The last entry of this member's cluster. */
  readonly lastIndex: number;
  /** Whether another cluster has continued from there with higher revisions, as after a restore. */
  readonly hasSuccessor: boolean;
  /** The highest revision or sequence of any cluster. */
  readonly highestToken: number;
  /** The time of any cluster's latest upload. */
  readonly lastUploadAtMs: number | undefined;
}

/** Returns whether the member accepts no connections, and is therefore always a learner. */
export function isDialOnly({ peer }: NodeOptions): boolean {
  return peer?.advertise === "";
}

/** The largest storage quotas that a process has the memory for. */
export interface QuotaCapacity {
  readonly safeBytes: number;
  /** Only for data that already needs it. */
  readonly maxBytes: number;
}

export function backendSettingOf({ store }: Pick<NodeOptions, "store">): BackendSetting | undefined {
  return store === "memory" ? "segments" : store;
}
