/** What BullMQ on d-engine promises beyond behaving as on Redis, which differential.interop.test.ts compares. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { FlowProducer, Job, Queue, QueueEvents, Worker, type Processor, type WorkerOptions } from "bullmq";
import { connect, Engine, type Client, type EngineOptions } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import { serve } from "d-engine/server";
import { createTestCluster } from "d-engine/testing";
import { workControlOf } from "../../src/client/work-control.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { waitUntil } from "./applications.ts";

const OPTIONS = { connection: {} };
const MIB = 1 << 20;

/** Creates BullMQ's objects on one client, and closes everything in reverse order. */
class Fixture {
  readonly errors: Error[] = [];
  readonly logs: string[] = [];
  readonly #closers: (() => unknown)[] = [];

  constructor(context: TestContext) {
    context.after(async () => {
      for (const close of this.#closers.toReversed()) await close();
    });
  }

  own<T extends { close(): unknown }>(resource: T): T {
    this.#closers.push(() => resource.close());
    return resource;
  }

  async open(options: Partial<EngineOptions> = {}): Promise<Engine> {
    const log: EngineOptions["log"] = ({ message }) => void this.logs.push(message);
    return this.own(await Engine.open({ dataDir: "memory:", thread: "inline", log, ...options }));
  }

  on(client: Client | Promise<Client>) {
    const factory = createBackendFactory(client);
    const watched = <T extends { close(): unknown; on(event: "error", listener: (error: Error) => void): unknown }>(
      made: T,
    ): T => {
      made.on("error", (error) => this.errors.push(error));
      return this.own(made);
    };
    return {
      queue: (name = "q") => watched(new Queue(name, OPTIONS, factory)),
      events: (name = "q") => watched(new QueueEvents(name, OPTIONS, factory)),
      flows: () => watched(new FlowProducer(OPTIONS, factory)),
      worker: (processor: Processor | string | null, options: Partial<WorkerOptions> = {}, name = "q") =>
        watched(new Worker(name, processor, { ...OPTIONS, ...options }, factory)),
    };
  }
}

const CLIENTS: Readonly<Record<string, (fixture: Fixture) => Promise<Client>>> = {
  "an engine": (fixture) => fixture.open(),
  "a namespace": async (fixture) => (await fixture.open()).namespace("tenant/"),
  "an attached process": async (fixture) => {
    const options = { dataDir: temporaryDirectory(), thread: undefined };
    await fixture.open(options);
    return await fixture.open(options);
  },
  "connect()": async (fixture) => {
    const server = fixture.own(await serve(await fixture.open(), { listen: "127.0.0.1:0" }));
    return fixture.own(await connect({ endpoints: [...server.addresses] }));
  },
  "the test cluster": async (fixture) => fixture.own(await createTestCluster({ seed: 1 })).engine("n1"),
};

for (const [name, open] of Object.entries(CLIENTS)) {
  test(`a flow with a delayed child runs on a promise of ${name}`, async (context) => {
    const fixture = new Fixture(context);
    const client = await open(fixture);
    const bullmq = fixture.on(setImmediate(client));
    const events = bullmq.events();
    bullmq.worker(async (job) => job.name + Object.values(await job.getChildrenValues()).join());
    const children = [{ name: "child", queueName: "q", opts: { delay: 20 } }];
    const { job } = await bullmq.flows().add({ name: "parent of ", queueName: "q", children });
    assert.equal(await job.waitUntilFinished(events), "parent of child");
    assert.deepEqual(fixture.errors, []);
  });
}

test("a client that fails to open fails the calls, and what is no client is rejected at once", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(Promise.reject(new Error("the disk is full")));
  bullmq.worker(async () => {});
  await assert.rejects(bullmq.queue().add("job", {}), /the disk is full/);
  assert.throws(() => createBackendFactory({ host: "localhost" } as never), { code: "INVALID_ARGUMENT" });
});

