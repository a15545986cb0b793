import assert from "node:assert/strict";
import { test } from "node:test";
import type { Queue } from "../api.ts";
import { EngineError } from "../../../errors.ts";
import { numberedJobs, openCluster, until, untilAborted, untilCount, workerLeases } from "../test/queue-fixture.ts";
import type { DocumentSchema } from "../../../client/schema.ts";

const NUMBER: DocumentSchema<number> = {
  "~standard": {
    version: 1,
    validate: (value) => (typeof value === "number" ? { value } : { issues: [{ message: "not a number" }] }),
  },
};

/** @guarantee jobs */
test("jobs run by priority, in FIFO order within one, and not before their delay", async (context) => {
  const cluster = await openCluster(context);
  const remote = await cluster.connect();
  for (const client of [cluster.engine("n1"), remote.namespace("é/")]) {
    const queue = client.queue<string>("größe");
    const { id } = await queue.add("delayed", { delayMs: 2_000, priority: -5 });
    await queue.addBulk([
      { data: "low", priority: 1 },
      { data: "b", id: "z" },
      { data: "c".repeat(2_000), id: "y" },
      { data: "d", id: "x" },
    ]);
    await queue.add("high", { priority: -1 });
    const { state, dueAt } = (await queue.get(id))!;
    assert.equal(state, "delayed");
    const page = await queue.list({ state: "waiting", limit: 3 });
    const listed = [...page.jobs, ...(await queue.list({ state: "waiting", cursor: page.cursor })).jobs];
    const seen: string[] = [];
    await using _worker = queue.work(({ data }) => {
      seen.push(data);
      return cluster.clock.now().getTime();
    });
    const lateMs = Number(await queue.waitForResult(id)) - dueAt!.getTime();
    assert.ok(lateMs >= 0 && lateMs < 100, `${lateMs} ms late`);
    assert.deepEqual(seen, ["high", "b", "c".repeat(2_000), "d", "low", "delayed"]);
    assert.deepEqual(
      listed.map(({ data }) => data),
      seen.slice(0, -1),
    );
  }
});

/** @guarantee jobs */
test("more delayed jobs than one step promotes all run when they are due", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<number>("q");
  queue.work({ concurrency: 50 }, ({ data, addedAt }) => assert.ok(cluster.clock.now().getTime() >= addedAt.getTime() + data));
  await untilCount(cluster, queue, "workers", 1);
  await queue.addBulk(
    numberedJobs(900)
      .map(({ data }) => 1_600 - 100 * (data % 6))
      .map((data) => ({ data, delayMs: data, maxAttempts: 1 })),
  );
  await untilCount(cluster, queue, "completed", 900);
});

/** @guarantee jobs */
test("an ID deduplicates a job until the job is removed", async (context) => {
  const queue = (await openCluster(context)).engine("n1").queue("q");
  const added = await Promise.all([
    queue.add(1, { id: "a" }),
    queue.add(2, { id: "a" }),
    queue.add(3, { id: "b", delayMs: 1e6 }),
  ]);
  assert.deepEqual(
    added.map((job) => job.added),
    [true, false, true],
  );
  queue.work(({ data }) => data);
  assert.equal(await queue.waitForResult("a"), 1);
  assert.equal((await queue.add(4, { id: "a" })).added, false);
  const waiting = assert.rejects(queue.waitForResult("b"), { code: "NOT_FOUND" });
  await assert.rejects(queue.waitForResult("b", { timeoutMs: 100 }), { code: "TIMEOUT" });
  assert.deepEqual([await queue.remove("a"), await queue.remove("b"), await queue.remove("a")], [true, true, false]);
  await waiting;
  assert.deepEqual(await queue.getCounts(), {
    waiting: 0,
    delayed: 0,
    active: 0,
    completed: 0,
    failed: 0,
    workers: 1,
    canceled: 0,
    isPaused: false,
  });
  await queue.add(5, { id: "a" });
  assert.equal(await queue.waitForResult("a"), 5);
});

