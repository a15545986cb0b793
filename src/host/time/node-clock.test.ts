import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { Worker } from "node:worker_threads";
import { createNodeClock, monotonicOrigin } from "./node-clock.ts";
import { repoUrl } from "../../../test/support/paths.ts";
import { NO_PROCFS } from "../../../test/support/platform.ts";

test("the monotonic clock never goes back and has sub-millisecond resolution", () => {
  const clock = createNodeClock();
  let last = clock.now();
  let fractions = 0;
  for (let i = 0; i < 10_000; i += 1) {
    const now = clock.now();
    assert.ok(now >= last);
    if (!Number.isInteger(now)) fractions += 1;
    last = now;
  }
  assert.ok(fractions > 0);
});

test("all threads of the process share the origin of the monotonic clock", async () => {
  const clock = createNodeClock();
  const before = clock.now();
  const module = repoUrl("src/host/time/node-clock.ts").href;
  const source = `import(${JSON.stringify(module)}).then(({ createNodeClock }) =>
    require("node:worker_threads").parentPort.postMessage(createNodeClock().now()))`;
  const worker = new Worker(source, { eval: true });
  const workerNow = await new Promise<number>((resolve, reject) => worker.once("message", resolve).once("error", reject));
  const after = clock.now();
  assert.ok(before <= workerNow && workerNow <= after, `${before} <= ${workerNow} <= ${after}`);
  await worker.terminate();
});

test("elapsed time follows the monotonic clock, even if the wall clock is changed", { skip: NO_PROCFS }, (t) => {
  const clock = createNodeClock();
  const wallNow = Date.now;
  t.after(() => (Date.now = wallNow));
  // A pause between the two readings lowers a sample.
  const sleptMs = (): number => Math.max(...[1, 2, 3].map(() => clock.elapsedNow!() - clock.now()));
  const before = sleptMs();
  for (const offsetMs of [3_600_000, -3_600_000, 100]) {
    Date.now = () => wallNow() + offsetMs;
    for (let i = 0; i < 100; i++) assert.ok(Math.abs(sleptMs() - before) < 50, `${sleptMs() - before} ms of sleep`);
  }
});

test("all processes on a machine report the same origin for the monotonic clock", () => {
  const module = repoUrl("src/host/time/node-clock.ts").href;
  const source = `import { monotonicOrigin } from ${JSON.stringify(module)}; process.stdout.write(monotonicOrigin());`;
  const { stdout } = spawnSync(process.execPath, ["--input-type=module", "-e", source], { encoding: "utf8" });
  assert.notEqual(stdout, "");
  assert.equal(stdout, monotonicOrigin());
});

test("a timer fires once and never early", async () => {
  const clock = createNodeClock();
  for (const delayMs of [0, 0.3, 1, 2.7, 5]) {
    const start = clock.now();
    let runs = 0;
    await new Promise<void>((resolve) => {
      clock.setTimer(delayMs, () => {
        runs += 1;
        resolve();
      });
    });
    assert.ok(clock.now() - start >= delayMs);
    assert.equal(runs, 1);
  }
});

test("a canceled timer does not fire, and canceling again or after it fires is a no-op", async () => {
  const clock = createNodeClock();
  let cancelledRan = false;
  const cancelled = clock.setTimer(1, () => {
    cancelledRan = true;
  });
  cancelled.cancel();
  cancelled.cancel();
  await new Promise<void>((resolve) => {
    const later = clock.setTimer(5, () => {
      later.cancel();
      resolve();
    });
  });
  assert.equal(cancelledRan, false);
});

test("a delay that overflows a Node.js timer does not fire immediately", async () => {
  const clock = createNodeClock();
  let ran = false;
  const timer = clock.setTimer(2 ** 40, () => {
    ran = true;
  });
  await new Promise<void>((resolve) => clock.setTimer(5, resolve));
  assert.equal(ran, false);
  timer.cancel();
});

test("a deferred function runs after the current iteration's microtasks and nextTick callbacks", async () => {
  const clock = createNodeClock();
  const order: string[] = [];
  await new Promise<void>((resolve) => {
    clock.defer(() => {
      order.push("deferred");
      resolve();
    });
    process.nextTick(() => order.push("tick"));
    queueMicrotask(() => order.push("microtask"));
    order.push("now");
  });
  assert.equal(order.at(-1), "deferred");
  assert.equal(order.length, 4);
});
