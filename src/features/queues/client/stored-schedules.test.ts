import assert from "node:assert/strict";
import { test } from "node:test";
import { openCluster, until, untilCount } from "../test/queue-fixture.ts";

const SECOND = { everyMs: 1_000 };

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
  await queue.upsertSchedule("piles", SECOND, null, { ifOverlapping: "allow", group: "g" });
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
  await queue.delete();
  await cluster.clock.advance(2_000);
  assert.deepEqual((await cluster.engine("n1").inspect.queues()).queues, []);
});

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
  const counts = await Promise.all(policies.map((name) => cluster.engine("n1").queue(name).counts()));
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
  for (const options of [{ delayMs: 1 }, { priority: 0.5 }, { ifMissed: "some" }, { timeZone: "Mars" }, { onSkipped: () => {} }])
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
  const { waiting } = await queue.counts();
  cluster.disk("n1", "ok");
  await cluster.clock.advance(20_000);
  assert.ok(cluster.inspect("n1")!.lastIndex - lastIndex > 20);
  assert.ok((await queue.counts()).waiting > waiting);
});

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
  assert.ok((await queue.counts()).waiting < 6);
  assert.equal((await queue.getSchedule("s"))!.lastSkipReason, "full");
});
