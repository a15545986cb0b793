/** Runs the libraries that the migration guides describe next to d-engine, and checks what the guides say about both. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createRequire } from "node:module";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { DelayedError, Queue, UnrecoverableError, Worker, type Processor, type WorkerOptions } from "bullmq";
import { Engine, type Client } from "d-engine";
import { serve } from "d-engine/server";
import { createTestCluster } from "d-engine/testing";
import { Etcd3 } from "etcd3";
import { Redis } from "ioredis";
import { createTask } from "node-cron";
import { hasLibraries, loadLibrary, startPostgres, type PostgresSession } from "../../bench/harness/postgres.ts";
import { redisVersion, startRedis } from "../../bench/harness/redis.ts";
import { DAY_MS, HOUR_MS } from "../../src/host/time/time-units.ts";
import { parseTimetable } from "../../src/host/time/timetable.ts";
import { describeAmbiguity } from "../../src/client/supervision/recurrence-parser.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const skip = (!hasLibraries || redisVersion() === undefined) && "Redis or the libraries are not installed";

// The guides warn that the other libraries use local time.
process.env["TZ"] = "Asia/Tokyo";

const INVALID = { code: "INVALID_ARGUMENT" };
const ignore = (): void => {};
const fail = (): never => assert.fail("on purpose");
const hang = (): Promise<never> => new Promise(ignore);

async function until(condition: () => unknown): Promise<void> {
  while (!(await condition())) await sleep(10);
}

async function openCluster(context: TestContext, nodes = 1) {
  const cluster = await createTestCluster({ nodes, seed: 1 });
  context.after(() => cluster.close());
  return { cluster, clock: cluster.clock, engine: cluster.engine("n1") as Client };
}

test("BullMQ", { skip, timeout: 120_000 }, async (outer) => {
  const server = await startRedis(temporaryDirectory() + path.sep, "everysec");
  outer.after(() => server.close());
  const connection = { host: "127.0.0.1", port: server.port };
  let count = 0;

  /** Returns a new queue of each library. */
  async function open(context: TestContext) {
    const theirs = new Queue(`q${count++}`, { connection });
    context.after(() => theirs.close());
    const work = (processor: Processor, options: Partial<WorkerOptions> = {}): Worker => {
      const worker = new Worker(theirs.name, processor, { connection, ...options }).on("error", ignore);
      context.after(() => worker.close(true));
      return worker;
    };
    const reach = (state: "completed" | "failed", jobs = 1) =>
      until(async () => (await theirs.getJobCountByTypes(state)) >= jobs);
    const { engine, clock } = await openCluster(context);
    return { theirs, work, reach, engine, clock, ours: engine.queue("q") };
  }

  await outer.test("a handler that throws runs once there, and three times here unless it disables retries", async (context) => {
    const { theirs, work, reach, ours, clock } = await open(context);
    const ids = [await theirs.add("a", false), await theirs.add("a", true, { attempts: 3 })].map(({ id }) => id!);
    work(({ data }) => Promise.reject(data ? new UnrecoverableError() : new Error("on purpose")));
    await reach("failed", 2);
    for (const id of ids) assert.equal((await theirs.getJob(id))!.attemptsMade, 1);
    await ours.addBulk([false, true].map((data) => ({ data, id: String(data) })));
    ours.work({ onError: ignore }, ({ data }, context_) => (data && context_.disableRetries()) || fail());
    await clock.advance(10_000);
    assert.deepEqual([(await ours.get("false"))!.attemptsMade, (await ours.get("true"))!.attemptsMade], [3, 1]);
  });

  await outer.test("jobs without a priority run first in both, and a retry goes to the back only there", async (context) => {
    const { theirs, work, reach, ours, clock } = await open(context);
    const [there, here]: [unknown[], unknown[]] = [[], []];
    await theirs.add("a", "low", { priority: 1 });
    for (const data of ["flaky", "next"]) await theirs.add("a", data, { attempts: 2 });
    work(async ({ data }) => there.push(data) === 1 && fail());
    await reach("completed", 3);
    assert.deepEqual(there, ["flaky", "next", "flaky", "low"]);
    await ours.add("low", { priority: 1 });
    for (const data of ["flaky", "next", "last"]) await ours.add(data, { backoff: { delayMs: 1 } });
    ours.work({ onError: ignore }, ({ data }) => (here.push(data) === 1 ? fail() : clock.sleep(100)));
    await clock.advance(5_000);
    assert.ok(here.lastIndexOf("flaky") < here.indexOf("last") && here.at(-1) === "low", here.join());
  });

  await outer.test("a duplicate ID stores nothing in both, but only BullMQ returns the new data", async (context) => {
    const { theirs, ours } = await open(context);
    await theirs.add("a", 1, { jobId: "x" });
    assert.deepEqual([(await theirs.add("a", 2, { jobId: "x" })).data, (await theirs.getJob("x"))!.data], [2, 1]);
    await ours.add(1, { id: "x" });
    assert.deepEqual([(await ours.add(2, { id: "x" })).added, (await ours.get("x"))!.data], [false, 1]);
  });

  await outer.test("each rejects arguments that the other accepts", async (context) => {
    const { theirs, work, reach, ours, engine } = await open(context);
    for (const id of ["7", "a:b"]) {
      await assert.rejects(theirs.add("a", 1, { jobId: id }));
      await ours.add(1, { id });
    }
    const { id } = await theirs.add("a", 1, { delay: -1, attempts: 0 });
    await assert.rejects(ours.add(1, { delayMs: -1 }), INVALID);
    await assert.rejects(ours.add(1, { maxAttempts: 0 }), INVALID);
    const slashed = new Queue("a/b", { connection });
    context.after(() => slashed.close());
    await slashed.add("a", 1);
    assert.throws(() => engine.queue("a/b"), INVALID);
    const large = "x".repeat(1_100_000);
    work(async () => large);
    await reach("completed");
    assert.equal((await theirs.getJob(id!))!.returnvalue, large);
    ours.work({ onError: ignore }, () => large);
    await assert.rejects(ours.waitForResult("7"), /result/);
  });

  await outer.test("finished jobs are kept there, and only the last 1,000 here, even with an age limit", async (context) => {
    const { theirs, work, reach, engine, clock } = await open(context);
    const jobs = Array.from({ length: 1_010 }, (_, data) => ({ data }));
    await theirs.addBulk(
      jobs.map(({ data }) => ({ name: "a", data, opts: data % 2 ? { removeOnComplete: { age: 3_600 } } : {} })),
    );
    work(async () => {}, { concurrency: 50 });
    await reach("completed", jobs.length);
    const ours = engine.queue("r", { keepCompleted: { maxAgeMs: HOUR_MS } });
    await ours.addBulk(jobs);
    ours.work({ concurrency: 50 }, ignore);
    await clock.advance(10_000);
    assert.equal((await ours.getCounts()).completed, 1_000);
  });

  await outer.test("removeOnComplete and a maxCount of 0 both free the ID", async (context) => {
    const { theirs, work, engine, clock } = await open(context);
    await theirs.add("a", 1, { jobId: "x", removeOnComplete: true });
    await once(
      work(async () => {}),
      "completed",
    );
    assert.equal(await theirs.getJob("x"), undefined);
    const ours = engine.queue("r", { keepCompleted: { maxCount: 0 } });
    await ours.add(1, { id: "x" });
    ours.work(ignore);
    await clock.advance(100);
    assert.equal(await ours.get("x"), undefined);
  });

  await outer.test("a fixed backoff is exact there, and here only without jitter", async (context) => {
    const { theirs, work, ours, clock } = await open(context);
    const { id } = await theirs.add("a", 1, { attempts: 2, backoff: { type: "fixed", delay: HOUR_MS } });
    await once(work(fail), "failed");
    assert.equal((await theirs.getJob(id!))!.delay, HOUR_MS);
    await ours.add(1, { id: "default", backoff: { delayMs: HOUR_MS, factor: 1 } });
    await ours.add(1, { id: "exact", backoff: { delayMs: HOUR_MS, factor: 1, jitter: 0 } });
    ours.work({ onError: ignore }, fail);
    await clock.advance(500);
    const early = async (job: string) => HOUR_MS - (Number((await ours.get(job))!.dueAt) - Number(clock.now()));
    assert.ok((await early("exact")) < 1_000);
    assert.ok((await early("default")) > 1_000 && (await early("default")) <= HOUR_MS / 4 + 1_000);
  });

  await outer.test("a retry has no delay there, and about a second here", async (context) => {
    const { theirs, work, reach, ours, clock } = await open(context);
    const job = await theirs.add("a", 1, { attempts: 2 });
    work(fail);
    await reach("failed");
    const { attemptsMade, delay } = (await theirs.getJob(job.id!))!;
    assert.deepEqual([attemptsMade, delay], [2, 0]);
    const runs: number[] = [];
    await ours.add(1);
    ours.work({ onError: ignore }, () => runs.push(Number(clock.now())) && fail());
    await clock.advance(5_000);
    assert.ok(runs[1]! - runs[0]! >= 750 && runs[2]! - runs[1]! >= 1_500, runs.join());
  });

  await outer.test("an exponential backoff doubles in both, but stops at an hour here without maxDelayMs", async (context) => {
    const { theirs, work, ours, clock } = await open(context);
    const job = await theirs.add("a", 1, { attempts: 3, backoff: { type: "exponential", delay: HOUR_MS } });
    const worker = work(fail);
    await once(worker, "failed");
    await Promise.all([once(worker, "failed"), job.promote()]);
    assert.equal((await theirs.getJob(job.id!))!.delay, 2 * HOUR_MS);
    ours.work({ onError: ignore }, fail);
    for (const [maxDelayMs, hours] of [
      [undefined, 1],
      [DAY_MS, 2],
    ] as const) {
      const { id } = await ours.add(1, { backoff: { delayMs: HOUR_MS, jitter: 0, maxDelayMs } });
      await clock.advance(100);
      assert.ok(await ours.promote(id));
      await clock.advance(100);
      assert.equal(Math.round((Number((await ours.get(id))!.dueAt) - Number(clock.now())) / HOUR_MS), hours);
    }
  });

  await outer.test("a schedule overlaps its running job there, and here only if that is allowed", async (context) => {
    const { theirs, work, engine, clock } = await open(context);
    await theirs.upsertJobScheduler("s", { every: 100 });
    work(hang, { concurrency: 2 });
    await until(async () => (await theirs.getActiveCount()) === 2);
    for (const [ifOverlapping, active] of [
      [undefined, 1],
      ["allow", 2],
    ] as const) {
      const ours = engine.queue(`q${active}`);
      await ours.upsertSchedule("s", { everyMs: 1_000 }, 1, { ifOverlapping });
      ours.work({ concurrency: 2 }, (_job, { signal }) => once(signal, "abort"));
      await clock.advance(5_000);
      assert.equal((await ours.getCounts()).active, active);
    }
  });

  await outer.test("a crashed worker's job runs again, and fails after one more stall than is allowed", async (context) => {
    const { theirs, work, reach } = await open(context);
    const stalling = { lockDuration: 1_000, stalledInterval: 100, maxStalledCount: 1 };
    const job = await theirs.add("a", 1);
    for (let crashes = 0; crashes < 2; crashes++) {
      const worker = work(hang, stalling);
      await once(worker, "active");
      // A forced close abandons the job, as a crash does.
      await worker.close(true);
    }
    work(hang, stalling);
    await reach("failed");
    assert.match((await theirs.getJob(job.id!))!.failedReason, /stalled/);

    const { cluster, clock } = await openCluster(context, 5);
    const queueOn = (name: string) => cluster.engine(name).queue("q");
    const { id } = await queueOn("n1").add(1, { maxStalls: 1 });
    const state = async () => (await queueOn("n1").get(id))!.state;
    for (const name of ["n2", "n3"]) {
      queueOn(name).work({ onError: ignore }, hang);
      await clock.advance(100);
      await cluster.crash(name);
      await clock.advance(5_000);
      assert.equal(await state(), "active");
      await clock.advance(8_000);
      assert.equal(await state(), "waiting");
    }
    queueOn("n1").work({ onError: ignore }, hang);
    await clock.advance(1_000);
    assert.equal(await state(), "failed");
  });

  await outer.test("schedules use local time and start now there, and use UTC and the epoch here", async (context) => {
    const { theirs, ours, clock } = await open(context);
    await theirs.upsertJobScheduler("cron", { pattern: "0 9 * * *" });
    assert.equal(new Date((await theirs.getJobScheduler("cron"))!.next!).getUTCHours(), 0);
    await theirs.upsertJobScheduler("every", { every: DAY_MS });
    assert.ok((await theirs.getJobScheduler("every"))!.next! <= Date.now());
    await clock.advance(1_000);
    await ours.upsertSchedule("cron", "0 9 * * *", 1);
    assert.equal((await ours.getSchedule("cron"))!.nextAt!.getUTCHours(), 9);
    await ours.upsertSchedule("every", { everyMs: DAY_MS }, 1);
    assert.equal(Number((await ours.getSchedule("every"))!.nextAt) % DAY_MS, 0);
  });

  await outer.test("the three kinds of deduplication keep the same payloads", async (context) => {
    const { theirs, ours } = await open(context);
    for (const data of [1, 2]) {
      await theirs.add("a", `unique ${data}`, { deduplication: { id: "u" } });
      await theirs.add("a", `throttle ${data}`, { deduplication: { id: "t", ttl: HOUR_MS } });
      await theirs.add("a", `debounce ${data}`, { delay: HOUR_MS, deduplication: { id: "d", ttl: HOUR_MS, replace: true } });
      await ours.add(`unique ${data}`, { unique: { key: "u" } });
      await ours.add(`throttle ${data}`, { throttle: { key: "t", windowMs: HOUR_MS } });
      await ours.add(`debounce ${data}`, { debounce: { key: "d", delayMs: HOUR_MS } });
    }
    for (const jobs of [await theirs.getJobs(), (await ours.list()).jobs])
      assert.deepEqual(new Set(jobs.map(({ data }) => data as string)), new Set(["unique 1", "throttle 1", "debounce 2"]));
  });

  await outer.test(
    "DelayedError and snooze() use no attempt, and progress, promotion and retries correspond",
    async (context) => {
      const { theirs, work, reach, ours, clock } = await open(context);
      const job = await theirs.add("a", 1);
      work(async (each, token) => {
        if (each.progress === 50) fail();
        await each.updateProgress(50);
        await each.moveToDelayed(Date.now() + HOUR_MS, token);
        throw new DelayedError();
      });
      await until(() => job.isDelayed());
      await job.promote();
      await reach("failed");
      assert.equal((await theirs.getJob(job.id!))!.attemptsMade, 1);
      await job.retry();
      const { id } = await ours.add(1, { maxAttempts: 1 });
      ours.work({ onError: ignore }, async ({ progress }, run) => {
        if (progress === 50) fail();
        await run.setProgress(50);
        return run.snooze(HOUR_MS);
      });
      await clock.advance(100);
      assert.ok(await ours.promote(id));
      await clock.advance(100);
      assert.equal((await ours.get(id))!.attemptsMade, 1);
      assert.ok(await ours.retry(id));
    },
  );

  await outer.test("global concurrency and rate limits hold in both", async (context) => {
    const { theirs, work, reach, engine, clock } = await open(context);
    let [running, most] = [0, 0];
    const track = async (wait: () => Promise<void>): Promise<void> => {
      most = Math.max(most, ++running);
      await wait();
      running--;
    };
    await theirs.setGlobalConcurrency(2);
    await theirs.setGlobalRateLimit(4, HOUR_MS);
    const ours = engine.queue("r", { globalConcurrency: 2, rateLimit: { max: 4, windowMs: HOUR_MS } });
    for (let data = 0; data < 6; data++) await Promise.all([theirs.add("a", data), ours.add(data)]);
    work(() => track(() => sleep(100)), { concurrency: 6 });
    await reach("completed", 4);
    assert.deepEqual([most, await theirs.getWaitingCount()], [2, 2]);
    most = 0;
    ours.work({ concurrency: 6 }, () => track(() => clock.sleep(100)));
    await clock.advance(5_000);
    assert.deepEqual([most, (await ours.getCounts()).waiting], [2, 2]);
  });

  await outer.test("the rate limit's window is fixed there, and slides here", async (context) => {
    const { theirs, work, reach, engine, clock } = await open(context);
    const [there, here]: [number[], number[]] = [[], []];
    // One job opens a window, and three arrive late in it. Only a fixed window admits two of them together afterward.
    work(async () => there.push(Date.now()), { concurrency: 4, limiter: { max: 2, duration: 2_000 } });
    await theirs.add("a", 0);
    await until(() => there.length > 0 && Date.now() - there[0]! > 1_200);
    await theirs.addBulk([1, 2, 3].map((data) => ({ name: "a", data })));
    await reach("completed", 4);
    assert.ok(there[3]! - there[2]! < 600, there.join());
    const ours = engine.queue("r", { rateLimit: { max: 2, windowMs: 2_000 } });
    ours.work({ concurrency: 4 }, () => here.push(Number(clock.now())));
    await ours.add(0);
    await clock.advance(1_200);
    await ours.addBulk([1, 2, 3].map((data) => ({ data })));
    await clock.advance(5_000);
    assert.ok(here[3]! - here[2]! > 600, here.join());
  });

  await outer.test("canceling, retrying all, cleaning and deleting correspond", async (context) => {
    const { theirs, work, reach, ours, clock } = await open(context);
    const { id } = await theirs.add("a", 1);
    const worker = work((_job, _token, signal) => once(signal!, "abort").then(fail));
    await until(() => worker.cancelJob(id!));
    await reach("failed");
    await worker.close();
    await theirs.retryJobs();
    assert.deepEqual(await theirs.clean(0, 0, "wait"), [id]);
    await theirs.add("a", 2);
    await theirs.obliterate();
    assert.equal(await theirs.count(), 0);
    await ours.add(1, { id: "x" });
    const ourWorker = ours.work({ onError: ignore }, (_job, { signal }) => once(signal, "abort"));
    await clock.advance(100);
    await ours.cancel("x");
    await assert.rejects(ours.waitForResult("x"), { code: "REJECTED" });
    await ourWorker.close();
    assert.deepEqual([await ours.retryAll({ state: "canceled" }), await ours.removeAll({ state: "waiting" })], [1, 1]);
    await ours.add(2);
    await ours.destroy();
    assert.equal((await ours.getCounts()).waiting, 0);
  });

  await outer.test("a later worker is added there, and replaces the first here unless it has an ID", async (context) => {
    const { theirs, work, ours, clock } = await open(context);
    const { lockDuration, stalledInterval, maxStalledCount } = work(fail).opts;
    assert.deepEqual([lockDuration, stalledInterval, maxStalledCount], [30_000, 30_000, 1]);
    work(fail);
    await until(async () => (await theirs.getWorkersCount()) === 2);
    for (const id of [undefined, undefined, "other"]) {
      ours.work({ id, onError: ignore }, fail);
      await clock.advance(1_000);
    }
    assert.equal((await ours.getCounts()).workers, 2);
  });

  await outer.test("a handler that blocks the event loop loses its job only there", async (context) => {
    const { theirs, work } = await open(context);
    let runs = 0;
    const block = (): void => void (runs++ === 0 && Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_000));
    await theirs.add("a", 1);
    work(async () => block(), { lockDuration: 1_000, stalledInterval: 100 });
    await until(() => runs === 2);
    const engine = await Engine.open({ dataDir: "memory:" });
    context.after(() => engine.close());
    runs = 0;
    const ours = engine.queue("q");
    ours.work({ leaseTtlMs: 1_000 }, block);
    await ours.waitForResult((await ours.add(1)).id);
    assert.equal(runs, 1);
  });
});

