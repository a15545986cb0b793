import assert from "node:assert/strict";
import { test } from "node:test";
import { openCluster, until, untilCount, untilAborted, workerLeases } from "../test/queue-fixture.ts";
import type { BackgroundWork } from "../../../client/background-work.ts";
import type { LogRecord } from "../../../client/settings.ts";

const SECOND = { everyMs: 1_000 };

/** @guarantee jobs */
test("a schedule adds one job per occurrence through a failover, however many replicas upsert it", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const queues = ["n1", "n2", "n3"].map((name) => cluster.engine(name).queue("q"));
  const upsert = (): Promise<boolean[]> =>
    Promise.all(queues.map((queue) => queue.upsertSchedule("tick", SECOND, "data", { ifMissed: "all", priority: 7 })));
  assert.equal((await upsert()).filter(Boolean).length, 1);
  const times: number[] = [];
  const remote = (await cluster.connect()).queue("q");
  remote.work(({ scheduledAt, data, priority }) => {
    assert.deepEqual([data, priority], ["data", 7]);
    times.push(scheduledAt!.getTime());
  });
  while (times.length < 3) {
    assert.deepEqual(await upsert(), [false, false, false]);
    await cluster.clock.advance(300);
  }
  await cluster.crash((await cluster.leader()).name);
  await until(cluster, () => times.length >= 8);
  assert.deepEqual(
    times,
    times.map((_, at) => times[0]! + 1_000 * at),
  );
  assert.deepEqual([await remote.removeSchedule("tick"), await remote.removeSchedule("tick")], [true, false]);
  await cluster.clock.advance(500);
  const { length } = times;
  await cluster.clock.advance(5_000);
  assert.equal(times.length, length);
});

test("without a worker, jobs pile up only on request, and a full queue skips occurrences", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q", { maxBacklog: 4 });
  await queue.upsertSchedule("default", SECOND, null);
  await queue.upsertSchedule("piles", SECOND, null, { ifOverlapping: "allow" });
  await cluster.clock.advance(10_000);
  assert.deepEqual(
    (await queue.list()).jobs.map(({ id }) => id.split("@")[0]),
    ["default", "piles", "piles", "piles"],
  );
  const { schedules } = await queue.listSchedules();
  assert.deepEqual(
    schedules.map(({ skipped, lastSkipReason }) => [skipped, lastSkipReason]),
    [
      [9, "overlap"],
      [7, "full"],
    ],
  );
  await queue.destroy();
  await cluster.clock.advance(2_000);
  assert.deepEqual((await cluster.engine("n1").inspect.listQueues()).queues, []);
});

/** @guarantee jobs */
test("after an outage, a schedule follows its misfire policy, even if it is upserted again at startup", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const policies = ["all", "latest", "skip"] as const;
  const upsert = (name: string, data: number): Promise<unknown> =>
    Promise.all(
      policies.map((ifMissed) => cluster.engine(name).queue(ifMissed).upsertSchedule("s", "* * * * *", data, { ifMissed })),
    );
  await upsert("n1", 0);
  const { nextAt } = (await cluster.engine("n1").queue("all").getSchedule("s"))!;
  for (const name of ["n2", "n3"]) await cluster.crash(name);
  await cluster.clock.advance(nextAt!.getTime() - cluster.clock.now().getTime() + 150_000);
  await cluster.restart("n2");
  await upsert("n2", 1);
  await cluster.clock.advance(10_000);
  const counts = await Promise.all(policies.map((name) => cluster.engine("n1").queue(name).getCounts()));
  assert.deepEqual(
    counts.map(({ waiting }) => waiting),
    [3, 1, 0],
  );
});

test("a schedule has a time zone, changes at run time, and is validated", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  await queue.upsertSchedule("s", "0 12 * * *", { a: 1 }, { timeZone: "Asia/Tokyo" });
  const stored = (await queue.getSchedule("s"))!;
  assert.deepEqual([stored.nextAt!.getUTCHours(), stored.data, await queue.getSchedule("r")], [3, { a: 1 }, undefined]);
  assert.equal(await queue.upsertSchedule("s", SECOND, 2), true);
  await untilCount(cluster, queue, "waiting", 1);
  assert.equal((await queue.list()).jobs[0]!.data, 2);
  const timeZones = ["Mars", "BST", "ist"].map((timeZone) => ({ timeZone }));
  for (const options of [{ delayMs: 1 }, { priority: 0.5 }, { ifMissed: "some" }, ...timeZones, { onSkipped: () => {} }])
    await assert.rejects(queue.upsertSchedule("s", "@daily", null, options as never), { code: "INVALID_ARGUMENT" });
  await assert.rejects(queue.upsertSchedule("n".repeat(232), SECOND, null), { code: "INVALID_ARGUMENT" });
  await assert.rejects(queue.upsertSchedule("s", SECOND, "x".repeat(70_000)), { code: "INVALID_ARGUMENT" });
});

