import assert from "node:assert/strict";
import { test } from "node:test";
import { KEY_BYTES_MAX } from "../core/limits.ts";
import { toStoredError } from "../client/supervision/error-serializer.ts";
import {
  createRunLogState,
  TASK_LOGGED_CRON_LENGTH_MAX,
  TASK_LOGGED_RUNS,
  TASK_LOG_BYTES_MAX,
} from "./tasks/client/run-log-state.ts";
import { runLogKey } from "./tasks/client/task-keys.ts";
import type { Replicas } from "../client/test/replicas.ts";
import { createReader, openInspectedReplicas } from "../client/test/inspected-replicas.ts";
import { NAME_LENGTH_MAX, LOCK_OWNER_BYTES_MAX } from "../client/limits.ts";
import type { ScheduleInfo } from "./tasks/api.ts";

const ignore = (): void => {};

async function scheduleOf(sim: Replicas): Promise<ScheduleInfo> {
  return (await sim.wait(sim.engines[2].inspect.listSchedules())).schedules[0]!;
}

test("a holder's time is when it acquired the lock, not when it queued, and survives compaction", async (context) => {
  const sim = await openInspectedReplicas(context);
  const [a, b, c] = sim.engines;
  const wallNow = async (): Promise<number> =>
    (await sim.wait(c.getRevisionTime((await sim.wait(c.put("now", ""))).revision)))!.getTime();
  const first = await sim.wait(a.lock("l", { owner: "a" }));
  const queuedAt = await wallNow();
  const second = b.lock("l", { owner: "b", timeoutMs: 60_000 });
  await sim.advance(5_000);
  const [contended] = (await sim.wait(c.inspect.listLocks())).locks;
  assert.deepEqual([contended!.holders[0]!.owner, contended!.waiters[0]!.owner, contended!.waiting], ["a", "b", 1]);
  assert.ok(Math.abs(contended!.waiters[0]!.queuedAt!.getTime() - queuedAt) < 200);
  const releasedAt = await wallNow();
  await sim.wait(first.release());
  const { token } = await sim.wait(second);
  for (const isCompacted of [false, true]) {
    const [holder] = (await sim.wait(c.inspect.listLocks())).locks[0]!.holders;
    assert.equal(holder!.token, token);
    assert.ok(Math.abs(holder!.acquiredAt!.getTime() - releasedAt) < 200, `compacted: ${isCompacted}`);
    await sim.advance(3_000);
    await sim.wait(c.maintenance.compact((await sim.wait(c.put("now", ""))).revision));
  }
});

/** @guarantee inspection */
test("listLocks(), listLeases() and listQueues() list each kind, and only what the caller may read", async (context) => {
  const sim = await openInspectedReplicas(context);
  const [a, b] = sim.engines;
  await sim.wait(Promise.all([a, b].map((engine) => engine.lock("team/shared", { mode: "shared" }))));
  await sim.wait(a.election("elected").campaign());
  for (const engine of sim.engines) engine.semaphore("pool", { permits: 2 }).acquire({ timeoutMs: 60_000 }).catch(ignore);
  a.singleton("single", () => sim.sleep(60_000));
  a.singleton("broken", { onError: ignore }, () => Promise.reject(new Error("no database")));
  await sim.wait(
    Promise.all([a.queue("mail").add(1), a.namespace("team/").queue("reports").add(1), a.put("ttl", "", { ttlMs: 60_000 })]),
  );
  a.queue("idle").work(ignore);
  await sim.advance(8_000);
  const { locks } = await sim.wait(b.inspect.listLocks());
  assert.deepEqual(
    locks
      .filter(({ name }) => name !== "broken")
      .map((lock) => [lock.displayName, lock.kind, lock.permits, lock.holding, lock.waiting]),
    [
      ["pool", "semaphore", 2, 2, 1],
      ["elected", "election", undefined, 1, 0],
      ["single", "singleton", undefined, 1, 0],
      ["team/shared", "lock", undefined, 2, 0],
    ],
  );
  const broken = locks.find(({ name }) => name === "broken")!;
  assert.deepEqual([broken.kind, broken.lastFailure?.error?.message, broken.failures > 1], ["singleton", "no database", true]);
  assert.ok((await sim.wait(b.inspect.listLocks({ limit: 2 }))).cursor);
  const { queues } = await sim.wait(b.inspect.listQueues());
  assert.deepEqual(
    queues.map(({ namespace, name, waiting }) => `${namespace}${name} ${waiting}`),
    ["idle 0", "mail 1", "team/reports 1"],
  );
  assert.ok((await sim.wait(b.inspect.listLeases())).leases.some(({ keys, ttlMs }) => keys[0] === "ttl" && ttlMs === 60_000));

  const reader = await createReader(sim, { prefix: "team/" });
  for (const [client, prefix] of [
    [reader, "team/"],
    [a.namespace("team/"), ""],
  ] as const) {
    assert.deepEqual(
      (await sim.wait(client.inspect.listLocks())).locks.map(({ name }) => name),
      [`${prefix}shared`],
    );
    assert.deepEqual(
      (await sim.wait(client.inspect.listQueues())).queues.map(({ namespace }) => namespace),
      [prefix],
    );
    assert.deepEqual(
      (await sim.wait(client.inspect.listLeases())).leases.map(({ keys }) => String(keys.at(-1)).startsWith(`${prefix}shared/`)),
      [true, true],
    );
  }
});