interface RedlockLock {
  readonly expiration: number;
  extend(ms: number): Promise<RedlockLock>;
  release(): Promise<unknown>;
}

interface Redlock {
  acquire(names: readonly string[], ms: number, settings?: { readonly retryCount: number }): Promise<RedlockLock>;
  using(names: readonly string[], ms: number, routine: (signal: AbortSignal) => Promise<void>): Promise<void>;
}

test("redlock gives up sooner, expires its locks, rejects a late release, and takes more names", { skip }, async (context) => {
  const server = await startRedis(temporaryDirectory() + path.sep, "everysec");
  const redis = new Redis({ host: "127.0.0.1", port: server.port });
  context.after(async () => {
    redis.disconnect();
    await server.close();
  });
  const library = loadLibrary("redlock") as { default: new (clients: readonly Redis[]) => Redlock };
  const redlock = new library.default([redis]);
  const { engine, clock } = await openCluster(context);
  const HELD = { name: "ExecutionError" };

  assert.ok((await (await redlock.acquire(["a"], 5_000)).extend(60_000)).expiration > Date.now() + 30_000);
  await assert.rejects(redlock.acquire(["a"], 5_000, { retryCount: 0 }), HELD);
  const startedAt = performance.now();
  await assert.rejects(redlock.acquire(["a"], 5_000), HELD);
  assert.ok(Math.abs(performance.now() - startedAt - 2_500) < 1_500);
  const lock = await engine.lock("a");
  assert.equal(await engine.tryLock("a"), undefined);
  await assert.rejects(engine.lock("a"), (error: { details: { timeoutMs: number; waitedFor: string } }) => {
    return error.details.timeoutMs === 15_000 && error.details.waitedFor === "lock";
  });
  assert.ok(lock.remainingMs() > 0, "it was renewed beyond its TTL");

  const expired = await redlock.acquire(["b"], 50);
  await until(async () => (await redis.exists("b")) === 0);
  await assert.rejects(expired.release(), HELD);
  const limited = await engine.lock("b", { maxHoldMs: 50 });
  await clock.advance(100);
  assert.throws(() => limited.throwIfLost(), { code: "LOST" });
  await limited.close();

  await redlock
    .using(["c"], 1_000, async (signal) => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_200);
      assert.deepEqual([signal.aborted, await redis.exists("c")], [false, 0]);
    })
    .catch((error: Error) => assert.equal(error.name, HELD.name));

  const names = Array.from({ length: 200 }, (_, at) => `n${at}`);
  await redlock.acquire(names, 5_000);
  await engine.lock(names.slice(0, 32));
  await assert.rejects(engine.lock(names.slice(32, 65)), INVALID);
});

