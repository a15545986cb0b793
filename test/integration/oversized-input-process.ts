/** Passes oversized input to every call that takes a list or a value, and prints each outcome as JSON. */
import { Engine, type Op } from "d-engine";
import { createKeyvStore } from "d-engine/keyv";

const engine = await Engine.open({ dataDir: "memory:", limits: { maxDataBytes: 100 << 20 } });
const [queue, cache, keyv] = [engine.queue("q"), engine.cache("c"), createKeyvStore(engine)];
const schema = { "~standard": { version: 1, vendor: "test", validate: (value: unknown) => ({ value }) } } as const;
const repeat = <T>(item: T, length = 2_000_000): T[] => new Array<T>(length).fill(item);
const PUT = { put: "key", value: "value" };
/** Neither takes memory until it is encoded. */
const [HUGE_TEXT, HUGE_JSON] = ["x".repeat(400 << 20), repeat("x".repeat(100_000), 5_000)];
const LARGE_TEXT = "x".repeat(1_000_000);
const nested: Op[] = repeat({ txn: { success: repeat({ txn: { success: repeat(PUT, 128) } }, 128) } }, 128);

const calls: Readonly<Record<string, () => Promise<unknown>>> = {
  "txn: operations": () => engine.txn({ success: repeat(PUT) }),
  "txn: comparisons": () => engine.txn({ compare: repeat({ key: "key", exists: true }) }),
  "txn: nested": () => engine.txn({ failure: nested }),
  "txn: namespace": () => engine.namespace("a/").txn({ success: repeat(PUT) }),
  "txn: lock": () => engine.withLock("lock", ({ txn }) => txn({ success: repeat(PUT) })),
  "txn: staged": async () => {
    const { promise, resolve } = Promise.withResolvers<unknown>();
    await using _worker = queue.work((_job, { stage }) => resolve(Promise.try(stage, { success: repeat(PUT) })));
    await queue.add(1);
    return await promise;
  },
  "request: txn": () => engine.txn({ success: repeat({ put: "key", value: HUGE_TEXT }, 100) }),
  "request: put": () => engine.put("key", HUGE_TEXT),
  "request: bytes": () => engine.put("key", new Uint8Array(200 << 20)),
  "request: compareAndSwap": () => engine.compareAndSwap("key", HUGE_TEXT, ""),
  "request: update": () => engine.update("key", () => HUGE_TEXT),
  "request: document": () => engine.collection("c/", { schema }).put("id", HUGE_JSON),
  "keys: getMany": () => engine.getMany(repeat("key")),
  "keys: namespace": () => engine.namespace("a/").getMany(repeat("key")),
  "bulk: cache": () => cache.getMany(repeat("key")),
  "bulk: Keyv getMany": () => keyv.getMany(repeat("key")),
  "bulk: Keyv hasMany": () => keyv.hasMany(repeat("key")),
  "bulk: Keyv setMany": () => keyv.setMany(repeat({ key: "key", value: 1 })),
  "bulk: Keyv deleteMany": () => keyv.deleteMany(repeat("key")),
  "bulk: jobs": () => queue.addBulk(repeat({ data: 1 })),
  "payloads: jobs": () => queue.addBulk(repeat({ data: LARGE_TEXT }, 10_000)),
  "payload: job": () => queue.add(HUGE_JSON),
  "flow: jobs": () => queue.addFlow({ data: 1, children: repeat({ data: 1 }) }),
  "flow: bytes": () => queue.addFlow({ data: 1, children: repeat({ data: LARGE_TEXT }, 5_000) }),
  "cached: text": () => cache.set("key", HUGE_TEXT),
  "cached: JSON": () => cache.set("key", HUGE_JSON),
  "message: JSON": () => engine.channel("c").publish(HUGE_JSON),
  "list: schedules": () => queue.declareSchedules(repeat({ name: "s", when: "@daily", data: 1 })),
  "list: locks": () => engine.lock(repeat("lock")),
  "list: items": () => engine.distribution("d").add(repeat("item")),
  "list: roles": () => engine.auth.addUser({ name: "ann", roles: repeat("role") }),
  "list: permissions": () => engine.auth.addRole({ name: "r", permissions: repeat({ access: "read", target: "key" } as const) }),
};

for (const [name, call] of Object.entries(calls)) {
  const { code, message } = (await Promise.try(call).catch((error: unknown) => error)) as { code?: string; message?: string };
  process.stdout.write(`${JSON.stringify({ name, code, message })}\n`);
}
await engine.close();
