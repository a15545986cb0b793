import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextIteration } from "node:timers/promises";
import type { Timer } from "../time/clock.ts";
import { createNodeClock } from "../time/node-clock.ts";
import { Pacer, PACER_JOBS_PER_ITERATION, PACER_WAIT_MS_MAX } from "./pacer.ts";

test("the first jobs of a burst run at once, and the others in order, a batch per iteration", async () => {
  const pacer = new Pacer({ ...createNodeClock(), now: () => 0 });
  const jobs = Array.from({ length: 2 * PACER_JOBS_PER_ITERATION + 1 }, (_, index) => index);
  const done: number[] = [];
  for (const job of jobs) pacer.run(() => done.push(job));
  assert.equal(done.length, PACER_JOBS_PER_ITERATION);
  await nextIteration();
  assert.equal(done.length, 2 * PACER_JOBS_PER_ITERATION);
  await nextIteration();
  assert.deepEqual(done, jobs);
  pacer.run(() => done.push(-1));
  assert.equal(done.at(-1), -1, "the burst is over");
});

test("a batch waits while the burst's calls are in flight, but not forever", () => {
  let now = 0;
  let backlog = 1_000;
  let done = 0;
  const callbacks: (() => void)[] = [];
  const setTimer = (_: number, callback: () => void): Timer => (callbacks.push(callback), { cancel: () => {} });
  const clock = { now: () => now, wallNow: () => now, setTimer, defer: (callback: () => void) => void callbacks.push(callback) };
  const pacer = new Pacer(clock, () => backlog);
  for (let job = 0; job < 6 * PACER_JOBS_PER_ITERATION; job++) pacer.run(() => done++);
  const batchesAfterStep = (): number => (callbacks.shift()!(), done / PACER_JOBS_PER_ITERATION);
  backlog = 2_000;
  assert.deepEqual([batchesAfterStep(), batchesAfterStep()], [1, 1]);
  backlog = 1_000;
  assert.equal(batchesAfterStep(), 2);
  backlog = 2_000;
  assert.equal(batchesAfterStep(), 2);
  now += PACER_WAIT_MS_MAX;
  assert.deepEqual([batchesAfterStep(), batchesAfterStep()], [3, 4], "a backlog that lasts is another's");
  backlog = 0;
  assert.equal(batchesAfterStep(), 5);
  backlog = 1_000;
  assert.equal(batchesAfterStep(), 5, "but only for as long as it does");
});
