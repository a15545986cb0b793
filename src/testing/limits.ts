/** Limits and timeouts of src/testing. */
import type { Lane } from "../transport/transport.ts";

// Simulated clients

/** Delay before lost bytes on a simulated client stream are retransmitted, as in TCP. */
export const SIM_CLIENT_RETRANSMIT_MS = 200;
/**
 * A simulated client stream breaks after the same message is lost this many times, which takes a
 * minute at SIM_CLIENT_RETRANSMIT_MS.
 */
export const SIM_CLIENT_LOSSES_MAX = 300;
/** Maximum size of a message from a simulated client. The same limit as a real server's. */
export const SIM_CLIENT_MESSAGE_BYTES_MAX: number = 2 << 20;
/**
 * Budget for the responses and the writes in flight on one simulated client stream. The same limit
 * as a real server's.
 */
export const SIM_CLIENT_CALLS_BYTES_MAX: number = 64 << 20;

// Simulated disks

/**
 * A crash interrupts the current disk request after a random number of file operations below this,
 * so that it can fall in the middle of the request.
 */
export const SIM_CRASH_OPERATIONS_MAX = 12;
/**
 * Delay before an idle simulated disk runs its next step of background work. Longer than a request
 * on a healthy disk.
 */
export const SIM_DISK_BACKGROUND_MS = 2;

// Simulated network

/** Initial backoff between dials of a simulated peer connection. Mirrors the real transport. */
export const SIM_REDIAL_MS_MIN = 50;
/** Maximum backoff between dials of a simulated peer connection. Mirrors the real transport. */
export const SIM_REDIAL_MS_MAX = 2_000;
/** Delay before redialing a peer after a rejected handshake. Mirrors the real transport. */
export const SIM_REDIAL_REJECTED_MS = 5_000;
/**
 * Maximum delay before a sender learns that the peer's process is gone or that its connection was
 * reset. Short, because the peer's machine still responds.
 */
export const SIM_RESET_DELAY_MS = 5;
/** Timeout for a one-off request to a peer, whose process may be paused or may exit before it responds. */
export const SIM_REQUEST_TIMEOUT_MS = 5_000;
/** Delay before a sender learns that the peer's machine has vanished. Long, because only its silence reveals that. */
export const SIM_SILENCE_MS = 10_000;

// Simulated processes

/**
 * Maximum number of events queued for a stopped process, beyond which input is lost as if the
 * kernel's buffers had overflowed. The backlog runs in one instant, so this must stay below
 * SIM_INSTANT_EVENTS_MAX.
 */
export const SIM_BACKLOG_EVENTS_MAX = 40_000;
/** Maximum time spent per queued event while a resumed process catches up in random order. */
export const SIM_CATCH_UP_MS_MAX = 0.2;
/**
 * How late a simulated timer fires. Real timers are never early and never exact, and this keeps
 * rounding from firing one early.
 */
export const SIM_TIMER_LATENESS_MS = 0.001;
/**
 * Maximum delay of a message between the simulated application thread and node thread. Short, but
 * long enough for messages to arrive together and for the process to be paused in between.
 */
export const SIM_THREAD_DELAY_MS_MAX = 0.1;

// Virtual time

/** Maximum number of events at one virtual instant. More indicate a livelock. Must exceed SIM_BACKLOG_EVENTS_MAX. */
export const SIM_INSTANT_EVENTS_MAX = 50_000;
/** Number of events that the scheduler runs per batch. The real event loop runs between batches. */
export const SIM_BATCH_EVENTS = 64;
/**
 * With real time, the maximum sleep between checks for due events, which bounds how late a newly
 * scheduled event runs.
 */
export const SIM_REAL_TIME_POLL_MS_MAX = 20;

// Test clusters

/** Maximum number of log entries whose terms inspect() returns. */
export const TEST_CLUSTER_LOG_TERMS_MAX = 64;
/** Maximum number of nodes in a test cluster, which are named n1 to n9. */
export const TEST_CLUSTER_NODES_MAX = 9;
/**
 * leader() and settle() time out after this long, or after TEST_CLUSTER_WAIT_ELECTIONS election
 * timeouts if that is longer.
 */
export const TEST_CLUSTER_WAIT_MS_MIN = 120_000;
/**
 * Number of election timeouts that leader() and settle() wait at least, so that their deadline
 * scales with a long election timeout.
 */
export const TEST_CLUSTER_WAIT_ELECTIONS = 30;

// Simulated lanes

/**
 * Bytes that can be in flight on a lane before send() rejects more. The real transport has the same
 * limits.
 */
export const SIM_LANE_BYTES_MAX: Readonly<Record<Lane, number>> = { urgent: 1 << 20, bulk: 40 << 20, snapshot: 34 << 20 };