test("more schedules than one entry advances all fire at the same time", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  await Promise.all(Array.from({ length: 500 }, (_, at) => queue.upsertSchedule(`s${at}`, "* * * * *", at)));
  await untilCount(cluster, queue, "waiting", 500);
  assert.equal(new Set((await queue.list({ limit: 500 })).jobs.map(({ id }) => id.split("@")[1])).size, 1);
});

/** @guarantee jobs */
test("schedules write nothing while the disk is full, and resume by themselves", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  await queue.upsertSchedule("s", { everyMs: 100 }, null, { ifOverlapping: "allow" });
  await cluster.clock.advance(2_000);
  cluster.disk("n1", "full");
  while (engine.state.kind !== "full") await engine.put("filler", "x".repeat(5_000)).catch(() => {});
  await cluster.clock.advance(1_000);
  const { lastIndex } = cluster.inspect("n1")!;
  await cluster.clock.advance(10_000);
  assert.equal(engine.state.kind, "full");
  assert.ok(cluster.inspect("n1")!.lastIndex - lastIndex < 3);
  await assert.rejects(queue.upsertSchedule("other", SECOND, null), { code: "NO_SPACE" });
  assert.equal(await queue.upsertSchedule("s", { everyMs: 100 }, null, { ifOverlapping: "allow" }), false);
  const { waiting } = await queue.getCounts();
  cluster.disk("n1", "ok");
  await cluster.clock.advance(20_000);
  assert.ok(cluster.inspect("n1")!.lastIndex - lastIndex > 20);
  assert.ok((await queue.getCounts()).waiting > waiting);
});

/** @guarantee jobs */
test("the jobs of a schedule count toward the limits of the user who stored it", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.addRole({ name: "r" });
  await engine.auth.grantPermission("r", { access: "readwrite", target: { prefix: engine.queue("q").prefix } });
  await engine.auth.addUser({ name: "ann", roles: ["r"] });
  await engine.auth.setLimits({ user: "ann" }, { maxKeys: 6 });
  await engine.auth.enable();
  const queue = engine.as("ann").queue("q");
  await queue.upsertSchedule("s", SECOND, null, { ifOverlapping: "allow" });
  await cluster.clock.advance(10_000);
  assert.ok((await queue.getCounts()).waiting < 6);
  assert.equal((await queue.getSchedule("s"))!.lastSkipReason, "full");
});

/** @guarantee jobs */
test("a hung job's skipped occurrences are logged and counted, and canceling it resumes the schedule", async (context) => {
  const warnings: LogRecord[] = [];
  const log = (record: LogRecord): void => void (record.level === "warn" && warnings.push(record));
  const cluster = await openCluster(context, { nodes: 1, engine: { log } });
  const engine = cluster.engine("n1");
  const queue = engine.queue("reports");
  const [hang, runs] = [new AbortController(), [] as string[]];
  queue.work({ concurrency: 2 }, ({ id }) => (runs.push(id) === 1 ? untilAborted(hang.signal) : undefined));
  await queue.upsertSchedule("billing", SECOND, null);
  await until(cluster, async () => (await queue.getSchedule("billing"))!.skipped === 3);
  assert.deepEqual(
    warnings.map(({ message, fields }) => [message, String(fields["reason"]).split(";")[0]]),
    [['schedule "billing" of queue "reports" skipped an occurrence', "its last job has not finished"]],
  );
  assert.match(await engine.metrics(), /^d_engine_queue_schedule_skips_total\{queue="reports"\} 3$/m);
  await queue.waitForResult((await queue.runSchedule("billing")).id);
  await cluster.clock.advance(3_000);
  assert.equal(runs.length, 2);
  await queue.cancel(runs[0]!);
  await untilCount(cluster, queue, "completed", 2);
  hang.abort();
});

test("a paused schedule drops its occurrences although it is upserted, and can be run on request", async (context) => {
  const cluster = await openCluster(context);
  const queue = (await cluster.connect()).queue("q");
  const runs: Date[] = [];
  queue.work(({ scheduledAt, data }) => (runs.push(scheduledAt!), data));
  await queue.upsertSchedule("s", "@yearly", 1);
  await queue.pauseSchedule("s");
  await queue.upsertSchedule("s", SECOND, 2, { ifMissed: "all" });
  await cluster.clock.advance(5_000);
  const { id } = await queue.runSchedule("s");
  assert.equal(await queue.waitForResult(id), 2);
  const { isPaused, nextAt, lastJobId } = (await queue.getSchedule("s"))!;
  assert.deepEqual([isPaused, nextAt, lastJobId, runs.length], [true, undefined, id, 1]);
  await queue.resumeSchedule("s");
  await until(cluster, () => runs.length === 2);
  assert.ok(runs[1]! > runs[0]!);
  assert.equal((await queue.getSchedule("s"))!.skipped, 0);
  for (const method of ["pauseSchedule", "resumeSchedule", "runSchedule"] as const)
    await assert.rejects(queue[method]("typo"), { code: "NOT_FOUND" });
});

