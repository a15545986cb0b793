/** @guarantee jobs */
/** Outages, and standing claims. BullMQ runs in the cluster's virtual time. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Queue, Worker, type Job, type WorkerOptions } from "bullmq";
import { createBackendFactory } from "../../src/features/bullmq/adapters/backend-factory.ts";
import { HEALTHY_DISK } from "../../src/testing/simulated/sim-disk.ts";
import type { SimScheduler } from "../../src/testing/simulated/sim-scheduler.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { deployVoters } from "../simulation/availability-scenarios.ts";
import { withBucket } from "../simulation/discovery-scenarios.ts";
import { firstIfShort, IS_SHORT, seeds } from "../support/depth.ts";
import { realTime } from "../../src/host/time/node-timers.ts";

const JOBS = 150;
const ADD_INTERVAL_MS = 100;
const WORKERS = 3;
const CONCURRENCY = 10;
/** Every tenth job outlasts the outage. */
const LONG_JOB_MS = 50_000;
const OPTIONS = { connection: {} };

type Cluster = Pick<FaultyCluster, "scheduler" | "random" | "network"> & {
  readonly nodes: readonly Pick<FaultyNode, "name" | "engine" | "disk">[];
};
/** Starts an outage, and returns the function that ends it. */
type Outage = (cluster: Cluster) => () => void;

async function startCluster(seed: number, nodes: number): Promise<FaultyCluster> {
  const cluster = new FaultyCluster({ seed, nodes });
  for (const node of cluster.nodes) cluster.start(node);
  await cluster.scheduler.run(() => cluster.nodes.every(({ engine }) => engine?.state.kind === "ready"));
  return cluster;
}

async function startPair(seed: number): Promise<Cluster> {
  const deployment = await deployVoters(2, withBucket(seed, false));
  deployment.isIdle = true;
  const { scheduler, random, network, running } = deployment;
  return { scheduler, random, network, nodes: running };
}

const CLUSTERS: Readonly<Record<string, (seed: number) => Promise<Cluster>>> = {
  "one member": (seed) => startCluster(seed, 1),
  "a pair with a bucket": startPair,
  ...(!IS_SHORT && { "three members": (seed: number) => startCluster(seed, 3) }),
};

const freezeDisks: Outage = ({ nodes }) => {
  for (const { disk } of nodes) disk.hang();
  return () => nodes.forEach(({ disk }) => disk.release());
};

/** Commits take longer than a call may, as they do on starved CPUs. */
const slowDownDisks: Outage = ({ nodes }) => {
  for (const { disk } of nodes) disk.speed = { ...HEALTHY_DISK, syncMs: 3_000 };
  return () => nodes.forEach(({ disk }) => (disk.speed = HEALTHY_DISK));
};

const isolateMembers: Outage = ({ nodes, network }) => {
  const names = nodes.map(({ name }) => name);
  network.partition(names, []);
  return () => network.heal();
};

/** Replaces the clocks and timers that BullMQ and our backend use, until the result is disposed of. */
function useVirtualTime(scheduler: SimScheduler): Disposable {
  const epochMs = Date.now();
  const setTimer = (callback: () => void, delayMs = 0): object => ({
    ...scheduler.after(Math.max(1, delayMs), callback),
    unref: () => {},
  });
  const replacements: readonly (readonly [owner: object, name: string, value: unknown])[] = [
    ...[globalThis, realTime].flatMap((owner) => [
      [owner, "setTimeout", setTimer] as const,
      [owner, "clearTimeout", (timer?: { cancel?(): void }) => timer?.cancel?.()] as const,
    ]),
    [Date, "now", () => epochMs + Math.floor(scheduler.now)],
    [realTime, "hrtime", () => [0, scheduler.now * 1e6]],
  ];
  const originals = replacements.map(([owner, name]) => [owner, name, Reflect.get(owner, name)] as const);
  for (const replacement of replacements) Reflect.set(...replacement);
  return { [Symbol.dispose]: () => originals.forEach((original) => Reflect.set(...original)) };
}

