import assert from "node:assert/strict";
import { test } from "node:test";
import { ByteReader } from "../../../core/byte-reader.ts";
import { appendError } from "../state/records/queue-records.ts";
import { JOB_NAME_BYTES_MAX, JOB_DELAY_MS_MAX, JOB_OPTIONS_BYTES_MAX } from "../limits.ts";
import { openCluster, untilCount } from "../test/queue-fixture.ts";
import { encodeOptions, encodeValue, NO_BYTES, toJobInfo } from "./job-codec.ts";
import { decodeJob, JOB_FIXED_BYTES } from "../state/records/job-record.ts";

test("a job has the name with which it was added, or that of its schedule", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  await queue.add(1, { name: "added" });
  await queue.addBulk([{ data: 2, name: "bulk" }, { data: 3 }]);
  await engine.txn({ success: [queue.addOp(4, { name: "txn" })] });
  await queue.upsertSchedule("ann@example.com", "@daily", 5);
  await queue.runSchedule("ann@example.com");
  const expected = ["added", "bulk", undefined, "txn", "ann@example.com"];
  assert.deepEqual(
    (await queue.list()).jobs.map(({ name }) => name),
    expected,
  );
  const seen: unknown[] = [];
  queue.work(({ name }) => void seen.push(name));
  await untilCount(cluster, queue, "completed", 5);
  assert.deepEqual(seen, expected);
});

test("the longest name fits beside the longest options, and a longer one is rejected", async (context) => {
  const queue = (await openCluster(context)).engine("n1").queue("q");
  const name = "é".repeat(JOB_NAME_BYTES_MAX / 2 - 1);
  const longest = 0.000_001_234_567_890_123_456_7;
  const backoff = { delayMs: longest, factor: 1 + Number.EPSILON, maxDelayMs: longest, jitter: longest };
  const options = { name, backoff, attemptTimeoutMs: JOB_DELAY_MS_MAX };
  assert.ok(encodeOptions({ ...options, traceparent: "0".repeat(55) }).length <= JOB_OPTIONS_BYTES_MAX);
  assert.equal((await queue.get((await queue.add(1, options)).id))?.name, name);
  for (const invalid of [`${name}x`, "\0".repeat(40), "", "\ud800", 7])
    await assert.rejects(queue.add(1, { name: invalid as string }), { code: "INVALID_ARGUMENT", message: /name/ });
});

test("a stored name that is no string is ignored, and the last of several stacks is shown", () => {
  const blank = decodeJob(new ByteReader().open(new Uint8Array(JOB_FIXED_BYTES)))!;
  const failure = { startedAt: 1, failedAt: 2, cause: encodeValue({ name: "Error", message: "no" }) };
  const record = { ...blank, errors: appendError(NO_BYTES, failure), stack: encodeValue(["first", "last"]) };
  for (const options of [encodeValue({ name: {} }), encodeValue(null), Buffer.from("{")]) {
    const { name, errors } = toJobInfo({ id: Buffer.from("j"), version: 1, record: { ...record, options } });
    assert.deepEqual([name, errors[0]!.stack], [undefined, "last"]);
  }
});

test("runs are counted by name, for at most 100 names of a queue", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q", { defaults: { maxAttempts: 1 } });
  const names = ['"bad"', ...Array.from({ length: 102 }, (_, at) => `n${at}`), "n0", undefined];
  await queue.addBulk(names.map((name) => ({ data: 0, name })));
  queue.work({ onError: () => {} }, ({ name }) => assert.notEqual(name, '"bad"'));
  await untilCount(cluster, queue, "completed", 104);
  await cluster.clock.advance(100);
  const lines = (await engine.metrics()).split("\n").filter((line) => line.startsWith("d_engine_queue_runs_total"));
  for (const series of [
    '{queue="q",outcome="completed"} 1',
    String.raw`{queue="q",job_name="\"bad\"",outcome="failed"} 1`,
    '{queue="q",job_name="n0",outcome="completed"} 2',
    '{queue="q",job_name="(other)",outcome="completed"} 3',
  ])
    assert.ok(lines.includes(`d_engine_queue_runs_total${series}`), series);
  assert.equal(lines.filter((line) => line.includes('outcome="failed"')).length, 102);
});
