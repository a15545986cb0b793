/**
 * Hard limits on the replicated data. They are part of the format: a member with different limits
 * would apply the same log differently. Callers can set lower limits for themselves through the
 * engine options (engine/options/engine-options.ts).
 */
import type { KeyInterval } from "../bytes.ts";

/**
 * Maximum key size. Keys cannot be empty. An interval bound may be one byte longer, and the start
 * of an interval may be empty.
 */
export const KEY_BYTES_MAX = 32_768;

/**
 * Returns an equivalent interval whose bounds have at most KEY_BYTES_MAX + 1 bytes. Truncation is
 * safe because the bound remains longer than any key, so every key still sorts on the same side of
 * it.
 */
export function truncateBounds({ start, end }: KeyInterval): KeyInterval {
  return { start: truncateBound(start), end: end === undefined ? undefined : truncateBound(end) };
}

function truncateBound(bound: Uint8Array): Uint8Array {
  // Copy, because a view would retain the whole buffer.
  return bound.length <= KEY_BYTES_MAX + 1 ? bound : Uint8Array.from(bound.subarray(0, KEY_BYTES_MAX + 1));
}

/**
 * Maximum size of a command, excluding its session. Also the ceiling for `requestBytesMax`, which
 * limits what a caller may send.
 */
export const COMMAND_BYTES_MAX = 16_777_216;

/** Default for `requestBytesMax`, which covers one command's key, value and header. */
export const REQUEST_BYTES_MAX = 1_572_864;

/** Maximum TTL: 285 years. */
export const TTL_MS_MAX = 9_000_000_000_000;

/**
 * Store-wide limits on leases, live keys and logical bytes (docs/formats.md). They ensure that
 * whether a command is applied never depends on an individual member's memory.
 */
export const LEASES_MAX = 1_000_000;

export const KEYS_MAX = 16_777_216;
export const DATA_BYTES_MAX = 4_294_967_296;
/**
 * Hard limit on the comparisons and operations in one transaction, including nested ones. It
 * applies even if a caller configures a higher limit.
 */
export const TXN_OPS_CEILING = 10_000;

/** Maximum nesting depth of transactions. */
export const TXN_DEPTH_MAX = 16;

/**
 * Limit on the total size of the values that one batch's puts keep, and thus write to history
 * again. Without it, a few bytes of log could consume a lot of memory. A caller that occasionally
 * waits for a response stays far below it.
 */
export const KEPT_BYTES_MAX = 67_108_864;

/**
 * Maximum number of keys that the comparisons and ranges of one write transaction may scan. Such a
 * transaction blocks all other writes, and this many keys take tens of milliseconds. For example,
 * it can find the first of 100,000 keys by revision, but cannot sort 100,000 keys.
 */
export const TXN_KEYS_MAX = 100_000;

/** Maximum number of commands in a batch. Any beyond it are not applied. */
export const COMMANDS_MAX = 65_536;

/** Returns whether this is a valid lease TTL: whole milliseconds from 1 to TTL_MS_MAX. */
export function isTtl(ttlMs: number): boolean {
  return Number.isSafeInteger(ttlMs) && ttlMs >= 1 && ttlMs <= TTL_MS_MAX;
}

/** Maximum number of open sessions. Opening another is rejected. */
export const SESSIONS_MAX = 4_096;

/** Maximum number of in-flight writes per session. */
export const SESSION_WINDOW_MAX = 65_536;

/** Limit on the sum of all session windows. */
export const SESSION_SLOTS_MAX = 4_194_304;

/**
 * A session ID ends with the batch position of the command that opened it. Members open their
 * sessions at position 0 and clients at this position, so a client cannot interfere with a member's
 * sequenced writes.
 */
export const CLIENT_SESSION_POSITION = 1;

/** The fraction of both limits that client sessions may use. The rest is reserved for members. */
export const CLIENT_SESSIONS_SHARE = 0.75;

/** Minimum idle timeout of a session. */
export const SESSION_LIFE_MS_MIN = 1_000;

