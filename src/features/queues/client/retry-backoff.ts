/** The exponential backoff between a job's attempts. Workers compute it, so the state machine only stores a delay. */
import { checkNumber, checkOptions } from "../../../client/validation.ts";
import type { Backoff } from "../api.ts";
import { JOB_DELAY_RANGE, QUEUE_BACKOFF_DEFAULT } from "../limits.ts";
import { withJitter } from "../../../host/time/backoff.ts";
import type { Random } from "../../../host/random.ts";

const KNOWN_BACKOFF: ReadonlySet<string> = new Set(["delayMs", "factor", "maxDelayMs", "jitter"]);

/** Throws INVALID_ARGUMENT. */
export function checkBackoff(backoff: Backoff): void {
  checkOptions(backoff, KNOWN_BACKOFF, "backoff");
  checkNumber(backoff.delayMs, "backoff.delayMs", JOB_DELAY_RANGE);
  checkNumber(backoff.maxDelayMs, "backoff.maxDelayMs", JOB_DELAY_RANGE);
  checkNumber(backoff.factor, "backoff.factor", { min: 1, integer: false });
  checkNumber(backoff.jitter, "backoff.jitter", { min: 0, max: 1, integer: false });
}

/** Returns the delay after this many failures. */
export function retryDelayMs(failures: number, random: Random, backoff: Backoff = {}): number {
  const defaults = QUEUE_BACKOFF_DEFAULT;
  const { delayMs = defaults.delayMs, factor = defaults.factor, jitter = defaults.jitter } = backoff;
  const { maxDelayMs = Math.max(delayMs, defaults.maxDelayMs) } = backoff;
  if (delayMs === 0) return 0;
  return Math.ceil(withJitter(Math.min(maxDelayMs, delayMs * factor ** (failures - 1)), random, 1 - jitter, 1));
}
