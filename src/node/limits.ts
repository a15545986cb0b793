/** Limits and timeouts of src/node. */
import { COMMAND_BYTES_MAX, MEMBERS_MAX, RAFT_LIMITS_DEFAULT } from "../core/limits.ts";
import { REJECTED_PEER_BACKOFF_MS } from "../transport/limits.ts";

// Applying

/** Records applied per slice, about a millisecond of work. */
export const APPLY_SLICE_RECORDS = 1_000;
/** Approximate time spent applying entries per iteration, short enough that heartbeats are never late. */
export const APPLY_ITERATION_MS_MAX = 5;
/** Maximum size of the committed entries that the applier fetches at once, from memory or from disk. */
export const APPLY_READ_BYTES_MAX: number = 4 << 20;

// Proposals

/**
 * Maximum bytes of forwarded but unapplied batches per member, which bounds what the leader buffers
 * for it. The last batch may overshoot.
 */
export const FORWARDED_BYTES_MAX: number = 8 << 20;
/**
 * Maximum number of forwarding streams that the leader remembers per member and term. Streams of
 * earlier boots are retained to deduplicate late batches.
 */
export const FORWARD_STREAMS_MAX = 128;
/**
 * Largest forwarded record that a leader accepts: a batch is sealed after 256 KiB, and its last
 * command may be 16 MiB. The same on all members, regardless of their own request limits.
 */
export const FORWARDED_RECORD_BYTES_MAX: number = COMMAND_BYTES_MAX + (2 << 20);
/** Default limit on the bytes of queued and in-flight batches. Calls beyond it are rejected immediately. */
export const PROPOSAL_PENDING_BYTES_DEFAULT: number = 256 << 20;
/**
 * Lease renewals may exceed the pending-bytes limit by this much, and auth changes by twice as
 * much, so that other writes can neither expire leases nor lock out an administrator.
 */
export const PROPOSAL_RESERVED_BYTES: number = 4 << 20;
/**
 * Maximum time for which a leader accumulates writes while a replication round is in flight, since
 * a group costs about as much as one write. The cap lets distant members pipeline several rounds.
 */
export const PROPOSAL_BATCH_DELAY_MS_MAX = 1;
/**
 * Number of wide writes per thread whose results are never truncated, however large. The other writes in
 * the window are admitted because earlier results were small, and their results are truncated if
 * the thread falls far behind.
 */
export const WIDE_WRITES_GUARANTEED_MAX = 4;

// Node sessions

/** Maximum number of outstanding numbered writes per node. The cluster has capacity for 256 such sessions. */
export const NODE_SESSION_WINDOW = 16_384;
/**
 * How long the cluster retains the session of a stopped node. The node itself relies on an idle
 * session for only half as long.
 */
export const NODE_SESSION_TTL_MS = 120_000;
/** Retry delay after a failure to open a session. Writes go unnumbered in the meantime. */
export const NODE_SESSION_RETRY_MS = 1_000;
/** Timeout of the internal write that opens a node's session. */
export const NODE_SESSION_OPEN_TIMEOUT_MS = 10_000;

// Log writes

/** Threshold for logging a slow log sync, which also limits the warnings to one per second. */
export const SLOW_SYNC_WARNING_MS = 1_000;
/**
 * The node does not sync on its own thread while any lease or key has less TTL remaining than this,
 * because a renewal stuck behind a stalled sync would be too late.
 */
export const INLINE_APPEND_TTL_MS_MIN = 5_000;
/**
 * Fraction of the log's reserve that entries held back for a follower may occupy. If all disks fill
 * up, the follower must still have space for them to reach the deletions that follow.
 */
export const HELD_ENTRIES_RESERVE_FRACTION: number = 1 / 16;
/**
 * Under sustained writes, a member that the quorum does not need lags by this much, so that it
 * receives entries in larger batches. Capped at half a heartbeat.
 */
export const REPLICATION_BATCH_DELAY_MS = 8;

// Event loop

/**
 * Maximum number of frames, and of calls, per iteration. The rest wait for the next one, which
 * keeps iterations short.
 */
export const ITERATION_INPUTS_MAX = 10_000;
/**
 * A postponed timer still wakes the thread at its original time, so a timer due sooner than this is
 * replaced instead.
 */
export const TIMER_POSTPONE_MS_MIN = 20;
/** Records visited per slice of memory maintenance between entries. */
export const MAINTENANCE_SLICE_RECORDS = 1_000;

// Startup and shutdown

/** Interval between progress messages while a node opens. A faster open logs nothing. */
export const OPEN_PROGRESS_INTERVAL_MS = 1_000;
/**
 * Size of the log tail that is loaded on open. Earlier entries are read from disk in chunks if they
 * must be replayed.
 */