/** @guarantee jobs */
test("a failing job backs off exponentially with jitter, fails with its errors, and can be retried", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q", { defaults: { maxAttempts: 4, backoff: { delayMs: 400, jitter: 0.5 } } });
  const starts: number[] = [];
  const worker = queue.work(({ attempt }) => {
    if (starts.push(cluster.clock.now().getTime()) <= 4) throw new Error(`error ${attempt}`);
    return attempt;
  });
  const { id } = await queue.add(null);
  await assert.rejects(queue.waitForResult(id), { code: "REJECTED", message: /failed: error 4/ });
  const fractions = [400, 800, 1_600].map((delayMs, at) => (starts[at + 1]! - starts[at]!) / delayMs);
  assert.ok(fractions.every((fraction) => fraction >= 0.5 && fraction < 1.1) && Math.min(...fractions) < 0.95, String(fractions));
  const [failed] = (await queue.list({ state: "failed" })).jobs;
  assert.deepEqual(
    failed!.errors.map(({ message }) => message),
    ["error 1", "error 2", "error 3", "error 4"],
  );
  assert.deepEqual([await queue.retry(id), await queue.waitForResult(id), await queue.retry(id)], [true, 1, false]);
  await worker.close();
  assert.deepEqual([worker.stats.retried, worker.stats.failed, worker.stats.completed], [3, 1, 1]);
});

/** @guarantee jobs */
test("an attempt that times out is aborted, and its late writes are discarded", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  const reasons: string[] = [];
  queue.work(async ({ attempt }, { signal, stage, disableRetries }) => {
    stage({ success: [{ increment: "n" }] });
    if (attempt === 2) disableRetries();
    await untilAborted(signal);
    reasons.push((signal.reason as Error).name);
    if (attempt === 1) await new Promise(() => {});
  });
  const { id } = await queue.add(null, { attemptTimeoutMs: 100, backoff: { delayMs: 0 } });
  await assert.rejects(queue.waitForResult(id), /did not finish within 100 ms/);
  assert.deepEqual([reasons, await engine.get("n")], [["TimeoutError", "TimeoutError"], undefined]);
});

/** @guarantee jobs */
test("a job is added atomically with the caller's write, and completes atomically with the handler's", async (context) => {
  const engine = (await openCluster(context)).engine("n1").namespace("app/");
  const queue = engine.queue("q", { maxBacklog: 2, defaults: { backoff: { delayMs: 0 } } });
  await engine.txn({ compare: [{ key: "order", exists: true }], success: [queue.addOp("never")] });
  const op = queue.addOp("first");
  await engine.txn({ success: [{ put: "order", value: "1" }, op, queue.addOp("second")] });
  assert.equal((await engine.txn({ success: [op] })).results[0]!.added, false);
  await assert.rejects(engine.txn({ success: [{ put: "order", value: "2" }, queue.addOp("third")] }), {
    code: "OVERLOADED",
    message: /backlog of queue q is full: it has reached 2 jobs/,
  });
  assert.equal((await engine.get("order"))?.text(), "1");
  queue.work(({ attempt }, { stage }) => {
    stage({ compare: [{ key: "order", exists: attempt !== 2 }], success: [{ increment: "n" }] });
    if (attempt === 1) throw new Error("first attempt");
  });
  await queue.waitForResult((await queue.add("last", { priority: 1 }).catch(() => op)).id);
  const { errors } = (await queue.get(op.id))!;
  assert.match(errors[1]!.message, /comparison passed to stage\(\) did not hold/);
  assert.equal((await engine.get("n"))?.text(), String((await queue.getCounts()).completed));
});

/** @guarantee jobs */
test("a paused queue accepts jobs but runs none until it is resumed", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  queue.work(() => "done");
  await queue.pause();
  const { id } = await queue.add(null);
  await cluster.clock.advance(2_000);
  assert.deepEqual([(await queue.get(id))?.state, (await queue.getCounts()).isPaused], ["waiting", true]);
  await queue.resume();
  assert.equal(await queue.waitForResult(id), "done");
});