test(
  "Postgres' advisory locks are reentrant and end with their session, and the guide's fence works",
  { skip },
  async (context) => {
    const { connect, close } = await startPostgres();
    context.after(close);
    const [first, second] = [await connect(), await connect()];
    const ok = async (session: PostgresSession, call: string) => (await session.query(`SELECT ${call} AS ok`)).rows[0]!["ok"];
    const { cluster, engine, clock } = await openCluster(context, 3);
    const other = cluster.engine("n2");

    await first.query("SELECT pg_advisory_lock(1), pg_advisory_lock_shared(2)");
    const tries = ["pg_try_advisory_lock(1)", "pg_try_advisory_lock_shared(2)", "pg_try_advisory_lock(2)"];
    for (const [at, call] of tries.entries()) assert.equal(await ok(second, call), at === 1, call);
    await engine.lock("1", { timeoutMs: Number.POSITIVE_INFINITY });
    await engine.lock("2", { mode: "shared" });
    const attempts = [await other.tryLock("1"), await other.tryLock("2", { mode: "shared" }), await other.tryLock("2")];
    assert.deepEqual(attempts.map(Boolean), [false, true, false]);

    assert.equal(await ok(first, "pg_try_advisory_lock(1)"), true);
    assert.equal(await engine.tryLock("1"), undefined);

    assert.equal(await ok(second, "current_setting('lock_timeout') = '0'"), true);
    await assert.rejects(second.query("SET LOCAL lock_timeout = 50; SELECT pg_advisory_lock(1)"), { code: "55P03" });
    await assert.rejects(other.lock("1", { timeoutMs: 50 }), { code: "TIMEOUT" });

    await first.query("BEGIN; SELECT pg_advisory_xact_lock(3)");
    assert.equal(await ok(second, "pg_try_advisory_lock(3)"), false);
    await first.query("COMMIT");
    assert.equal(await ok(second, "pg_try_advisory_lock(3) AND pg_advisory_unlock(3)"), true);

    await first.end();
    await second.query("SELECT pg_advisory_lock(1)");
    await cluster.crash("n1");
    const crashedAt = Number(clock.now());
    const { token } = await other.lock("1");
    assert.ok(Number(clock.now()) - crashedAt > 5_000);

    await second.query("CREATE TABLE fences (name text PRIMARY KEY, token bigint); INSERT INTO fences VALUES ('a', 0)");
    const fence = "UPDATE fences SET token = $2 WHERE name = $1 AND token <= $2";
    for (const [each, rows] of [
      [token, 1],
      [token, 1],
      [token - 1, 0],
    ])
      assert.equal((await second.query(fence, ["a", each])).rowCount, rows);
  },
);

