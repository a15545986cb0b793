/** Exponential backoff and jitter. Both functions are pure, so the simulator can replay them from a seed. */
import type { Random } from "../random.ts";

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
