/** The defaults, intervals and shared limits of this feature. */

/** Maximum number of limiters in the metrics, which bounds the cost and the cardinality of a scrape. */
export const RATE_LIMIT_METRICS_LIMITERS_MAX = 100;
/** Maximum length of a window, a block or a wait: about ten years. Replicated. */
export const RATE_LIMIT_WINDOW_MS_MAX: number = 3_660 * 86_400_000;
/** Maximum number of keys that one command resets, or one lookup returns, which takes about a millisecond. Replicated. */
export const RATE_LIMIT_PAGE_KEYS = 1_000;

/** A store that cannot know its limit writes this many hits per key and window, and counts further ones in batches. */
export const UNKNOWN_LIMIT_EXACT_HITS = 1_000;

// cli/feature.ts
/** Default number of keys that `rate-limit top` shows: about one screen. */
export const CLI_RATE_LIMIT_KEYS_DEFAULT = 20;

// client/base-limiter.ts
/** How long a client checks with a read before it writes, after it has found a limiter full or a key exhausted. */
export const RATE_LIMIT_RECHECK_MS = 1_000;

// client/bucket-limiter.ts
/** How far away a turn of wait() may be by default. Busy workers queue up for minutes, and their jobs must not fail for that. */
export const RATE_LIMIT_WAIT_MS_DEFAULT = 600_000;

// client/window-shares.ts
/** How long a client that got no share decides exactly before it asks again. */
export const SHARE_RETRY_MS = 1_000;

// state/limiter-machine.ts
/** When a new key should be retried if other data, and not its limiter's own keys, has taken the space. Replicated. */
export const RATE_LIMIT_FULL_RETRY_MS = 1_000;
