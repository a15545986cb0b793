/** Limits and timeouts of src/adapters. */

/** Timeout for the health check of a remote client. It is below the default timeout of a Kubernetes probe. */
export const HEALTH_CHECK_TIMEOUT_MS = 900;
/** The part of Fastify's `pluginTimeout` for which the preClose hook waits for background work. */
export const PRE_CLOSE_TIMEOUT_SHARE = 0.9;
/** The TTL of a session whose cookie has no expiry. It is that of connect-redis. */
export const SESSION_TTL_MS_DEFAULT = 86_400_000;