test("another major version of BullMQ is rejected", async (context) => {
  const engine = await new Fixture(context).open();
  const original = Object.getOwnPropertyDescriptor(Queue.prototype, "metaValues")!;
  context.after(() => Object.defineProperty(Queue.prototype, "metaValues", original));
  Object.defineProperty(Queue.prototype, "metaValues", { get: () => ({ version: ":7.0.0" }) });
  assert.throws(() => createBackendFactory(engine), { code: "UNSUPPORTED", message: /found 7\.0\.0: install bullmq@6/ });
});

test("both APIs see one queue, whose jobs have their names in the metrics and survive a restart", async (context) => {
  const fixture = new Fixture(context);
  const options = { dataDir: temporaryDirectory() };
  const before = await fixture.open(options);
  const { id } = await fixture.on(before).queue().add("theirs", { n: 1 }, { attempts: 4 });
  await before.queue("q").add({ n: 2 }, { name: "ours", id: "native" });
  await before.close();

  const engine = await fixture.open(options);
  const native = engine.queue("q");
  const { name, data, maxAttempts } = (await native.get(id!))!;
  assert.deepEqual([name, data, maxAttempts], ["theirs", { n: 1 }, 4]);
  const worker = fixture.on(engine).worker(async (job) => `${job.name} ${job.data.n}`);
  assert.deepEqual([await native.waitForResult(id!), await native.waitForResult("native")], ["theirs 1", "ours 2"]);
  await worker.close();
  assert.match(await engine.metrics(), /^d_engine_queue_runs_total\{queue="q",job_name="theirs",outcome="completed"\} 1$/m);

  native.work((job) => job.name);
  assert.equal(await native.waitForResult((await fixture.on(engine).queue().add("again", {})).id!), "again");
});

test("a user can neither touch another queue, nor tie a child to a parent there", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  await engine.auth.addRole({ name: "q", permissions: [{ access: "readwrite", target: { prefix: engine.queue("q").prefix } }] });
  await engine.auth.addUser({ name: "ann", roles: ["q"] });
  const parent = await fixture.on(engine).queue("other").add("parent", {});
  const bullmq = fixture.on(fixture.own(engine.as("ann")));
  const queue = bullmq.queue();
  await queue.upsertJobScheduler("often", { every: 60_000 });
  await once(
    bullmq.worker(async () => {}),
    "completed",
  );
  for (const denied of [
    () => bullmq.queue("other").add("job", {}),
    () => bullmq.queue("other").getJob(parent.id!),
    () => queue.add("child", {}, { parent: { id: parent.id!, queue: "bull:other" } }),
  ])
    await assert.rejects(denied, { code: "PERMISSION_DENIED" });
});

/** @guarantee jobs */
test("failed jobs outlast caches and completed jobs, and their deletion is printed, counted and diagnosed", async (context) => {
  const fixture = new Fixture(context);
  const warnings: string[] = [];
  const onWarning = ({ message }: Error): void => void warnings.push(message);
  process.on("warning", onWarning);
  context.after(() => process.off("warning", onWarning));
  const options = { dataDir: temporaryDirectory(), log: undefined, limits: { maxDataBytes: 8 * MIB } };
  const engine = await fixture.open(options);
  const bullmq = fixture.on(engine);
  const [queue, cache, data] = [bullmq.queue(), engine.cache("pages"), "x".repeat(50_000)];
  const worker = bullmq.worker(async ({ name }) => assert.equal(name, "completed"));
  const run = async (name: string, count: number): Promise<void> => {
    for (let i = 0; i < count; i++) await Promise.all([once(worker, name), queue.add(name, data)]);
  };
  const keys = Array.from({ length: 100 }, (_, at) => `page ${at}`);
  for (const key of keys) await cache.set(key, data);
  await run("completed", 20);
  await run("failed", 80);
  assert.equal(await queue.getFailedCount(), 80);
  assert.ok((await queue.getCompletedCount()) < 20);
  assert.ok((await Promise.all(keys.map((key) => cache.get(key)))).includes(undefined));
  assert.doesNotMatch(warnings.join(), /oldest failed/);

  await run("failed", 40);
  await waitUntil("it is printed", () => /queue "q" deletes its oldest failed jobs/.test(warnings.join()));
  await worker.close();
  await engine.close();
  const reopened = await fixture.open(options);
  const deleted = 120 - (await reopened.queue("q").getCounts()).failed;
  assert.ok((await reopened.metrics()).includes(`d_engine_queue_evicted_jobs_total{queue="q",state="failed"} ${deleted}\n`));
  assert.ok(JSON.stringify(await reopened.maintenance.getDiagnostics()).includes(`has deleted ${deleted} failed`));
});

