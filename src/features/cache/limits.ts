/** The defaults, intervals and shared limits of this feature. */

export const CACHES_PREFIX = "__d-engine/caches/";
/** Long enough for most URLs. Replicated. */
export const CACHE_KEY_BYTES_MAX = 1_024;
/** A value is one entry of the log, which delays other writes for tens of milliseconds at this size. Replicated. */
export const CACHE_VALUE_BYTES_MAX: number = 8 << 20;
/** About ten years. Replicated. */
export const CACHE_TTL_MS_MAX: number = 3_660 * 86_400_000;
/** Maximum number of keys in a report of reads. Replicated. */
export const CACHE_REPORT_KEYS_MAX = 256;
/** How long a claim lasts unless its loader renews it, and thus how long a dead loader delays the others. Replicated. */
export const CACHE_CLAIM_MS = 4_000;
/** Maximum number of entries per lookup. */
export const CACHE_LOOKUP_ENTRIES_MAX = 1_000;

// client/cache-loads.ts
/** The delays between reads while another client loads. An engine's reads cost next to nothing. */
export const LOAD_POLL_MS = { min: 2, max: 50 };

// client/named-cache.ts
export const LOAD_MS_DEFAULT = 30_000;
export const PAGE_ENTRIES_DEFAULT = 100;

// client/read-reporter.ts
/** How long reads are collected, which limits the writes that a client causes by reading. */
export const REPORT_INTERVAL_MS = 2_000;

// node/eviction-log.ts
/** A full cache evicts all the time, which most applications intend, so the warning is rare. */
export const EVICTION_WARNING_INTERVAL_MS = 86_400_000;
