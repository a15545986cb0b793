import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../transport/test/manual-clock.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { pollWallClock } from "./wall-clock-poller.ts";

test("waiters share one timer, which stops when the last of them is done or canceled", async () => {
  const clock = new ManualClock();
  const start = clock.wallNow();
  const cancellation = new Cancellation();
  const done: number[] = [];
  const wait = (ms: number): Promise<number> =>
    pollWallClock(clock, cancellation, { from: start, until: start + ms }).then(() => done.push(ms));
  const [soon, ...later] = [1_500, 60_000, 90_000].map(wait);
  assert.equal(clock.pendingTimers, 1);
  clock.advance(2_000);
  await soon;
  assert.deepEqual([done, clock.pendingTimers], [[1_500], 1]);
  cancellation.cancel(() => closedError("test"));
  await Promise.all([...later, wait(120_000)]);
  assert.equal(clock.pendingTimers, 0);

  // The wall clock is before this period, as after a step back.
  const last = pollWallClock(clock, new Cancellation(), { from: start + 60_000, until: start + 90_000 });
  clock.advance(1_000);
  await last;
  assert.equal(clock.pendingTimers, 0);
});
