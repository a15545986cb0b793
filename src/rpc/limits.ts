/** The defaults, intervals and shared limits of src/rpc. */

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

// gRPC

/** Default maximum size of a received message, as in other gRPC implementations. */
export const GRPC_MESSAGE_BYTES_DEFAULT: number = 4 << 20;
/** Default budget for data that peers have not accepted yet, across all connections. */
export const GRPC_SEND_MEMORY_BYTES_DEFAULT: number = 512 << 20;
/** Default budget for incomplete or unread messages, across all connections. */
export const GRPC_RECEIVE_MEMORY_BYTES_DEFAULT: number = 256 << 20;
/** Approximate memory overhead charged per queued message, so that empty messages count too. */
export const QUEUED_MESSAGE_OVERHEAD_BYTES = 128;

// HTTP/2 output

/**
 * High-water mark of a stream's send queue, above which `send` signals backpressure. Twice
 * STREAM_WRITABLE_BYTES, the low-water mark.
 */
export const STREAM_SEND_BYTES_HIGH = 65_536;
/**
 * Payloads up to this size are copied into the output chunk, because a separate write segment costs
 * more than the copy.
 */
export const HTTP2_COPIED_PAYLOAD_BYTES_MAX = 8192;
/**
 * Low-water mark of a stream's send queue: a blocked stream is notified once its queue falls below
 * this. Half of STREAM_SEND_BYTES_HIGH.
 */
export const STREAM_WRITABLE_BYTES = 32_768;

// HTTP/2 connections

/**
 * How long input is still read and discarded after a GOAWAY that closes the connection. Otherwise a
 * TCP reset could discard the GOAWAY before the peer has read it.
 */
export const HTTP2_LINGER_MS = 500;
/** Maximum length of the debug data sent or read in a GOAWAY, which ends up in error messages. */
export const GOAWAY_REASON_BYTES_MAX = 256;

export type Http2Limits = Readonly<typeof HTTP2_LIMITS>;

/** The default limits of one HTTP/2 connection and its streams, for servers and clients. */
export const HTTP2_LIMITS = {
  /**
   * Maximum number of streams that the peer may have open (SETTINGS_MAX_CONCURRENT_STREAMS).
   * Further ones are refused with REFUSED_STREAM.
   */
  maxConcurrentStreams: 1000,
  /** The stream flow-control window: how many unread bytes the peer may send. */
  streamWindowBytes: 262_144,
  /**
   * The connection flow-control window. It is replenished when bytes arrive rather than when they
   * are read, so that one unread stream does not block the others.
   */
  connectionWindowBytes: 1_048_576,
  /**
   * Number of unread bytes above which the connection's window shrinks. Together with
   * connectionWindowBytes, this bounds a connection's unread bytes.
   */
  maxUnreadBytes: 8_388_608,
  /**
   * Maximum decoded header list size (SETTINGS_MAX_HEADER_LIST_SIZE). A call that exceeds it fails,
   * and the excess is not stored.
   */
  maxHeaderListBytes: 16_384,
  /**
   * Maximum encoded header block size: HEADERS plus its CONTINUATION frames. Exceeding it closes
   * the connection with ENHANCE_YOUR_CALM.
   */
  maxHeaderBlockBytes: 32_768,
  /**
   * Maximum number of CONTINUATION frames per block. Exceeding it closes the connection with
   * ENHANCE_YOUR_CALM.
   */
  maxContinuationFrames: 16,
  /**
   * Burst size and per-second rate for overhead frames from the peer: PING, SETTINGS, PRIORITY,
   * WINDOW_UPDATE, empty DATA, unknown frames, and frames for closed streams. Each frame that does
   * useful work earns one more.
   *
   * Compressed messages count too: expansion up to 64 times is free, and each further 256 KiB
   * counts as one frame. Exceeding the limit closes the connection with ENHANCE_YOUR_CALM.
   */
  controlFramesBurst: 2000,
  controlFramesPerSecond: 200,
  /**
   * Burst size and per-second rate for stream resets that the peer provokes, or sends before a response.
   * Each call that ends normally earns one more. Exceeding the limit closes the connection with
   * ENHANCE_YOUR_CALM.
   *
   * The burst should be at least maxConcurrentStreams, or a client that cancels all its calls
   * together looks like an attacker.
   */
  resetsBurst: 1000,
  resetsPerSecond: 100,
  /**
   * Thresholds for bytes waiting to be written to the socket. Above the first, data is held in its
   * stream. Above the second, a server stops reading and a client closes the connection. This is
   * checked after each read, so the responses to one read may overshoot it.
   */
  outputBytesHigh: 131_072,
  maxOutputBytes: 1_048_576,
  /**
   * Maximum bytes queued across a connection's streams, waiting for a window or the socket. Above
   * this, a stream that sends more is reset with ENHANCE_YOUR_CALM.
   */
  maxSendQueueBytes: 67_108_864,
  /** Timeout from the first byte to the peer's SETTINGS, and from our SETTINGS to their acknowledgment. */
  handshakeTimeoutMs: 10_000,
  /**
   * Timeout from HEADERS without END_HEADERS to the last CONTINUATION, and from a frame's first
   * byte to its last.
   */
  frameTimeoutMs: 10_000,
  /**
   * The connection is destroyed if the socket completes no write for this long. A gracefully closed
   * connection gets the same time to deliver its last bytes.
   */
  writeTimeoutMs: 30_000,
  /** A stream with queued data is reset with CANCEL if the peer grants it no window for this long. */
  windowTimeoutMs: 300_000,
  /** Time without any received bytes after which a PING is sent. 0 disables keepalive. */
  keepaliveTimeMs: 60_000,
  /** How long to wait for the PING's acknowledgment, or any other byte, before destroying the connection. */
  keepAliveTimeoutMs: 20_000,
};

// grpc/client.ts
/** Default receive budget of one client connection, so that one server cannot exhaust the client's. */
export const GRPC_CLIENT_CONNECTION_BYTES_DEFAULT: number = 64 << 20;
/** Default timeout for DNS lookup, the TLS handshake and the server's SETTINGS together. */
export const GRPC_CONNECT_TIMEOUT_MS_DEFAULT = 10_000;

// grpc/endpoint.ts
/** Initial backoff after a failed connection attempt. Each subsequent one is GRPC_BACKOFF_FACTOR times as long. */
export const GRPC_BACKOFF_MS_MIN = 100;
/** Maximum backoff between connection attempts. A connection that lasted this long also resets the backoff. */
export const GRPC_BACKOFF_MS_MAX = 10_000;
