/** Every replica starts all background work. Each job runs on one of them. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Client, Queue } from "d-engine";

/** How long work waits for a dead replica before another takes over. */
const TTL_MS = 3_000;
const WEEKS = 52;

export type Exports = Queue<{ year: number }, string>;

interface Progress {
  readonly replica: string;
  readonly percent: number;
  readonly lines: readonly string[];
}

export function startJobs(engine: Client, replica: string): Exports {
  const exports: Exports = engine.queue("exports");
  const onError = (error: unknown) =>
    console.log(`${replica}: ${String(error)}`);
  const options = { leaseTtlMs: TTL_MS, onError };

  exports.work({ ...options, concurrency: 4 }, async (job, run) => {
    // The progress is a checkpoint, from which another replica can continue.
    const lines = [...((job.progress as Progress | undefined)?.lines ?? [])];
    for (let week = lines.length + 1; week <= WEEKS; week++) {
      const orders = await countOrders(job.data.year, week, run.signal);
      lines.push(`${week},${orders},${replica}`);
      const percent = Math.round((100 * week) / WEEKS);
      await run.setProgress({ replica, percent, lines } satisfies Progress);
    }
    return ["week,orders,replica", ...lines, ""].join("\n");
  });

  engine.schedule("report", "*/5 * * * * *", options, async (run) => {
    const { completed } = await exports.getCounts();
    const report = { at: run.scheduledAt, replica, completed };
    // This commits only if no other replica has taken over meanwhile.
    await run.txn({
      success: [{ put: "report/latest", value: JSON.stringify(report) }],
    });
  });

  return exports;
}

/** Stands in for a slow database query. */
function countOrders(year: number, week: number, signal: AbortSignal) {
  return sleep(200, 100 + ((year * week) % 97), { signal });
}