export const OPEN_LOG_TAIL_BYTES_MAX: number = 512 << 10;
/** Time allowed for a custom state machine to close, so that it cannot block shutdown. */
export const STATE_CLOSE_MS_MAX = 2_000;

// History

/** Number of revision samples per retention period. History outlives the period by at most one sampling interval. */
export const HISTORY_SAMPLES_PER_PERIOD = 60;
/** Maximum number of revision samples kept: one retention period and a small margin. */
export const HISTORY_SAMPLES_MAX: number = HISTORY_SAMPLES_PER_PERIOD + 4;
/** Minimum interval between revision samples, for very short retention periods. */
export const HISTORY_SAMPLE_INTERVAL_MS_MIN = 10;
/** How far timestamps may drift from the leader's wall clock. A lower value would react to scheduling delays. */
export const WALL_CLOCK_DRIFT_MS_MAX = 50;
/** How far a leader's wall clock may be from the majority's and still be used. It exceeds any message delay. */
export const WALL_CLOCK_SKEW_MS_MAX = 5_000;
/** How often a follower reports an unchanged clock, in case the last report was lost or delayed. */
export const WALL_CLOCK_REPORT_INTERVAL_MS = 10_000;
/**
 * Exported snapshots, scans and corruption checks may retain as much compacted history as the current data size, and at least
 * this much if memory permits. The quota does not count it.
 */
export const PINNED_HISTORY_BYTES_MIN: number = 256 << 20;
/**
 * Interval between checks of pinned history. It gives the last aborted reader's history time to be
 * freed, so that the next is not aborted prematurely.
 */
export const PINNED_HISTORY_CHECK_MS = 1_000;

// Exported snapshots and hashes

/** How long a hash or an export, whose own timeout is long, waits for a restarted node to catch up. */
export const MAINTENANCE_CATCH_UP_MS_MAX = 5_000;
/** Maximum number of concurrent exports per node, each of which pins a revision. Further ones are rejected. */
export const SNAPSHOT_EXPORTS_MAX = 4;
/**
 * An export is aborted if its next chunk is not requested within this time, because its pinned
 * revision costs memory.
 */
export const SNAPSHOT_EXPORT_IDLE_MS = 300_000;
/** The uploader reports every second. After this long without a report, no member is running the continuous backup. */
export const BACKUP_REPORT_STALE_MS = 30_000;
/** Maximum number of queued and running hashes. Further ones are rejected. */
export const HASHES_MAX = 64;
/**
 * Size of the chunk read per iteration, a few tenths of a millisecond of work. Each chunk
 * crosses two threads, at a fixed cost equivalent to a few tens of kilobytes.
 */
export const SNAPSHOT_EXPORT_CHUNK_BYTES: number = 128 << 10;
/** A chunk ends with a whole record unless it would exceed this size, which bounds the messages that carry it. */
export const SNAPSHOT_EXPORT_CHUNK_BYTES_MAX: number = 256 << 10;
/** Records hashed per iteration for an operator's request, so that writes continue meanwhile. */
export const HASH_SLICE_RECORDS = 1_000;
/**
 * Under write load, an export pauses this many milliseconds per millisecond spent on a chunk, which
 * limits it to a tenth of the thread's time.
 */
export const SNAPSHOT_EXPORT_PAUSE_FACTOR = 9;
/** Maximum pause between two chunks under write load. */
export const SNAPSHOT_EXPORT_PAUSE_MS_MAX = 5;
/** Exports are throttled if the node applied an entry this recently. */
export const SNAPSHOT_EXPORT_BUSY_WINDOW_MS = 100;

// Reads

/**
 * Write results are sent complete until a thread has this many unread bytes. Beyond that, the
 * caller fetches their long values itself.
 */
export const PUSHED_VALUE_BYTES_MAX: number = 3 << 20;
/** Recheck interval for reads held back by backpressure, which do not time out meanwhile. */
export const READ_BACKPRESSURE_RECHECK_MS = 1_000;
/** Records read from one range before moving on to the next, so that concurrent ranges share an iteration. */
export const RANGE_SLICE_RECORDS = 500;
/** Records read for all ranges in one iteration, so that they do not prolong it. */
export const RANGE_ITERATION_RECORDS_MAX = 10_000;
/** Time budget for all ranges in one iteration. The record limit also applies. */
export const RANGE_ITERATION_MS_MAX = 4;
/** Minimum response budget for point reads, however little of its budget the thread has left. */
export const POINT_READ_BYTES_MIN = 65_536;
/** One read of the values that a write's result omitted stops after this many bytes. */
export const OMITTED_VALUES_READ_BYTES_MAX: number = 1 << 20;
/**
 * Maximum number of pins for omitted values. Beyond it, results are not pinned, although their
 * history is still retained as long as an older pin exists.
 */