/** Runs all jobs through the outage, and counts those that have failed for good, and the stalls. */
async function runJobs(cluster: Cluster, outage: Outage, outageMs: number): Promise<{ failed: number; stalls: number }> {
  const { scheduler, nodes } = cluster;
  const random = cluster.random.split("load");
  using _ = useVirtualTime(scheduler);
  const result = { failed: 0, stalls: 0 };
  const processor = ({ data }: Job<number>): Promise<void> => new Promise((resolve) => scheduler.after(data, resolve));
  for (let at = 0; at < WORKERS; at++) {
    new Worker("q", processor, { ...OPTIONS, concurrency: CONCURRENCY }, createBackendFactory(nodes[at % nodes.length]!.engine!))
      .on("stalled", () => result.stalls++)
      // A job that has stalled is reported as an error too.
      .on("error", () => {});
    // The leases are then due at different times.
    await scheduler.advance(random.between(700, 1_500));
  }
  const queue = new Queue("q", OPTIONS, createBackendFactory(nodes[0]!.engine!));
  for (let job = 0; job < JOBS; job++)
    void queue.add("job", job % 10 === 0 ? LONG_JOB_MS : random.between(0, 2_000), { delay: job * ADD_INTERVAL_MS });
  await scheduler.advance(random.between(4_000, 8_000));
  const endOutage = outage(cluster);
  await scheduler.advance(outageMs);
  endOutage();
  let completed = 0;
  for (const deadline = scheduler.now + 300_000; completed + result.failed < JOBS; await scheduler.advance(2_000)) {
    assert.ok(scheduler.now < deadline, `only ${completed} jobs have completed`);
    void queue.getJobCounts("completed", "failed").then(
      (counts) => ([completed, result.failed] = [counts["completed"]!, counts["failed"]!]),
      () => {},
    );
  }
  return result;
}

for (const [name, start] of Object.entries(CLUSTERS))
  for (const [state, outage] of Object.entries({ frozen: freezeDisks, slow: slowDownDisks }))
    test(`with ${name}, disks that are ${state} for 15 seconds stall no job, and for 30 fail none`, async () => {
      for (const seed of seeds(1)) {
        assert.deepEqual(await runJobs(await start(seed), outage, 15_000), { failed: 0, stalls: 0 }, `seed ${seed}`);
        // BullMQ's locks can expire in that time.
        assert.equal((await runJobs(await start(seed), outage, 30_000)).failed, 0, `seed ${seed}`);
      }
    });

test("no job fails when there is no leader until some of the workers' leases have expired, or all", async () => {
  for (const seed of seeds(1))
    for (const outageMs of [8_000, 25_000, 35_000]) {
      const { failed } = await runJobs(await startCluster(seed, 3), isolateMembers, outageMs);
      assert.equal(failed, 0, `${outageMs} ms, seed ${seed}`);
    }
});

const LONG_LOCK_MS = 300_000;
/** Each way to ask for a long lock: the worker's options, and what its processor does first. */
const LONG_LOCKS: Readonly<Record<string, readonly [Partial<WorkerOptions>, (job: Job) => unknown]>> = {
  lockDuration: [{ lockDuration: LONG_LOCK_MS }, () => {}],
  "extendLock()": [{ skipLockRenewal: true }, (job) => job.extendLock(job.token!, LONG_LOCK_MS)],
};

for (const [way, [options, begin]] of firstIfShort(Object.entries(LONG_LOCKS))) {
  test(`a lock from ${way} outlasts an outage and its machine, but not its duration`, async () => {
    const cluster = await startCluster(1, 3);
    const { scheduler, nodes } = cluster;
    using _ = useVirtualTime(scheduler);
    const stallsAtStart: number[] = [];
    const processor = async (job: Job): Promise<void> => {
      await begin(job);
      await new Promise(() => stallsAtStart.push(job.stalledCounter));
    };
    const work = ({ engine }: FaultyNode): unknown =>
      new Worker("q", processor, { ...OPTIONS, ...options }, createBackendFactory(engine!)).on("error", () => {});
    work(nodes[0]!);
    void new Queue("q", OPTIONS, createBackendFactory(nodes[1]!.engine!)).add("job", {});
    await scheduler.advance(1_000);
    work(nodes[1]!);
    const endOutage = isolateMembers(cluster);
    await scheduler.advance(60_000);
    endOutage();
    await scheduler.advance(10_000);
    cluster.crash(nodes[0]!);
    await scheduler.advance(LONG_LOCK_MS - 72_000);
    assert.deepEqual(stallsAtStart, [0]);
    // BullMQ checks for stalled jobs every 30 seconds.
    await scheduler.advance(32_000);
    assert.deepEqual(stallsAtStart, [0, 1]);
  });
}