test("etcd3 reads the same keys, but its locks do not exclude ours", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:" });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  const old = new Etcd3({ hosts: [...server.addresses] });
  context.after(async () => {
    old.close();
    await server.close();
    await engine.close();
  });
  assert.deepEqual([await old.get("n/a").string(), await engine.get("n/a")], [null, undefined]);
  const watcher = await old.watch().prefix("n/").create();
  const seen = once(watcher, "put");
  const { revision } = await engine.namespace("n/").put("a", "1");
  assert.equal(((await seen)[0] as { mod_revision: unknown }).mod_revision, String(revision));
  await watcher.cancel();
  await old.stm().transact(async (stm) => stm.put("n/a").value((await stm.get("n/a").number())! + 1));
  await engine.update("n/a", (current) => String(Number(current!.text()) + 1));
  assert.deepEqual(await old.namespace("n/").getAll().strings(), { a: "3" });
  const lease = old.lease(10);
  await lease.put("leased").value("");
  assert.equal(BigInt(`0x${(await engine.get("leased"))!.lease}`), BigInt(await lease.grant()));
  await lease.revoke();
  await old.lock("l").do(async () => {
    await assert.rejects(old.lock("l").acquire(), /Failed to acquire/);
    await engine.withLock("l", ignore);
  });
  const campaign = old.election("e").campaign("old");
  await campaign.wait();
  assert.equal(await engine.election("e").leader(), undefined);
  assert.equal((await engine.election("election/e").leader())?.text(), "old");
  await campaign.resign();
});

