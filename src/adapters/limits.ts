/** Limits and timeouts of src/adapters. */

/** Timeout for the health check of a remote client. It is below the default timeout of a Kubernetes probe. */
export const HEALTH_CHECK_TIMEOUT_MS = 900;
/** The part of Fastify's `pluginTimeout` for which the preClose hook waits for background work. */
export const PRE_CLOSE_TIMEOUT_SHARE = 0.9;