/** Starts a worker, and keeps it busy enough to leave a standing claim. `run` resolves when one more job has completed. */
async function startBusyWorker(cluster: FaultyCluster, options: Partial<WorkerOptions> = {}) {
  const { scheduler, nodes } = cluster;
  const started: string[] = [];
  const processor = async ({ name }: Job): Promise<number> => started.push(name);
  const worker = new Worker("q", processor, { ...OPTIONS, ...options }, createBackendFactory(nodes[0]!.engine!));
  const queue = new Queue("q", OPTIONS, createBackendFactory(nodes[1]!.engine!));
  const settle = async <T>(promise: Promise<T>): Promise<T> => {
    let isSettled = false;
    void Promise.allSettled([promise]).then(() => (isSettled = true));
    await scheduler.run(() => isSettled);
    return await promise;
  };
  const run = (): Promise<unknown> => settle(Promise.all([once(worker, "completed"), queue.add("job", {})]));
  for (let i = 0; i < 3; i++) await run();
  started.length = 0;
  return { worker, queue, started, settle, run };
}

for (const [options, entries] of [
  [{}, 2],
  [{ concurrency: 10 }, 3],
  [{ maxStalledCount: 0 }, 3],
] as const) {
  test(`an awaited job takes ${entries} entries on a busy worker with the options ${JSON.stringify(options)}`, async () => {
    const cluster = await startCluster(1, 3);
    using _ = useVirtualTime(cluster.scheduler);
    const { run, settle } = await startBusyWorker(cluster, options);
    const readIndex = async (): Promise<number> => (await settle(cluster.nodes[0]!.engine!.maintenance.status())).appliedIndex;
    const before = await readIndex();
    for (let i = 0; i < 20; i++) await run();
    assert.equal(Math.round(((await readIndex()) - before) / 20), entries);
  });
}

test("a standing claim takes the most urgent of the jobs that are added together", async () => {
  const cluster = await startCluster(1, 3);
  using _ = useVirtualTime(cluster.scheduler);
  const { queue, started } = await startBusyWorker(cluster);
  void queue.addBulk([3, 1, 2].map((priority) => ({ name: String(priority), data: {}, opts: { priority } })));
  await cluster.scheduler.advance(1_000);
  assert.deepEqual(started, ["1", "2", "3"]);
});

const STOPS: Readonly<Record<string, (worker: Pick<Worker, "pause" | "close">) => Promise<void>>> = {
  "pause()": (worker) => worker.pause(),
  "pause(true)": (worker) => worker.pause(true),
  "close()": (worker) => worker.close(),
  "close(true)": (worker) => worker.close(true),
};

for (const [name, stop] of Object.entries(STOPS)) {
  test(`a job that meets a standing claim during ${name} waits again, as one that has not started`, async () => {
    const cluster = await startCluster(1, 3);
    using _ = useVirtualTime(cluster.scheduler);
    const { worker, queue, run, settle } = await startBusyWorker(cluster);
    worker.once("completed", () => void Promise.all([queue.add("last", {}, { jobId: "last" }), stop(worker)]));
    await run();
    await cluster.scheduler.advance(1_000);
    const job = (await settle(queue.getJob("last")))!;
    assert.deepEqual([await settle(job.getState()), job.attemptsStarted, job.stalledCounter], ["waiting", 0, 0]);
  });
}

