import assert from "node:assert/strict";
import { test } from "node:test";
import { WALL_EPOCH_MS } from "./sim-process.ts";
import { SimRandom } from "./sim-random.ts";
import { SimScheduler } from "./sim-scheduler.ts";
import { FaultyMachine, FaultyProcess } from "../test/faulty-process.ts";

const never = (): boolean => false;

test("events run in time order, with ties in insertion order", async () => {
  const scheduler = new SimScheduler();
  const random = new SimRandom(7);
  const times = Array.from({ length: 500 }, () => random.below(40));
  const ran: { readonly time: number; readonly sequence: number }[] = [];
  for (const [sequence, time] of times.entries()) scheduler.at(time, () => ran.push({ time: scheduler.now, sequence }));
  await scheduler.run(never);
  const sorted = [...times.entries()]
    .map(([sequence, time]) => ({ time, sequence }))
    .sort((a, b) => a.time - b.time || a.sequence - b.sequence);
  assert.deepEqual(ran, sorted);
});

test("all promises settled by an event run before the next event", async () => {
  const scheduler = new SimScheduler();
  const order: string[] = [];
  const chain = async (): Promise<void> => {
    for (let hop = 0; hop < 100; hop++) await null;
    order.push("chain ran out");
  };
  scheduler.at(1, () => void chain());
  scheduler.at(1, () => order.push("second event"));
  scheduler.afterEvent = () => order.push("after");
  await scheduler.run(never);
  assert.deepEqual(order, ["chain ran out", "after", "second event", "after"]);
});

test("a canceled event does not run, and an event that throws ends the run", async () => {
  const scheduler = new SimScheduler();
  scheduler.at(1, () => assert.fail("a canceled event ran")).cancel();
  scheduler.at(2, () => {
    throw new Error("as planned");
  });
  await assert.rejects(scheduler.run(never), /as planned/);
  await scheduler.advance(5);
  assert.equal(scheduler.now, 7);
});

test("identical runs have identical traces, and a different event order has a different trace", async () => {
  const trace = async (delays: readonly number[]): Promise<number> => {
    const scheduler = new SimScheduler();
    for (const [label, delay] of delays.entries()) scheduler.after(delay, () => {}, label);
    await scheduler.run(never);
    return scheduler.traceHash;
  };
  assert.equal(await trace([1, 2, 3]), await trace([1, 2, 3]));
  assert.notEqual(await trace([1, 2, 3]), await trace([2, 1, 3]));
});

test("a timer follows its machine's clock, which can drift and stops while the machine is suspended", async () => {
  const scheduler = new SimScheduler();
  const machine = new FaultyMachine({ name: "m", scheduler, rate: 2 });
  const process = new FaultyProcess(machine);
  const fired: number[] = [];
  process.clock.setTimer(10, () => fired.push(scheduler.now));
  process.clock.setTimer(30, () => fired.push(scheduler.now));
  await scheduler.advance(6);
  assert.equal(Math.round(fired[0] as number), 5);
  machine.suspend();
  await scheduler.advance(100);
  assert.equal(process.clock.now(), 12);
  assert.equal(process.clock.wallNow(), WALL_EPOCH_MS + 106);
  machine.wake();
  process.wake();
  await scheduler.advance(100);
  assert.equal(Math.round(fired[1] as number), 115);
});

test("a paused process gets its timers and inputs when it resumes, and a killed one gets nothing", async () => {
  const scheduler = new SimScheduler();
  const process = new FaultyProcess(new FaultyMachine({ name: "m", scheduler }));
  const ran: string[] = [];
  process.clock.setTimer(1, () => ran.push("timer"));
  scheduler.at(2, () => process.deliver(() => ran.push("input")));
  process.pause();
  await scheduler.advance(10);
  assert.equal(ran.length, 0);
  process.resume();
  process.deliver(() => ran.push("late"));
  await scheduler.advance(0);
  assert.deepEqual(ran, ["timer", "input", "late"]);
  process.clock.setTimer(1, () => ran.push("never"));
  process.kill();
  process.deliver(() => ran.push("never"));
  await scheduler.advance(10);
  assert.equal(ran.length, 3);
});

test("rounding never fires a timer early, so code that waits for a deadline does not spin", async () => {
  const scheduler = new SimScheduler();
  const process = new FaultyProcess(new FaultyMachine({ name: "m", scheduler, rate: 1.0000003, originMs: 12345.678 }));
  let rounds = 0;
  const waitForDeadline = (deadline: number): void => {
    rounds++;
    const now = process.clock.now();
    if (now < deadline) process.clock.setTimer(deadline - now, () => waitForDeadline(deadline));
    else if (now < 100_000) process.clock.setTimer(7.3, () => waitForDeadline(now + 7.3));
  };
  waitForDeadline(0);
  await scheduler.advance(10_000);
  assert.ok(rounds < 1_500, `${rounds} rounds`);
});