export const VALUE_PINS_MAX = 4_096;
/**
 * Idle time after which a scan loses its pin, so that an abandoned scan does not retain history. It
 * ends with COMPACTED if its revision is then freed.
 */
export const SCAN_PIN_IDLE_MS = 60_000;

// Watches

/**
 * Budget for watch interval keys per allowed watch. Ordinary keys never reach it, but
 * maximum-length keys would otherwise use many times a watch's expected memory.
 */
export const WATCH_KEY_BYTES_PER_WATCH = 1_024;
/** Minimum total budget for watch interval keys, however few watches are allowed. */
export const WATCH_KEY_BYTES_MIN: number = 1 << 20;
/** Records that the watch hub may examine in one iteration. */
export const WATCH_ITERATION_RECORDS_MAX = 2_000;
/** Progress notifications may be this late, so that thousands of watches are checked infrequently. */
export const WATCH_PROGRESS_GRANULARITY_MS = 20;

// Leases

/** Keys of a lease read per slice, so that a large lease does not prolong an iteration. */
export const LEASE_QUERY_SLICE_RECORDS = 500;
/** Comparisons per slice of listing leases, which take under a millisecond. */
export const LEASE_LIST_SLICE_COMPARISONS = 20_000;
/** Time budget for lease queries in one iteration. */
export const LEASE_QUERY_ITERATION_MS_MAX = 2;

// Disaster recovery

/**
 * The margin of a restore that does not rely on the clock alone: it starts this far above the revisions and the index
 * that it knows of, so that fencing tokens and lease IDs are not reused unless a billion writes were lost.
 */
export const RECOVERY_REVISION_BUMP = 1_000_000_000;
/** Above the highest sustained rate of writes. Start revisions stay below SEQUENCE_BUMPED_MAX until the year 2248. */
export const START_REVISIONS_PER_MS = 1_000;
/** The start revision of September 2001. An earlier clock has not been set. */
export const START_REVISION_MIN = 1e15;
/** Allows for 15,000 log entries per second, and keeps the index within the 47 bits that a lease ID has for it. */
export const START_REVISIONS_PER_INDEX = 64;
/** Limits how far a restore without a start revision advances the log index. */
export const RESTORE_INDEX_BUMP_MAX: number = 2 ** 40;
/** Records applied per slice of replaying the log, about a millisecond of work. */
export const RECOVERY_SLICE_RECORDS = 1_000;
/** Bytes of log read at a time while replaying it. */
export const RECOVERY_READ_BYTES_MAX: number = 1 << 20;

// Membership

/**
 * Maximum length of an advertised client address in UTF-8 bytes. Addresses are stored in the
 * replicated configuration.
 */
export const CLIENT_ADDRESS_BYTES_MAX = 256;
/** Maximum length of the reason with which a leader rejects a membership change. Longer ones are truncated. */
export const CHANGE_REJECTION_LENGTH_MAX = 1_000;
/**
 * How long a peer's claim that this member was removed stays valid. Must exceed the transport's 5 s
 * backoff after a rejection, when the peer rejects again.
 */
export const PEER_REJECTION_VALID_MS: number = REJECTED_PEER_BACKOFF_MS + 1_000;
/** Maximum number of admitted peers that are not in the configuration. Above it, the oldest is evicted. */
export const UNKNOWN_PEERS_MAX = 64;
/**
 * Unreachable voters are demoted without a replacement only if this many voters remain, the fewest
 * that tolerate a failure.
 */
export const AUTOPILOT_VOTERS_MIN = 3;
/** With discovery, unreachable learners are removed early to keep this many slots free, so that a crash loop cannot block joining. */
export const AUTOPILOT_FREE_SLOTS_MIN = 8;
/** A newcomer enlarges the quorum after this many election timeouts. By default that is ten seconds, as in Consul. */
export const PROBATION_TIMEOUTS = 10;
/** A newcomer counts as a lost voter's replacement for this long, which covers rescheduling it on a new machine. */
export const VACANCY_MS = 600_000;
/** Without a leader, a voter of a pair is silent after this many election timeouts. A live one campaigns within two. */
export const TIEBREAK_LEADERLESS_TIMEOUTS = 3;
/** A pair's leader goes on alone after this many election timeouts in which its peer has persisted nothing. */
export const TIEBREAK_STALL_TIMEOUTS = 5;
/** A voter that may itself be the unreachable one lets its peer claim first, for this many election timeouts. The peer needs one. */
export const TIEBREAK_YIELD_TIMEOUTS = 3;
/** A replica delays its readiness by at most this many election timeouts until its pair is complete. That takes a few round trips. */
export const PAIR_READY_WAIT_TIMEOUTS = 2;
/** Likewise, until its release has a vote. Several replicas join at once then, and their changes are made one at a time. */
export const RELEASE_READY_WAIT_TIMEOUTS = 5;
/**
 * If the platform names no releases, a newcomer counts as a new one for this many election timeouts, plus the time by which it is
 * younger than the oldest replica. The maximum covers a minute of overlap and half a minute of grace.
 */