/** Maximum idle timeout: 30 days. After that, the window of a client that never returns is reclaimed. */
export const SESSION_LIFE_MS_MAX = 2_592_000_000;

/**
 * Maximum size of a cached result, excluding its header. For a larger result, only the outcome and
 * the revision are cached.
 */
export const CACHED_RESULT_BYTES_MAX = 4_096;

/** A write's result includes long values only within this many bytes (results/omitted-values.ts). */
export const RESULT_INLINE_BYTES = 3_072;
/** The most that the result of a command that is not wide needs besides (commands/wide-commands.ts). */
export const NARROW_RESULT_BYTES = 4_096;
/** A result of this length is never cut, however far behind its caller is. */
export const RESULT_BYTES_GUARANTEED: number = RESULT_INLINE_BYTES + NARROW_RESULT_BYTES + 16;

/** The overhead charged per cached result, in addition to its size. */
export const CACHED_RESULT_OVERHEAD_BYTES = 256;

/**
 * Limit on the cached results of all sessions combined. Beyond it, the oldest results are reduced
 * to their outcome and revision.
 */
export const RESULT_CACHE_BYTES_MAX = 67_108_864;

/** Returns whether these are valid parameters for opening a session. */
export function areValidSessionParams({ window, lifeMs }: { readonly window: number; readonly lifeMs: number }): boolean {
  return isSessionWindow(window) && isSessionIdleTimeout(lifeMs);
}

/** Returns whether this is a valid window of in-flight writes for a session. */
export function isSessionWindow(window: number): boolean {
  return Number.isSafeInteger(window) && window >= 1 && window <= SESSION_WINDOW_MAX;
}

/** Returns whether this is a valid session idle timeout, in whole milliseconds. */
export function isSessionIdleTimeout(lifeMs: number): boolean {
  return Number.isSafeInteger(lifeMs) && lifeMs >= SESSION_LIFE_MS_MIN && lifeMs <= SESSION_LIFE_MS_MAX;
}

/** Limit on the total result size of one batch or one range. */
export const RESULT_BYTES_MAX = 67_108_864;

/**
 * Once an entry has expired this many keys, it expires no more leases. The remaining due leases
 * expire with the next entry.
 */
export const EXPIRED_KEYS_MAX = 1_000;

/** Maximum number of IDs in one renewal. A node that keeps more leases alive sends several. */
export const RENEWED_LEASES_MAX = 65_536;

/** Maximum length of a user or role name, in UTF-16 code units. */
export const AUTH_NAME_LENGTH_MAX = 256;
export const USERS_MAX = 65_536;
export const ROLES_MAX = 65_536;
/** Maximum roles per user and permissions per role. */
export const USER_ROLES_MAX = 256;
export const ROLE_GRANTS_MAX = 4_096;
/**
 * Limit on the JSON size of all users and roles. 10,000 users with ten roles each plus 1,000 roles
 * with 100 ranges each take about 7 MB.
 */
export const AUTH_STORE_BYTES_MAX = 16_777_216;
/** Maximum number of users and prefixes that can have limits, and maximum size of such a prefix. */
export const USAGE_LIMITS_MAX = 1_024;
export const USAGE_LIMIT_PREFIX_BYTES_MAX = 256;
/** The default limits of one user: a quarter of all leases and scans, and a third of the clients' sessions. */
export const USER_LEASES_MAX = 250_000;
export const USER_SESSIONS_MAX = 1_024;
export const USER_SCANS_MAX = 2_500;
/** How many revoked tokens are remembered for one user. Forgetting one invalidates all tokens that are as old. */
export const USER_REVOCATIONS_MAX = 32;
/** How many revoked tokens of an external issuer are remembered in total. */
export const ISSUER_REVOCATIONS_MAX = 8_192;
/** The length of a token's id. */
export const TOKEN_ID_LENGTH = 16;

/** The credit charged per output in addition to its content. Consumers include it when they return credit. */
export const WATCH_MESSAGE_OVERHEAD_BYTES = 64;
