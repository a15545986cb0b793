/** Limits and timeouts of src/server. */
import { REMOTE_STREAM_CALLS_MAX } from "../wire/limits.ts";

// Admission control

/** Maximum size of a request to a method or route that needs no credentials. A login needs less than half of it. */
export const PUBLIC_REQUEST_BYTES_MAX = 8_192;
/**
 * An unauthenticated request to a protected method will be denied. Up to this size it is still
 * decoded, so that its error is the one that etcd returns.
 */
export const PROTECTED_REQUEST_BYTES_MAX = 1_024;
/**
 * Number of unauthenticated requests started per event-loop iteration. It is small so that a flood
 * cannot block the server thread.
 */
export const UNAUTHENTICATED_STARTS_PER_ITERATION = 4;
/** Memory charged to an unauthenticated request per header name or value, besides its characters. */
export const HTTP_HEADER_OVERHEAD_BYTES = 32;
/**
 * An HTTP/1.1 connection is closed if it pipelines more unauthenticated requests than this, because
 * one read can hold thousands.
 */
export const HTTP_PIPELINED_TICKETS_MAX = 8;
/** Maximum memory per server thread for unauthenticated requests. It holds about 3,500 logins. */
export const UNAUTHENTICATED_MEMORY_BYTES_MAX: number = 16 << 20;
/**
 * One unauthenticated connection is allowed per this many bytes of the request memory budget, so
 * that their number scales with available memory.
 */
export const UNAUTHENTICATED_CONNECTION_BYTES = 16_384;

// Tokens

/** Default TTL of an auth token. Same default as etcd. */
export const TOKEN_TTL_MS_DEFAULT = 300_000;
/**
 * Size of a server thread's cache of verified tokens: enough for about 20,000 RSA-signed tokens.
 * Evicted tokens are verified again.
 */
export const TOKEN_CACHE_BYTES_MAX: number = 16 << 20;
/**
 * Size of the cache of tokens seen while auth is disabled. An evicted token costs one more catch-up
 * with the leader.
 */
export const IGNORED_TOKEN_CACHE_BYTES_MAX: number = 1 << 20;
/**
 * Maximum number of concurrent signature operations. They run in libuv's thread pool, which belongs
 * to the application, so they may occupy only half of its default four threads.
 */
export const SIGNATURE_CONCURRENCY_MAX = 2;
/**
 * Maximum number of queued signature operations, which unauthenticated clients can cause. Further
 * ones are rejected with OVERLOADED.
 */
export const SIGNATURE_QUEUE_MAX = 4_096;
/** Interval at which the key files of signed tokens are reloaded, so that keys can be rotated without a restart. */
export const TOKEN_KEY_RELOAD_MS = 5_000;
/**
 * A token signed with an unknown key triggers an immediate reload of the key files, because another
 * member may have seen the new key first. This interval limits how often unauthenticated clients
 * can cause that.
 */
export const TOKEN_KEY_RELOAD_INTERVAL_MS_MIN = 100;
/**
 * How long a simple token outlives its TTL. etcd sweeps idle tokens once per second, so its tokens
 * also last a fraction of a second longer.
 */
export const SIMPLE_TOKEN_GRACE_MS = 750;
/**
 * Fraction of the TTL after which a simple token in use is reannounced, so that it stays valid on
 * other members and threads.
 */
export const SIMPLE_TOKEN_REANNOUNCE_FRACTION = 0.25;
/**
 * Maximum number of simple tokens in memory. Beyond it, the least recently announced token is
 * evicted and its client must reauthenticate.
 */
export const SIMPLE_TOKENS_MAX = 100_000;
/**
 * Maximum number of simple tokens of one user. It is below SIMPLE_TOKENS_MAX, so that one user
 * cannot evict all the others.
 */
export const SIMPLE_TOKENS_PER_USER_MAX = 10_000;
/** Maximum size of a key file for signed tokens. The file is read synchronously at every reload. */
export const TOKEN_KEY_FILE_BYTES_MAX = 65_536;
/**
 * Maximum number of verification keys, and separately of retired keys. It limits the cost of an
 * invalid token, which is tried against every key.
 */
