/**
 * The data of a ticket shop, and how it sells. This file needs only a Client. So it works the same
 * in a replica, in a tool that connects from outside, and in a test cluster.
 */
import type { Client, Collection } from "d-engine";
import { z } from "zod";

export interface Shop {
  /** Everything of the shop lies under one prefix, so the cluster can serve others too. */
  readonly client: Client;
  readonly shows: Collection<{ seats: number }>;
  /** Has the tickets that were sold and are not delivered yet. */
  readonly outbox: Collection<{ show: string; user: string }>;
}

/** A user may ask for this many tickets a minute, on all replicas together. */
const REQUESTS_MAX = 3;

export function createShop(cluster: Client): Shop {
  const client = cluster.namespace("shop/");
  return {
    client,
    shows: client.collection("shows", { schema: z.object({ seats: z.int().min(0) }) }),
    outbox: client.collection("outbox", { schema: z.object({ show: z.string(), user: z.string() }) }),
  };
}

export async function isWithinLimit({ client }: Shop, user: string): Promise<boolean> {
  return (await client.increment(`requests/${user}`, 1, { ttlMs: 60_000 })) <= REQUESTS_MAX;
}

/**
 * Tells whether the user has a ticket now. Who asks again within a day does not get a second one.
 */
export function sell({ client, shows, outbox }: Shop, order: { show: string; user: string }): Promise<boolean> {
  const id = `${order.show}/${order.user}`;
  return client.withLock(`locks/${order.show}`, async (lock) => {
    if ((await client.get(`bought/${id}`)) !== undefined) return true;
    const seats = (await shows.get(order.show))?.value.seats ?? 0;
    if (seats === 0) return false;
    // A real shop would take the payment here, and give `lock.token` to the payment service.
    await lock.txn({
      success: [
        await shows.putOp(order.show, { seats: seats - 1 }),
        await outbox.putOp(id, order),
        { put: `bought/${id}`, value: "", ttlMs: 86_400_000 },
        { increment: "totals/sold" },
      ],
    });
    return true;
  });
}
