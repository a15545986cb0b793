/** The deadlines and rates of the pair's chaos rounds. */

/** A failover takes up to two seconds. The rest is for a restart that it has to wait for, and for retries with backoff. */
export const SERVICE_MS_MAX = 12_000;
/** Deadlines stand still for up to this long while a process loads, which takes ten seconds on an overloaded machine. */
export const LOADING_MS_MAX = 30_000;
/** Until both replicas serve again. One may have to start, notice that it was removed, and start again. */
export const REJOIN_MS_MAX = 30_000;
/** Until a replica continues from a cluster that has died in its first minute. */
export const RESUME_MS_MAX = 45_000;
/** How long a pair gets to return by itself although an exception applies, before the operator steps in. */
export const OPERATOR_DELAY_MS = 6_000;
/** The guarantees give a replica 15 seconds to notice that it has lost its claim. Two more are for sampling under load. */
export const STAND_DOWN_MS_MAX = 17_000;
/** A fault of at least this duration lasts until the pair has failed over, and outlasts a call's default timeout. */
export const LONG_FAULT_MS = 6_000;
/** After traffic resumes, health() still describes the past until a message has arrived. */
export const SETTLE_MS = 1_000;
/** What the guide asks a platform to allow for close(). */
export const CLOSE_GRACE_MS = 30_000;

/** The interval of health samples, and of each replica's calls. It determines most of a round's CPU time. */
export const TICK_MS = 200;
/** A longer gap between samples means that the process or the machine was stalled, so its readiness is unknown. */
export const SAMPLE_GAP_MS_MAX = 1_000;
/** Calls do not wait for each other, so that some begin just after a fault has. */
export const CALLS_IN_FLIGHT_MAX = 8;
/** Short, so that the lock changes hands during a fault. */
export const LOCK_TTL_MS = 2_000;
/** Long against the pauses between holds, so that two clusters cannot take turns by chance. */
export const LOCK_HOLD_MS = 600;
/** Latency of every bucket request. */
export const BUCKET_DELAY_MS = 10;