export const TOKEN_KEYS_MAX = 8;

// Authentication

/** While auth is disabled, the maximum time that a new token waits for a quorum to confirm that it still is. */
export const AUTH_DISABLED_CHECK_TIMEOUT_MS = 1_000;
/** Retry interval if no quorum confirmed that auth is disabled, so that not every call waits during a quorum loss. */
export const AUTH_DISABLED_RECHECK_MS = 10_000;
/**
 * Admission control for calls awaiting authentication. Beyond this many, only addresses with few
 * pending calls are admitted, up to twice this number.
 */
export const PENDING_AUTHENTICATIONS_SOFT_MAX = 5_000;
/**
 * An address with fewer pending calls than this is admitted beyond
 * PENDING_AUTHENTICATIONS_SOFT_MAX, so that a flood does not lock out other clients.
 */
export const PENDING_AUTHENTICATIONS_PER_ADDRESS = 16;

// OpenID Connect

/**
 * Interval between refreshes of the issuer's key set. A verified token is reverified just as often,
 * because the issuer may withdraw its key.
 */
export const JWKS_REFRESH_MS = 300_000;
/**
 * Interval after a failed refresh of the key set. Shorter than JWKS_REFRESH_MS, so that the cache
 * recovers soon after an outage.
 */
export const JWKS_RETRY_MS = 30_000;
/**
 * How long the last key set stays in use while the issuer is unreachable, so that an outage does
 * not lock clients out.
 */
export const JWKS_STALE_MS_MAX = 86_400_000;
/**
 * Minimum interval between fetches, so that unauthenticated clients cannot flood the issuer by
 * sending unknown keys.
 */
export const JWKS_FETCH_INTERVAL_MS_MIN = 5_000;
/** Timeout of one refresh of the key set, including discovery. */
export const JWKS_FETCH_TIMEOUT_MS = 30_000;
/**
 * How long a request waits for a refresh. Shorter than JWKS_FETCH_TIMEOUT_MS: the refresh continues
 * without the request.
 */
export const JWKS_WAIT_MS_MAX = 5_000;
/** Maximum number of keys in an issuer's key set. A larger set fails the refresh. */
export const JWKS_KEYS_MAX = 100;
/**
 * Maximum size of a discovery document or key set, after decompression. It bounds the memory that
 * an issuer can make a server use.
 */
export const OIDC_DOCUMENT_BYTES_MAX = 262_144;
/** Maximum number of redirects followed for one document, which ends redirect loops. */
export const OIDC_REDIRECTS_MAX = 5;
/** Tolerated clock skew when the issuer is ahead. It never extends a token's lifetime. */
export const OIDC_CLOCK_SKEW_SECONDS = 60;
/** Maximum number of keys tried for a token without a key ID, which bounds the cost of a forged token. */
export const OIDC_CANDIDATE_KEYS_MAX = 4;
/** Number of characters of a token's claim that are logged. Claims are untrusted input. */
export const OIDC_LOGGED_CLAIM_LENGTH_MAX = 200;

// Passwords

/**
 * Number of password attempts per address and user that are not delayed. Later ones get one per
 * PASSWORD_ATTEMPT_INTERVAL_MS.
 */
export const PASSWORD_ATTEMPT_BURST = 5;
/** Interval between password attempts per address and user once the burst is used up, which slows down guessing. */
export const PASSWORD_ATTEMPT_INTERVAL_MS = 1_000;
/** Maximum delay of a rate-limited password attempt. One that would have to wait longer is rejected. */
export const PASSWORD_ATTEMPT_WAIT_MS_MAX = 5_000;
/**
 * Size of the password cache and of the rate limiter's table: enough for about 30,000 passwords,
 * and as many user-address pairs.
 */
export const PASSWORD_CACHE_BYTES_MAX: number = 8 << 20;

// Authorization

/**
 * How long a connect() stream stays open after it loses its permission, so that responses to
 * in-flight writes arrive.
 */
export const REMOTE_STREAM_AUTH_GRACE_MS = 800;

// Server connections

/**
 * Minimum number of file descriptors reserved for the node, which gets an eighth of the open-file
 * limit. A node has about twenty open files, plus a few connections per peer.
 */