test("a cron expression causes a warning exactly if another library reads it differently", { skip }, () => {
  const [from, to] = [Date.UTC(2027, 0, 1), Date.UTC(2027, 3, 1)];
  const follow = (next: (after: number) => number): number[] => {
    const times = [];
    for (let time = next(from); time < to; time = next(time)) times.push(time);
    return times;
  };
  const { CronTime } = loadLibrary("cron") as {
    CronTime: new (text: string, zone: string) => { getNextDateFrom(after: Date, zone: string): { toMillis(): number } };
  };
  // BullMQ's own copy.
  const { CronExpressionParser } = createRequire(import.meta.resolve("bullmq"))("cron-parser") as {
    CronExpressionParser: { parse(text: string, options: object): { next(): Date } };
  };
  const libraries: readonly ((text: string) => readonly number[])[] = [
    (text) => follow((after) => new CronTime(text, "UTC").getNextDateFrom(new Date(after), "UTC").toMillis()),
    (text) => follow((currentDate) => CronExpressionParser.parse(text, { currentDate, tz: "UTC" }).next().getTime()),
    (text) => {
      const task = createTask(text, ignore, { timezone: "UTC" });
      const days = Array.from({ length: (to - from) / DAY_MS }, (_, day) => from + day * DAY_MS + 9 * HOUR_MS);
      return days.filter((time) => task.match(new Date(time)));
    },
  ];
  const weekdays = ["*", "?", "1", "7", "0-6", "5-7", "*/2", "1-7/2", "1-5/2", "1,3,5", "MON/2", "2,4/3", "5L", "1#2"];
  for (let start = 0; start < 7; start++) for (const step of [1, 2, 3]) weekdays.push(`${start}/${step}`);
  const expressions = [
    ...weekdays.map((weekday) => `0 9 * * ${weekday}`),
    ...["?", "15", "1-7", "1-31", "*/2", "L"].flatMap((day) => ["*", "1", "+1"].map((weekday) => `0 9 ${day} * ${weekday}`)),
    "0 9 15 * 0-6",
  ];
  for (const text of expressions) {
    const ours = follow(parseTimetable({ cron: text })).join();
    const differs = libraries.some((timesOf) => {
      try {
        return timesOf(text).join() !== ours;
      } catch {
        return false; // Nobody copies an expression from a library that rejects it.
      }
    });
    assert.equal(describeAmbiguity(text) !== undefined, differs, text);
  }
});