export const RELEASE_OVERLAP_TIMEOUTS_MIN = 20;
export const RELEASE_OVERLAP_TIMEOUTS_MAX = 120;
/** Replicas that have started within this fraction of that difference belong to the newcomer's release. */
export const RELEASE_START_SPREAD = 0.1;
/** A member is not ready if an entry takes this many election timeouts to be applied. A call times out after five, by default. */
export const READY_STALL_TIMEOUTS = 4;
/** A run that may have a twin, and has never had a leader, claims no tiebreaker for this long. By then the twin has read of it and stopped. */
export const TWIN_CLAIM_DELAY_MS = 15_000;
/**
 * How long a starting member waits for its former address to accept a connection, in heartbeat intervals, each of which exceeds a
 * round trip. Only a silent address takes that long. Other voters would notice a twin too, so they allow a shorter wait.
 */
export const TWIN_CONNECT_HEARTBEATS = { alone: 2, withVoters: 0.5 } as const;
/** How long it then waits for the response, in election timeouts. A member that is slower than that loses its role anyway. */
export const TWIN_RESPONSE_TIMEOUTS = 2;
/** From its second such stall on, the peer waits this long for its vote, and up to the maximum after further ones. */
export const STALLED_VOTER_BACKOFF_MS_MIN = 60_000;
export const STALLED_VOTER_BACKOFF_MS_MAX = 240_000;
/**
 * How long a peer's rejection for an unsupported feature level stays valid. Must exceed the
 * transport's 5 s backoff after a rejection.
 */
export const LEVEL_REJECTION_VALID_MS: number = REJECTED_PEER_BACKOFF_MS + 1_000;
/** A learner is reported as lagging if it lacks entries that were committed this long ago. */
export const LEARNER_LAG_MS = 60_000;
/**
 * How long a member's disk counts as lost after the member connects with a different one. A running
 * member redials within 5 s.
 */
export const LOST_DISK_VALID_MS: number = 3 * REJECTED_PEER_BACKOFF_MS;
/** Maximum number of pending membership changes from local callers. */
export const MEMBER_CHANGES_MAX = 64;
/** Maximum lag of a learner being promoted. Writes would otherwise wait for it. */
export const PROMOTION_LAG_ENTRIES_MAX = 1_000;
/** Retry delay after a change that the node requested for itself is rejected, since the cause may be temporary. */
export const INTERNAL_CHANGE_RETRY_MS = 5_000;
/** Learners are promoted automatically up to this many voters. More would increase write latency. */
export const AUTO_PROMOTE_VOTERS_MAX = 5;
/** A leaving leader keeps the leadership until no other voter has asked to leave for this many heartbeats. They ask in each. */
export const LEAVE_TRANSFER_HEARTBEATS = 3;
/** The last voter waits this many election timeouts for learners to catch up or leave, but at most a third of the time that it has to seal. */
export const SEAL_DELAY_ELECTION_TIMEOUTS = 3;

// Leadership

/**
 * The election timeout of a member whose identity records none. Part of the on-disk format, so it
 * does not follow the option's default.
 */
export const UNRECORDED_ELECTION_TIMEOUT_MS = 1_000;
/** Highest leadership priority. Priorities start at 0 and are sent as one byte. */
export const LEADER_PRIORITY_MAX = 100;
/** Interval, in election timeouts, at which a follower reports its priority. A report is valid for twice as long. */
export const PRIORITY_REPORT_TIMEOUTS = 1;
/**
 * Election timeouts for which a member must have reported its priority without interruption before
 * leadership moves to it.
 */
export const PRIORITY_STEADY_TIMEOUTS = 10;
/**
 * Initial backoff, in election timeouts, after a transfer by priority, because the target may
 * transfer leadership back.
 */
