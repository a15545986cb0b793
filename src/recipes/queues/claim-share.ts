/**
 * Divides the claimable jobs among the workers, so that only one worker requests each job. In
 * round-robin order, each worker takes as many jobs as it has capacity for. A committed claim
 * removes exactly its own share, so the shares of the claims still in flight stay valid.
 *
 * This only avoids wasted claims. The limits are enforced by the claim's transaction.
 */
import type { WorkOptions } from "../../client/queue.ts";
import { QUEUE_CLAIM_JOBS_MAX } from "../limits.ts";
import type { QueueView } from "./queue-view.ts";

export interface ClaimShare {
  /** The number of jobs that this worker should claim now. */
  readonly mine: number;
  /** The number of jobs that any worker could claim. */
  readonly claimable: number;
  /** The number of workers with capacity that are ahead of this one. */
  readonly ahead: number;
}

/** `finishing` is the number of this worker's active jobs whose completion is in flight. */
export function claimShare(
  view: QueueView,
  id: string,
  finishing: number,
  { globalConcurrency, rateLimit }: WorkOptions,
): ClaimShare {
  const unlimited = Number.POSITIVE_INFINITY;
  const available = view.isPaused ? 0 : Math.min(view.ready, (rateLimit?.max ?? unlimited) - view.rate);
  const claimable = Math.max(0, Math.min(available, (globalConcurrency ?? unlimited) - view.active.size));
  let remaining = claimable;
  let mine: number | undefined;
  let ahead = 0;
  for (const [worker, { concurrency }] of view.workers) {
    const free = Math.max(0, Math.min(QUEUE_CLAIM_JOBS_MAX, concurrency - (view.owned.get(worker) ?? 0)));
    const share = Math.min(free, remaining);
    remaining -= share;
    if (worker === id) mine = share;
    else if (mine === undefined && free > 0) ahead++;
  }
  if (mine === undefined) return { mine: remaining, claimable, ahead };
  // Claiming a new job in the same commit that completes the old one saves a round trip. Other
  // workers may be doing so concurrently, so this is allowed only if enough jobs remain to replace
  // all of theirs too.
  const othersActive = view.active.size - (view.owned.get(id) ?? 0);
  const surplus = available - (claimable - remaining) - othersActive;
  return { mine: mine + Math.max(0, Math.min(finishing, surplus)), claimable, ahead };
}