test("list() pages through the jobs of all states, and its last page has no cursor", async (context) => {
  const cluster = await openCluster(context);
  const queue = (await cluster.connect()).namespace("app/").queue<string>("q");
  const add = (id: string, delayMs = 0): Promise<unknown> => queue.add(id, { id, delayMs });
  for (const id of ["c1", "c2", "a1"]) await add(id);
  queue.work({ concurrency: 1 }, ({ id }, { signal }) => (id === "a1" ? untilAborted(signal) : undefined));
  await untilCount(cluster, queue, "completed", 2);
  await untilCount(cluster, queue, "active", 1);
  await queue.pause();
  for (const id of ["w1", "w2", "w3"]) await add(id);
  await add("d1", 3_600_000);
  const expected = ["w1 waiting", "w2 waiting", "w3 waiting", "d1 delayed", "a1 active", "c1 completed", "c2 completed"];
  for (let limit = 1; limit <= expected.length + 1; limit++) {
    let cursor: string | undefined;
    for (let offset = 0; offset < expected.length; offset += limit) {
      const page = await queue.list({ limit, cursor });
      assert.deepEqual(
        page.jobs.map(({ id, state }) => `${id} ${state}`),
        expected.slice(offset, offset + limit),
      );
      cursor = page.cursor;
    }
    assert.equal(cursor, undefined);
  }
  const { cursor } = await queue.list({ limit: 1 });
  for (const options of [{ state: "completed", cursor }, { state: "lost" }, "waiting"])
    await assert.rejects(queue.list(options as never), { code: "INVALID_ARGUMENT" });
});

/** @guarantee jobs */
test("an invalid payload is rejected on add, and one that is not JSON fails only its own job", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const queue = engine.queue("q", { schema: NUMBER });
  await assert.rejects(queue.add("1" as never), { code: "INVALID_VALUE" });
  await assert.rejects(queue.addBulk([{ data: 1 }, { data: Number.NaN }]), { code: "INVALID_VALUE" });
  await assert.rejects(engine.queue("q").add(1n), { code: "INVALID_VALUE" });
  await assert.rejects(engine.queue("q").add("x".repeat(1 << 20)), { code: "INVALID_ARGUMENT" });
  assert.throws(() => engine.queue("a/b"), { code: "INVALID_ARGUMENT" });
  const garbage = engine.queue("q").addOp(123_456, { id: "garbage" });
  const { command } = garbage.job as { readonly command: Uint8Array };
  command[Buffer.from(command).indexOf("123456")] = 0xff;
  await engine.txn({ success: [garbage, queue.addOp(2, { id: "good" })] });
  queue.work({ concurrency: 3, onError: () => {} }, ({ data }) => data * 2);
  assert.equal(await queue.waitForResult("good"), 4);
  await assert.rejects(queue.waitForResult("garbage"), /not JSON/);
  assert.equal((await queue.get("garbage"))?.attemptsMade, 1);
});

/** @guarantee jobs */
test("a worker whose schema rejects a job leaves it to a newer worker, and fails it after about an hour", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const errors: unknown[] = [];
  const newer = engine.queue("q", { defaults: { maxAttempts: 1 } });
  engine
    .queue("q", { schema: NUMBER })
    .work({ id: "old", leaseTtlMs: 600_000, onError: (error) => errors.push(error) }, () => "old");
  const { id } = await newer.add("text");
  await cluster.clock.advance(5_000);
  assert.deepEqual([(await newer.get(id))?.state, errors.length], ["delayed", 1]);
  const worker = newer.work(({ attempt }) => attempt);
  assert.equal(await newer.waitForResult(id), 1);
  await worker.close();
  const startedAt = cluster.clock.now().getTime();
  await assert.rejects(newer.waitForResult((await newer.add("text")).id), /not a number/);
  const minutes = (cluster.clock.now().getTime() - startedAt) / 60_000;
  assert.ok(minutes > 50 && minutes < 70, String(minutes));
});

