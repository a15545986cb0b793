/**
 * The bounds of the replicated data. They are part of the format: a member with other bounds would
 * apply the same log differently. A caller can set lower ones for itself with the options of the
 * engine (client/options/engine-options.ts).
 */
import type { KeyInterval } from "../bytes.ts";

/**
 * A key has 1 to this many bytes. The bound of an interval may have one byte more, and its start
 * may be empty.
 */
export const KEY_BYTES_MAX = 32_768;

/**
 * Returns an interval that holds the same keys, and whose bounds have at most KEY_BYTES_MAX + 1
 * bytes. A longer bound can be cut to that length: it is still longer than every key, so each key
 * sorts on the same side of it as before.
 */
export function withShortBounds({ start, end }: KeyInterval): KeyInterval {
  return { start: shortBound(start), end: end === undefined ? undefined : shortBound(end) };
}

function shortBound(bound: Uint8Array): Uint8Array {
  // The bytes are copied, because a view would keep the whole buffer in memory.
  return bound.length <= KEY_BYTES_MAX + 1 ? bound : Uint8Array.from(bound.subarray(0, KEY_BYTES_MAX + 1));
}

/**
 * The size of the largest command that can be applied, without its session. `requestBytesMax`
 * limits what a caller may send and is at most this.
 */
export const COMMAND_BYTES_MAX = 16_777_216;

/** The default of `requestBytesMax`: key, value and header of one command together. */
export const REQUEST_BYTES_MAX = 1_572_864;

/** The longest time to live: 285 years. */
export const TTL_MS_MAX = 9_000_000_000_000;

/**
 * The bounds of a whole state: leases, live keys, and logical bytes (docs/formats.md). Because of
 * them, the memory of a single member never decides whether a command is applied.
 */
export const LEASES_MAX = 1_000_000;

export const KEYS_MAX = 16_777_216;
export const DATA_BYTES_MAX = 4_294_967_296;
/**
 * The bound on comparisons and operations of one transaction, nested ones included. It holds even
 * if a caller has set a higher limit of its own.
 */
export const TXN_OPS_CEILING = 10_000;

/** How deep transactions may be nested. */
export const TXN_DEPTH_MAX = 16;

/**
 * The bound on values that the puts of one batch keep and so write to history again. Without it, a
 * few bytes in the log could fill much memory. A caller that waits for an answer now and then
 * stays far below it.
 */
export const KEPT_BYTES_MAX = 67_108_864;

/**
 * How many keys the comparisons and ranges of one writing transaction may look at. All other
 * writes wait for such a transaction. This many keys take some tens of milliseconds. Example: the
 * first of 100,000 keys by revision is found, but 100,000 keys are not sorted.
 */
export const TXN_KEYS_MAX = 100_000;

/** The largest number of commands in one batch. Further ones are not applied. */
export const COMMANDS_MAX = 65_536;

/** Tells whether a lease may have this time to live: whole milliseconds from 1 to TTL_MS_MAX. */
export function isTtl(ttlMs: number): boolean {
  return Number.isSafeInteger(ttlMs) && ttlMs >= 1 && ttlMs <= TTL_MS_MAX;
}

/** The largest number of sessions in one state. A further one is refused. */
export const SESSIONS_MAX = 4_096;

/** How many writes of one session may be unanswered at once. */
export const SESSION_WINDOW_MAX = 65_536;

/** The bound on the windows of all sessions together. */
export const SESSION_SLOTS_MAX = 4_194_304;

/**
 * The id of a session ends with the place of the command that opened it. Members open theirs at
 * place 0, and clients at this place. So no client can disturb the numbered writes of a member.
 */
export const CLIENT_SESSION_PLACE = 1;

/** A client gets a session only within this share of both bounds. The rest is kept for members. */
export const CLIENT_SESSIONS_SHARE = 0.75;

/** The shortest time that a session may be set to last without use. */
export const SESSION_LIFE_MS_MIN = 1_000;

/**
 * The longest such time: 30 days. After it, the window of a client that never returns is free
 * again.
 */
export const SESSION_LIFE_MS_MAX = 2_592_000_000;

/**
 * The longest answer that is remembered, without its header. Of a longer one, only the outcome and
 * the revision are kept.
 */
export const ANSWER_BYTES_KEPT_MAX = 4_096;

/** A write's result includes long values only within this many bytes (results/omitted-values.ts). */
export const RESULT_INLINE_BYTES = 3_072;
/** The most that the result of a command that is not wide needs besides (commands/wide-commands.ts). */
export const NARROW_RESULT_BYTES = 4_096;
/** A result of this length is never cut, however far behind its caller is. */
export const RESULT_BYTES_GRANTED: number = RESULT_INLINE_BYTES + NARROW_RESULT_BYTES + 16;

/** How much a remembered answer counts in addition to its bytes. */
export const ANSWER_OVERHEAD_BYTES = 256;

/**
 * The bound on the remembered answers of all sessions together. Beyond it, the oldest answers are
 * reduced to outcome and revision.
 */
export const ANSWERS_BYTES_MAX = 67_108_864;

/** Tells whether a session may be opened with these values. */
export function areSessionBounds({ window, lifeMs }: { readonly window: number; readonly lifeMs: number }): boolean {
  return isSessionWindow(window) && isSessionLife(lifeMs);
}

/** Tells whether a session may have this window of unanswered writes. */
export function isSessionWindow(window: number): boolean {
  return Number.isSafeInteger(window) && window >= 1 && window <= SESSION_WINDOW_MAX;
}

/** Tells whether a session may last this long without use. The time is in whole milliseconds. */
export function isSessionLife(lifeMs: number): boolean {
  return Number.isSafeInteger(lifeMs) && lifeMs >= SESSION_LIFE_MS_MIN && lifeMs <= SESSION_LIFE_MS_MAX;
}

/** The bound on the answers of one batch, or of one range, together. */
export const ANSWER_BYTES_MAX = 67_108_864;

/**
 * The number of keys after which an entry ends no further lease. The remaining leases that are due
 * end with the next entry.
 */
export const EXPIRED_KEYS_MAX = 1_000;

/** The largest number of ids in one renewal. A node that keeps more leases alive sends several. */
export const RENEWED_LEASES_MAX = 65_536;

/** The length of the name of a user or a role, in UTF-16 units. */
export const NAME_LENGTH_MAX = 256;
export const USERS_MAX = 65_536;
export const ROLES_MAX = 65_536;
/** The roles of one user, and the permissions of one role. */
export const USER_ROLES_MAX = 256;
export const ROLE_GRANTS_MAX = 4_096;
/**
 * All users and roles together, as JSON. 10,000 users with ten roles each and 1,000 roles with 100
 * ranges each take about 7 MB.
 */
export const ACCOUNTS_BYTES_MAX = 16_777_216;
/** So many users and prefixes can have limits, and such a prefix has at most so many bytes. */
export const LIMITED_MAX = 1_024;
export const LIMITED_PREFIX_BYTES_MAX = 256;
/** The default limits of one user: a quarter of all leases and scans, and a third of the clients' sessions. */
export const USER_LEASES_MAX = 250_000;
export const USER_SESSIONS_MAX = 1_024;
export const USER_SCANS_MAX = 2_500;
/** How many revoked tokens are remembered for one user. Forgetting one invalidates all tokens that are as old. */
export const USER_REVOCATIONS_MAX = 32;
/** The length of a token's id. */
export const TOKEN_ID_LENGTH = 16;