export const RESERVED_DESCRIPTORS_MIN = 32;
/** Maximum number of file descriptors reserved for the node, so that a high open-file limit goes to clients. */
export const RESERVED_DESCRIPTORS_MAX = 256;
/**
 * Minimum interval between warnings about connections refused for lack of file descriptors, so that
 * a flood does not fill the log.
 */
export const DESCRIPTOR_WARNING_INTERVAL_MS = 60_000;
/** Timeout for a client's TLS handshake, and for its first bytes on a port that serves both plaintext and TLS. */
export const CLIENT_TLS_HANDSHAKE_TIMEOUT_MS = 10_000;
/**
 * Maximum number of connections whose protocol is still unknown on a port that serves both
 * plaintext and TLS. Beyond it, the oldest is closed.
 */
export const SNIFFING_CONNECTIONS_MAX = 1_024;
/**
 * Minimum burst of stream resets allowed per connection. It is raised to `maxConcurrentStreams`,
 * because a client may cancel all of its in-flight calls at once.
 */
export const SERVER_RESETS_BURST_MIN = 1_000;

// Watches

/** Idle time after which a watch that requested progress notifications gets one. Same default as etcd. */
export const WATCH_PROGRESS_NOTIFY_MS_DEFAULT = 600_000;
/** Maximum number of large revisions that a server sends concurrently. Each holds one part in memory. */
export const LARGE_REVISIONS_IN_FLIGHT_MAX = 8;
/**
 * Larger watch responses are split at event boundaries for clients that requested fragments. Equal
 * to etcd's maximum request size plus 512 KiB.
 */
export const WATCH_FRAGMENT_BYTES_MAX = 2_097_152;
/**
 * Size limit for coalescing revisions into one response to a caught-up watch. With the other
 * fields, it fits in one HTTP/2 frame.
 */
export const WATCH_COALESCE_BYTES_MAX = 16_200;
/**
 * Maximum number of watches per stream. Watches that the server has canceled count until the client
 * cancels them too.
 */
export const STREAM_WATCHES_MAX = 65_536;
/**
 * Maximum number of responses queued behind a large or still unresolved one. A client that exceeds
 * it is not reading its responses.
 */
export const WATCH_QUEUED_RESPONSES_MAX = 100_000;
/**
 * Time limit for a client to read one chunk of a large response. The node can retain the revision
 * only for so long, and other watches may be waiting for the slot.
 */
export const WATCH_CHUNK_TIMEOUT_MS = 60_000;
/** A watch stream that requires a leader fails after this long without one: three election timeouts. */
export const WATCH_NO_LEADER_TIMEOUT_MS = 3_000;
/**
 * Interval at which a stream that requires a leader checks for one. It is the resolution of
 * WATCH_NO_LEADER_TIMEOUT_MS.
 */
export const WATCH_LEADER_CHECK_MS = 500;
/**
 * Number of sent entries that may accumulate in a stream's response queue before it is trimmed,
 * which amortizes the copy.
 */
export const WATCH_QUEUE_TRIM_THRESHOLD = 1_024;

// Requests

/** Server-side request timeout. As in etcd, 5 seconds plus two election timeouts. */
export const SERVER_REQUEST_TIMEOUT_MS = 7_000;
/** Estimated memory per list element of a request that awaits authentication, including its required permission. */
export const PENDING_REQUEST_ELEMENT_BYTES = 256;
/** Pending requests up to this size are limited only by count, so that large ones cannot starve authentication. */
export const PENDING_REQUEST_EXEMPT_BYTES = 4_096;

// Ranges

/**
 * Page size for ranges that are not sorted by key. It is large because the node sorts the whole
 * range for every page.
 */
export const SORTED_RANGE_PAGE_BYTES: number = 8 << 20;
/**
 * Size of the first page read for a client. It is small because the client may never consume it;
 * each later page doubles, up to SERVER_RANGE_PAGE_BYTES.
 */
export const RANGE_PAGE_INITIAL_BYTES: number = 64 << 10;
/** Maximum page size of a range sorted by key. A range holds only one page in memory at a time. */
export const SERVER_RANGE_PAGE_BYTES: number = 256 << 10;
/**
 * Maximum number of concurrent passes that only compute the size of a range. Each holds a page in memory, so
 * too many at once would exhaust it.
 */