/** @guarantee jobs */
test("a handler whose result cannot be stored runs once, and fails its job", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const queue = cluster.engine("n1").queue<number>("q");
  const cycle: Record<string, unknown> = {};
  const largest = "x".repeat((1 << 20) - 2);
  const results = [largest, [undefined], Object.assign(cycle, { cycle }), { id: 17n }, `${largest}x`];
  const [whole, blank, ...others] = await queue.addBulk(numberedJobs(results.length));
  let runs = 0;
  queue.work({ onError: () => {} }, ({ data }) => (runs++, results[data]));
  assert.deepEqual([await queue.waitForResult(whole!.id), await queue.waitForResult(blank!.id)], [largest, [null]]);
  for (const { id } of others) await assert.rejects(queue.waitForResult(id), /the result cannot be stored/);
  assert.equal(runs, results.length);
});

test("payloads of any size reach their handlers, and a completed job keeps its payload", async (context) => {
  const cluster = await openCluster(context);
  const queue = (await cluster.connect()).queue<string>("q");
  const sizes = [0, 1_022, 1_023, 6_000, 200, 70_000, 70_000, 200_000, (1 << 20) - 2, 5];
  const added = await queue.addBulk(sizes.map((size) => ({ data: "x".repeat(size), priority: 3 })));
  const before = (await queue.list()).jobs;
  assert.deepEqual(
    before.map(({ data }) => (data as string).length),
    sizes,
  );
  queue.work({ concurrency: 20 }, ({ data }) => data.length);
  assert.deepEqual(await Promise.all(added.map(({ id }) => queue.waitForResult(id))), sizes);
  for (const { id, addedAt, data } of before) {
    const after = (await queue.get(id))!;
    assert.deepEqual([after.addedAt, after.priority, after.data], [addedAt, 3, data]);
  }
});

/** @guarantee jobs */
test("jobs create no revision, and a job that is not retained frees its ID at once but delivers its result", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const engine = cluster.engine("n2");
  const queue = engine.queue<number>("q", { keepCompleted: { maxCount: 0 } });
  const { revision } = await engine.maintenance.status();
  queue.work(({ data }) => cluster.clock.sleep(50).then(() => data));
  for (let round = 0; round < 5; round++) {
    assert.equal((await queue.add(round, { id: "same" })).added, true);
    assert.equal(await queue.waitForResult("same"), round);
  }
  assert.deepEqual([(await queue.getCounts()).completed, (await engine.maintenance.status()).revision], [0, revision]);
});

test("settings are stored with the queue, and deleting the queue removes them with its jobs", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const other = (await cluster.connect()).queue("q");
  const defaults = await other.getSettings();
  await engine.queue("q", { maxBacklog: 600, keepFailed: { maxCount: 7 } }).addBulk(numberedJobs(600));
  await assert.rejects(other.add(null), { code: "OVERLOADED" });
  await other.configure({ maxBacklog: Number.POSITIVE_INFINITY });
  await other.add(null);
  const keepFailed = { ...defaults.keepFailed, maxCount: 7 };
  assert.deepEqual(await other.getSettings(), { ...defaults, maxBacklog: Number.POSITIVE_INFINITY, keepFailed });
  await other.pause();
  const worker = other.work(() => {});
  await untilCount(cluster, other, "workers", 1);
  await assert.rejects(other.destroy(), { code: "REJECTED", message: /queue q has workers/ });
  await worker.close();
  await other.destroy();
  assert.deepEqual([await other.getSettings(), (await engine.inspect.listQueues()).queues], [defaults, []]);
  assert.throws(() => other.work({ globalConcurrency: 1 } as never, () => {}), /pass it to queue\(name, options\)/);
});

