/** Limits and timeouts of src/remote. */
import { REMOTE_STREAM_CALLS_MAX } from "../wire/limits.ts";

// etcd servers

/** Delay before repeating a request to etcd, which checks for lagging watches ten times a second. */
export const ETCD_RETRY_MS = 50;
/**
 * Minimum TTL of a kept-alive lease on etcd, which does not report its own minimum. It is three
 * times etcd's default heartbeat interval.
 */
export const ETCD_KEEP_ALIVE_TTL_MS_MIN = 300;
/** After a graceful GOAWAY, writes in flight have this long to complete. New calls wait meanwhile. */
export const ETCD_DRAIN_MS_MAX = 2_000;
/** Keys per page of a scan or watch reset, because etcd limits a page by key count and not by size. */
export const ETCD_PAGE_KEYS = 500;
/** A large revision is delivered in fragments of at most this many events, as a node does. */
export const ETCD_WATCH_FRAGMENT_EVENTS = 8_192;
/** A large revision is delivered in fragments of at most this many bytes, as a node does. */
export const ETCD_WATCH_FRAGMENT_BYTES: number = 2 << 20;
/**
 * On servers that do not support progress requests, the delay before a new watch reports its last
 * known revision. etcd reports compaction shortly after creating a watch, and reporting progress
 * before that would make the watch reopen forever.
 */
export const ETCD_WATCH_SETTLE_MS = 2_000;

// Connections

/** Maximum size of one response that a remote client accepts. */
export const REMOTE_RESPONSE_BYTES_MAX: number = 128 << 20;
/**
 * Limit on the total size of incomplete or unread responses on one connection: four responses of
 * the maximum size.
 */
export const REMOTE_UNREAD_BYTES_MAX: number = 512 << 20;
/** Maximum number of endpoints passed to connect(). One that responds is enough, because the rest are discovered. */
export const CONNECT_ENDPOINTS_MAX = 64;
/** How long close() waits for responses to in-flight calls. It counts toward CLOSE_TIMEOUT_MS_DEFAULT. */
export const REMOTE_CLOSE_DRAIN_MS = 1_000;
/** Maximum number of endpoints discovered from the membership; the same as the number that may be configured. */
export const DISCOVERED_ENDPOINTS_MAX = 64;

// Credentials

/**
 * Maximum number of tokens tried per call. Users and roles may change again after reauthentication,
 * so one retry is not always enough.
 */
export const TOKEN_ATTEMPTS_MAX = 3;
/**
 * How often the application's token function is called if the token has no known expiry. A JWT is
 * refreshed halfway through its remaining lifetime instead.
 */
export const TOKEN_REFRESH_INTERVAL_MS = 60_000;
/**
 * Minimum interval between calls to the token function, unless a server rejects the token. It is
 * also the retry delay after the function fails.
 */
export const TOKEN_REFRESH_INTERVAL_MS_MIN = 500;
/**
 * Initial backoff before a rejected password is retried, because the server throttles an address
 * that keeps sending a wrong password.
 */
export const LOGIN_BACKOFF_MS_MIN = 1_000;
/** Maximum backoff before a rejected password is retried. The backoff doubles from LOGIN_BACKOFF_MS_MIN. */
export const LOGIN_BACKOFF_MS_MAX = 30_000;

// DNS

/**
 * How long a connection attempt waits for a lookup if it has earlier addresses to fall back on, so
 * that slow DNS barely delays a reconnect.
 */
export const DNS_FRESH_WAIT_MS = 100;
/**
 * Minimum pause between lookups of a name, each of which takes a thread of libuv's pool. After a
 * slow lookup, the pause is as long as the lookup.
 */
export const DNS_LOOKUP_INTERVAL_MS_MIN = 250;
/** Maximum number of cached host names: twice the number of configured and discovered endpoints. */
export const DNS_CACHE_NAMES_MAX = 256;
/** Maximum number of IP addresses cached per host name. Further records are ignored. */
export const DNS_ADDRESSES_PER_NAME_MAX = 16;
/**
 * How long the first DNS lookups may take before connectTimeoutMs starts anyway, so that a slow
 * resolver does not use up that timeout.
 */
export const DNS_INITIAL_LOOKUP_MS_MAX = 30_000;

// Leases and sessions

/**
 * Maximum interval between runs of the keep-alive loop, so that it detects a machine suspend, which
 * timers do not.
 */
export const REMOTE_KEEP_ALIVE_POLL_MS = 1_000;
/**
 * How long a client waits before it tries to open a session again if the cluster's session table is
 * full. Until then, it writes without deduplication.
 */