export const RANGE_SIZING_CONCURRENCY_MAX = 4;
/** A Range response up to about this size is read once and buffered. A larger one is read twice, page by page. */
export const BUFFERED_RANGE_BYTES_MAX: number = 16 << 20;

// Responses

/**
 * The first page of a range may use the free response budget divided by this, so a lone range gets
 * a large first page and concurrent ranges get small ones.
 */
export const FIRST_PAGE_BUDGET_DIVISOR = 8;
/** Minimum allowance for the first page of a range. Responses this small cannot exhaust memory. */
export const FIRST_PAGE_BYTES_MIN = 65_536;
/**
 * Initial allowance for a response that cannot be streamed. A larger response is read again,
 * serialized with other large ones.
 */
export const BUFFERED_RESPONSE_INITIAL_BYTES = 262_144;

// HTTP

/**
 * Size of the prefix of each HTTP/1.1 request body that is budgeted separately, so that large
 * bodies sent slowly cannot starve small ones.
 */
export const HTTP_BODY_PREFIX_BYTES = 16_384;
/** Maximum body size of POST /login. It fits the longest user name and password with every character escaped. */
export const LOGIN_BODY_BYTES_MAX = 4_096;
/**
 * Length in characters from which a JSON line and its newline are written separately, because
 * concatenating them would copy a large string.
 */
export const GATEWAY_LARGE_LINE_LENGTH = 65_536;
/** Maximum number of requests in one gateway body or WebSocket message, all of which are parsed at once. */
export const GATEWAY_REQUESTS_PER_BODY_MAX = 1_000;
/** How many times larger a request may be as JSON than over gRPC. Base64 alone adds a third. */
export const JSON_EXPANSION_FACTOR = 2;
/**
 * Fraction of the unread-response budget available to JSON responses, which also leave behind
 * strings that V8 has not collected yet. The largest response still fits: half of the budget, plus
 * a third as JSON.
 */
export const JSON_RESPONSE_BUDGET_FRACTION: number = 3 / 4;
/**
 * Idle timeout between requests on an HTTP/1.1 connection. For an idle unauthenticated connection, it expires
 * between the drain and close deadlines of unauthenticated-connections.ts.
 */
export const HTTP1_IDLE_TIMEOUT_MS = 60_000;
/** Maximum size of an HTTP/1.1 request's headers, the same as the default header list limit of HTTP/2. */
export const HTTP1_HEADER_BYTES_MAX = 16_384;
/**
 * Time allowed for sending the response to an invalid request before the socket is destroyed, in
 * case the client does not read it.
 */
export const HTTP1_LINGER_MS = 1_000;
/** Default and maximum number of keys that one GET of a prefix under /kv returns. */
export const HTTP_LIST_KEYS_MAX = 1_000;
/**
 * Interval of progress events on an idle server-sent event stream. They keep the revision from
 * which a client resumes current.
 */
export const HTTP_WATCH_PROGRESS_MS = 15_000;
/**
 * Maximum number of concurrent pipelined requests per HTTP/1.1 connection. node:http would start
 * them all, however slowly the client reads.
 */
export const HTTP_PIPELINE_RUNNING_MAX = 64;
/** Estimated memory cost of a queued pipelined request. */
export const HTTP_PIPELINE_QUEUED_REQUEST_BYTES = 4_096;
/**
 * A disconnect goes unnoticed while pipelined requests are queued, so the connection is closed if
 * no response completes within this time.
 */
export const HTTP_PIPELINE_STALL_MS_MAX = 60_000;
/**
 * Maximum number of /kv list pages being read and written concurrently. It is small because a page
 * can be six times larger as JSON.
 */
export const HTTP_LIST_CONCURRENT_PAGES_MAX = 4;
/**
 * Pause between renderings of /metrics. Rendering takes a few milliseconds and anyone may request
 * it, so the pause limits its share of the thread.
 */
export const METRICS_RENDER_PAUSE_MS = 20;

// WebSockets