/** @guarantee jobs */
test("finished jobs are removed by count and by age, and leave nothing behind", async (context) => {
  const cluster = await openCluster(context, {
    nodes: 1,
    engine: { limits: { maxTxnOps: 16 }, allowConsistencyOverride: false },
  });
  const engine = cluster.engine("n1");
  const queue = engine.queue<number | string>("q", {
    keepCompleted: { maxCount: 5, maxAgeMs: 3_000 },
    keepFailed: { maxAgeMs: 4_000 },
  });
  await queue.addBulk([{ data: "x".repeat(2_000), maxAttempts: 1 }, { data: "y".repeat(2_000) }, ...numberedJobs(30)]);
  const worker = queue.work({ concurrency: 20 }, ({ maxAttempts }) => assert.notEqual(maxAttempts, 1));
  await untilCount(cluster, queue, "failed", 1);
  await untilCount(cluster, queue, "waiting", 0);
  await worker.close();
  assert.deepEqual((await queue.list({ state: "completed" })).jobs.length, 5);
  await untilCount(cluster, queue, "completed", 0);
  await untilCount(cluster, queue, "failed", 0);
  await queue.destroy();
  assert.equal((await engine.maintenance.status()).dataBytes, 0);
});

/** @guarantee jobs */
test("by default, a backlog is rejected before it takes the space that locks need", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 20 } } });
  const remote = await cluster.connect();
  const small = remote.queue("small", { maxBacklog: 3 });
  const outcomes = await Promise.allSettled(numberedJobs(5).map(({ data }) => small.add(data)));
  assert.deepEqual(
    outcomes.map(({ status }) => status === "fulfilled"),
    [true, true, true, false, false],
  );
  const isFull = (error: unknown): boolean => EngineError.is(error, "OVERLOADED") && error.details.limit === "queueBytes";
  const fill = (queue: Queue, bytes: number): Promise<void> =>
    assert.rejects(async () => {
      for (;;) await queue.addBulk(numberedJobs(bytes < 1_000 ? 50 : 1).map(() => ({ data: "x".repeat(bytes) })));
    }, isFull);
  await fill(remote.queue("runaway"), 900);
  assert.ok((await small.remove((await small.list({ state: "waiting" })).jobs[0]!.id)) && (await small.add(0)).added);
  for (const client of [remote, cluster.engine("n1").namespace("app/")])
    for (const name of ["a", "b", "c"]) for (const bytes of [60_000, 9_000, 2_000, 500, 1]) await fill(client.queue(name), bytes);
  await assert.rejects(remote.txn({ success: [remote.queue("a").addOp("x".repeat(500))] }), isFull);
  assert.ok(await remote.tryLock("locks/a"));
  await remote.put("other", "x".repeat(100_000));
  remote.queue("runaway", { keepCompleted: { maxCount: 0 } }).work({ concurrency: 100 }, () => {});
  await until(cluster, () =>
    remote
      .queue("a")
      .add(null)
      .then(
        () => true,
        () => false,
      ),
  );
});

test("a store that keys have filled says so when it rejects a job", async (context) => {
  const engine = (await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 20 } } })).engine("n1");
  for (let key = 0; key < 9; key++) await engine.put(`filler/${key}`, "x".repeat(100_000));
  await assert.rejects(engine.queue("q").add("x".repeat(30_000)), { message: /other data takes most of the storage quota/ });
});

/** @guarantee jobs */
test("retained results give way to other queues' results, to new jobs and to keys", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 4 << 20 } } });
  const engine = cluster.engine("n1");
  const run = async (name: string, jobs: number, resultBytes: number): Promise<Queue> => {
    const queue = engine.queue(name);
    const last = (await queue.addBulk(numberedJobs(jobs))).at(-1)!;
    await using _worker = queue.work({ concurrency: 10 }, () => "x".repeat(resultBytes));
    await queue.waitForResult(last.id);
    return queue;
  };
  const hog = await run("hog", 150, 40_000);
  const small = await run("small", 200, 10);
  await run("hog", 150, 40_000);
  const [hogKept, smallKept] = [(await hog.getCounts()).completed, (await small.getCounts()).completed];
  assert.ok(hogKept >= 15 && hogKept <= 20 && smallKept === 200, `${hogKept} and ${smallKept}`);
  for (let key = 0; key < 36; key++) await engine.put(`filler/${key}`, "x".repeat(100_000));
  // The minimum of all completed jobs is 64 KiB.
  await until(cluster, async () => (await hog.getCounts()).completed <= 1);
});

