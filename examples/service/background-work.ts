/** Background work. Every replica starts all of it, and each job or occurrence runs on one of them. */
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "d-engine";
import type { Shop } from "./shop.ts";

/** Failover delay after a replica dies. */
export const TTL_MS = 3_000;

export function startBackgroundWork({ client, shows, deliveries }: Shop): void {
  deliveries.work({ concurrency: 4, ttlMs: TTL_MS }, (_job, { stage }) => {
    // A real shop would send an email here, and a crash could send it twice. The count is exact,
    // because it commits with the job's completion.
    stage({ success: [{ increment: "totals/delivered" }] });
  });

  // The operator adds each show. One replica then keeps its poster up to date.
  client.distribute("posters", [], { ttlMs: TTL_MS }, async (show, { signal, txn }) => {
    for await (const batch of client.watch(shows.key(show), { initial: true, ifCompacted: "reset", signal })) {
      if (batch.kind === "progress") continue;
      const seats = (await shows.get(show))?.value.seats ?? 0;
      await txn({ success: [{ put: `posters/${show}`, value: seats === 0 ? "sold out" : `${seats} seats left` }] });
    }
  });

  client.schedule("tasks/report", "* * * * * *", { ttlMs: TTL_MS }, async ({ txn }) => {
    const [sold, delivered] = await client.getMany(["totals/sold", "totals/delivered"]);
    await txn({ success: [{ put: "report", value: `${sold?.text() ?? 0} sold, ${delivered?.text() ?? 0} delivered` }] });
  });
}

/**
 * Elects one replica as the front desk and publishes its address. Runs until the shop is closed.
 */
export async function campaignForFrontDesk({ client }: Shop, url: string): Promise<void> {
  for (;;) {
    try {
      const desk = await client
        .election("elections/desk")
        .campaign({ value: url, ttlMs: TTL_MS, timeoutMs: Number.POSITIVE_INFINITY });
      if (!desk.signal.aborted) await once(desk.signal, "abort");
      await desk.close();
    } catch (error) {
      if (EngineError.is(error, "CLOSED")) return;
      if (!EngineError.is(error) || !error.isRetryable) throw error;
      await sleep(1_000);
    }
  }
}
