/** Tests the guarantees for channels that one client can observe. etcd has no channels. */
import assert from "node:assert/strict";
import { z } from "zod";
import type { ChannelEvent, Subscription } from "../api.ts";
import type { ClientCase } from "../../../client/test/client-case.ts";

/** Returns a function that reads events. It skips gaps, which a client causes when it moves to the leader. */
function readerOf<T>(subscription: Subscription<T>): (count: number) => Promise<ChannelEvent<T>[]> {
  const iterator = subscription[Symbol.asyncIterator]();
  return async (count) => {
    const events: ChannelEvent<T>[] = [];
    while (events.length < count) {
      const { done, value } = await iterator.next();
      assert.ok(done !== true, "the subscription closed unexpectedly");
      if (value.kind !== "gap") events.push(value);
    }
    return events;
  };
}

export const channelSuite: readonly ClientCase[] = [
  {
    name: "a channel delivers in order to its subscribers and to those of a prefix, and writes nothing",
    run: async (client) => {
      const { revision } = await client.put("channel/written", "");
      await using exact = client.channel("rooms/a").subscribe();
      await using prefix = client.channel("rooms/").subscribe({ asPrefix: true });
      await Promise.all([exact.ready(), prefix.ready()]);
      const sent = Array.from({ length: 300 }, (_, at) => ({
        kind: "message",
        channel: ["rooms/a", "rooms/a", "rooms/ä", "rooms/a/b", "rooms"][at % 5]!,
        data: { at, text: "é".repeat(at === 100 ? 600_000 : at) },
      }));
      await client.namespace("tenant/").channel("rooms/a").publish("another tenant's");
      await Promise.all(sent.map(({ channel, data }) => client.channel(channel).publish(data)));
      assert.deepEqual(
        await readerOf(exact)(120),
        sent.filter(({ channel }) => channel === "rooms/a"),
      );
      assert.deepEqual(
        await readerOf(prefix)(240),
        sent.filter(({ channel }) => channel !== "rooms"),
      );
      assert.equal((await client.put("channel/written", "")).revision, revision + 1);
    },
  },
  {
    name: "a channel rejects invalid and oversized messages, and reports those of other publishers",
    run: async (client) => {
      // Validation takes longer for the first message.
      const slowly = async (count: number): Promise<boolean> => {
        for (let step = count; step < 20; step++) await Promise.resolve();
        return count >= 0;
      };
      const schema = z.object({ count: z.number().refine(slowly), at: z.string().transform((text) => text.length) });
      const typed = client.channel("typed", { schema });
      await using subscription = typed.subscribe();
      await subscription.ready();
      const untyped = client.channel("typed");
      await assert.rejects(typed.publish({ count: -1, at: "" }), { code: "INVALID_VALUE", mayHaveApplied: false });
      for (const value of [undefined, 1n, Promise.resolve(1)])
        await assert.rejects(untyped.publish(value), { code: "INVALID_VALUE" });
      await assert.rejects(untyped.publish("x".repeat(16 << 20)), { code: "INVALID_ARGUMENT" });
      await assert.rejects(untyped.publish(1, { signal: AbortSignal.abort() }), { code: "ABORTED", mayHaveApplied: false });
      for (const name of ["", "x".repeat(257), "\ud800"]) assert.throws(() => client.channel(name), { code: "INVALID_ARGUMENT" });
      await untyped.publish({ count: "one" });
      await Promise.all([typed.publish({ count: 1, at: "a" }), typed.publish({ count: 19, at: "ab" }, { timeoutMs: 60_000 })]);
      const events = await readerOf(subscription)(3);
      assert.deepEqual(
        events.map((event) => (event.kind === "message" ? event.data : event.kind)),
        ["invalid", { count: 1, at: 1 }, { count: 19, at: 2 }],
      );
    },
  },
  {
    name: "a subscription ends when it closes, and throws when its signal aborts or its client closes",
    run: async (client) => {
      const controller = new AbortController();
      const tenant = client.namespace("tenant/");
      const subscriptions = [undefined, controller.signal, undefined].map((signal) => tenant.channel("x").subscribe({ signal }));
      await Promise.all(subscriptions.map((subscription) => subscription.ready()));
      const outcomes = subscriptions.map(async (subscription) => {
        for await (const event of subscription) assert.equal(event.kind, "gap");
        return "ended";
      });
      const codes = Promise.all(outcomes.map((outcome) => outcome.catch((error: { code: string }) => error.code)));
      await subscriptions[0]!.close();
      controller.abort();
      await tenant.close();
      assert.deepEqual(await codes, ["ended", "ABORTED", "CLOSED"]);
      await assert.rejects(tenant.channel("x").publish(1), { code: "CLOSED" });
    },
  },
];
