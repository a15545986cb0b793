import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { runInNewContext } from "node:vm";
import type { Queue } from "../api.ts";
import { openCluster } from "../test/queue-fixture.ts";

async function openQueue(context: TestContext): Promise<{ readonly queue: Queue; readonly warnings: readonly string[] }> {
  const warnings: string[] = [];
  const log = ({ level, message }: Record<"level" | "message", string>): void =>
    void (level === "warn" && warnings.push(message));
  return { queue: (await openCluster(context, { nodes: 1, engine: { log } })).engine("n1").queue("q"), warnings };
}

test("a payload, result or progress that JSON would change is rejected, and a Date becomes its ISO string", async (context) => {
  const { queue } = await openQueue(context);
  class Hidden {
    readonly #value = 1;
    get value(): number {
      return this.#value;
    }
  }
  const builtIn = [new Set([1]), new Map(), /a/, new Error("e"), Promise.resolve(), Buffer.from("a"), new Uint8Array(1)];
  const others = [
    new Date(Number.NaN),
    Number.NaN,
    Infinity,
    Symbol("s"),
    () => {},
    [undefined],
    new Hidden(),
    new (class extends Hidden {})(),
  ];
  for (const value of [...builtIn, ...others, { toJSON: () => new Set() }])
    await assert.rejects(queue.add({ list: [{ value }] }), { code: "INVALID_VALUE", message: / at list\.0\.value/ });
  assert.throws(() => queue.addOp(new Set()), { code: "INVALID_VALUE" });
  await assert.rejects(queue.upsertSchedule("s", "@daily", new Set()), { code: "INVALID_VALUE" });
  class Order {
    readonly total = 7;
  }
  const foreign: unknown = runInNewContext("[{}, { a: [1] }]");
  const { id } = await queue.add({ at: new Date(0), url: new URL("a://b"), order: new Order(), absent: undefined, foreign });
  const data = { at: "1970-01-01T00:00:00.000Z", url: "a://b", order: { total: 7 }, foreign: [{}, { a: [1] }] };
  assert.deepEqual((await queue.get(id))!.data, data);
  queue.work((_job, { setProgress }) => {
    assert.throws(() => setProgress(new Set()), { code: "INVALID_VALUE" });
    return { sent: new Set() };
  });
  await assert.rejects(queue.waitForResult(id), /the result cannot be stored.*a Set at sent would be lost/);
});

test("calls in the signatures of BullMQ, pg-boss and schedule() are rejected instead of being misread", async (context) => {
  const { queue } = await openQueue(context);
  const handler = (): void => {};
  const calls: readonly (readonly [keyof Queue, ...unknown[]])[] = [
    ["add", 7, {}, { delay: 1 }],
    ["add", {}, new Date()],
    ["add", {}, { startAfter: 5 }],
    ["addBulk", [{ name: "a", data: {}, opts: {} }]],
    ["addOp", "welcome", { to: "ann" }],
    ["work", "q", handler],
    ["work", 5, handler],
    ["work", handler, { concurrency: 5 }],
    ["upsertSchedule", "s", "@daily", { timeZone: "Asia/Tokyo" }],
    ["upsertSchedule", "s", "@daily", { tz: "Asia/Tokyo" }],
    ["upsertSchedule", "s", "@daily", { ifOverlapping: "allow", maxAttempts: 1 }],
    ["upsertSchedule", "s", "@daily", { name: "job", data: {}, opts: {} }],
    ["upsertSchedule", "s", "@daily", {}, { tz: "Asia/Tokyo" }],
    ["upsertSchedule", "s", "@daily", { timeZone: "Asia/Tokyo" }, handler],
    ["upsertSchedule", "s", { pattern: "@daily" }, null],
    ...(["get", "cancel", "retry", "remove", "resume", "removeSchedule", "runSchedule"] as const).map(
      (name) => [name, "q", "id"] as const,
    ),
    ["cancel", "id", AbortSignal.abort()],
    ["waitForResult", "id", 5_000],
    ["watchJob", "id", handler],
    ["list", ["waiting"], 0, 9],
    ["getCounts", "waiting"],
    ["removeAll", 0, 100, "failed"],
    ["retryAll", { count: 5 }],
    ["pause", true],
    ["destroy", "id"],
    ["pauseGroup", "g", new Date()],
    ["configureGroup", "g", 5],
  ];
  for (const [method, ...args] of calls) {
    const call = async (): Promise<unknown> => {
      const result = (await Reflect.apply(queue[method] as () => unknown, queue, args)) as AsyncIterable<unknown>;
      return method === "watchJob" ? await result[Symbol.asyncIterator]().next() : result;
    };
    await assert.rejects(call(), { code: "INVALID_ARGUMENT" }, `${method} ${JSON.stringify(args)}`);
  }
  assert.equal(await queue.upsertSchedule("s", "@daily", { timeZone: "Asia/Tokyo" }, {}), true);
  assert.equal(await queue.upsertSchedule("s", "@daily", { name: "ann", id: 7 }), true);
});

test("add(name, data) points to the name option, even if the data has only a name", async (context) => {
  const { queue, warnings } = await openQueue(context);
  await assert.rejects(queue.add("welcome", { to: "ann" } as never), { message: /call add\(data, \{ name \}\)/ });
  await queue.add("welcome", { name: "Ann" });
  assert.match(warnings.join(), /stores a string as the payload, and takes \{ name \} as options/);
});

test("add(name, { id }), which may be intended, warns once", async (context) => {
  const { queue, warnings } = await openQueue(context);
  await queue.add("welcome", { id: "a", delayMs: 1 });
  await queue.add("ann@example.com", { id: "b" });
  await queue.add("c", { id: "c" });
  assert.deepEqual(warnings, []);
  for (const id of ["d", "e"]) await queue.add("welcome", { id });
  assert.equal(warnings.length, 1);
  assert.match(warnings.join(), /stores a string as the payload, and takes \{ id \} as options/);
});
