/** Limits and timeouts of src/rpc. */

// Admission control

/**
 * Maximum number of messages that an unauthenticated client may send on one stream, which bounds
 * the decoding work that it can cause.
 */
export const UNAUTHENTICATED_MESSAGES_MAX = 16;
/**
 * Estimated memory of an open request, besides its headers and body. It is the first charge on
 * every admission ticket.
 */
export const TICKET_REQUEST_BYTES = 4_096;
/**
 * Estimated memory of a buffered frame or decoded message, besides its bytes, so that many tiny
 * ones are not free.
 */
export const TICKET_ITEM_BYTES = 512;
/**
 * A connection is not read while this many of its admission tickets wait. One read could otherwise
 * open a thousand requests.
 */
export const CONNECTION_QUEUED_TICKETS_MAX = 4;

// gRPC client

/**
 * Maximum number of attempts per call. A call is retried only if the server guarantees that it did
 * not process the request.
 */
export const GRPC_CALL_ATTEMPTS_MAX = 4;
/**
 * Maximum number of cached request header templates per connection: one per method, and more than
 * any service has.
 */
export const GRPC_HEADER_TEMPLATES_MAX = 1024;
/**
 * Maximum number of calls waiting for a connection with capacity. It bounds the queue when requests
 * are too small to exhaust the send memory budget.
 */
export const GRPC_QUEUED_CALLS_MAX = 100_000;
/**
 * Delay before the next endpoint is dialed in parallel, so that an unresponsive endpoint does not
 * cost a whole connect timeout.
 */
export const GRPC_DIAL_STAGGER_MS = 300;
/** Initial backoff after a failed connection attempt. Each subsequent one is GRPC_BACKOFF_FACTOR times as long. */
export const GRPC_BACKOFF_MS_MIN = 100;
/** Maximum backoff between connection attempts. A connection that lasted this long also resets the backoff. */
export const GRPC_BACKOFF_MS_MAX = 10_000;
/** Growth of the backoff after each failed attempt, as in gRPC's connection backoff protocol. */
export const GRPC_BACKOFF_FACTOR = 1.6;
/** Random variation of each backoff (±20%), so that clients do not all reconnect at once. */
export const GRPC_BACKOFF_JITTER = 0.2;

// gRPC defaults

/** Default receive budget of one client connection, so that one server cannot exhaust the client's. */
export const GRPC_CLIENT_CONNECTION_BYTES_DEFAULT: number = 64 << 20;
/** Default timeout for DNS lookup, the TLS handshake and the server's SETTINGS together. */
export const GRPC_CONNECT_TIMEOUT_MS_DEFAULT = 10_000;
/** Default receive budget of one server connection, so that one client cannot exhaust the server's. */
export const GRPC_SERVER_CONNECTION_BYTES_DEFAULT: number = 32 << 20;
/** Default maximum number of running handlers, each of which holds memory. */
export const GRPC_SERVER_CALLS_DEFAULT = 100_000;
/** Default time for a request to arrive completely, so that a stalled one does not hold memory forever. */
export const GRPC_REQUEST_TIMEOUT_MS_DEFAULT = 60_000;
/** Default maximum size of a received message, as in other gRPC implementations. */
export const GRPC_MESSAGE_BYTES_DEFAULT: number = 4 << 20;
/** Default budget for data that peers have not accepted yet, across all connections. */
export const GRPC_SEND_MEMORY_BYTES_DEFAULT: number = 512 << 20;
/** Default budget for incomplete or unread messages, across all connections. */
export const GRPC_RECEIVE_MEMORY_BYTES_DEFAULT: number = 256 << 20;

// gRPC server

/**
 * Initial size of the buffer for a plain HTTP/2 request body. The buffer doubles as bytes arrive,
 * so a small body costs little.
 */
export const HTTP2_BODY_BUFFER_BYTES_MIN = 1024;
/**
 * Queued bytes on a connection above which long responses should wait. Far below
 * `maxSendQueueBytes`, at which its streams are reset.
 */
export const GRPC_CONGESTED_BYTES: number = 1 << 20;
/**
 * Approximate memory overhead per call, excluding headers and messages. It is charged from the
 * call's headers until its handler ends.
 */
export const GRPC_CALL_OVERHEAD_BYTES = 1024;

// HTTP/2 output

/**
 * High-water mark of a stream's send queue, above which `send` signals backpressure. Twice
 * STREAM_WRITABLE_BYTES, the low-water mark.
 */
export const STREAM_SEND_BYTES_HIGH = 65_536;
/** Size of the pooled chunks in which frames are built. One holds a maximum-size frame with its header. */
export const HTTP2_OUTPUT_CHUNK_BYTES = 32_768;
/** Maximum number of free chunks pooled per server or client, 2 MiB in total. */
export const HTTP2_POOLED_CHUNKS_MAX = 64;
/**
 * Pending size at which output is flushed before the end of the event-loop iteration. Half of the
 * default `outputBytesHigh`.
 */
