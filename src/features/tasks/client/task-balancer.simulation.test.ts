import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../../../client/client.ts";
import type { SingletonOptions } from "../api.ts";
import { countQueueKeys, whenAborted } from "../../../client/test/wait-helpers.ts";
import { fillStore } from "../../../client/test/full-store.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import { Replicas } from "../../../client/test/replicas.ts";
import { TASK_WATCHES_MAX } from "./task-balancer.ts";

const TTL_MS = 3_000;
const SETTLE_MS = 6_000;

class Singletons {
  starts = 0;
  readonly hosts = new Map<string, number>();

  start(client: Client, host: number, names: readonly string[], options: SingletonOptions = {}): AsyncDisposable[] {
    return names.map((name) =>
      client.singleton(name, { leaseTtlMs: TTL_MS, ...options }, async ({ signal }) => {
        assert.ok(!this.hosts.has(name));
        this.starts++;
        this.hosts.set(name, host);
        await whenAborted(signal);
        this.hosts.delete(name);
      }),
    );
  }

  get loads(): number[] {
    return [0, 1, 2].map((host) => [...this.hosts.values()].filter((each) => each === host).length);
  }
}

const namesOf = (count: number): string[] => Array.from({ length: count }, (_, at) => `jobs/${at}`);

/** @guarantee shared-ownership */
test("singletons spread over the replicas, and only those that must move are restarted", async (context) => {
  const sim = await Replicas.open(context);
  const jobs = new Singletons();
  const handles = [];
  for (const [host, engine] of sim.engines.entries()) {
    handles.push(jobs.start(engine, host, namesOf(30)));
    await sim.advance(100);
  }
  assert.deepEqual(jobs.loads, [30, 0, 0]);
  await sim.advance(SETTLE_MS);
  assert.deepEqual([jobs.loads, jobs.starts], [[10, 10, 10], 50]);
  await sim.wait(Promise.all(handles[1]!.map(async (job) => job[Symbol.asyncDispose]())));
  await sim.advance(SETTLE_MS);
  assert.deepEqual([jobs.loads, jobs.starts], [[15, 0, 15], 60]);
  jobs.start(sim.engines[1], 1, namesOf(30));
  await sim.advance(2 * SETTLE_MS);
  assert.deepEqual([jobs.loads, jobs.starts], [[10, 10, 10], 70]);
  assert.equal(
    await sim.wait(sim.engines[0].count({ all: true })),
    90 + 30,
    "the jobs have only their candidates and a stamp each",
  );
});

/** @guarantee shared-ownership */
test("more singletons than a client watches still spread", async (context) => {
  const sim = await Replicas.open(context);
  const jobs = new Singletons();
  for (const [host, engine] of sim.engines.entries()) {
    jobs.start(engine, host, namesOf(150));
    await sim.advance(100);
  }
  await sim.advance(SETTLE_MS);
  assert.deepEqual([jobs.loads, jobs.starts], [[50, 50, 50], 250]);
});

/** @guarantee shared-ownership */
test("a lone singleton stays, as do those that opt out or run once", async (context) => {
  const sim = await Replicas.open(context);
  const jobs = new Singletons();
  for (const [host, engine] of sim.engines.entries()) {
    jobs.start(engine, host, ["lone", `private/${host}`]);
    jobs.start(engine, host, ["a", "b"], { rebalance: false });
    jobs.start(engine, host, ["c", "d"], { ifReturned: "stop" });
    engine.schedule("report", { everyMs: 5_000 }, { leaseTtlMs: TTL_MS }, () => sim.sleep(10_000));
    await sim.advance(100);
  }
  await sim.advance(2 * SETTLE_MS);
  assert.deepEqual([jobs.loads, jobs.starts], [[6, 1, 1], 8]);
});

