/** The work that only one replica does at a time. Each replica starts all of it. */
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "d-engine";
import type { Shop } from "./shop.ts";

/** Another replica takes over this long after one has died. */
export const TTL_MS = 3_000;

export function startJobs({ client, outbox }: Shop): void {
  client.singleton("jobs/delivery", { ttlMs: TTL_MS }, async (job) => {
    for await (const event of outbox.watch({ initial: true, signal: job.signal })) {
      if (event.kind !== "put") continue;
      // A real shop would send a mail here. A crash before the next line would send it twice.
      await job.txn({ success: [outbox.deleteOp(event.item.id), { increment: "totals/delivered" }] });
    }
  });

  client.schedule("jobs/report", { cron: "* * * * * *", ttlMs: TTL_MS }, async (job) => {
    const [sold, delivered] = await client.getMany(["totals/sold", "totals/delivered"]);
    await job.txn({ success: [{ put: "report", value: `${sold?.text() ?? 0} sold, ${delivered?.text() ?? 0} delivered` }] });
  });
}

/**
 * One replica is the front desk, and tells others where it is. This runs until the shop is closed.
 */
export async function campaignForFrontDesk({ client }: Shop, url: string): Promise<void> {
  for (;;) {
    try {
      const desk = await client.election("desk").campaign({ value: url, ttlMs: TTL_MS, timeoutMs: Number.POSITIVE_INFINITY });
      if (!desk.signal.aborted) await once(desk.signal, "abort");
      await desk.close();
    } catch (error) {
      if (EngineError.is(error, "CLOSED")) return;
      if (!EngineError.is(error) || !error.isRetryable) throw error;
      await sleep(1_000);
    }
  }
}