test("after a gap in the events, a wait for a job that is gone rejects", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  const bullmq = fixture.on(engine);
  const queue = bullmq.queue();
  const events = fixture.own(
    new QueueEvents("q", { ...OPTIONS, autorun: false, lastEventId: "0" }, createBackendFactory(engine)),
  );
  const jobs = await queue.addBulk([1, 2].map((data) => ({ name: "job", data, opts: { removeOnComplete: true } })));
  const waits = Promise.all(jobs.map((job) => job.waitUntilFinished(events).catch(({ message }: Error) => message)));
  const worker = bullmq.worker(null);
  await (await worker.getNextJob("token")).moveToCompleted("lost", "token", false);
  await queue.trimEvents(0);
  await (await worker.getNextJob("token")).moveToCompleted("delivered", "token", false);
  void events.run();
  assert.match((await waits).join(), /^The outcome of job 1 is unknown.*,delivered$/);
});

test("a bulk change leaves a job that has taken a listed one's ID, and a long listing misses no resting job", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(await fixture.open());
  const [queue, other] = [bullmq.queue(), bullmq.queue()];
  const ids = Array.from({ length: 10_100 }, (_, at) => `j${at}`);
  await queue.addBulk(ids.map((jobId) => ({ name: "old", data: {}, opts: { jobId, priority: 1 } })));
  const [listed] = await Promise.all([queue.getRanges(["prioritized"], 0, -1, true), other.remove("j0")]);
  assert.deepEqual(listed.slice(1 - ids.length), ids.slice(1));
  const drained = queue.drain();
  while ((await other.getJob("j1")) !== undefined);
  await Promise.all([other.remove(ids.at(-1)!), other.add("new", {}, { jobId: ids.at(-1)!, priority: 1 }), drained]);
  assert.deepEqual(await queue.getRanges(["prioritized"], 0, -1), ids.slice(-1));
});

test("bursts beyond the client's limits wait, and reads between their adds cost no commits", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open({ limits: { maxPendingCalls: 2_500 } });
  const queues = [fixture.on(engine).queue(), fixture.on(engine).queue()];
  await Promise.all(queues.flatMap((queue) => Array.from({ length: 2_600 }, () => queue.add("job", {}))));
  const before = await engine.maintenance.status();
  const calls = Array.from({ length: 300 }, () => Promise.all([queues[0]!.add("job", {}), queues[0]!.count()]));
  assert.ok((await Promise.all(calls)).every(([, count], at) => count > 5_200 + at));
  assert.ok((await engine.maintenance.status()).appliedIndex - before.appliedIndex < 100);
});

