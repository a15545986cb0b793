/** The defaults, intervals and shared limits of this feature. */

/** Maximum size of a Socket.IO message. It holds the result of fetchSockets() for 12,000 sockets with 4 KiB of cookies each. */
export const SOCKET_IO_MESSAGE_BYTES_MAX: number = 64 << 20;
/** A subscriber's long poll returns empty after this long. It must be below the limit on a remote call's timeout. */
export const CHANNEL_POLL_MS = 30_000;
/** The smallest flow control window on a network. It takes a quarter of a second at 128 kbit/s. */
export const FLOW_WINDOW_BYTES_MIN = 4_096;
/** A subscriber or peer that falls this far behind loses its backlog. It is twice what one publisher can have pending. */
export const CHANNEL_BACKLOG_BYTES_MAX: number = 16 << 20;
/** Charged for the objects around each queued batch. */
export const CHANNEL_BATCH_OVERHEAD_BYTES = 256;
/** A new subscription waits this many ticks for a peer, and not at all for one that has been silent for as long. */
export const CHANNEL_WAIT_TICKS = 3;

// adapters/socket-io.ts
/** While a request waits, a roll call at this interval finds the servers that have gone. */
export const SOCKET_IO_ROLL_CALL_INTERVAL_MS = 500;

// client/channel-subscription.ts
/** How long a subscriber waits before it repeats a poll that was rejected with OVERLOADED. */
export const OVERLOADED_POLL_RETRY_MS = 250;

// node/channel-hub.ts
/** Interval of the probes between members while either has subscribers. They reveal the loss of the last messages. */
export const CHANNEL_TICK_MS = 500;
