/**
 * The limits that several files of src/core share. Here and elsewhere, a constant marked "Replicated" is part of the format: a
 * member with another value would apply the same log differently, so changing one needs a new feature level. The same holds
 * for any other limit that can make a command fail.
 */

// Authentication

/**
 * Maximum number of revoked tokens recorded per user. Evicting one invalidates all of the user's
 * tokens that are at least as old.
 * Replicated.
 */
export const USER_REVOCATIONS_MAX = 32;

// Users and roles

/** The latest valid wall-clock time, the end of the year 9999. Replicated. */
export const WALL_MS_MAX = 253_402_300_799_999;
/** Maximum number of revisions whose timestamps and authors one call looks up, in about a millisecond. */
export const REVISION_LOOKUPS_MAX = 256;
/** Maximum length of a user or role name, in UTF-16 code units. Replicated. */
export const AUTH_NAME_LENGTH_MAX = 256;
/** Maximum number of users. AUTH_STORE_BYTES_MAX also limits their total size. Replicated. */
export const USERS_MAX = 65_536;
/** Maximum number of roles. AUTH_STORE_BYTES_MAX also limits their total size. Replicated. */
export const ROLES_MAX = 65_536;
/** Maximum number of roles per user, which bounds the work of one permission check. Replicated. */
export const USER_ROLES_MAX = 256;
/** Maximum number of permissions per role. Every change to a role rebuilds all of them. Replicated. */
export const ROLE_GRANTS_MAX = 4_096;
/**
 * Limit on the JSON size of all users and roles. 10,000 users with ten roles each plus 1,000 roles
 * with 100 ranges each take about 7 MB.
 * Replicated.
 */
export const AUTH_STORE_BYTES_MAX = 16_777_216;

// Transactions

/**
 * Default for `limits.maxTxnOps`, the limit on a transaction's comparisons and on the operations in
 * each branch. It matches etcd's --max-txn-ops.
 */
export const TXN_OPS_MAX = 128;
/**
 * Hard limit on the comparisons and operations in one transaction, including nested ones. It
 * applies even if `limits.maxTxnOps` is higher.
 * Replicated.
 */
export const TXN_OPS_CEILING = 10_000;
/** Maximum nesting depth of transactions, which bounds the recursion that decodes and validates them. Replicated. */
export const TXN_DEPTH_MAX = 16;
/**
 * Maximum number of keys that the comparisons and ranges of one write transaction may scan. Such a
 * transaction blocks all other writes, and this many keys take tens of milliseconds.
 * Replicated.
 */
export const TXN_KEYS_MAX = 100_000;

// Results

/**
 * Size of the leading part of a write's result in which long values are inlined. The rest are
 * fetched from history (kv/results/omitted-values.ts). It is below RESULT_BYTES_GUARANTEED.
 * Replicated.
 */
export const RESULT_INLINE_BYTES = 3_072;
/**
 * Maximum size of a result without its values, above which a command counts as wide
 * (kv/commands/wide-commands.ts).
 * Replicated.
 */
export const NARROW_RESULT_BYTES = 4_096;
/**
 * A result up to this size is never truncated, however far behind its caller is. It fits the result
 * of any command that is not wide.
 * Replicated.
 */
export const RESULT_BYTES_GUARANTEED: number = RESULT_INLINE_BYTES + NARROW_RESULT_BYTES + 16;
/** Limit on the total result size of one batch or one range. A larger range must be paginated. Replicated. */
export const RESULT_BYTES_MAX = 67_108_864;
/**
 * A value of at most this length is never omitted from a result, because it is about as long as the
 * reference to it.
 */
export const VALUE_INLINE_BYTES = 64;

// Replicated data

/**
 * Maximum key size. An interval bound may be one byte longer. Like every limit in this section, it
 * is part of the format: a member with another value would apply the same log differently.
 * Replicated.
 */
export const KEY_BYTES_MAX = 32_768;
/** Maximum size of a command, excluding its session. Also the ceiling for the `maxRequestBytes` option. Replicated. */
export const COMMAND_BYTES_MAX = 16_777_216;
/**
 * Maximum number of live keys. It is fixed, so that whether a command is applied never depends on
 * an individual member's memory.
 * Replicated.
 */
export const KEYS_MAX = 16_777_216;
/** Maximum logical size of the live keys (docs/formats.md). Fixed for the same reason as KEYS_MAX. Replicated. */
export const DATA_BYTES_MAX = 4_294_967_296;
/**
 * Limit on the total size of the values that one batch's `ignoreValue` puts keep, and of the keys and values
 * that its moves copy. Without it, a few bytes of log could consume a lot of memory.
 * Replicated.
 */