/** @guarantee shared-ownership */
test("a job that no other replica accepts stops moving", async (context) => {
  const sim = await Replicas.open(context);
  const jobs = new Singletons();
  const [a, b, c] = sim.engines;
  // The first replica has a surplus, but its only peer is full with jobs that it shares with the third.
  jobs.start(a, 0, ["x", "y"]);
  jobs.start(b, 1, ["p", "q", "r", "s"]);
  await sim.advance(100);
  jobs.start(b, 1, ["x", "y"]);
  jobs.start(c, 2, ["p", "q", "r", "s"]);
  await sim.advance(5 * SETTLE_MS);
  const { starts } = jobs;
  await sim.advance(5 * SETTLE_MS);
  assert.deepEqual([jobs.hosts.size, jobs.starts], [6, starts]);
});

test("a singleton that runs once does not count a move as its completion", async (context) => {
  const cluster = await openCluster(context, { nodes: 2 });
  const jobs = new Singletons();
  const [first, second] = cluster.engines;
  const options = { ifReturned: "stop", rebalance: true } as const;
  jobs.start(first!, 0, namesOf(2), options);
  await cluster.clock.advance(100);
  jobs.start(second!, 1, namesOf(2), options);
  await cluster.clock.advance(SETTLE_MS);
  assert.deepEqual(jobs.loads, [1, 1, 0]);
  const queued = await Promise.all(namesOf(2).map((name) => countQueueKeys(first!, name)));
  assert.deepEqual(queued, [2, 2], "both replicas are still candidates for both jobs");
});

test("in a full store, a replica keeps a job that it would otherwise pass on", async (context) => {
  const cluster = await openCluster(context, { nodes: 3, engine: { limits: { maxDataBytes: 1 << 20 } } });
  const jobs = new Singletons();
  // The last job is not watched, so no replica can tell that it is that job's only remaining candidate.
  const names = namesOf(TASK_WATCHES_MAX + 1);
  const handles = [];
  for (const [host, engine] of cluster.engines.entries()) {
    handles.push(jobs.start(engine, host, names, { owner: "o".repeat(1_000), onError: () => {} }));
    await cluster.clock.advance(100);
  }
  await cluster.clock.advance(2 * SETTLE_MS);
  assert.deepEqual(jobs.loads, [43, 43, 43]);
  const engine = cluster.engine("n1");
  await fillStore(engine);
  // The application keeps writing, and takes whatever space a replica frees.
  const state = { isWriting: true };
  const write = async (key: string): Promise<void> => {
    while (state.isWriting)
      await engine
        .put(key, "x".repeat(900))
        .catch(() => {})
        .then(() => cluster.clock.sleep(1));
  };
  const writers = Promise.all(["a", "b", "c", "d"].map(write));
  await handles[jobs.hosts.get(names.at(-1)!)!]!.at(-1)![Symbol.asyncDispose]();
  await cluster.clock.advance(200);
  state.isWriting = false;
  await writers;
  await cluster.clock.advance(2_000);
  assert.equal(jobs.hosts.size, names.length);
});

/** @guarantee shared-ownership */
test("schedules in namespaces spread between runs, without aborting or missing one", async (context) => {
  const sim = await Replicas.open(context);
  const hosts = new Map<string, number>();
  const problems: unknown[] = [];
  const report = (problem: unknown): number => problems.push(problem);
  const options = { leaseTtlMs: TTL_MS, ifMissed: "skip", onSkipped: report, onError: report } as const;
  for (const [host, engine] of sim.engines.entries()) {
    for (const name of namesOf(6))
      engine.namespace(`${name}/`).schedule("report", { everyMs: 1_000 }, options, async ({ signal }) => {
        hosts.set(name, host);
        await sim.sleep(300);
        if (signal.aborted) report(`${name} was aborted`);
      });
    await sim.advance(100);
  }
  await sim.advance(25_000);
  assert.deepEqual([[...hosts.values()].toSorted((x, y) => x - y), problems], [[0, 0, 1, 1, 2, 2], []]);
});
