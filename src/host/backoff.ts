/** Exponential backoff and jitter. Both functions are pure, so the simulator can replay them from a seed. */
import type { Random } from "./random.ts";

/** `retryAfterMs` when too many calls are in flight. Most of them complete within one commit. */
export const RETRY_AFTER_CALLS_MS = 50;
/** `retryAfterMs` when a queue or buffer is full. It drains within a few round trips. */
export const RETRY_AFTER_QUEUE_MS = 100;
/** `retryAfterMs` when long-lived resources, such as leases or scans, are exhausted. They are freed slowly. */
export const RETRY_AFTER_RESOURCE_MS = 1_000;

/**
 * Returns the delay that follows `previous`: `factor` times as long, but at least `min` and at most
 * `max`, which takes precedence. Pass 0 for the first delay. The unit is the caller's.
 */
export function nextBackoff(previous: number, min: number, max: number, factor = 2): number {
  return Math.min(max, Math.max(min, previous * factor));
}

/**
 * Scales a delay by a uniformly random factor in [low, high), so that peers that failed together do
 * not retry together. Draws exactly one random number.
 */
export function withJitter(delay: number, random: Random, low = 0.5, high = 1): number {
  return delay * (low + (high - low) * (random.uint32() / 2 ** 32));
}