export const KEPT_BYTES_MAX = 67_108_864;
/**
 * Maximum number of commands in a batch; any beyond it are not applied. Generated lease and session
 * IDs have 16 bits for a command's position.
 * Replicated.
 */
export const COMMANDS_MAX = 65_536;

// Requests

/**
 * Default for `maxRequestBytes`, which covers one command's key, value and header. It matches
 * etcd's --max-request-bytes (1.5 MiB).
 * Replicated.
 */
export const REQUEST_BYTES_MAX = 1_572_864;

// Leases

/** Maximum TTL: 285 years, the same as in etcd. Replicated. */
export const TTL_MS_MAX = 9_000_000_000_000;
/**
 * Maximum number of leases in the store. It is fixed, so that whether a command is applied never
 * depends on an individual member's memory.
 * Replicated.
 */
export const LEASES_MAX = 1_000_000;
/** Maximum number of IDs in one renewal. A node that keeps more leases alive sends several. Replicated. */
export const RENEWED_LEASES_MAX = 65_536;

// Sessions

/** Maximum number of open sessions, which bounds the replicated deduplication state. Opening another is rejected. Replicated. */
export const SESSIONS_MAX = 4_096;
/** Maximum number of in-flight writes per session. A full batch of COMMANDS_MAX commands fits. Replicated. */
export const SESSION_WINDOW_MAX = 65_536;
/** Limit on the sum of all session windows, which bounds the memory of their ring buffers. Replicated. */
export const SESSION_SLOTS_MAX = 4_194_304;
/**
 * Maximum size of a result that a session caches, excluding its header. For a larger result, only
 * the outcome and the revision are cached. The results of one entry that exceed RESULT_BYTES_GUARANTEED
 * share this budget, because every member encodes them, with or without a caller.
 * Replicated.
 */
export const CACHED_RESULT_BYTES_MAX: number = 4 << 20;

// Unversioned records

/**
 * Maximum size of the prefix of a queue or a rate limiter, with its namespace. It is part of the key of each of its records.
 * Replicated.
 */
export const RECORD_PREFIX_BYTES_MAX = 2_048;
/** The logical size of a record besides its key and value. It covers the table's headers and three indexes. Replicated. */
export const UNVERSIONED_RECORD_OVERHEAD_BYTES = 160;
/**
 * A restore advances the sequence by this much per revision that it skips. A queue writes several records per job. Replicated.
 */
export const SEQUENCE_BUMP_PER_REVISION = 1_000;

/**
 * Clients store a longer name of a record, such as a limiter's key, as its hash, so that whoever chooses the
 * keys cannot choose their size. Replicated.
 */
export const RECORD_NAME_BYTES_MAX = 128;

// Usage limits

/**
 * Maximum number of users and prefixes that can have limits. Each takes one slot in which threads
 * count its usage.
 * Replicated.
 */
export const USAGE_LIMITS_MAX = 1_024;
/** Maximum size of a prefix that has limits. Replicated. */
export const USAGE_LIMIT_PREFIX_BYTES_MAX = 256;
/** Default limit on one user's leases: a quarter of LEASES_MAX, so that one user cannot take them all. Replicated. */
export const USER_LEASES_MAX = 250_000;
/** Default limit on one user's sessions: a third of the clients' share of SESSIONS_MAX. Replicated. */
export const USER_SESSIONS_MAX = 1_024;
/** Default limit on one user's open scans: a quarter of SCANS_MAX. Replicated. */
export const USER_SCANS_MAX = 2_500;

// Watches

/**
 * Flow-control credit that each watch message costs in addition to its content, so that empty
 * messages are bounded too. The node charges it and every consumer returns it.
 */
export const WATCH_MESSAGE_OVERHEAD_BYTES = 64;
/**
 * A revision with more events than this is sent in parts, so that a revision with a million events
 * needs no more memory than one with ten thousand.
 */
export const REVISION_PART_EVENTS = 8_192;
/**
 * A watch reset up to this size is a single output. A larger one is sent in parts of about this
 * size, so that a reset of any size uses bounded memory.
 */
export const RESET_BYTES_MAX = 262_144;

// Work accounting

/** In a transaction, copying this many bytes (2 ** 12) costs about as much as handling one record. */
export const TXN_COPY_BYTES_PER_RECORD_LOG2 = 12;

// Reads

/** Maximum number of point reads in a batch, which bounds the work of serving it in one step. */
export const POINT_READS_MAX = 65_536;
/** Maximum number of pins held by scans, whose duration is up to the client. */
export const SCANS_MAX = 10_000;
/**
 * Maximum number of pins. Every range read needs one briefly, so this is twice SCANS_MAX and scans
 * cannot exhaust them.
 */