/** @guarantee jobs */
test("the errors of a full backlog do not take the space that locks need", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 18 } } });
  const engine = cluster.engine("n1");
  const queue = engine.queue("q", { defaults: { backoff: { delayMs: 3_600_000 } } });
  await assert.rejects(
    async () => {
      for (;;) await queue.addBulk(numberedJobs(20));
    },
    { code: "OVERLOADED" },
  );
  const { waiting } = await queue.getCounts();
  queue.work({ concurrency: 5 }, () => assert.fail("x".repeat(500)));
  await untilCount(cluster, queue, "delayed", waiting);
  assert.ok((await queue.list({ state: "delayed", limit: 1_000 })).jobs.every(({ attemptsMade }) => attemptsMade === 1));
  assert.ok(await engine.tryLock("locks/a"));
});

for (const limit of ["quota", "prefix limit"]) {
  /** @guarantee jobs */
  test(`a worker that starts in a store that is at its ${limit} drains the queue`, async (context) => {
    const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 18 }, history: "forever" } });
    const engine = cluster.engine("n1");
    const queue = engine.queue("q", { rateLimit: { max: 5, windowMs: 500 } });
    await queue.addBulk(numberedJobs(12).map(({ data }) => ({ data, delayMs: data % 2 })));
    // Keys stop at the space that is reserved for records, so jobs fill the rest.
    const fillers = [() => engine.put("filler", "x".repeat(10_000)), () => engine.queue("filler").add(null)];
    if (limit === "quota")
      for (const write of fillers)
        await assert.rejects(
          async () => {
            for (;;) await write();
          },
          { code: "NO_SPACE" },
        );
    else await engine.auth.setLimits({ prefix: queue.prefix }, { maxKeys: 1, maxBytes: 1 });
    await assert.rejects(queue.add(null), { code: "NO_SPACE" });
    const starts: number[] = [];
    const errors: unknown[] = [];
    const options = {
      concurrency: 2,
      onError: (error: unknown) => errors.push(String(error)),
    };
    for (const _ of [1, 2])
      queue.work(options, () => assert.notEqual(starts.push(cluster.clock.now().getTime()), 1, "first run"));
    await until(cluster, async () => {
      const { waiting, delayed, active } = await queue.getCounts();
      return waiting + delayed + active === 0;
    });
    assert.deepEqual([starts.length, errors.length], [13, 1], String(errors));
    assert.ok(
      starts.every((at, i) => i < 5 || at - starts[i - 5]! >= 480),
      String(starts),
    );
  });
}

/** @guarantee jobs */
test("a permission on a single key does not allow a queue there, whose jobs would escape the user's limits", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  await engine.auth.addRole({ name: "key" });
  await engine.auth.grantPermission("key", { access: "readwrite", target: engine.queue("q").prefix });
  await engine.auth.addUser({ name: "ann", roles: ["key"] });
  const queue = engine.as("ann").queue("q");
  await assert.rejects(queue.add(null), { code: "PERMISSION_DENIED" });
  await assert.rejects(engine.as("ann").txn({ success: [queue.addOp(null)] }), { code: "PERMISSION_DENIED" });
});

/** @guarantee jobs */
test("a wait for a result ends when its permission is revoked", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const { id } = await engine.queue("q").add(null);
  await engine.auth.addRole({ name: "q" });
  await engine.auth.grantPermission("q", { access: "read", target: { prefix: engine.queue("q").prefix } });
  await engine.auth.addUser({ name: "ann", roles: ["q"] });
  const denied = assert.rejects(engine.as("ann").queue("q").waitForResult(id, { timeoutMs: 1_000 }), {
    code: "PERMISSION_DENIED",
  });
  await cluster.clock.advance(100);
  await engine.auth.revokeRole("ann", "q");
  await denied;
});