export const PRIORITY_BACKOFF_TIMEOUTS_MIN = 20;
/** Maximum backoff, in election timeouts, between transfers by priority. A stable period this long resets it. */
export const PRIORITY_BACKOFF_TIMEOUTS_MAX = 1_280;
/** Maximum number of pending leadership transfer requests from local callers. */
export const LEADER_TRANSFERS_MAX = 64;
/** Maximum lag of a transfer target, because the leader accepts no writes until the target has caught up. */
export const LEADER_TRANSFER_LAG_ENTRIES_MAX = 1_000;
/** Election timeouts to wait for a started transfer to become visible. Raft aborts it after one. */
export const LEADER_TRANSFER_WAIT_TIMEOUTS = 2;
/**
 * A leader's disk is slow if a write takes an election timeout, and this many times as long as on another voter.
 * Equal disks differ by less: a write that waits for a new segment and a store commit takes about six syncs.
 */
export const SLOW_DISK_PEER_FACTOR = 8;
/**
 * Initial backoff, in election timeouts, after a leader with a slow or full disk transfers
 * leadership, because the other disks may be no better.
 */
export const SLOW_DISK_BACKOFF_TIMEOUTS_MIN = 2;
/**
 * Maximum backoff, in election timeouts, between transfers caused by a slow or full disk. A healthy
 * period this long resets it.
 */
export const SLOW_DISK_BACKOFF_TIMEOUTS_MAX = 64;

// Bootstrap and joining

/** Maximum length of a string in a bootstrap or join message, which may come from an unknown peer. */
export const JOIN_TEXT_LENGTH_MAX = 1_000;
/** Maximum number of initial members, the same as the maximum size of a configuration. */
export const INITIAL_MEMBERS_MAX: number = MEMBERS_MAX;
/** A bootstrap list is truncated to this length in messages, which must fit the string limit of bootstrap frames. */
export const BOOTSTRAP_LIST_TEXT_LENGTH_MAX = 400;
/** Interval at which a bootstrapping member logs the members that it is waiting for. */
export const BOOTSTRAP_LOG_INTERVAL_MS = 5_000;
/** Maximum number of warnings about mismatched bootstrap lists: two per possible initial member. */
export const BOOTSTRAP_WARNINGS_MAX: number = 2 * INITIAL_MEMBERS_MAX;
/** Initial delay between polls of another initial member. Any change resets the backoff to this value. */
export const BOOTSTRAP_POLL_MS_MIN = 20;
/** Maximum delay between polls of another initial member. */
export const BOOTSTRAP_POLL_MS_MAX = 1_000;
/**
 * Election timeouts for which a peer must keep reporting a leader before its rejection alone
 * counts. A leader that lost quorum steps down after one, and its followers wait for up to two
 * more.
 */
export const BOOTSTRAP_LEADER_PROOF_TIMEOUTS = 4;
/**
 * The leader drops a join request that is not repeated within this time, and reserves a new
 * member's address for as long.
 */
export const JOIN_REQUEST_TTL_MS = 10_000;
/** Retry delay after a join request gets no response. */
export const JOIN_RETRY_MS = 500;
/**
 * Retry delay after a join request is rejected. A joining node also waits this long before logging
 * that there is no leader.
 */
export const JOIN_REJECTED_RETRY_MS: number = REJECTED_PEER_BACKOFF_MS;

// Peer messages

/** Maximum size of a JSON message from a peer, which is parsed synchronously on the node's thread. */
export const PEER_JSON_BYTES_MAX: number = 1 << 20;
/**
 * The bulk lane must fit the largest entry, a full batch that ends with the largest command.
 * Otherwise that entry would block everything behind it. It may follow a full window of appends.
 */
export const PEER_BULK_LANE_BYTES_MAX: number = COMMAND_BYTES_MAX + RAFT_LIMITS_DEFAULT.maxInflightBytes;

// Corruption check

/** Default interval at which the leader has all members compare hashes of their data. */
export const CORRUPTION_CHECK_INTERVAL_MS = 600_000;
/** Delay before a new leader's first corruption check, as a fraction of the check interval. */
export const CORRUPTION_CHECK_FIRST_FRACTION = 0.1;
/** Records hashed per slice, a few tenths of a millisecond of work. */
export const CORRUPTION_CHECK_SLICE_RECORDS = 1_000;
/**
 * Each slice is followed by a pause this many times as long, which limits the check to a tenth of
 * the thread's time.
 */
export const CORRUPTION_CHECK_PAUSE_FACTOR = 9;
/** Maximum pause between two slices. */
export const CORRUPTION_CHECK_PAUSE_MS_MAX = 5;
/**
 * Election timeouts for which a diverged member keeps requesting the leader's state. Bounded
 * because it applies nothing meanwhile, while its log grows.
 */
export const REPAIR_REQUEST_TIMEOUTS = 30;

// Full disks

/** Interval at which a member that is out of space notifies the others. */
export const FULL_DISK_REPORT_INTERVAL_MS = 500;
/**
 * A report of a full disk expires after this time, four reporting intervals, because the message
 * that space is available again may be lost.
 */
