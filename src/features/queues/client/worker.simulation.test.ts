import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { numberedJobs, openCluster, until, untilAborted, untilCount, workerLeases } from "../test/queue-fixture.ts";

/** @guarantee jobs */
test("the concurrency and rate limits hold across the cluster", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const starts: number[] = [];
  let [running, maxRunning] = [0, 0];
  const queues = cluster.engines.map((engine) => engine.queue("q"));
  await queues[0]!.configure({ globalConcurrency: 4, rateLimit: { max: 10, windowMs: 1_000 } });
  await queues[0]!.addBulk(numberedJobs(35));
  for (const queue of queues) {
    queue.work({ concurrency: 3 }, async () => {
      starts.push(cluster.clock.now().getTime());
      maxRunning = Math.max(maxRunning, ++running);
      await cluster.clock.sleep(100);
      running--;
    });
  }
  await untilCount(cluster, queues[0]!, "completed", 35);
  assert.equal(maxRunning, 4);
  const windows = starts.slice(10).map((at, i) => at - starts[i]!);
  assert.ok(Math.min(...windows) >= 980 && Math.max(...windows) < 1_300, String(windows));
});

/** @guarantee jobs */
test("idle workers write nothing, a job causes at most one claim per member, and few are wasted", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const queue = leader.queue("q");
  const workers = Array.from({ length: 32 }, (_, at) =>
    cluster.engines[at % 3]!.queue("q").work({ leaseTtlMs: 600_000 }, () => cluster.clock.sleep(at % 7)),
  );
  const total = (name: "claims" | "wastedClaims"): number => workers.reduce((sum, { stats }) => sum + stats[name], 0);
  await untilCount(cluster, queue, "workers", 32);
  const { commitIndex } = await leader.maintenance.status();
  await cluster.clock.advance(3_000);
  assert.equal((await leader.maintenance.status()).commitIndex, commitIndex);
  for (let job = 0; job < 5; job++) await queue.waitForResult((await queue.add(job)).id);
  assert.ok(total("claims") <= 5 * 3, String(total("claims")));
  await queue.addBulk(numberedJobs(595));
  await untilCount(cluster, queue, "completed", 600);
  assert.ok(total("wastedClaims") <= 0.05 * total("claims"), `${total("wastedClaims")} of ${total("claims")}`);
  assert.ok(workers.every(({ stats }) => stats.completed > 0));
});

test("an idle worker of the client that adds a job claims it in the same entry, and no other wakes", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const local = cluster.engines.find((engine) => engine !== leader)!;
  const workers = cluster.engines.map((engine) =>
    engine.queue("q").work({ leaseTtlMs: 600_000 }, () => cluster.clock.sleep(1_000)),
  );
  await untilCount(cluster, local.queue("q"), "workers", 3);
  await cluster.clock.advance(1_000);
  const { commitIndex } = await leader.maintenance.status();
  await local.queue("q").add(null);
  await cluster.clock.advance(500);
  assert.equal((await leader.maintenance.status()).commitIndex, commitIndex + 1);
  assert.deepEqual(
    workers.map(({ active, stats }) => [active, stats.claims]),
    cluster.engines.map((engine) => (engine === local ? [1, 1] : [0, 0])),
  );
});

test("a handler does not run in the asynchronous context of the request that has added its job", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const queue = cluster.engine("n1").queue("q");
  const storage = new AsyncLocalStorage<string>();
  context.after(() => storage.disable());
  storage.run("worker", () => queue.work(() => storage.getStore()));
  await cluster.clock.advance(1_000);
  const { id } = await storage.run("request", () => queue.add(null));
  assert.equal(await queue.waitForResult(id), "worker");
});