test("a full queue rejects adds and drains, and finished jobs give way with a warning", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open({ limits: { maxDataBytes: 4 * MIB } });
  const bullmq = fixture.on(engine);
  const queue = bullmq.queue();
  const jobs = Array.from({ length: 500 }, () => ({ name: "job", data: "x".repeat(10_000) }));
  await assert.rejects(queue.addBulk(jobs), { code: "OVERLOADED", message: /maxDataBytes/ });
  const added = await queue.count();
  const running = await bullmq.worker(null).getNextJob("token");
  const longer = "x".repeat(30_000);
  await assert.rejects((await queue.getJob("2"))!.updateData(longer), { code: "OVERLOADED" });
  await running.updateData(longer);
  await running.moveToCompleted(null, "token", false);
  bullmq.worker(async (job) => void (await job.log("done")), { concurrency: 10 });
  await waitUntil("the queue has drained", async () => (await queue.getJobCountByTypes("waiting", "active")) === 0);
  const { completed = 0, failed } = await queue.getJobCounts();
  assert.ok(completed > 0 && completed < added && failed === 0, `${completed} of ${added}`);
  await waitUntil("the log says so", () => fixture.logs.some((message) => message.includes("deletes its oldest completed jobs")));
  await queue.add("job", {});
});

/** @guarantee jobs */
test("a worker that has lost its job cannot complete it, even with the new holder's token", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(await fixture.open());
  const queue = bullmq.queue();
  await queue.add("job", {});
  const slow = bullmq.worker(null, { lockDuration: 20 });
  const stale = await slow.getNextJob("token");
  const other = bullmq.worker(null, { stalledInterval: 20 });
  await other.startStalledCheckTimer();
  await waitUntil("the job has been requeued", () => stale.isWaiting());
  const current = await other.getNextJob("token");
  await assert.rejects(stale.moveToCompleted("stale", "token", false), /Lock mismatch/);
  await assert.rejects(stale.moveToFailed(new Error("stale"), "token"), /Lock mismatch/);
  await current.moveToCompleted("current", "token", false);
  assert.equal((await queue.getJob(stale.id!))?.returnvalue, "current");
});

/** Does what the end of their process does to all workers. */
async function revokeAllLeases({ leases }: Engine): Promise<void> {
  for (const id of await leases.list()) await leases.revoke(id);
}

test("a job that was fetched by hand outlives its process, and any process can end it", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  const bullmq = fixture.on(engine);
  const [queue, first, second] = [bullmq.queue(), bullmq.worker(null), bullmq.worker(null)];
  const { id } = await queue.add("review", {});
  const { processedOn } = await first.getNextJob("reviewer");
  await revokeAllLeases(engine);
  assert.equal(await second.getNextJob("other", { block: false }), undefined);
  await (await queue.getJob(id!))!.moveToWait("reviewer");
  await waitUntil("time has passed", () => Date.now() > processedOn!);
  await second.getNextJob("reviewer", { block: false });
  await (await Job.fromId(first, id!))!.moveToCompleted("approved", "reviewer", false);
  assert.equal((await queue.getJob(id!))!.stalledCounter, 0);
});

test("a job that kills its worker runs first, and fails after its stalls once its scheduler is gone", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  const bullmq = fixture.on(engine);
  const queue = bullmq.queue();
  const job = await queue.upsertJobScheduler("hourly", { every: 3_600_000 }, { opts: { priority: 5 } });
  for (let stalls = 0; stalls < 3; stalls++) {
    const worker = bullmq.worker(() => new Promise(() => {}));
    const [active] = (await once(worker, "active")) as [Job];
    await worker.close(true);
    assert.deepEqual([active.id, active.stalledCounter, active.deferredFailure], [job.id, stalls, undefined]);
    await queue.add("urgent", {});
    await revokeAllLeases(engine);
  }
  await queue.removeJobScheduler("hourly");
  bullmq.worker(async () => {});
  await waitUntil("it has failed", () => job.isFailed());
});

