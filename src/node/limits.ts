/** The defaults, intervals and shared limits of src/node. */
import { REJECTED_PEER_BACKOFF_MS } from "../transport/limits.ts";
/**
 * Maximum bytes of forwarded but unapplied batches per member, which bounds what the leader buffers
 * for it. The last batch may overshoot.
 */
export const FORWARDED_BYTES_MAX: number = 8 << 20;
/**
 * Exported snapshots, scans and corruption checks may retain as much compacted history as the current data size, and at least
 * this much if memory permits. The quota does not count it.
 */
export const PINNED_HISTORY_BYTES_MIN: number = 256 << 20;
/**
 * A restore that does not rely on the clock alone starts this far above the highest known revision and log index, so that fencing
 * tokens and lease IDs are not reused unless a billion writes were lost.
 */
export const RECOVERY_REVISION_BUMP = 1_000_000_000;
/**
 * Maximum length of an advertised client address in UTF-8 bytes. Addresses are stored in the
 * replicated configuration.
 */
export const CLIENT_ADDRESS_BYTES_MAX = 256;
/**
 * Maximum time, in election timeouts, for which a replica delays its readiness while its release has no vote. It allows for
 * several replicas that join at once.
 */
export const RELEASE_READY_WAIT_TIMEOUTS = 5;
/** Highest leadership priority. Priorities start at 0 and are sent as one byte. */
export const LEADER_PRIORITY_MAX = 100;
/** How long a peer's rejection of this member counts. It exceeds the backoff after which the peer rejects it again. */
export const PEER_REJECTION_VALID_MS: number = REJECTED_PEER_BACKOFF_MS + 1_000;
/** Retry delay after a join request gets no response. */
export const JOIN_RETRY_MS = 500;
/**
 * The window grows with the transfer rate up to this size, which bounds the memory of both sender
 * and receiver. It allows 200 MB/s at a round-trip time of 150 ms.
 */
export const SNAPSHOT_WINDOW_BYTES_MAX: number = 32 << 20;
/**
 * Data still counts as fitting a quota that it exceeds by this factor. Finished jobs, caches and history fill whatever space they
 * get, so the few writes of a migration with more memory would otherwise lock the application out.
 */
export const QUOTA_TOLERANCE: number = 17 / 16;

// call-router.ts
/**
 * The granularity of call deadlines, so that thousands of pending calls are scanned infrequently.
 */
export const CALL_EXPIRY_INTERVAL_MS = 20;

// consensus/node-session.ts
/** Retry delay after a failure to open a session. Writes go unnumbered in the meantime. */
export const NODE_SESSION_RETRY_MS = 1_000;

// consensus/proposals.ts
/** Default limit on the bytes of queued and in-flight batches. Calls beyond it are rejected immediately. */
export const PROPOSAL_PENDING_BYTES_DEFAULT: number = 256 << 20;

// consensus/read-leases.ts
/** A lease is renewed in the first iteration after `min`, usually that of a heartbeat. At `max`, a timer forces an iteration. */
export const READ_LEASE_RENEWAL_MS = { min: 190, max: 300 };

// context/open-progress.ts
export const OPEN_PROGRESS_INTERVAL_MS = 1_000;

// data/auto-compaction.ts
/** Minimum interval between revision samples, for very short retention periods. */
export const HISTORY_SAMPLE_INTERVAL_MS_MIN = 10;

// data/client-leases.ts
/** Interval at which polls time out, and idle holders are forgotten. */
export const HOLDER_SWEEP_INTERVAL_MS = 5_000;

// data/pinned-history.ts
/**
 * Interval between checks of pinned history. It gives the last aborted reader's history time to be
 * freed, so that the next is not aborted prematurely.
 */
export const PINNED_HISTORY_CHECK_MS = 1_000;

// data/range-reads.ts
/** Recheck interval for reads held back by backpressure, which do not time out meanwhile. */
export const READ_BACKPRESSURE_RECHECK_MS = 1_000;

// data/settled-sequence.ts
/** Writes within this interval settle together, with the last of them. It bounds the number of samples. */
export const SETTLE_INTERVAL_MS = 100;

// diagnostics/monitor.ts
/** Default for slowRequestMs. The same as etcd's --warning-unary-request-duration. */
export const SLOW_REQUEST_MS_DEFAULT = 300;

// diagnostics/sampler.ts
/** Interval between the samples in a member's diagnostics. */
export const SAMPLE_INTERVAL_MS = 5_000;

// leadership/time-marks.ts
/** How often a follower reports an unchanged clock, in case the last report was lost or delayed. */
export const WALL_CLOCK_REPORT_INTERVAL_MS = 10_000;

// membership/changes/member-changes.ts
/** Retry delay after a change that the node requested for itself is rejected, since the cause may be temporary. */
export const INTERNAL_CHANGE_RETRY_MS = 5_000;

// membership/formation/bootstrap-logger.ts
/** Interval at which a bootstrapping member logs the members that it is waiting for. */
export const BOOTSTRAP_LOG_INTERVAL_MS = 5_000;

// membership/formation/bootstrap.ts
/** The backoff between polls of another initial member. Any change resets it. */
export const BOOTSTRAP_POLL_MS_MIN = 20;
export const BOOTSTRAP_POLL_MS_MAX = 1_000;

// membership/integrity/corruption-check.ts
export const CORRUPTION_CHECK_INTERVAL_MS = 600_000;

// membership/integrity/space-alarms.ts
export const FULL_DISK_REPORT_INTERVAL_MS = 500;

// membership/liveness/peer-liveness.ts
/** From its second stall on, a peer waits this long for its vote, and up to the maximum after further ones. */
export const STALLED_VOTER_BACKOFF_MS_MIN = 60_000;
export const STALLED_VOTER_BACKOFF_MS_MAX = 240_000;

// persistence/full-disk.ts
/**
 * Interval at which a node with a full disk probes for space. Also the initial backoff between
 * attempts to reclaim files.
 */
export const FULL_DISK_PROBE_INTERVAL_MS = 1_000;
/** Maximum backoff between attempts to reclaim files. */
export const FULL_DISK_RECLAIM_BACKOFF_MS_MAX = 64_000;

// persistence/raft-snapshots.ts
/** Free memory is released after one to two of these intervals. Under load, the next batch of the store reuses it sooner. */
export const MEMORY_TRIM_INTERVAL_MS = 2_000;

// persistence/snapshot-transfer.ts
/** How often a sender checks whether its connection takes more. */
export const SNAPSHOT_BACKPRESSURE_POLL_MS = 5;

// persistence/snapshotter.ts
/** Retry delay after a snapshot could not be written, for example on a full disk. */
export const SNAPSHOT_WRITE_RETRY_MS = 5_000;

// membership/discovery/commit-rule.ts
/** The pause after the store has been too slow doubles, until the attempts hold up writes for a hundredth of the time. */
export const CATCH_UP_RETRY_MS_MIN = 10_000;
export const CATCH_UP_RETRY_MS_MAX = 300_000;

// leadership/leader-proposals.ts
/** An idle cluster writes at most this often for its leases. A restart takes longer. */
export const IDLE_ENTRY_INTERVAL_MS_MIN = 400;