export const FULL_DISK_REPORT_VALID_MS = 2_000;
/**
 * Interval at which a node with a full disk probes for space. Also the initial backoff between
 * attempts to reclaim files.
 */
export const FULL_DISK_PROBE_INTERVAL_MS = 1_000;
/**
 * Maximum time for which probing is suspended while files are being reclaimed, which uses part of
 * the log's reserve.
 */
export const FULL_DISK_RECLAIM_MS_MAX = 10_000;
/** Maximum backoff between attempts to reclaim files. */
export const FULL_DISK_RECLAIM_BACKOFF_MS_MAX = 64_000;
/** On a full disk, history is compacted if it exceeds this fraction of the files' size. */
export const FULL_DISK_HISTORY_FRACTION: number = 1 / 64;
/** Timeout of the compaction that a node with a full disk proposes. */
export const FULL_DISK_COMPACTION_TIMEOUT_MS = 10_000;

// Peer problems

/** A connection problem is logged only after this delay, so that short ones, such as a member restarting, are not. */
export const PEER_PROBLEM_LOG_DELAY_MS = 3_000;
/** Maximum number of problems logged per member until it reconnects. */
export const PEER_PROBLEMS_LOGGED_MAX = 4;

// Quota

/** Fraction of a limit below which growth is allowed again. The hysteresis prevents flapping. */
export const QUOTA_RESUME_FRACTION = 0.95;
/** Measured memory per key and per lease beyond their logical size, including the copies made for a checkpoint. */
export const KEY_INDEX_BYTES = 80;
export const LEASE_INDEX_BYTES = 320;
/** Fraction of the quota above which a leader compacts history early, before rejecting any write. */
export const QUOTA_COMPACT_ABOVE_FRACTION = 0.9;
/** Fraction of the quota that early compaction aims for. */
export const QUOTA_COMPACT_TARGET_FRACTION = 0.8;
/** Early compaction is skipped if it would free less than this fraction of the quota. */
export const QUOTA_COMPACT_FRACTION_MIN: number = 1 / 64;

// Snapshots

/** Snapshots up to this size finish too quickly to need throttling. */
export const SNAPSHOT_UNTHROTTLED_BYTES: number = 64 << 20;
/**
 * Rate at which a large snapshot is sent while clients are writing, so 1 GB takes half a minute.
 * Unthrottled, it would take two thirds of a small machine.
 */
export const SNAPSHOT_THROTTLE_BYTES_PER_MS = 32_000;
/**
 * Snapshots are throttled for this long after the log last grew. Also caps the credit that a
 * stalled stream accumulates.
 */
export const SNAPSHOT_BUSY_WINDOW_MS = 100;
/** Unacknowledged bytes of a snapshot that may always be in flight. */
export const SNAPSHOT_WINDOW_BYTES_MIN: number = 2 << 20;
/**
 * The window grows with the transfer rate up to this size, which bounds the memory of both sender
 * and receiver. It allows 200 MB/s at a round-trip time of 150 ms.
 */
export const SNAPSHOT_WINDOW_BYTES_MAX: number = 32 << 20;
/** Window growth per recently acknowledged byte. The window quadruples each round trip while the link keeps up. */
export const SNAPSHOT_WINDOW_GAIN = 3;
/** The snapshot lane must fit the largest window, which the last chunk may overshoot. */
export const PEER_SNAPSHOT_LANE_BYTES_MAX: number = SNAPSHOT_WINDOW_BYTES_MAX + (2 << 20);
/**
 * Log size that triggers the next snapshot. Only `store: "memory"` and custom state machines take
 * snapshots; without a directory, the log is compacted sooner.
 */
export const SNAPSHOT_LOG_BYTES: number = 256 << 20;
/** Retry delay after a snapshot could not be written, for example on a full disk. */
export const SNAPSHOT_WRITE_RETRY_MS = 5_000;

// Record store

/**
 * Maximum size of the log after the last checkpoint of a record store. A restart reads all of it,
 * although it applies only the end.
 */
export const CHECKPOINT_LOG_BYTES_MAX: number = 64 << 20;
/**
 * Minimum log size that triggers a checkpoint; every batch exceeds it. Between this and the
 * maximum, a checkpoint is due once the log is as large as the state, because a snapshot is then
 * the cheaper way to catch up a follower.
 */
export const CHECKPOINT_LOG_BYTES_MIN: number = 4 << 20;
/** A batch is written to the record store once the log has grown by this much since the last one. */
export const STORE_BATCH_LOG_BYTES: number = 4 << 20;
/** If the checkpoint threshold is small, batches start sooner, so that about this many are written per checkpoint. */
export const STORE_BATCHES_PER_CHECKPOINT = 16;
/**
 * Every batch reads the entire preamble, so a batch starts only after the log has grown by this
 * many times the preamble's size.
 */
