import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { EngineError } from "../../../errors.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import { WEB_SESSION_CLEAR_MAX } from "../state/web-session-machine.ts";
import { type Data, TTL_MS, openStore, session } from "../test/store-fixture.ts";

/** Returns how many reads saw a session after its logout had been acknowledged. */
async function countRevivals(context: TestContext, copy: (loaded: Data) => Data): Promise<number> {
  const cluster = await openCluster(context, { nodes: 3 });
  const stores = [...cluster.engines, await cluster.connect()].map((client) => openStore(client, { defaultTtlMs: 20_000 }));
  const loggedOut = new Set<number>();
  const seen = { revivals: 0, reads: 0 };
  let current = 0;
  const tolerate = (error: unknown): void => assert.ok(EngineError.is(error), String(error));
  const browsers = stores.map(async (store, at) => {
    for (; current < 6; await cluster.clock.sleep(50)) {
      const id = Math.max(0, current - (at % 2));
      const wasLoggedOut = loggedOut.has(id);
      const loaded = await store.get(String(id)).catch(tolerate);
      if (!loaded) continue;
      seen[wasLoggedOut ? "revivals" : "reads"]++;
      await cluster.clock.sleep(70 * at);
      await (at === 1 ? store.touch : store.set)(String(id), copy(loaded)).catch(tolerate);
    }
  });
  for (; current < 6; current++) {
    const store = stores[(current + 1) % 4]!;
    await store.set(String(current), session());
    await cluster.clock.sleep(150);
    const { name } = await cluster.leader();
    if (current % 3 === 0)
      cluster.partition(
        [name],
        ["n1", "n2", "n3"].filter((other) => other !== name),
      );
    else if (current % 3 === 1) cluster.pause(name);
    const logout = store.destroy(String(current)).then(() => loggedOut.add(current), tolerate);
    await cluster.clock.sleep(current % 3 === 2 ? 300 : 3_000);
    cluster.heal();
    if (current % 3 === 1) cluster.resume(name);
    await logout;
  }
  await Promise.all(browsers);
  assert.ok(seen.reads > 6 && loggedOut.size > 3);
  return seen.revivals;
}

/** @guarantee sessions */
test("no replica sees a session after its logout, while leaders are isolated and paused", async (context) => {
  assert.equal(await countRevivals(context, (loaded) => loaded), 0);
});

/** @guarantee sessions */
test("that simulation detects saves that are unconditional", async (context) => {
  assert.ok((await countRevivals(context, structuredClone)) > 0);
});

/** @guarantee sessions */
test("a flood of sessions logs nobody out, and stops no lock, queue, limiter or other store", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 2 << 20 } } });
  const engine = cluster.engine("n1");
  const store = openStore(engine);
  const mine = session({ user: "ann" });
  await store.set("ann", mine);
  const flood = await Promise.allSettled(
    Array.from({ length: 4_000 }, (_, at) => store.set(String(at), session({ padding: "x".repeat(300) }))),
  );
  const accepted = flood.filter(({ status }) => status === "fulfilled").length;
  assert.ok(accepted > 2 * WEB_SESSION_CLEAR_MAX && accepted < 3_000, String(accepted));
  await assert.rejects(store.set("bob", session({ padding: "x".repeat(300) })), {
    code: "OVERLOADED",
    message: /anonymous visitors/,
  });
  await store.set("ann", Object.assign(mine, { cart: "x".repeat(5_000) }));
  assert.deepEqual(await store.get("ann"), mine);
  await openStore(engine, { name: "other" }).set("bob", session());
  await engine.withLock("lock", () => engine.queue("mail").add("hello"));
  assert.ok((await engine.rateLimiter("api", { max: 1, windowMs: 1_000 }).consume("ann")).allowed);
  assert.equal(await store.length(), accepted + 1);
  await store.clear();
  assert.deepEqual([await store.length(), await openStore(engine, { name: "other" }).length()], [0, 1]);
});

/** @guarantee sessions */
test("users stay logged in and can log out while keys have taken the quota", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 16 << 20 } } });
  const engine = cluster.engine("n1");
  const store = openStore(engine);
  await store.set("ann", session({ user: "ann" }));
  for (const bytes of [1 << 20, 1 << 15, 1 << 10])
    await assert.rejects(
      async () => {
        for (let at = 0; ; at++) await engine.put(`${bytes}/${at}`, new Uint8Array(bytes));
      },
      { code: "NO_SPACE" },
    );
  // The minimum of all sessions is 512 KiB.
  const saves = await Promise.allSettled(
    Array.from({ length: 30 }, (_, at) => store.set(String(at), session({ padding: "x".repeat(20_000) }))),
  );
  assert.deepEqual([saves[15]!.status, saves[29]!.status], ["fulfilled", "rejected"]);
  for (let view = 0; view < 2; view++) {
    await cluster.clock.advance(0.6 * TTL_MS);
    await store.touch("ann", (await store.get("ann"))!);
  }
  assert.equal(await store.length(), 1);
  await store.destroy("ann");
  assert.equal(await store.get("ann"), null);
});
