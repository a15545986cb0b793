/** Limits and timeouts of src/adapters. */

/** Timeout for the health check of a remote client. It is below the default timeout of a Kubernetes probe. */
export const HEALTH_CHECK_TIMEOUT_MS = 900;
/** The part of Fastify's `pluginTimeout` for which the preClose hook waits for background work. */
export const PRE_CLOSE_TIMEOUT_SHARE = 0.9;
/** The TTL of a session whose cookie has no expiry. It is that of connect-redis. */
export const SESSION_TTL_MS_DEFAULT = 86_400_000;
/** Number of IDs under which the Express store recognizes one object. An application may reuse a cookie for all sessions. */
export const SESSION_IDS_PER_OBJECT_MAX = 8;

/** A Socket.IO message is published in parts of this size, because the result of fetchSockets() can exceed any limit. */
export const SOCKET_IO_PART_BYTES: number = 64 << 10;
/** Maximum size of a Socket.IO message. Its parts are published at once, and a client can have no more pending. */
export const SOCKET_IO_MESSAGE_BYTES_MAX: number = 8 << 20;
/** Limit on the incomplete messages of all other servers, which holds eight of the largest. */
export const SOCKET_IO_PARTIAL_BYTES_MAX: number = 8 * SOCKET_IO_MESSAGE_BYTES_MAX;
/** After a gap, a server that does not respond within this time no longer counts. Socket.IO's requests time out after 5 s. */
export const SOCKET_IO_ROLL_CALL_MS = 2_000;