/**
 * Backpressure threshold: a WebSocket is paused while its queued requests exceed this size, for
 * example while its token is being verified.
 */
export const WEB_SOCKET_QUEUED_REQUEST_BYTES_HIGH = 32_768;
/** Memory overhead charged per queued request on top of its text, so that tiny requests count too. */
export const WEB_SOCKET_REQUEST_OVERHEAD_BYTES = 256;
/**
 * High-water mark of a WebSocket's buffered bytes, at which write() signals backpressure. The same
 * as for an HTTP/2 stream.
 */
export const WEB_SOCKET_SEND_BYTES_HIGH = 65_536;
/**
 * Maximum size of a request over a WebSocket. It is small because each connection buffers its
 * incomplete request in memory.
 */
export const WEB_SOCKET_MESSAGE_BYTES_MAX = 32_768;
/** Ping interval. A client that vanishes without closing is detected after about twice this time. */
export const WEB_SOCKET_PING_INTERVAL_MS = 30_000;

// Remote clients

/** Maximum number of calls per stream: those in flight, plus as many scans and snapshots that are between pages. */
export const RELAYED_CALLS_MAX: number = 2 * REMOTE_STREAM_CALLS_MAX;
/** Maximum number of long polls per stream, which have a limit of their own. Beyond it, the client polls. */
export const RELAYED_WAITS_MAX = 8_192;
/** Memory charged to the budget for each relayed call, excluding its payload. */
export const RELAYED_CALL_OVERHEAD_BYTES = 1_024;
/** Largest read response that is queued on a congested stream. A larger one is dropped and read again later. */
export const QUEUED_RESPONSE_BYTES_MAX: number = 16 << 10;
/**
 * A stream is not read while more than this many bytes of its writes are queued. Pings and renewals
 * pass until then.
 */
export const REMOTE_WRITE_QUEUE_HIGH_WATER_BYTES: number = 256 << 10;
/**
 * Minimum progress interval, per thousand open watches, so that progress notifications cannot
 * saturate a thread.
 */
export const REMOTE_WATCH_PROGRESS_MS_MIN = 100;
/** Maximum page size that a remote client may request for a range. Larger requests are clamped to it. */
export const REMOTE_PAGE_BYTES_MAX: number = 1 << 20;

// Server options

/** Largest `maxRequestBytes`. A request is buffered completely before it is decoded. */
export const SERVER_REQUEST_BYTES_CEILING: number = 64 << 20;
/** Default maximum number of client connections, each of which holds a file descriptor and buffers. */
export const SERVER_CONNECTIONS_DEFAULT = 20_000;
/** Largest `maxConnections`, about the most file descriptors that Linux allows a process by default. */
export const SERVER_CONNECTIONS_CEILING = 1_000_000;
/** Default maximum number of streams per connection. A client multiplexes all its calls on one connection. */
export const SERVER_STREAMS_DEFAULT = 10_000;
/** Default of `maxRequestBytes`: etcd's maximum request size of 1.5 MiB plus 512 KiB of overhead. */
export const WIRE_REQUEST_BYTES_MAX = 2_097_152;
/** Maximum number of listen addresses, the same as the number of client URLs that a member can advertise. */
export const LISTEN_ADDRESSES_MAX = 16;
/** The largest accepted value of `maxConcurrentStreams`. */
export const CONCURRENT_STREAMS_CEILING = 1_000_000;

// Server threads

/** Maximum number of threads per server, and so the largest accepted value of `serverThreads`. */
export const SERVER_THREADS_MAX = 32;
/** Maximum number of server threads when `serverThreads` is not set, however many CPU cores there are. */
export const SERVER_THREADS_DEFAULT_MAX = 8;
/** Internal errors, including their stack traces, are truncated to this length in the log. */
export const LOGGED_ERROR_LENGTH_MAX = 2_000;
/** Delay before restarting a server thread that exited unexpectedly, so that one that keeps failing does not spin. */
export const SERVER_THREAD_RESTART_MS = 1_000;
/** A server thread that is still running this long after the grace period of close() is terminated. */
export const SERVER_THREAD_TERMINATE_MS = 2_000;

// Native protocol

