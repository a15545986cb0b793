import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "../../../testing/test-cluster.ts";
import { whenAborted, createLatch } from "../../../client/test/wait-helpers.ts";
import { Replicas } from "../../../client/test/replicas.ts";

/** @guarantee tasks */
test("a singleton fails over when its host dies, and immediately when its host closes", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 5 });
  const running = new Set<string>();
  for (const engine of cluster.engines) {
    engine.singleton("job", async ({ signal }) => {
      running.add(engine.name);
      await whenAborted(signal);
      running.delete(engine.name);
    });
  }
  const hostAfter = async (ms: number): Promise<string> => {
    await cluster.clock.advance(ms);
    assert.equal(running.size, 1);
    return [...running][0]!;
  };
  const first = await hostAfter(30_000);
  await cluster.crash(first);
  const second = await hostAfter(15_000);
  await cluster.engine(second).close();
  assert.equal(new Set([first, second, await hostAfter(100)]).size, 3);
});

/** @guarantee tasks */
test("the backoff after failures doubles up to a minute, and more replicas do not shorten restartDelayMs", async (context) => {
  const sim = await Replicas.open(context);
  const failed: number[] = [];
  const returned: number[] = [];
  const options = { restartDelayMs: 10_000, onError: () => failed.push(sim.now) };
  sim.engines[0].singleton("fails", options, () => Promise.reject(new Error("again")));
  for (const engine of sim.engines) engine.singleton("returns", options, () => returned.push(sim.now));
  await sim.advance(135_000);
  const gaps = (times: readonly number[]): number[] => times.slice(1, 5).map((time, i) => Math.round((time - times[i]!) / 1_000));
  assert.deepEqual(gaps(failed), [10, 20, 40, 60]);
  assert.deepEqual(gaps(returned), [10, 10, 10, 10]);
});

/** @guarantee tasks */
test("bull 308 and 484: maxHoldMs moves a hung job and notifies its host, which can still close", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  const errors: unknown[] = [];
  const hung = a.singleton("job", { maxHoldMs: 5_000, onError: (error) => errors.push(error) }, () => createLatch().opened);
  await sim.advance(1_000);
  const next = b.singleton("job", ({ signal }) => whenAborted(signal));
  await sim.advance(4_500);
  assert.deepEqual([hung.state, next.state], ["waiting", "running"]);
  assert.match(errors.join(), /maxHoldMs/);
  const startedAt = sim.now;
  await sim.wait(a.close());
  assert.ok(sim.now - startedAt < 10_000);
});

test("a value with an unreadable name that is thrown after maxHoldMs is reported, and crashes nothing", async (context) => {
  const sim = await Replicas.open(context);
  const thrown = Object.defineProperty(new Error("rollback failed"), "name", { get: () => assert.fail("unreadable") });
  const errors: unknown[] = [];
  sim.engines[0].singleton("job", { maxHoldMs: 1_000, onError: (error) => errors.push(error) }, async ({ signal }) => {
    await whenAborted(signal);
    throw thrown;
  });
  await sim.advance(1_500);
  assert.ok(errors.includes(thrown));
});

test("a run's signal aborts when its function settles, stopping anything that it started", async (context) => {
  const sim = await Replicas.open(context);
  const signals: AbortSignal[] = [];
  sim.engines[0].singleton("job", ({ signal }) => signals.push(signal));
  await sim.advance(500);
  assert.equal(signals[0]?.aborted, true);
});

/** @guarantee tasks */
test("a job that can never acquire its lock reports why, and its signal closes it", async (context) => {
  const sim = await Replicas.open(context);
  const stop = new AbortController();
  const limited = sim.engines[0].auth.setLimits({ prefix: "job/" }, { maxBytes: 1 });
  await sim.advance(500);
  await limited;
  const job = sim.engines[0].singleton("job", { signal: stop.signal, onError: (error) => stop.abort(error) }, () => {});
  await sim.advance(500);
  assert.match(String(stop.signal.reason), /quota of prefix/);
  assert.equal(job.state, "closed");
});
