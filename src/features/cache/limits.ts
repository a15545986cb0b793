/** The limits that several files of this feature share. */

export const CACHES_PREFIX = "__d-engine/caches/";
/** Long enough for most URLs. Replicated. */
export const CACHE_KEY_BYTES_MAX = 1_024;
/** With its key, a value fits the default limit on requests. Replicated. */
export const CACHE_VALUE_BYTES_MAX: number = 1 << 20;
/** About ten years. Replicated. */
export const CACHE_TTL_MS_MAX: number = 3_660 * 86_400_000;
/** Maximum number of keys in a report of reads. Replicated. */
export const CACHE_REPORT_KEYS_MAX = 256;
/** How long a claim lasts unless its loader renews it, and thus how long a dead loader delays the others. Replicated. */
export const CACHE_CLAIM_MS = 4_000;
/** Maximum number of entries per lookup. */
export const CACHE_LOOKUP_ENTRIES_MAX = 1_000;