/**
 * Interval of progress notifications on an idle watch of the native client protocol, whose requests
 * cannot choose one.
 */
export const NATIVE_WATCH_PROGRESS_MS = 30_000;
/** Retry delay suggested to clients after a timeout or when there is no leader. */
export const NATIVE_RETRY_AFTER_MS = 100;

// Health

/** Interval at which a gRPC health watch polls the node, and so the longest delay before it reports a change. */
export const HEALTH_WATCH_POLL_MS = 1_000;

// Leases

/**
 * Minimum TTL of a lease, to which shorter TTLs are raised: 1.5 election timeouts with etcd's
 * defaults, rounded up.
 */
export const LEASE_TTL_SECONDS_MIN = 2;
/** Maximum TTL of a lease, as in etcd. Longer TTLs are rejected. */
export const LEASE_TTL_SECONDS_MAX = 9_000_000_000;
/**
 * Maximum number of in-flight renewals per stream, so that a client that sends without reading
 * cannot take more than its share of the server.
 */
export const KEEP_ALIVE_IN_FLIGHT_MAX = 256;
/** Maximum attempts to generate an unused lease ID. IDs have 63 random bits, so collisions are rare. */
export const LEASE_ID_ATTEMPTS_MAX = 8;
/**
 * Only administrators may list more leases than this. For other users, authorizing each lease costs
 * a read of its keys.
 */
export const NON_ADMIN_LEASE_LIST_MAX = 256;

// Locks and elections

/**
 * TTL of the lease granted to a lock or election candidate that has none, as for an etcd session.
 * That lease is never renewed.
 */
export const CANDIDATE_LEASE_TTL_SECONDS = 60;

// Maintenance

/** Timeout of Hash and HashKV. Hashing the whole store may take longer than SERVER_REQUEST_TIMEOUT_MS. */
export const HASH_RPC_TIMEOUT_MS = 60_000;

// Token lifetimes, keys and revocation

/** Minimum and maximum token TTL, in milliseconds. */
export const TOKEN_TTL_MS_RANGE = { min: 1_000, max: 31_536_000_000 } as const;

/** Minimum interval between logouts with an unknown token, per thread. Any client can send one, and each causes a write. */
export const UNKNOWN_LOGOUT_INTERVAL_MS = 100;

/** Maximum number of queued logouts with an unknown token, which bounds their delay to a few seconds. */
export const UNKNOWN_LOGOUTS_WAITING_MAX = 32;

/** Minimum HMAC secret size, from RFC 7518. A short secret could be brute-forced from a single token. */
export const TOKEN_SECRET_BYTES_MIN = 32;

/** The minimum RSA key size of RFC 7518. */
export const TOKEN_RSA_BITS_MIN = 2_048;

// Login backlog

/**
 * Delay of a failed login after the checks queued ahead of it finish. It exceeds the duration of a
 * password check, which hides whether one was run.
 */
export const BACKLOG_FAILURE_MS = 1_000;

// Queues and rate limiters

/** The longest poll for a job. Proxies commonly close a connection that has been idle for a minute. */
export const CLAIM_WAIT_MS_MAX = 55_000;
/**
 * The TTL of a claim. The default lets short jobs do without heartbeats. The maximum limits how long a job waits after
 * its worker has died.
 */
export const CLAIM_TTL_MS = { min: 1_000, default: 30_000, max: 3_600_000 };
/** How many times in a row a poll tries to claim, if it loses races or finds jobs that must fail, before it checks its deadline. */
export const CLAIM_TRIES_MAX = 8;
/** The memory charged for a poll: its call, its client and its names. */
export const CLAIM_POLL_BYTES = 16_384;
/** Maximum number of queues that a thread remembers as having suspects. Forgetting one delays its suspects by one claim. */
export const SUSPECT_QUEUES_MAX = 1_000;
/** Maximum length of a rate limiter's key, and of an error's message or stack trace, of which only the start is stored. */
export const QUEUE_API_TEXT_LENGTH_MAX = 65_536;
/** Maximum nesting of JSON in a request. Parsing deeper values is slow, and JSON.stringify() overflows the stack on them. */
export const QUEUE_API_JSON_DEPTH_MAX = 1_000;