test("a worker fills its slots with a few commits, and returns in order what it has prefetched in vain", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  const bullmq = fixture.on(engine);
  const queue = bullmq.queue();
  const ids = (await queue.addBulk(Array.from({ length: 200 }, () => ({ name: "job", data: {} })))).map(({ id }) => id!);
  let finish = (): void => {};
  const finished = new Promise<void>((resolve) => (finish = resolve));
  const started: string[] = [];
  const worker = bullmq.worker(
    ({ id }) => {
      started.push(id!);
      return finished;
    },
    { concurrency: 100, autorun: false },
  );
  fixture.own({ close: finish });
  await worker.waitUntilReady();
  const appliedIndex = async (): Promise<number> => (await engine.maintenance.status()).appliedIndex;
  const before = await appliedIndex();
  worker.concurrency = 50;
  void worker.run();
  await waitUntil("the surplus is back", async () => started.length === 50 && (await queue.getActiveCount()) === 50);
  assert.ok((await appliedIndex()) - before < 25);
  const waiting = await queue.getRanges(["waiting"], 0, -1, true);
  assert.deepEqual([...started, ...waiting], ids);
});

test("a job that was prefetched in vain has not started, and still fails for its stalls", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(await fixture.open());
  const queue = bullmq.queue();
  await queue.addBulk(Array.from({ length: 10 }, () => ({ name: "job", data: {} })));
  const dead = bullmq.worker(null, { lockDuration: 1, stalledInterval: 10 });
  for (let i = 0; i < 10; i++) await dead.getNextJob("token");
  await dead.startStalledCheckTimer();
  await waitUntil("all have stalled", async () => (await queue.getWaitingCount()) === 10);
  let claims = 0;
  const worker = bullmq.worker(async () => {}, { concurrency: 10, maxStalledCount: 0 });
  await new Promise((resolve) => worker.on("active", () => ++claims === 3 && resolve(worker.pause(true))));
  await waitUntil("the others are back", async () => (await queue.getWaitingCount()) === 7);
  await worker.resume();
  await waitUntil("all have ended", async () => (await queue.getJobCountByTypes("completed", "failed")) === 10);
  assert.deepEqual(
    (await queue.getFailed()).map(({ attemptsStarted }) => attemptsStarted),
    Array(10).fill(2),
  );
});

test("a worker goes on if it is resumed before its pause has completed", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(await fixture.open());
  const worker = bullmq.worker(async () => {});
  await once(worker, "drained");
  // A loop of microtasks would never let the test end.
  const backend = worker.getBackend();
  const waitForJob = backend.waitForJob.bind(backend);
  backend.waitForJob = (seconds) => setImmediate().then(() => waitForJob(seconds));
  void worker.pause();
  await worker.resume();
  const job = await bullmq.queue().add("job", {});
  await waitUntil("it has run", () => job.isCompleted());
});

test("an idle worker's wait ends after drainDelay, and writes nothing", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  const worker = fixture.on(engine).worker(null, { drainDelay: 0.01 });
  await worker.getNextJob("token");
  const before = await engine.maintenance.status();
  for (let i = 0; i < 10; i++) assert.equal(await worker.getNextJob("token"), undefined);
  assert.ok((await engine.maintenance.status()).appliedIndex - before.appliedIndex < 5);
});

test("a scheduler continues in a full queue, and our API does not stop it in silence", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open({ limits: { maxDataBytes: 4 * MIB } });
  const bullmq = fixture.on(engine);
  const [queue, native] = [bullmq.queue(), engine.queue("q")];
  for (const bytes of [10_000, 1]) {
    const jobs = Array.from({ length: 500 }, () => ({ name: "job", data: "x".repeat(bytes), opts: { priority: 1 } }));
    await assert.rejects(queue.addBulk(jobs), { code: "OVERLOADED" });
  }
  const first = await queue.upsertJobScheduler("hourly", { every: 3_600_000 });
  assert.equal((await bullmq.worker(null).getNextJob("token")).id, first.id);
  const [next] = await queue.getDelayed();
  for (const method of ["cancel", "remove"] as const)
    await assert.rejects(native[method](next!.id!), { code: "REJECTED", message: /removeJobScheduler/ });
  assert.equal(await native.removeAll({ state: "delayed" }), 0);

  await native.promote(next!.id!);
  native.work(() => {});
  await waitUntil("our worker warns", () => fixture.logs.some((message) => message.includes("upsert it again")));
});