/** @guarantee inspection */
test("a schedule's last failure stays visible after many successes, and once no replica runs it", async (context) => {
  const sim = await openInspectedReplicas(context);
  let runs = 0;
  const job = sim.engines[0].schedule("jobs/report", { everyMs: 1_000 }, { owner: "a", onError: ignore }, async () => {
    await sim.sleep(300);
    if (++runs === 2) throw new Error("disk full");
  });
  await sim.advance(15_500);
  const live = await scheduleOf(sim);
  assert.deepEqual(
    [live.name, live.everyMs, live.owner, live.replicas, live.consecutiveFailures],
    ["jobs/report", 1_000, "a", 1, 0],
  );
  assert.ok(live.nextAt! > live.runs[0]!.scheduledAt);
  await sim.wait(job.close());
  const { runs: listed, replicas, nextAt, totals, lastFailure } = await scheduleOf(sim);
  assert.deepEqual([replicas, nextAt, totals], [0, undefined, { succeeded: runs - 1, failed: 1, lost: 0, skipped: 0 }]);
  assert.deepEqual([listed.length, listed.at(-1), lastFailure!.error?.message], [11, lastFailure, "disk full"]);
  assert.ok(Math.abs(lastFailure!.durationMs! - 300) < 10);
  await assert.rejects(sim.wait(sim.engines[1].admin.runSchedule("jobs/report")), { code: "REJECTED" });
  sim.engines[0].namespace("app/").schedule("nightly", "0 3 * * *", () => {});
  await sim.advance(500);
  assert.equal((await sim.wait(sim.engines[1].inspect.listSchedules({ prefix: "app/" }))).schedules[0]!.cron, "0 3 * * *");
  const reader = await createReader(sim, { prefix: "other/" });
  assert.deepEqual((await sim.wait(reader.inspect.listSchedules())).schedules, []);
});

test("a paused schedule drops its occurrences but runs on request, and a run whose replica dies is lost", async (context) => {
  const sim = await openInspectedReplicas(context);
  const { admin } = sim.engines[2];
  let runs = 0;
  let durationMs = 0;
  sim.engines[0].schedule("job", { everyMs: 1_000 }, { ifMissed: "all", onError: ignore }, () => (runs++, sim.sleep(durationMs)));
  await sim.advance(2_000);
  await assert.rejects(sim.wait(admin.pauseSchedule("typo")), { code: "NOT_FOUND" });
  await sim.wait(admin.pauseSchedule("job"));
  await sim.advance(100);
  runs = 0;
  await sim.advance(5_000);
  await sim.wait(admin.runSchedule("job"));
  await sim.advance(2_000);
  const paused = await scheduleOf(sim);
  assert.deepEqual([runs, paused.isPaused, paused.nextAt], [1, true, undefined]);
  assert.deepEqual([paused.runs[0]!.isManual, paused.runs[0]!.outcome], [true, "succeeded"]);
  await sim.wait(admin.resumeSchedule("job"));
  await sim.advance(1_000);
  assert.equal(runs, 2, "the dropped occurrences are not caught up");
  durationMs = 600_000;
  await sim.advance(3_000);
  assert.deepEqual(
    (await scheduleOf(sim)).runs.slice(0, 2).map(({ outcome }) => outcome),
    ["skipped", "running"],
  );
  sim.kill(sim.node("n1"));
  await sim.advance(15_000);
  const orphaned = await scheduleOf(sim);
  assert.deepEqual([orphaned.isRunning, orphaned.lastFailure?.outcome, orphaned.consecutiveFailures], [false, "lost", 1]);
});

test("locks() does not wait for the deletion of a candidate that was detached from its lease", async (context) => {
  const sim = await openInspectedReplicas(context);
  const [a, b, c] = sim.engines;
  const { key } = await sim.wait(a.lock("l"));
  b.lock("l", { owner: "b" }).catch(ignore);
  await sim.advance(200);
  await sim.wait(c.put(key, ""));
  let owner: string | undefined;
  void c.inspect.listLocks().then(({ locks }) => (owner = locks[0]!.holders[0]!.owner));
  await sim.advance(500);
  assert.equal(owner, "b");
});

test("listings ignore oversized queue names, run logs and cron expressions, which any user can store", async (context) => {
  const sim = await openInspectedReplicas(context);
  const [engine] = sim.engines;
  const longestName = "q".repeat(NAME_LENGTH_MAX);
  await sim.wait(engine.queue(longestName).add(1));
  await sim.wait(engine.put(`${"team/__d-engine/queues/".padEnd(KEY_BYTES_MAX - 1, "q")}/`, ""));
  assert.deepEqual(
    (await sim.wait(engine.inspect.listQueues())).queues.map(({ name }) => name),
    [longestName],
  );

  const text = "\0".repeat(10_000);
  const nested = { name: text, code: text, message: text };
  const error = toStoredError({ ...nested, errors: Array.from({ length: 100 }, () => nested) });
  const owner = text.slice(0, LOCK_OWNER_BYTES_MAX);
  const run = { scheduledAt: 2e12, startedAt: 2e12, durationMs: 1e9, outcome: "failed", owner, error };
  const logs = {
    cron: { timetable: { cron: `${"0,".repeat(TASK_LOGGED_CRON_LENGTH_MAX)}0 * * * *`, timeZone: "UTC" } },
    largest: { runs: Array.from({ length: TASK_LOGGED_RUNS }, () => run), lastFailure: run },
    oversized: { lastFailure: { ...run, error: "e".repeat(TASK_LOG_BYTES_MAX) } },
  };
  for (const [name, log] of Object.entries(logs))
    await sim.wait(engine.put(runLogKey(name), JSON.stringify({ ...createRunLogState("schedule"), ...log })));
  const { schedules } = await sim.wait(engine.inspect.listSchedules());
  assert.deepEqual(
    schedules.map(({ name, cron }) => `${name} ${cron}`),
    ["cron undefined", "largest undefined"],
  );
});