export const HTTP2_EARLY_FLUSH_BYTES = 65_536;
/**
 * Payloads up to this size are copied into the output chunk, because a separate write segment costs
 * more than the copy.
 */
export const HTTP2_COPIED_PAYLOAD_BYTES_MAX = 8192;
/**
 * Queued writes up to this size are copied together so that they go out in few frames. Larger ones
 * are retained without copying.
 */
export const SEND_QUEUE_COALESCED_BYTES_MAX = 4096;
/**
 * Initial size of a stream's coalescing buffer. Each further one doubles, so a stream with little
 * queued data holds little memory.
 */
export const SEND_QUEUE_BUFFER_BYTES_MIN = 512;
/** Maximum size of a stream's coalescing buffer: one full DATA frame. */
export const SEND_QUEUE_BUFFER_BYTES_MAX = 16_384;
/**
 * Low-water mark of a stream's send queue: a blocked stream is notified once its queue falls below
 * this. Half of STREAM_SEND_BYTES_HIGH.
 */
export const STREAM_WRITABLE_BYTES = 32_768;

// gRPC messages

/** Approximate memory overhead charged per queued message, so that empty messages count too. */
export const QUEUED_MESSAGE_OVERHEAD_BYTES = 128;
/**
 * From this size, a message sent to many clients is referenced rather than copied for each, so that
 * the single copy stays hot in the CPU cache.
 */
export const ZERO_COPY_MESSAGE_BYTES_MIN = 3_072;
/**
 * Initial size of the buffer for a message that spans frames. It grows with the bytes received, not
 * with the declared length.
 */
export const REASSEMBLY_BUFFER_BYTES_MIN = 4096;
/** Maximum length of an error message before percent-encoding, to stay within the peer's header size limit. */
export const GRPC_STATUS_MESSAGE_LENGTH_MAX = 2048;
/**
 * Maximum length of `grpc-message` after percent-encoding, which can expand a character to nine
 * bytes. It keeps trailers within the peer's header size limit.
 */
export const GRPC_STATUS_ENCODED_LENGTH_MAX = 4096;

// HPACK

/**
 * Number of decoded header blocks cached per connection. The cache is searched linearly, and a busy
 * connection repeats only a few blocks.
 */
export const HPACK_CACHED_BLOCKS_MAX = 4;
/** Maximum size of a cached header block. A block with an RSA-signed token is about 600 bytes. */
export const HPACK_CACHED_BLOCK_BYTES_MAX = 1_024;
/** Up to this length, a loop compares bytes faster than a call to `Buffer.compare`. */
export const HPACK_LOOP_COMPARE_BYTES_MAX = 64;
/** Minimum encoded size at which the last credential is cached, so that a recurring token is not decoded again. */
export const HPACK_CACHED_CREDENTIAL_BYTES_MIN = 48;
/** Maximum encoded size of the cached credential, which bounds the memory that each connection retains for it. */
export const HPACK_CACHED_CREDENTIAL_BYTES_MAX = 4_096;
/**
 * Maximum dynamic table size that the encoder uses, even if the peer offers more. It is also the
 * initial size, so it must equal HTTP/2's default.
 */
export const HPACK_ENCODER_TABLE_BYTES_MAX = 4096;
/** Maximum size of a field that is added to the dynamic table, so that one field cannot evict most of the others. */
export const HPACK_INDEXED_FIELD_BYTES_MAX = 512;
/** Number of header names whose last value is tracked to detect repetition. The set is cleared when it is full. */
export const HPACK_RECENT_NAMES_MAX = 64;

// HTTP/2 connections

/**
 * Number of recently closed streams tracked per connection, to tell late frames from protocol
 * errors. Older streams are reported as "forgotten".
 */
export const HTTP2_CLOSED_STREAMS_MAX = 256;
/**
 * How long a draining server waits for its PING to be acknowledged before it sends the second
 * GOAWAY anyway (RFC 9113, section 6.8).
 */
export const HTTP2_DRAIN_PING_TIMEOUT_MS = 2000;
/**
 * How long input is still read and discarded after a GOAWAY that closes the connection. Otherwise a
 * TCP reset could discard the GOAWAY before the peer has read it.
 */
export const HTTP2_LINGER_MS = 500;

// HTTP/2 abuse protection

/** Maximum length of the debug data sent or read in a GOAWAY, which ends up in error messages. */
export const GOAWAY_REASON_BYTES_MAX = 256;
/** Maximum number of unacknowledged PINGs, which a silent peer would otherwise accumulate. */
export const HTTP2_PINGS_IN_FLIGHT_MAX = 16;
/** Decompression up to this ratio is not charged, because ordinary data stays below it. */
export const INFLATION_FREE_RATIO = 64;
/** Decompressed bytes beyond the free ratio that count as one overhead frame. */
export const INFLATION_BYTES_PER_CHARGE: number = 256 << 10;

