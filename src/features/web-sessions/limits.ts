/** The defaults, intervals and shared limits of this feature. */

/** Maximum size of a web session's data, and of its cookie. Every request reads both, and a touch copies them. Replicated. */
export const WEB_SESSION_BYTES_MAX: number = 64 << 10;
/** About ten years, which is longer than browsers keep a cookie. Replicated. */
export const WEB_SESSION_TTL_MS_MAX: number = 3_660 * 86_400_000;
/** Maximum number of sessions per lookup, which keeps a response within a few MiB. Replicated. */
export const WEB_SESSION_LOOKUP_MAX = 32;

// adapters/session-backend.ts
/** The TTL of a session whose cookie has no expiry. It is that of connect-redis. */
export const SESSION_TTL_MS_DEFAULT = 86_400_000;