export const SESSION_OPEN_RETRY_MS = 10_000;

// Connection options

/** Default timeout for connecting to one member, short enough to try another within the deadline of a call. */
export const REMOTE_CONNECT_TIMEOUT_MS_DEFAULT = 2_000;
/**
 * Default of `pingTimeoutMs`: the time after which a silent member is presumed dead and the client
 * fails over.
 */
export const REMOTE_PING_TIMEOUT_MS_DEFAULT = 5_000;

// Watches

/** Maximum number of open watches per client, which bounds the memory that a leak of watches can use. */
export const REMOTE_WATCHES_MAX = 100_000;

// Reconnecting

/** First step of the exponential backoff between attempts to find a member. The first attempt starts immediately. */
export const RECONNECT_BACKOFF_MS_MIN = 20;
/**
 * Maximum backoff between searches while the client has no member with a leader. It is short
 * because calls are waiting.
 */
export const RECONNECT_BACKOFF_MS_MAX = 500;
/**
 * Maximum backoff when searching for the leader while a follower still serves calls. It can be long
 * because the leader only saves a hop.
 */
export const LEADER_SEARCH_BACKOFF_MS_MAX = 30_000;
/**
 * How long a switch to the leader waits for writes on the old connection to drain before it is
 * postponed. New writes are held back meanwhile.
 */
export const LEADER_SWITCH_DRAIN_MS_MAX = 250;
/**
 * Delay before the next address is dialed in parallel, so that a hung endpoint does not hold up the
 * others. It shrinks so that all are dialed within an eighth of the timeout.
 */
export const DIAL_STAGGER_MS = 100;

/** Shortest interval at which an attached engine looks for the next node. It adds to the pause of a takeover. */
export const LOCAL_RECONNECT_MS_MIN = 5;
/** Longest such interval, reached while no process can start the node. */
export const LOCAL_RECONNECT_MS_MAX = 250;
/** How often an attached engine checks that it has heard from the node, and pings it. */
export const LOCAL_PING_MS = 1_000;
/** After this many silent intervals, it stops being ready. The node's thread normally responds within milliseconds. */
export const LOCAL_SILENT_INTERVALS_MAX = 3;

// Connection liveness

/**
 * Number of liveness checks per `pingTimeoutMs` or `connectTimeoutMs`, whichever is shorter.
 * Silence is counted in checks so that a blocked application does not count against the member.
 */
export const LIVENESS_CHECKS_PER_TIMEOUT = 10;
/**
 * Fraction of the connect timeout that a ping may take while calls are waiting. The rest is left
 * for the next connection.
 */
export const LIVENESS_PING_TIMEOUT_FRACTION = 0.6;

// Call routing

/**
 * Extra time for a member's timeout response to arrive before the client times the call out itself,
 * since the member knows best why the call took too long.
 */
export const ROUTER_TIMEOUT_GRACE_MS = 100;
/**
 * Maximum bytes of queued and in-flight writes of a remote client. Further writes are rejected with
 * OVERLOADED, which bounds memory while the cluster is unreachable.
 */
export const ROUTER_PENDING_WRITE_BYTES_MAX: number = 256 << 20;
/**
 * Maximum number of calls in flight, applied separately to changes and to other calls. Each gets
 * half of the stream's limit so that neither starves the other.
 */
export const ROUTER_IN_FLIGHT_CALLS_MAX: number = REMOTE_STREAM_CALLS_MAX / 2;
/**
 * No more writes are sent while this many write bytes are in flight. The rest stay queued, where
 * they can still fail with the guarantee that they were not applied.
 */
export const ROUTER_IN_FLIGHT_BYTES_MAX: number = 8 << 20;
/** Delay before reopening a watch that a member could not serve. A new connection reopens it sooner. */
export const ROUTER_WATCH_RETRY_MS = 500;
/**
 * Maximum bytes of resent calls in flight after a proxy reset the stream, so that they do not
 * exceed the proxy's body limit again. A larger request is sent alone.
 */
export const STREAM_RESET_WINDOW_BYTES: number = 64 << 10;
/**
 * A stream reset is attributed to a request only if it is this many times larger than everything
 * sent before it on the stream.
 */
export const STREAM_RESET_DOMINANCE_FACTOR = 16;
/** The election timeout that connect() assumes when it checks its `ttlMs`. It is the default of both d-engine and etcd. */
export const REMOTE_ELECTION_TIMEOUT_MS = 1_000;
