import assert from "node:assert/strict";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { describeStoredError } from "../stored-error.ts";
import { openCluster, until } from "../../features/queues/test/queue-fixture.ts";
import { parseStoredError, toStoredError } from "./error-serializer.ts";

test("jobs and runs store an error's name, code, causes and nested errors, and nothing else", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const refused = { name: "Error", message: "connect ECONNREFUSED", code: "ECONNREFUSED" };
  const cause = new AggregateError([Object.assign(new Error(), refused, { headers: { authorization: "secret" } })]);
  const fail = (): Promise<never> => Promise.reject(new TypeError("fetch failed", { cause }));
  const expected = {
    name: "TypeError",
    message: "fetch failed",
    cause: { name: "AggregateError", message: refused.message, errors: [refused] },
  };
  const onError = (): void => {};

  const queue = engine.queue("q");
  queue.work({ onError }, fail);
  const { id } = await queue.add(null, { maxAttempts: 2 });
  await assert.rejects(queue.waitForResult(id), /fetch failed, caused by .*ECONNREFUSED/);
  const errors = (await queue.get(id))!.errors.map(
    ({ stack: _stack, startedAt: _startedAt, failedAt: _failedAt, worker: _worker, ...error }) => error,
  );
  assert.deepEqual(errors, [expected, expected]);

  engine.schedule("s", { everyMs: 100 }, { onError }, fail);
  const lastError = async (): Promise<unknown> => (await engine.inspect.listSchedules()).schedules[0]?.lastFailure?.error;
  await until(cluster, async () => (await lastError()) !== undefined);
  assert.deepEqual(await lastError(), expected);
});

test("any thrown value gets a message, within a bounded size", () => {
  const cyclic = new Error("cycle");
  cyclic.cause = cyclic;
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  // What `await using` throws if disposal fails too.
  const suppressed = new SuppressedError(new RangeError("close failed"), new Error("query failed"), "SuppressedError");
  for (const [thrown, description] of [
    ["plain text", "plain text"],
    [undefined, "undefined"],
    [Symbol("tag"), "Symbol(tag)"],
    [new RangeError(), "RangeError"],
    [{ code: 402, message: "declined" }, "declined (402)"],
    [{ status: 500, retries: 2n }, "{ status: 500, retries: '2n' }"],
    [runInNewContext("new TypeError('another realm')") as unknown, "TypeError: another realm"],
    [cyclic, "cycle, caused by [Circular]"],
    [new Map([["status", 500]]), "Map(1) { 'status' => 500 }"],
    [suppressed, "SuppressedError [RangeError: close failed; query failed]"],
    [proxy, "the thrown value cannot be serialized"],
  ])
    assert.equal(describeStoredError(toStoredError(thrown)), description);

  let deep = new Error("root");
  for (let depth = 0; depth < 100; depth++)
    deep = new AggregateError([new Error("e".repeat(9_999))], "m".repeat(9_999), { cause: deep });
  assert.ok(JSON.stringify(toStoredError(deep)).length < 2_000);
});

test("an error that is stored in part says so, and reading it changes nothing", () => {
  const many = new AggregateError(
    Array.from({ length: 100 }, () => new Error("one")),
    "many",
  );
  for (const thrown of [new Error("m".repeat(9_999)), many]) {
    const stored = toStoredError(thrown);
    assert.match(stored.message, /^m\w+\.\.\. \[truncated\]$/);
    assert.deepEqual(parseStoredError(stored), stored);
  }
});