test("the jobs of a full queue store progress and log rows until its reserve is used up, and then learn that", async (context) => {
  const fixture = new Fixture(context);
  const queue = fixture.on(await fixture.open({ limits: { maxDataBytes: MIB } })).queue();
  const jobs = [];
  for (let job; (job = await queue.add("job", "x".repeat(10_000)).catch(() => undefined));) jobs.push(job);
  const text = "x".repeat(16_000);
  await Promise.all([jobs[0]!.updateProgress(text), jobs[0]!.log(text)]);
  await assert.rejects(Promise.all(jobs.map((job) => job.updateProgress(text))), { code: "NO_SPACE" });
  await assert.rejects(jobs[0]!.log(text), { code: "NO_SPACE" });
});

test("an add with BullMQ 5's repeat option is rejected, instead of running once", async (context) => {
  const fixture = new Fixture(context);
  const queue = fixture.on(await fixture.open()).queue();
  await assert.rejects(queue.add("job", {}, { repeat: { every: 100 } } as never), /upsertJobScheduler/);
  const { name, opts } = await queue.upsertJobScheduler("hourly", { every: 3_600_000 });
  await queue.add(name, {}, { ...opts, jobId: "copy" });
});

test("a value that JSON would change is rejected, and fails its job without a retry", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(await fixture.open());
  const queue = bullmq.queue();
  const job = await queue.add("job", {}, { attempts: 3 });
  await assert.rejects(job.updateData({ ids: new Set() }), /a Set at ids would be lost/);
  await assert.rejects(job.updateProgress(Number.NaN), /NaN would be lost/);
  bullmq.worker(async () => new Map());
  await waitUntil("the job has failed", () => job.isFailed());
  const { attemptsMade, failedReason } = (await queue.getJob(job.id!))!;
  assert.deepEqual([attemptsMade, /a Map would be lost/.test(failedReason!)], [1, true]);
});

test("the results of one flow's children leave space for other queues", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(await fixture.open({ limits: { maxDataBytes: 4 * MIB } }));
  const children = Array.from({ length: 200 }, () => ({ name: "child", queueName: "q", opts: { removeOnComplete: true } }));
  const { job } = await bullmq.flows().add({ name: "parent", queueName: "parents", children });
  bullmq.worker(async () => "x".repeat(25_000), { concurrency: 10 });
  await waitUntil("the parent is released", () => job.isWaiting());
  await bullmq.queue("other").add("job", "x".repeat(100_000));
  await assert.rejects(job.getChildrenValues(), { code: "NO_SPACE" });
});

test("a flow is added beside calls that fill their entry, and a getter may return more jobs than can be in flight", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(await fixture.open({ limits: { maxPendingCalls: 1_500 } }));
  const queue = bullmq.queue();
  const [job] = await queue.addBulk(Array.from({ length: 2_000 }, () => ({ name: "job", data: {} })));
  assert.equal((await queue.getWaiting()).length, 2_000);
  const logs = Array.from({ length: 600 }, () => job!.log("x".repeat(1_000)));
  await Promise.all([...logs, bullmq.flows().add({ name: "parent", queueName: "other" })]);
});

test("closing the engine waits for a running job, and starts no other", async (context) => {
  const fixture = new Fixture(context);
  const options = { dataDir: temporaryDirectory() };
  const engine = await fixture.open(options);
  const bullmq = fixture.on(engine);
  await bullmq.queue().addBulk([1, 2].map((data) => ({ name: "job", data })));
  await new Promise<void>((resolve) =>
    bullmq.worker(async (job) => {
      resolve(engine.close());
      for (let step = 0; step < 20; step++) await job.updateProgress(step);
    }),
  );
  const { completed, waiting } = await fixture
    .on(await fixture.open(options))
    .queue()
    .getJobCounts();
  assert.deepEqual([completed, waiting, fixture.errors], [1, 1, []]);
});