export const STORE_PREAMBLE_COST_FACTOR = 4;
/** A batch is also due once superseded unversioned records take this multiple of its log bytes. A typical job has about as much. */
export const STORE_SUPERSEDED_FACTOR = 4;
/** Bytes of the preamble read before yielding to the node's other work. */
export const STORE_PREAMBLE_SLICE_BYTES: number = 256 << 10;
/** Records examined per iteration, whether or not they are written. */
export const STORE_ITERATION_RECORDS_MAX = 4_096;
/** Preamble pages compared per iteration, whether or not they are written. */
export const STORE_ITERATION_PAGES_MAX = 64;

// Threads

/**
 * Largest write or response passed through the shared-memory mailbox. Above this size, two copies
 * cost more than transferring the buffer.
 */
export const MAILBOX_BYTES_MAX = 2_048;

// Custom state machines

/** Maximum number of commands per batch. Every member ignores any beyond it. */
export const OPAQUE_COMMANDS_MAX = 65_536;
/** Maximum total size of one batch's results. A result that does not fit is omitted, and its caller gets an error. */
export const OPAQUE_RESULTS_BYTES_MAX: number = 64 << 20;
/** Initial size of a command buffer, which doubles as needed. */
export const OPAQUE_BATCH_INITIAL_BYTES = 4_096;
/** Calls to a custom state machine that take longer than this are logged, because they block the node. */
export const STATE_MACHINE_SLOW_MS = 100;
/** Minimum interval between warnings about slow calls. */
export const STATE_MACHINE_SLOW_LOG_INTERVAL_MS = 10_000;
/** After this long, reading a snapshot returns what it has so far, to yield to the node's other work. */
export const USER_SNAPSHOT_SLICE_MS_MAX = 2;
/** Maximum number of commands per apply() call, as documented on StateMachine. */
export const APPLY_COMMANDS_MAX = 256;
/** Approximate time budget for queries in one iteration. */
export const QUERY_ITERATION_MS_MAX = 4;
/** Retry delay after the machine fails to produce a snapshot. The log is retained meanwhile. */
export const USER_SNAPSHOT_RETRY_MS = 10_000;
/** A snapshot is aborted if the machine produces no slice for this long. */
export const USER_SNAPSHOT_CHUNK_TIMEOUT_MS = 60_000;

// Call deadlines

/**
 * The granularity of call deadlines, so that thousands of pending calls are scanned infrequently.
 */
export const CALL_EXPIRY_INTERVAL_MS = 20;

/**
 * Records that a listing visits in one iteration. A write takes several iterations and waits for a slice in each, so a
 * slice is kept to some tens of microseconds.
 */
export const LISTING_SLICE_RECORDS = 128;
/** After this many slices without a write, a listing takes slices as long as those of a range, to save iterations. */
export const LISTING_QUIET_SLICES = 256;
/** Up to this length, a loop finds a match sooner than a call into native code does. */
export const LISTING_LOOP_SEARCH_BYTES_MAX = 128;
/** Searching this many bytes costs about as much as visiting a record. */
export const LISTING_BYTES_PER_RECORD = 256;
/** A listing's result ends at the first item beyond this size, which keeps encoding it to a few milliseconds. */
export const LISTING_RESULT_BYTES_MAX: number = 1024 * 1024;
/** Characters on either side of a match in an excerpt. */
export const LISTING_EXCERPT_MARGIN = 40;
/** Keys of one lease that a listing examines. They are read in one slice, because the set may change in between. */
export const LISTING_LEASE_KEYS_MAX = 10_000;
/** Keys that are listed for each lease. */
export const LISTING_LEASE_KEYS_LISTED = 5;
/** Candidates that are listed for each lock. Further ones are only counted. */
export const LISTING_LOCK_CANDIDATES_MAX = 1_000;
/** Bytes of a candidate's value that are listed: its mode and its owner. */
export const LISTING_LOCK_VALUE_BYTES_MAX = 288;

// Diagnostics

