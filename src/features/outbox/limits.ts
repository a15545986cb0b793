/** The defaults, intervals and shared limits of this feature. */

// adapters/outbox.ts
/** Delay between the passes over the held rows. */
export const OUTBOX_RETRY_MS = 1_000;
/** Each replica reads the whole table at its start, and then at intervals that double up to this. */
export const OUTBOX_SWEEP_MS_MAX = 600_000;