/** Runs a job on a client that can be closed by itself. Resolves once the processor has been called. */
async function startOnOwnClient(fixture: Fixture, processor: Processor) {
  const engine = await fixture.open({ leaseTtlMs: 1_000 });
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  const client = engine.as("root");
  const queue = fixture.on(engine).queue();
  const job = await queue.add("job", {});
  const worker = fixture.on(client).worker(processor);
  await once(worker, "active");
  await setImmediate();
  return { engine, client, queue, job, worker };
}

const CUT_OFF_PROCESSORS: Readonly<Record<string, Processor>> = {
  returns: (_job, _token, signal) => once(signal!, "abort"),
  throws: (_job, _token, signal) => once(signal!, "abort").then(() => signal!.throwIfAborted()),
};

for (const [reaction, processor] of Object.entries(CUT_OFF_PROCESSORS)) {
  test(`a job that outlasts the grace period is aborted, and counts as stalled once it ${reaction}`, async (context) => {
    const fixture = new Fixture(context);
    const { client, queue, job } = await startOnOwnClient(fixture, processor);
    await client.close({ graceMs: 10 });
    await waitUntil("the job is requeued", () => job.isWaiting());
    const { stalledCounter, attemptsMade } = (await queue.getJob(job.id!))!;
    assert.deepEqual([stalledCounter, attemptsMade], [1, 0]);
    assert.match(fixture.errors.join(), /was cut off/);
    // A process does not repeat the warning at once.
    if (reaction === "returns") assert.match(fixture.logs.join(), /count as stalled.*worker\.close\(\)/);
  });
}

test("a processor without a signal that fails because its client has closed counts as stalled", async (context) => {
  let fail!: (error: unknown) => void;
  const { client, job } = await startOnOwnClient(new Fixture(context), () => new Promise((_, reject) => (fail = reject)));
  client.withLock("lock", ({ signal }) => once(signal, "abort")).catch(fail);
  await client.close({ graceMs: 100 });
  await waitUntil("the job is requeued", () => job.isWaiting());
});

for (const isForced of [false, true]) {
  test(`a running job keeps its lock after its client has closed${isForced ? ", and its worker by force" : ""}`, async (context) => {
    const { engine, client, job, worker } = await startOnOwnClient(new Fixture(context), () => new Promise(() => {}));
    if (isForced) await worker.close(true);
    await client.close({ graceMs: 10 });
    await worker.close(true);
    const [lease] = await engine.leases.list();
    assert.equal(await job.getState(), "active");
    assert.equal((await engine.leases.renew(lease!)).ttlMs, worker.opts.lockDuration);
  });
}

test("a framework's first shutdown hook leaves BullMQ's workers to the application", async (context) => {
  const fixture = new Fixture(context);
  const { client, queue } = await startOnOwnClient(fixture, async () => {});
  await workControlOf(client as never).closeWork({ graceMs: 0 });
  const later = await queue.add("job", {});
  await waitUntil("a later job has run", () => later.isCompleted());
});

test("a sandboxed processor needs no engine of its own", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(await fixture.open());
  const file = path.join(temporaryDirectory(), "processor.cjs");
  writeFileSync(file, "module.exports = async (job) => { await job.updateProgress(50); return process.pid; };");
  await bullmq.queue().add("job", {});
  const [job, pid] = await once(bullmq.worker(file), "completed");
  assert.ok(job.progress === 50 && pid !== process.pid);
});