// HTTP/2 connections

/** The limits of one HTTP/2 connection and its streams. */
export interface Http2Limits {
  /**
   * Maximum number of streams that the peer may have open (SETTINGS_MAX_CONCURRENT_STREAMS).
   * Further ones are refused with REFUSED_STREAM.
   */
  readonly maxConcurrentStreams: number;
  /** The stream flow-control window: how many unread bytes the peer may send. */
  readonly streamWindowBytes: number;
  /**
   * The connection flow-control window. It is replenished when bytes arrive rather than when they
   * are read, so that one unread stream does not block the others.
   */
  readonly connectionWindowBytes: number;
  /**
   * Number of unread bytes above which the connection's window shrinks. Together with
   * connectionWindowBytes, this bounds a connection's unread bytes.
   */
  readonly maxUnreadBytes: number;
  /**
   * Maximum decoded header list size (SETTINGS_MAX_HEADER_LIST_SIZE). A call that exceeds it fails,
   * and the excess is not stored.
   */
  readonly maxHeaderListBytes: number;
  /**
   * Maximum encoded header block size: HEADERS plus its CONTINUATION frames. Exceeding it closes
   * the connection with ENHANCE_YOUR_CALM.
   */
  readonly maxHeaderBlockBytes: number;
  /**
   * Maximum number of CONTINUATION frames per block. Exceeding it closes the connection with
   * ENHANCE_YOUR_CALM.
   */
  readonly maxContinuationFrames: number;
  /**
   * Burst size and per-second rate for overhead frames from the peer: PING, SETTINGS, PRIORITY,
   * WINDOW_UPDATE, empty DATA, unknown frames, and frames for closed streams. Each frame that does
   * useful work earns one more.
   *
   * Compressed messages count too: expansion up to 64 times is free, and each further 256 KiB
   * counts as one frame. Exceeding the limit closes the connection with ENHANCE_YOUR_CALM.
   */
  readonly controlFramesBurst: number;
  readonly controlFramesPerSecond: number;
  /**
   * Burst size and per-second rate for stream resets that the peer sends or provokes. Each call
   * that ends normally earns one more. Exceeding the limit closes the connection with
   * ENHANCE_YOUR_CALM.
   *
   * The burst should be at least maxConcurrentStreams, or a client that cancels all its calls
   * together looks like an attacker.
   */
  readonly resetsBurst: number;
  readonly resetsPerSecond: number;
  /**
   * Thresholds for bytes waiting to be written to the socket. Above the first, data is held in its
   * stream. Above the second, a server stops reading and a client closes the connection. This is
   * checked after each read, so the responses to one read may overshoot it.
   */
  readonly outputBytesHigh: number;
  readonly maxOutputBytes: number;
  /**
   * Maximum bytes queued across a connection's streams, waiting for a window or the socket. Above
   * this, a stream that sends more is reset with ENHANCE_YOUR_CALM.
   */
  readonly maxSendQueueBytes: number;
  /** Timeout from the first byte to the peer's SETTINGS, and from our SETTINGS to their acknowledgment. */
  readonly handshakeTimeoutMs: number;
  /**
   * Timeout from HEADERS without END_HEADERS to the last CONTINUATION, and from a frame's first
   * byte to its last.
   */
  readonly frameTimeoutMs: number;
  /**
   * The connection is destroyed if the socket completes no write for this long. A gracefully closed
   * connection gets the same time to deliver its last bytes.
   */
  readonly writeTimeoutMs: number;
  /** A stream with queued data is reset with CANCEL if the peer grants it no window for this long. */
  readonly windowTimeoutMs: number;
  /** Time without any received bytes after which a PING is sent. 0 disables keepalive. */
  readonly keepaliveTimeMs: number;
  /** How long to wait for the PING's acknowledgment, or any other byte, before destroying the connection. */
  readonly keepAliveTimeoutMs: number;
}

/** The defaults for servers and clients. */
export const HTTP2_LIMITS: Http2Limits = {
  maxConcurrentStreams: 1000,
  streamWindowBytes: 262_144,
  connectionWindowBytes: 1_048_576,
  maxUnreadBytes: 8_388_608,
  maxHeaderListBytes: 16_384,
  maxHeaderBlockBytes: 32_768,
  maxContinuationFrames: 16,
  controlFramesBurst: 2000,
  controlFramesPerSecond: 200,
  resetsBurst: 1000,
  resetsPerSecond: 100,
  outputBytesHigh: 131_072,
  maxOutputBytes: 1_048_576,
  maxSendQueueBytes: 67_108_864,
  handshakeTimeoutMs: 10_000,
  frameTimeoutMs: 10_000,
  writeTimeoutMs: 30_000,
  windowTimeoutMs: 300_000,
  keepaliveTimeMs: 60_000,
  keepAliveTimeoutMs: 20_000,
};
