/** The defaults, intervals and shared limits of src/remote. */

/** Keys per page of a scan or watch reset, because etcd limits a page by key count and not by size. */
export const ETCD_PAGE_KEYS = 500;
/** Maximum size of one response that a remote client accepts. */
export const REMOTE_RESPONSE_BYTES_MAX: number = 128 << 20;
/** How long close() waits for responses to in-flight calls. It counts toward CLOSE_TIMEOUT_MS_DEFAULT. */
export const REMOTE_CLOSE_DRAIN_MS = 1_000;

// etcd/etcd-calls.ts
/** Delay before repeating a request to etcd, which checks for lagging watches ten times a second. */
export const ETCD_RETRY_MS = 50;

// grpc/credentials.ts
/** For a token without a known expiry. A JWT is refreshed halfway through its remaining lifetime instead. */
export const TOKEN_REFRESH_INTERVAL_MS = 60_000;
/**
 * Minimum interval between refreshes, also after the token function has failed. A token that a server rejects
 * is replaced at once.
 */
export const TOKEN_REFRESH_INTERVAL_MS_MIN = 500;
/** A rejected password is retried with backoff, because the server throttles an address that keeps sending a wrong one. */
export const LOGIN_BACKOFF_MS_MIN = 1_000;
export const LOGIN_BACKOFF_MS_MAX = 30_000;

// host-resolver.ts
/** Minimum pause between lookups of a name. After a slow lookup, the pause is as long as the lookup. */
export const DNS_LOOKUP_INTERVAL_MS_MIN = 250;

// lease-renewer.ts
/** The keep-alive loop runs at least this often, so that it detects a suspend of the machine, which timers do not. */
export const REMOTE_KEEP_ALIVE_POLL_MS = 1_000;

// local/local-router.ts
/** Shortest interval at which an attached engine looks for the next node. It adds to the pause of a takeover. */
export const LOCAL_RECONNECT_MS_MIN = 5;
/** Longest such interval, reached while no process can start the node. */
export const LOCAL_RECONNECT_MS_MAX = 250;

// local/process-connection.ts
/** How often an attached engine checks that it has heard from the node, and pings it. */
export const LOCAL_PING_MS = 1_000;

// options.ts
/** Short enough to try another member within the deadline of a call. */
export const CONNECT_TIMEOUT_MS_DEFAULT = 2_000;
/** An idle connection that is silent for this long is replaced. */
export const PING_TIMEOUT_MS_DEFAULT = 5_000;

// routing/client-session.ts
/** While the cluster's session table is full, a client writes without deduplication, and tries again this often. */
export const SESSION_OPEN_RETRY_MS = 10_000;

// routing/connection-manager.ts
/** First step of the exponential backoff between attempts to find a member. The first attempt starts immediately. */
export const RECONNECT_BACKOFF_MS_MIN = 20;
/** Short, because calls wait while the client has no member with a leader. */
export const RECONNECT_BACKOFF_MS_MAX = 500;
/**
 * Maximum backoff between searches for the leader while a follower serves calls. It is long, because the leader only saves a hop.
 */
export const LEADER_SEARCH_BACKOFF_MS_MAX = 30_000;

// routing/router.ts
/** Delay before reopening a watch that a member could not serve. A new connection reopens it sooner. */
export const ROUTER_WATCH_RETRY_MS = 500;