/** @guarantee jobs */
test("a partitioned worker's job is aborted before it is requeued once, with a higher token", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  const events: string[] = [];
  const tokens: number[] = [];
  (await cluster.connect()).queue("q").work({ leaseTtlMs: 2_000 }, async (_job, { signal, token, stage }) => {
    tokens.push(token);
    stage({ success: [{ increment: "n" }] });
    await untilAborted(signal);
    events.push("aborted");
  });
  const { id } = await queue.add(null);
  await until(cluster, () => tokens.length === 1);
  await assert.rejects(queue.remove(id), { code: "REJECTED" });
  const rescuers = [1, 2, 3].map(() =>
    queue.work(({ attempt }, { token, stage }) => {
      tokens.push(token);
      events.push(`attempt ${attempt}`);
      stage({ success: [{ increment: "n" }] });
    }),
  );
  cluster.partition(["n1"], ["c1"]);
  await queue.waitForResult(id);
  cluster.heal();
  await cluster.clock.advance(2_000);
  assert.deepEqual(events, ["aborted", "attempt 1"]);
  assert.ok(tokens[1]! > tokens[0]!);
  const requeues = rescuers.reduce((sum, { stats }) => sum + stats.stalled, 0);
  assert.deepEqual([requeues, (await queue.get(id))?.stalls, (await engine.get("n"))?.text()], [1, 1, "1"]);
});

/** @guarantee jobs */
test("a job that keeps crashing its worker ends up failed, and is reported", async (context) => {
  const cluster = await openCluster(context);
  const { id } = await cluster.engine("n1").queue("q").add(null, { maxStalls: 2 });
  let runs = 0;
  const errors: string[] = [];
  for (let engine = cluster.engine("n1"); ; engine = await cluster.restart("n1")) {
    const before = runs;
    const queue = engine.queue("q");
    queue.work({ leaseTtlMs: 1_000, onError: (error) => errors.push(String(error)) }, () => new Promise(() => void runs++));
    await until(cluster, async () => runs > before || (await queue.getCounts()).failed === 1);
    if (runs === before) break;
    await cluster.crash("n1");
  }
  assert.equal(runs, 3);
  assert.match(errors[0]!, /\(once so far\), so it runs again/);
  assert.match(errors.at(-1)!, /3 times so far\), so the job has failed/);
  await assert.rejects(cluster.engine("n1").queue("q").waitForResult(id), /its worker died/);
});

for (const crashAfterMs of [500, 35_000]) {
  /** @guarantee jobs */
  test(`a job that crashes its process after ${crashAfterMs} ms does not take its neighbors with it`, async (context) => {
    const cluster = await openCluster(context);
    const names = ["images", "mail"];
    for (const name of names) await cluster.engine("n1").queue(name).addBulk(numberedJobs(3));
    let crashes = 0;
    for (let engine = cluster.engine("n1"); ; engine = await cluster.restart("n1"), crashes++) {
      let hasCrashed = false;
      const queues = names.map((name) => engine.queue<number>(name));
      for (const queue of queues) {
        queue.work({ concurrency: 10, onError: () => {} }, async ({ data }) => {
          const isPoison = queue.name === "images" && data === 1;
          await cluster.clock.sleep(isPoison ? crashAfterMs : 1.2 * crashAfterMs);
          if (isPoison) await new Promise(() => (hasCrashed = true));
        });
      }
      const countFinished = async (): Promise<number> =>
        (await Promise.all(queues.map((queue) => queue.getCounts()))).reduce(
          (sum, { completed, failed }) => sum + completed + failed,
          0,
        );
      await until(cluster, async () => hasCrashed || (await countFinished()) === 6);
      if (!hasCrashed) break;
      await cluster.crash("n1");
    }
    const counts = await Promise.all(names.map((name) => cluster.engine("n1").queue(name).getCounts()));
    assert.deepEqual([crashes, ...counts.map(({ failed }) => failed)], [4, 1, 0]);
  });
}

/** @guarantee jobs */
test("a job that close() interrupts uses no stall, even if its handler ignores the signal", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  const { id } = await queue.add(null, { maxStalls: 0, maxAttempts: 1 });
  const client = await cluster.connect();
  const worker = client.queue("q").work({ onError: () => {} }, () => new Promise(() => {}));
  await until(cluster, () => worker.active === 1);
  await client.close({ graceMs: 0 });
  queue.work(({ attempt }) => attempt);
  assert.deepEqual([await queue.waitForResult(id), (await queue.get(id))?.stalls], [1, 0]);
});

test("more callers wait for results than a connection has slots for calls", async (context) => {
  const cluster = await openCluster(context);
  const client = await cluster.connect();
  const queue = client.queue<number>("q");
  const results = Promise.all((await queue.addBulk(numberedJobs(700))).map(({ id }) => queue.waitForResult(id)));
  await cluster.clock.advance(100);
  assert.equal(await client.get("key", { timeoutMs: 100 }), undefined);
  queue.work({ concurrency: 50 }, ({ data }) => data);
  assert.deepEqual(
    await results,
    numberedJobs(700).map(({ data }) => data),
  );
});