export const PINS_MAX: number = 2 * SCANS_MAX;

// Membership

/** Maximum length of a member name. It fits any host name, which is the default. */
export const MEMBER_NAME_LENGTH_MAX = 255;
/** Maximum number of members, which bounds every loop over them. It exceeds any useful number of voters. */
export const MEMBERS_MAX = 64;
/** Maximum number of client addresses in a member's record, which bounds the size of a configuration. */
export const CLIENT_ADDRESSES_MAX = 16;

// Raft

/**
 * If the wall clock and the monotonic clock have drifted apart by more than this, the machine was
 * suspended and the leader lease is dropped. It is also the floor of the default `leaseDriftMs`.
 */
export const SUSPENSION_MS = 50;
/**
 * The highest valid term. No cluster holds this many elections, and incrementing a valid term
 * always yields a safe integer.
 */
export const TERM_MAX: number = 2 ** 52;
/**
 * Maximum number of tiebreak wins in a configuration. A joint configuration can need two, and each costs every replica one
 * request whenever it checks the bucket.
 */
export const WINS_MAX = 3;

// History retention

/**
 * History limits. History beyond either one is compacted, except that the last entry's revisions
 * are always kept.
 */
export interface HistoryLimits {
  readonly maxRevisions: number;
  readonly maxBytes: number;
}

/**
 * Limits on the compacted history that watchers may keep in memory. Watchers that are not in the
 * middle of a revision are also capped by the history limits themselves.
 */
export const RETAINED_HISTORY_LIMITS: HistoryLimits = { maxRevisions: 100_000, maxBytes: 64 << 20 };

// Large revisions

/** Size limits for one part of a large revision. A part ends with the event that fills it. */
export interface PartLimits {
  events: number;
  bytes: number;
  /**
   * Limit on the total size of the parts that a cohort's watchers hold at once. Above it, a part is
   * full at `minBytes`.
   */
  totalBytes: number;
  minBytes: number;
}

// Raft flow control

/** Limits on memory and on in-flight messages. */
export interface RaftLimits {
  /**
   * Persisted and applied entries are evicted from memory while the log exceeds this size. Default:
   * 64 MiB.
   */
  readonly maxEntriesInMemoryBytes: number;
  /**
   * Limits on a follower's unacknowledged appends, in messages and in bytes. Defaults: 256 and
   * 24 MiB, which lets a member catch up at 160 MB/s over a round-trip time of 150 ms.
   */
  readonly maxInflightMessages: number;
  readonly maxInflightBytes: number;
  /**
   * Limit on the size of the entries in one append. A single larger entry is still sent. A follower
   * hears nothing else while an append arrives. Default: 256 KiB, half a second at 4 Mbit/s.
   */
  readonly maxAppendBytes: number;
  /**
   * Limit on the size of the leader's entries that are not yet committed or not yet persisted
   * locally. Above it, proposals are rejected. Default: 64 MiB.
   */
  readonly maxUncommittedBytes: number;
  /** A new member gets a snapshot instead of a log that is longer than this. Default: Infinity. */
  readonly maxReplayEntries: number;
}

export const RAFT_LIMITS_DEFAULT: RaftLimits = {
  maxEntriesInMemoryBytes: 64 << 20,
  maxInflightMessages: 256,
  maxInflightBytes: 24 << 20,
  maxAppendBytes: 256 << 10,
  maxUncommittedBytes: 64 << 20,
  maxReplayEntries: Number.POSITIVE_INFINITY,
};

/** Maximum number of items in the result of a listing. */
export const LISTING_ITEMS_MAX = 10_000;
/**
 * Maximum length of a search text or delimiter. One value is searched without yielding, and the Boyer-Moore tables of
 * indexOf() cover only this many characters, beyond which its worst case is no longer linear.
 */
export const SEARCH_TEXT_BYTES_MAX = 250;

/** The part of the free space that all evictable records together may borrow. Replicated. */
export const BORROWED_POOL_SHARE: number = 3 / 4;

/** Raft's timing, as in etcd. connect() assumes it too. */
export const ELECTION_TIMEOUT_MS_DEFAULT = 1_000;
export const HEARTBEAT_MS_DEFAULT = 100;

// kv/machine/machine.ts
/** The history limits until a command sets others. Replicated. */
export const DEFAULT_HISTORY_LIMITS: HistoryLimits = { maxRevisions: 100_000, maxBytes: 67_108_864 };