test("an add without permission is denied, and fails no other call of its batch", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  await engine.auth.addRole({ name: "adder", permissions: [{ access: "readwrite", target: { prefix: "__d-engine/queues/" } }] });
  await engine.auth.addUser({ name: "ann", roles: ["adder"] });
  const queue = fixture.on(engine.as("ann")).queue();
  await queue.add("allowed", 1);
  await engine.auth.revokeRole("ann", "adder");
  const denied = assert.rejects(queue.add("denied", 1), { code: "PERMISSION_DENIED" });
  const puts = [];
  // The add reaches its batch after some microtasks.
  for (let at = 0; at < 30; at++) puts.push(engine.put(await Promise.resolve(`key ${at}`), ""));
  await Promise.all([denied, ...puts]);
});

test("BullMQ's calls leave the settings of an existing queue alone", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  const [bullmq, ours] = [fixture.on(engine), engine.queue("native")];
  await ours.add(null);
  const settings = await ours.getSettings();
  await bullmq.queue("native").add("job", {});
  bullmq.worker(async () => {}, {}, "native");
  await waitUntil("it warns of their retention", () => fixture.logs.some((message) => message.includes("keeps only 1000")));
  assert.deepEqual(await ours.getSettings(), settings);
});

test("both kinds of worker share a queue's rate limit", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  const [bullmq, ours] = [fixture.on(engine), engine.queue("q")];
  await ours.configure({ rateLimit: { max: 3, windowMs: 3_600_000 } });
  for (let i = 0; i < 6; i++) await ours.add(null);
  const theirs = bullmq.worker(null);
  await (await theirs.getNextJob("token"))!.moveToCompleted(null, "token", false);
  fixture.own(ours.work({ concurrency: 6 }, () => {}));
  await waitUntil("the limit is reached", async () => (await ours.getCounts()).completed >= 3);
  assert.equal(await theirs.getNextJob("token", { block: false }), undefined);
  assert.equal((await ours.getCounts()).waiting, 3);
});

test("an add that is deduplicated leaves a canceled job with its ID alone", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open();
  const [queue, ours] = [fixture.on(engine).queue(), engine.queue("q")];
  await ours.cancel((await ours.add(null, { id: "canceled" })).id);
  for (const jobId of ["holder", "canceled"]) await queue.add("job", {}, { jobId, deduplication: { id: "key" } });
  assert.equal((await ours.get("canceled"))?.state, "canceled");
});

test("a burst of log rows keeps its order, lets other queues pass, and precedes the end of its job", async (context) => {
  const fixture = new Fixture(context);
  const bullmq = fixture.on(await fixture.open());
  const [queue, other] = [bullmq.queue(), bullmq.queue("other")];
  await queue.add("job", {});
  const job = (await bullmq.worker(null).getNextJob("token"))!;
  const rows = Array.from({ length: 4_000 }, (_, at) => `row ${at}`);
  let stored = 0;
  for (const row of rows) void job.log(row).then(() => stored++);
  await other.add("job", {});
  assert.ok(stored < rows.length / 2, `the add has waited for ${stored} rows`);
  await job.moveToCompleted(null, "token", false);
  assert.deepEqual(await queue.getJobLogs(job.id!), { logs: rows, count: rows.length });
});

test("a worker of a new queue reports that a full store has no space for it, and starts once there is", async (context) => {
  const fixture = new Fixture(context);
  const engine = await fixture.open({ limits: { maxDataBytes: MIB } });
  const others = Array.from({ length: 12 }, (_, at) => engine.queue(`other${at}`));
  for (const size of [20_000, 500, 1]) for (const other of others) while (await other.add("x".repeat(size)).catch(() => false));
  const bullmq = fixture.on(engine);
  await assert.rejects(bullmq.worker(null).getNextJob("token"), { code: "OVERLOADED" });
  bullmq.worker(async () => "done");
  await waitUntil("the worker has reported it", () => fixture.errors.length > 0);
  await others[0]!.destroy();
  const { id } = await bullmq.queue().add("job", {});
  assert.equal(await engine.queue("q").waitForResult(id!), "done");
});