/** @guarantee jobs */
test("jobs whose claim was applied but whose response was lost are run by the same worker, once", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  const runs: unknown[] = [];
  const remote = await cluster.connect({ timeoutMs: 500 });
  remote.queue("q").work({ concurrency: 5, leaseTtlMs: 60_000 }, ({ data }) => void runs.push(data));
  await untilCount(cluster, queue, "workers", 1);
  await cluster.clock.advance(100);
  cluster.link("c1", "n1", { delayMs: 200 });
  await queue.addBulk(numberedJobs(3));
  await cluster.clock.advance(100);
  cluster.link("n1", "c1", "cut");
  await cluster.clock.advance(200);
  assert.deepEqual([(await queue.getCounts()).active, runs], [3, []]);
  await cluster.clock.advance(3_000);
  cluster.heal();
  await untilCount(cluster, queue, "completed", 3);
  assert.deepEqual(runs, [0, 1, 2]);
  assert.ok((await queue.list({ state: "completed" })).jobs.every(({ stalls }) => stalls === 0));
});

/** @guarantee jobs */
test("a hung worker delays a job only briefly", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  (await cluster.connect()).queue("q").work(() => "hung");
  await untilCount(cluster, queue, "workers", 1);
  queue.work(() => "alive");
  await untilCount(cluster, queue, "workers", 2);
  cluster.link("n1", "c1", "cut");
  assert.equal(await queue.waitForResult((await queue.add(null)).id, { timeoutMs: 300 }), "alive");
  cluster.heal();
});

/** @guarantee jobs */
test("a closing worker finishes its jobs, and requeues those that outlast the timeout without counting them", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue<number>("q");
  for (const how of ["worker", "client"]) {
    const client = await cluster.connect();
    const [quick, slow, unclaimed] = await queue.addBulk([{ data: 500 }, { data: 1e6 }, { data: 0 }]);
    const worker = client
      .queue<number>("q")
      .work({ concurrency: 2 }, ({ data }, { signal }) => cluster.clock.sleep(data, { signal }));
    await until(cluster, () => worker.active === 2);
    await (how === "worker" ? worker.close({ graceMs: 1_000 }) : client.close());
    const jobs = await Promise.all([quick!, slow!, unclaimed!].map(async ({ id }) => (await queue.get(id))!));
    assert.deepEqual(
      jobs.map(({ state, attemptsMade, stalls }) => `${state} ${attemptsMade} ${stalls}`),
      ["completed 1 0", "waiting 0 0", "waiting 0 0"],
    );
    assert.deepEqual([worker.state, (await queue.getCounts()).workers], ["closed", 0]);
    await Promise.all(jobs.map(({ id }) => queue.remove(id)));
  }
});

/** @guarantee jobs */
test("a worker whose lease is revoked aborts its jobs without waiting for its next keep-alive", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  const signals: AbortSignal[] = [];
  (await cluster.connect()).queue("q").work((_job, { signal }) => untilAborted(signals[signals.push(signal) - 1]!));
  await queue.add(null);
  await until(cluster, () => signals.length === 1);
  await engine.leases.revoke((await workerLeases(engine))[0]!);
  await cluster.clock.advance(50);
  assert.equal(signals[0]!.aborted, true);
});

test("a worker without a free slot does not keep the other workers of its client from running poison jobs", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const crashing = await cluster.connect();
  for (const name of ["busy", "other"]) {
    await engine.queue(name).add("poison", { id: "poison", maxStalls: 1 });
    crashing.queue(name).work({ leaseTtlMs: 2_000, onError: () => {} }, () => new Promise(() => {}));
    await untilCount(cluster, engine.queue(name), "active", 1);
  }
  cluster.partition(["n1"], ["c1"]);
  await untilCount(cluster, engine.queue("other"), "waiting", 1);
  await untilCount(cluster, engine.queue("busy"), "waiting", 1);
  await engine.queue("busy").add("long");
  engine.queue("busy").work((_job, { signal }) => untilAborted(signal));
  await untilCount(cluster, engine.queue("busy"), "active", 1);
  engine.queue("other").work({ onError: () => {} }, () => "ran");
  assert.equal(await engine.queue("other").waitForResult("poison", { timeoutMs: 60_000 }), "ran");
  cluster.heal();
});