/** @guarantee jobs */
test("permissions on a queue's prefix suffice, and other queues stay closed", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const { prefix } = engine.queue("mail");
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.addRole({ name: "mail" });
  await engine.auth.grantPermission("mail", { access: "readwrite", target: { prefix } });
  await engine.auth.addUser({ name: "ann", roles: ["mail"] });
  await engine.auth.enable();
  const ann = engine.as("ann");
  const queue = ann.queue("mail");
  queue.work(({ data }, { stage }) => data === "escape" && stage({ success: [{ put: "other", value: "" }] }));
  await queue.waitForResult((await queue.add("stay")).id);
  await assert.rejects(queue.waitForResult((await queue.add("escape", { maxAttempts: 1 })).id), /permission/i);
  const closed = ann.queue("mail2");
  await engine.queue("mail2").add(null);
  for (const call of [() => closed.add(null), () => closed.getCounts(), () => closed.list(), () => closed.pause()])
    await assert.rejects(call(), { code: "PERMISSION_DENIED" });
  await engine.auth.grantPermission("mail", { access: "read", target: { prefix: engine.queue("read").prefix } });
  for (const each of [closed, ann.queue("read")]) {
    const changes = [
      ...(["cancel", "promote", "pauseGroup", "resumeGroup", "removeSchedule"] as const).map((name) => () => each[name]("a")),
      ...(["pauseSchedule", "resumeSchedule", "runSchedule"] as const).map((name) => () => each[name]("a")),
      () => each.configureGroup("a", {}),
      () => each.upsertSchedule("a", "@daily", null),
    ];
    for (const call of changes) await assert.rejects(call(), { code: "PERMISSION_DENIED" });
  }
  for (const name of ["listGroups", "listSchedules", "listWorkers", "getActivity"] as const)
    await assert.rejects(closed[name](), { code: "PERMISSION_DENIED" });
  await assert.rejects(ann.txn({ success: [closed.addOp(null)] }), { code: "PERMISSION_DENIED" });
  assert.deepEqual(
    (await ann.inspect.listQueues()).queues.map(({ name }) => name),
    ["mail"],
  );
  await engine.auth.addUser({ name: "bob", roles: [] });
  const [lease] = await workerLeases(engine);
  await assert.rejects(engine.as("bob").leases.revoke(lease!), { code: "PERMISSION_DENIED" });
  await ann.leases.revoke(lease!);
});

test("a full backlog fails the attempt that adds to it", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  const full = cluster.engine("n1").queue("full", { maxBacklog: 1 });
  await full.add(null);
  queue.work((_job, { stage }) => stage({ success: [full.addOp(null)] }));
  const { id } = await queue.add(null, { maxAttempts: 1 });
  await assert.rejects(queue.waitForResult(id, { timeoutMs: 1_000 }), /failed: the backlog of queue full is full/);
});

test("an add that is in flight when its node fails reports that it may have been applied", async (context) => {
  const cluster = await openCluster(context);
  cluster.disk("n1", "failing");
  await assert.rejects(cluster.engine("n1").queue("q").add(null), { mayHaveApplied: true });
});

test("add(name, data, options) is rejected instead of storing the name as the payload", async (context) => {
  const queue = (await openCluster(context, { nodes: 1 })).engine("n1").queue("q");
  const add = queue.add.bind(queue) as (...args: unknown[]) => Promise<unknown>;
  const expected = { code: "INVALID_ARGUMENT", message: /add\(\) takes \(data, options\)/ };
  await assert.rejects(add("welcome", { id: "ann" }, { maxAttempts: 5 }), expected);
  await assert.rejects(add("welcome", { to: "ann" }), expected);
  assert.deepEqual(await queue.add("text", { id: "a" }), { id: "a", added: true });
});
