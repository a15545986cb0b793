import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import type { EngineError } from "../../../errors.ts";
import type { QueueJob } from "../api.ts";
import { openCluster, until, untilAborted, untilCount, workerLeases } from "../test/queue-fixture.ts";

test("onFailed gets the job after each failed attempt is stored, and not if it is canceled or snoozed", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<string>("q", { defaults: { maxAttempts: 1 } });
  const calls: unknown[] = [];
  queue.work(
    {
      onError: () => {},
      async onFailed({ id, name, data, attempt }, error, { willRetry }) {
        calls.push([name, data, attempt, (error as EngineError).code, willRetry, (await queue.get(id))!.state]);
      },
    },
    async ({ id, data }, { signal, stage, snooze }) => {
      if (data === "stage") return stage({ compare: [{ key: "absent", modRevision: 7 }] });
      if (data === "snooze") return snooze(3_600_000);
      if (data === "hang") return await untilAborted(signal);
      if (data === "cancel") await queue.cancel(id);
      throw Object.assign(new Error("no"), { code: "MINE" });
    },
  );
  for (const data of ["cancel", "snooze"]) await queue.add(data);
  await queue.add("throw", { name: "n", maxAttempts: 2 });
  await until(cluster, () => calls.length === 2);
  await queue.add("hang", { attemptTimeoutMs: 100 });
  await until(cluster, () => calls.length === 3);
  await queue.add("stage");
  await cluster.clock.advance(5_000);
  assert.deepEqual(calls, [
    ["n", "throw", 1, "MINE", true, "delayed"],
    ["n", "throw", 2, "MINE", false, "failed"],
    [undefined, "hang", 1, "TIMEOUT", false, "failed"],
    [undefined, "stage", 1, "REJECTED", false, "failed"],
  ]);
});

test("onFailed gets the validated payload of a job that exceeds its stalls, even a large one that is not kept", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q", { schema: z.string().transform(({ length }) => length), keepFailed: { maxCount: 0 } });
  const calls: unknown[] = [];
  let runs = 0;
  const onFailed = ({ data }: QueueJob<number>, error: unknown, outcome: object): unknown =>
    calls.push([data, (error as EngineError).code, outcome]);
  queue.work({ onError: () => {}, onFailed }, (_job, { signal }) => (runs++, untilAborted(signal)));
  await queue.add("x".repeat(200_000), { maxStalls: 0 });
  await until(cluster, () => runs === 1);
  await engine.leases.revoke((await workerLeases(engine))[0]!);
  await until(cluster, () => calls.length > 0);
  assert.deepEqual([runs, calls], [1, [[200_000, "LOST", { willRetry: false }]]]);
});

test("what onFailed throws goes to onError, and close() waits for it", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q", { defaults: { maxAttempts: 1 } });
  assert.throws(() => queue.work({ onFailed: 1 as never }, () => {}), { code: "INVALID_ARGUMENT" });
  const errors: unknown[] = [];
  const gate = new AbortController();
  const worker = queue.work(
    {
      onError: (error, { jobId }) => errors.push([jobId, (error as Error).message, (error as Error).cause]),
      onFailed: () => untilAborted(gate.signal).then(() => Promise.reject("mine")),
    },
    ({ data }) => data ?? Promise.reject(new Error("no")),
  );
  await queue.addBulk([{ data: null, id: "j" }, { data: 1 }]);
  await untilCount(cluster, queue, "completed", 1);
  const closed = worker.close();
  await cluster.clock.advance(1_000);
  assert.equal(worker.state, "closing");
  gate.abort();
  await closed;
  assert.deepEqual(errors, [
    ["j", "no", undefined],
    ["j", "onFailed threw", "mine"],
  ]);
});
