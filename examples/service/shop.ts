/**
 * The ticket shop's data model and sales logic. It depends only on a Client, so it works unchanged
 * in a replica, a remote tool and a test cluster.
 */
import type { Client, Collection, Queue, RateLimiter, Semaphore } from "d-engine";
import { z } from "zod";

export interface Shop {
  /** All of the shop's keys share one prefix, so other applications can use the same cluster. */
  readonly client: Client;
  readonly shows: Collection<{ seats: number }>;
  /** Tickets that are sold but not yet delivered. */
  readonly deliveries: Queue<{ show: string; user: string }>;
  /** Ticket requests per user, across all replicas. */
  readonly requests: RateLimiter;
  /** The payment provider accepts only a few concurrent requests, from all replicas together. */
  readonly payments: Semaphore;
}

export function createShop(cluster: Client): Shop {
  const client = cluster.namespace("shop/");
  return {
    client,
    shows: client.collection("shows", { schema: z.object({ seats: z.int().min(0) }) }),
    deliveries: client.queue("deliveries", { schema: z.object({ show: z.string(), user: z.string() }), globalConcurrency: 8 }),
    requests: client.rateLimiter("requests", { max: 3, windowMs: 60_000 }),
    payments: client.semaphore("payments", { permits: 4 }),
  };
}

/** Returns whether the user now has a ticket. Repeated requests are deduplicated for one day. */
export function sell({ client, shows, deliveries, payments }: Shop, order: { show: string; user: string }): Promise<boolean> {
  const id = `${order.show}/${order.user}`;
  return client.withLock(`locks/${order.show}`, async (lock) => {
    if ((await client.get(`bought/${id}`)) !== undefined) return true;
    const seats = (await shows.get(order.show))?.value.seats ?? 0;
    if (seats === 0) return false;
    await payments.withPermit(() => {
      // A real shop would take the payment here, passing `lock.token` as the fencing token.
    });
    await lock.txn({
      success: [
        await shows.putOp(order.show, { seats: seats - 1 }),
        deliveries.addOp(order, { id, maxAttempts: 5 }),
        { put: `bought/${id}`, value: "", ttlMs: 86_400_000 },
        { increment: "totals/sold" },
      ],
    });
    return true;
  });
}
