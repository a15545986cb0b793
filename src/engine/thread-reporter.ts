/** Reports to the node what only a caller's thread knows: its event-loop delay, and the reads that it served from shared memory. */
import type { ClientContext } from "../client/calls/client-context.ts";
import type { LocalReads } from "../client/data/reads.ts";
import { EventLoopProbe } from "../host/event-loop-probe.ts";

/** A thread reports to the node at most once per interval, and only if it has served reads or was delayed this long. */
const THREAD_REPORT_INTERVAL_MS = 1_000;
const THREAD_REPORT_DELAY_MS_MIN = 10;
/** An idle thread still reports this often, so that the node knows that it exists. Must be less than a minute. */
const THREAD_REPORT_IDLE_MS = 30_000;

export function startThreadReporter({ calls, clock }: ClientContext, reads: LocalReads): EventLoopProbe {
  let delayMs = 0;
  let reportedAt = Number.NEGATIVE_INFINITY;
  let interval = 0;
  return new EventLoopProbe(clock, (latestDelayMs, now) => {
    delayMs = Math.max(delayMs, latestDelayMs);
    // Aligned to the wall clock, like the node's samples, so that each of those gets the same number of reports.
    const currentInterval = Math.floor(clock.wallNow() / THREAD_REPORT_INTERVAL_MS);
    if (currentInterval === interval) return;
    interval = currentInterval;
    if (reads.sharedReadCount === 0 && delayMs < THREAD_REPORT_DELAY_MS_MIN && now - reportedAt < THREAD_REPORT_IDLE_MS) return;
    calls.send({ kind: "threadReport", sender: calls.newId(), reads: reads.sharedReadCount, delayMs });
    reads.sharedReadCount = delayMs = 0;
    reportedAt = now;
  });
}