/** Default for slowRequestMs. The same as etcd's --warning-unary-request-duration. */
export const SLOW_REQUEST_MS_DEFAULT = 300;
/** Slow requests logged per window. One that is twice as slow as all of those is logged too, so the worst are never hidden. */
export const SLOW_REQUESTS_PER_WINDOW = 5;
export const SLOW_REQUEST_WINDOW_MS = 10_000;
/** Slow requests and events that a member retains. With the lengths below, a full report stays under 500 KB. */
export const SLOW_REQUESTS_MAX = 100;
export const EVENTS_MAX = 200;
export const SLOW_REQUEST_KEY_BYTES_MAX = 200;
export const EVENT_LENGTH_MAX = 500;
/** One hour of samples. */
export const SAMPLE_INTERVAL_MS = 5_000;
export const SAMPLES_MAX = 720;
/** Samples over which a thread's longest delay is reported: one minute, so that no scrape interval misses a blockage. */
export const THREAD_DELAY_SAMPLES = 12;
/** Minutes of WAL syncs from which a disk is judged. */
export const RECENT_SYNC_MINUTES = 5;
/** Log writes and commits whose times are retained. A request older than that many has its wait counted as replication. */
export const TIMELINE_RECORDS = 4_096;
/** A timer that is this late shows that the node's thread was blocked. */
export const NODE_STALL_MS_MIN = 20;
/** How long a member waits for its peers' reports. */
export const DIAGNOSTICS_WAIT_MS = 900;
/** Maximum number of calls that wait for those reports. */
export const DIAGNOSTICS_PENDING_MAX = 32;
/** A larger report is ignored. */
export const DIAGNOSTICS_REPORT_BYTES_MAX: number = 2 << 20;

// Lookups

/** Time per iteration for reading unversioned records. One page of jobs may take a few milliseconds more. */
export const LOOKUP_ITERATION_MS_MAX = 2;
/** Maximum number of lookups that wait for a change. Further ones are rejected, and their callers poll. */
export const LOOKUP_WAITS_MAX = 50_000;
/** A wait responds this long before its call would time out. */
export const LOOKUP_WAIT_MARGIN_MS = 1_000;
/** Minimum interval between two scans for waits that have ended. */
export const LOOKUP_WAIT_SCAN_MS = 250;
/**
 * How long a woken worker has to claim its jobs before the next one is woken too. It exceeds normal commit latency, and
 * is the delay that a hung worker adds.
 */
export const WORKER_WAKE_MS = 100;
/** A member counts the runs of the most recently active queues, for the last hour of their activity. That takes up to 5 MB. */
export const ACTIVITY_INTERVAL_MS = 10_000;
export const ACTIVITY_INTERVALS_MAX = 360;
export const ACTIVITY_QUEUES_MAX = 200;
/** Limits on the stored schedules that a leader advances with one entry. Parsing a cron expression takes up to a millisecond. */
export const SCHEDULE_STEPS_MAX = 128;
export const SCHEDULE_PLANNING_MS_MAX = 2;
/** When a leader tries again to parse a timetable that it does not understand, as a later leader may. */
export const SCHEDULE_REPLAN_MS = 600_000;

// Channels

/** Maximum number of subscriptions on one member. Their announcements together fit into CHANNEL_BACKLOG_BYTES_MAX. */
export const CHANNEL_SUBSCRIPTIONS_MAX = 16_384;
/** A subscriber or peer that falls this far behind loses its backlog. It is twice what one publisher can have pending. */
export const CHANNEL_BACKLOG_BYTES_MAX: number = 16 << 20;
/** Limit on the backlogs of all subscribers, in which a shared batch counts once. The longest are dropped first. */
export const CHANNEL_BACKLOGS_BYTES_MAX: number = 64 << 20;
/** Charged for the objects around each queued batch, and for each further reference to it. */
export const CHANNEL_BATCH_OVERHEAD_BYTES = 256;
export const CHANNEL_REFERENCE_BYTES = 16;
/** Limits on the batches added to backlogs, and on the responses to subscribers, in one iteration. Each takes milliseconds. */
export const CHANNEL_FLUSH_DELIVERIES_MAX = 65_536;
export const CHANNEL_FLUSH_BYTES_MAX: number = 16 << 20;
/** The most that is in flight to a peer, and so the most that a heartbeat waits for if the link suddenly slows down. */
export const CHANNEL_WINDOW_BYTES_MAX: number = 256 << 10;
/** Interval of the probes between members while either has subscribers. They reveal the loss of the last messages. */
export const CHANNEL_TICK_MS = 500;
/** A new subscription waits this many ticks for a peer, and not at all for one that has been silent for as long. */
export const CHANNEL_WAIT_TICKS = 3;
/** After this many silent ticks, subscribers are notified of a gap. It is well beyond a pause for garbage collection. */
export const CHANNEL_SILENT_TICKS_MAX = 6;
/** Number of remote publishers whose last batch is remembered, to keep their messages in order across a failover. */
export const CHANNEL_PUBLISHERS_MAX = 16_384;
/**
 * Channels may take this long between two iterations. Node.js delivers up to 1,000 messages from a port before it reads any
 * socket, so a busy publisher could otherwise starve Raft.
 */
export const BYPASS_MS_MAX = 5;