for (const [state, outage] of Object.entries({ "frozen disks": freezeDisks, "isolated members": isolateMembers }))
  test(`adds wait through 20 seconds of ${state}, and longer if their connection says so`, async () => {
    const cluster = await startCluster(1, 3);
    const { scheduler, nodes } = cluster;
    using _ = useVirtualTime(scheduler);
    const factory = createBackendFactory(nodes[0]!.engine!);
    const connections = [{ enableOfflineQueue: false }, {}, { maxRetriesPerRequest: null }];
    const queues = connections.map((connection) => new Queue("q", { connection }, factory));
    const addThrough = async (outageMs: number): Promise<boolean[]> => {
      await scheduler.advance(1_000);
      const endOutage = outage(cluster);
      await scheduler.advance(8_000);
      // A read that times out must not take the adds with it.
      for (const queue of queues) queue.getMetrics("failed").catch(() => {});
      // The second add waits behind the drain.
      const calls = queues.map((queue) => Promise.any([queue.add("job", {}), queue.drain(), queue.add("job", {})]));
      const results = Promise.allSettled(calls);
      await scheduler.advance(outageMs);
      endOutage();
      await scheduler.advance(20_000);
      return (await results).map(({ status }) => status === "fulfilled");
    };
    assert.deepEqual(await addThrough(20_000), [false, true, true]);
    assert.deepEqual(await addThrough(45_000), [false, false, true]);
  });

test("a worker with a standing claim, and a new queue, close during an outage", async () => {
  const cluster = await startCluster(1, 3);
  using _ = useVirtualTime(cluster.scheduler);
  const { worker } = await startBusyWorker(cluster);
  isolateMembers(cluster);
  let isClosed = false;
  const queue = new Queue("q", OPTIONS, createBackendFactory(cluster.nodes[0]!.engine!));
  await cluster.scheduler.advance(1);
  void Promise.all([worker.close(), queue.close()]).then(() => (isClosed = true));
  await cluster.scheduler.advance(3_000);
  assert.ok(isClosed);
});

test("our own worker takes over a job whose lock has outlasted the last worker of BullMQ", async () => {
  const cluster = await startCluster(1, 3);
  const { scheduler, nodes } = cluster;
  using _ = useVirtualTime(scheduler);
  const options = { ...OPTIONS, lockDuration: 60_000 };
  new Worker("q", () => new Promise(() => {}), options, createBackendFactory(nodes[0]!.engine!)).on("error", () => {});
  const queue = nodes[1]!.engine!.queue("q");
  void queue.add("job");
  await scheduler.advance(1_000);
  cluster.crash(nodes[0]!);
  let runs = 0;
  queue.work({ onError: () => {} }, () => runs++);
  await scheduler.advance(55_000);
  assert.equal(runs, 0);
  await scheduler.advance(30_000);
  assert.equal(runs, 1);
});

test("a job keeps its lock while its end waits behind unawaited calls", async () => {
  const { scheduler, nodes } = await startCluster(1, 1);
  using _ = useVirtualTime(scheduler);
  nodes[0]!.disk.speed = { ...HEALTHY_DISK, syncMs: 100 };
  const factory = createBackendFactory(nodes[0]!.engine!);
  const processor = async (job: Job): Promise<void> => {
    for (let row = 0; row < 10_000; row++) void job.log("row");
  };
  const outcomes: unknown[] = [];
  new Worker("q", processor, { ...OPTIONS, lockDuration: 2_000 }, factory)
    .on("completed", ({ name }) => outcomes.push(name))
    .on("error", (error) => outcomes.push(error));
  void new Queue("q", OPTIONS, factory).add("job", {}, { keepLogs: 1 });
  await scheduler.advance(20_000);
  assert.deepEqual(outcomes, ["job"]);
});

test("a scheduler continues at once after a full disk has kept its worker from adding the next job", async () => {
  const { scheduler, nodes } = await startCluster(1, 1);
  using _ = useVirtualTime(scheduler);
  const { engine, disk } = nodes[0]!;
  const factory = createBackendFactory(engine!);
  let [runs, errors] = [0, 0];
  new Worker("q", async () => void runs++, OPTIONS, factory).on("error", () => errors++);
  void new Queue("q", OPTIONS, factory).upsertJobScheduler("poll", { every: 1_000 });
  // The disk fills up between two runs.
  await scheduler.advance(2_300);
  disk.fileSystem.limit(0);
  while (engine!.state.kind !== "full") {
    engine!.put(`filler/${scheduler.now}`, "x".repeat(2_000)).catch(() => {});
    await scheduler.advance(10);
  }
  await scheduler.advance(4_000);
  assert.ok(errors > 0 && errors < 20, `${errors} errors`);
  disk.fileSystem.clearFaults();
  const runsBefore = runs;
  await scheduler.advance(5_000);
  assert.ok(runs >= runsBefore + 2, `${runs - runsBefore} runs`);
});
