/** The limits and timeouts that several files of this feature share. */

/** Maximum number of limiters in the metrics, which bounds the cost and the cardinality of a scrape. */
export const RATE_LIMIT_METRICS_LIMITERS_MAX = 100;
/** Maximum length of a window, a block or a wait: about ten years. Replicated. */
export const RATE_LIMIT_WINDOW_MS_MAX: number = 3_660 * 86_400_000;
/** Maximum number of keys that one command resets, or one lookup returns, which takes about a millisecond. Replicated. */
export const RATE_LIMIT_PAGE_KEYS = 1_000;

/** A store that cannot know its limit writes this many hits per key and window, and counts further ones in batches. */
export const UNKNOWN_LIMIT_EXACT_HITS = 1_000;