/** @guarantee jobs */
test("overlapping releases keep each other's schedules, and those of the release that remains prevail", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  const start = async (data: string, ...names: string[]): Promise<Pick<BackgroundWork, "close">> => {
    const client = await cluster.connect();
    await client.queue("q").declareSchedules(names.map((name) => ({ name, when: "@yearly", data })));
    return client;
  };
  const expectAfter = async (ms: number, expected: string): Promise<void> => {
    await cluster.clock.advance(ms);
    const { schedules } = await queue.listSchedules();
    assert.equal(schedules.map(({ name, data }) => `${name}:${String(data)}`).join(" "), expected);
  };
  await queue.upsertSchedule("user", "@yearly", "api");
  const old = await start("v1", "both", "old");
  await queue.pauseSchedule("both");
  const next = await start("v2", "both", "new");
  await expectAfter(21_000, "both:v2 new:v2 old:v1 user:api");
  await old.close();
  const restarted = await start("v1", "both", "old");
  await expectAfter(0, "both:v1 new:v2 old:v1 user:api");
  await restarted.close();
  await expectAfter(21_000, "both:v2 new:v2 user:api");
  assert.equal((await queue.getSchedule("both"))!.isPaused, true);
  await next.close();
  await expectAfter(21_000, "both:v2 new:v2 user:api");
  await queue.resumeSchedule("both");
  await queue.declareSchedules([{ name: "old", when: "@yearly", data: "v1" }]);
  await expectAfter(0, "old:v1 user:api");
  await queue.declareSchedules([]);
  await expectAfter(0, "user:api");
});

test("a schedule that is no longer declared stays if it was upserted since, or is paused", async (context) => {
  const cluster = await openCluster(context);
  const [engine, old] = [cluster.engine("n1"), await cluster.connect()];
  const queue = engine.queue("q");
  const describe = async (): Promise<string[]> =>
    (await queue.listSchedules()).schedules.map(({ name, data, isPaused }) => `${name}:${String(data)}:${isPaused}`);
  await old.queue("q").declareSchedules(["gone", "moved", "paused"].map((name) => ({ name, when: "@yearly", data: 1 })));
  await queue.pauseSchedule("paused");
  await queue.upsertSchedule("moved", "@yearly", 2);
  await queue.declareSchedules([]);
  await cluster.clock.advance(21_000);
  await old.close();
  await cluster.clock.advance(31_000);
  assert.deepEqual(await describe(), ["moved:2:false", "paused:1:true"]);
  const { kvs } = await engine.range({ all: true });
  assert.ok(!kvs.some(({ key }) => key.includes("upserted")));
  await queue.resumeSchedule("paused");
  await cluster.clock.advance(21_000);
  assert.deepEqual(await describe(), ["moved:2:false"]);
});

test("an upsert that may not read the declarations warns that they can overrule it", async (context) => {
  const warnings: string[] = [];
  const log = ({ level, message }: LogRecord): void => void (level === "warn" && warnings.push(message));
  const engine = (await openCluster(context, { nodes: 1, engine: { log } })).engine("n1");
  await engine.auth.addRole({
    name: "producer",
    permissions: [{ target: { prefix: engine.queue("q").prefix }, access: "write" }],
  });
  for (const name of ["root", "producer"]) await engine.auth.addUser({ name, roles: [name] });
  await engine.auth.enable();
  assert.equal(await engine.as("producer").queue("q").upsertSchedule("s", "@yearly", 1), true);
  assert.match(warnings.join("\n"), /^if schedule s is also declared, its declaration may replace or remove this upsert: ./m);
});

test("a declaration outlasts the loss of its lease, and an invalid or denied one is rejected", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const queue = engine.queue("q");
  const schedule = { name: "s", when: "@yearly", data: null };
  await queue.declareSchedules([schedule]);
  const [lease] = await workerLeases(engine);
  await queue.pauseSchedule("s");
  await (await cluster.connect()).queue("q").declareSchedules([]);
  await engine.leases.revoke(lease!);
  await cluster.clock.advance(40_000);
  assert.equal((await queue.getSchedule("s"))?.isPaused, true);
  assert.deepEqual((await engine.inspect.listLocks()).locks, []);
  for (const invalid of [schedule, [schedule, schedule], [undefined], [{ ...schedule, tz: "UTC" }], [{ ...schedule, when: "" }]])
    await assert.rejects(queue.declareSchedules(invalid as never), { code: "INVALID_ARGUMENT" });
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.addUser({ name: "ann", roles: [] });
  await engine.auth.enable();
  await assert.rejects(engine.as("ann").queue("q").declareSchedules([]), { code: "PERMISSION_DENIED" });
});
