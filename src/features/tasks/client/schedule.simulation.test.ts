import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { HEALTHY_LINK } from "../../../testing/simulated/sim-network.ts";
import type { Schedule, ScheduleContext, ScheduleOptions, SkippedRun } from "../api.ts";
import { Replicas } from "../../../client/test/replicas.ts";
import type { Recurrence } from "../../../client/recurrence.ts";

interface Fixture {
  readonly sim: Replicas;
  readonly jobs: readonly Schedule[];
  /** The occurrences, such as "03-01T03:00:00 n1" or "03-01T03:00:00 missed". */
  readonly events: string[];
}

const HOUR_MS = 3_600_000;
const NIGHTLY = "0 3 * * *";

/** Starts the schedule on each replica just after 02:59:58 on March 1. The first replica holds it. */
async function startSchedule(
  context: TestContext,
  when: Recurrence,
  options: ScheduleOptions = {},
  work?: (sim: Replicas) => unknown,
): Promise<Fixture> {
  const sim = await Replicas.open(context);
  sim.setWallClocks("2025-03-01T02:59:58.100Z");
  const events: string[] = [];
  const record = (time: Date, outcome: string): number => events.push(`${time.toISOString().slice(5, 19)} ${outcome}`);
  const scheduleOptions: ScheduleOptions = {
    ...options,
    onSkipped: ({ scheduledAt, reason }) => record(scheduledAt, reason),
    onError: (error) => events.push(String(error)),
  };
  const jobs: Schedule[] = [];
  for (const engine of sim.engines) {
    jobs.push(
      engine.schedule("job", when, scheduleOptions, ({ scheduledAt }) => record(scheduledAt, engine.name) && work?.(sim)),
    );
    await sim.advance(100);
  }
  return { sim, jobs, events };
}

/** @guarantee tasks */
test("nestjs/schedule 28, node-cron 93: replicas run an occurrence once, even if clocks go back", async (context) => {
  const { sim, jobs, events } = await startSchedule(context, NIGHTLY);
  assert.deepEqual(jobs[2]!.nextAt, new Date("2025-03-01T03:00Z"));
  await sim.advance(5_000);
  sim.setWallClocks("2025-03-01T02:59:58Z");
  await sim.advance(5_000);
  sim.setWallClocks("2025-03-01T02:59:58Z");
  await sim.wait(jobs[0]!.close());
  await sim.advance(5_000);
  assert.deepEqual(events, ["03-01T03:00:00 n1"]);
});

/** @guarantee tasks */
test("a failover at 03:00 does not drop the nightly job", async (context) => {
  const { sim, events } = await startSchedule(context, NIGHTLY);
  sim.crash(sim.node("n1"));
  await sim.advance(15_000);
  assert.deepEqual(events, ["03-01T03:00:00 n2"]);
});

/** @guarantee tasks */
test("the latest, none or all of the missed occurrences run, and onSkipped reports the rest", async (context) => {
  for (const [ifMissed, expected] of [
    [undefined, "missed missed n1"],
    ["skip", "missed missed missed"],
    ["all", "n1 n1 n1"],
  ] as const) {
    const { sim, events } = await startSchedule(context, NIGHTLY, { ifMissed }, (replicas) => replicas.sleep(1_000));
    sim.setWallClocks("2025-03-03T12:00Z");
    await sim.advance(5_000);
    assert.deepEqual(
      events,
      expected.split(" ").map((outcome, day) => `03-0${day + 1}T03:00:00 ${outcome}`),
    );
  }
});

/** @guarantee tasks */
test("each of thousands of missed occurrences is reported once", async (context) => {
  const { sim, events } = await startSchedule(context, { everyMs: 60_000 });
  sim.setWallClocks("2025-03-03T03:00:10Z");
  await sim.advance(5_000);
  assert.equal(events.pop(), "03-03T03:00:00 n1");
  assert.deepEqual([events.length, new Set(events.filter((line) => line.endsWith("missed"))).size], [2_880, 2_880]);
});

/** @guarantee tasks */
test("an occurrence during a run is skipped unless overlap is allowed", async (context) => {
  for (const [ifOverlapping, expected] of [
    [undefined, "n1 overlap n1"],
    ["allow", "n1 n1 n1"],
  ] as const) {
    const { sim, events } = await startSchedule(context, { everyMs: 2_000 }, { ifOverlapping }, (replicas) =>
      replicas.sleep(3_000),
    );
    await sim.advance(6_000);
    assert.equal(events.map((line) => line.split(" ")[1]).join(" "), expected);
  }
});

/** @guarantee tasks */
test("an occurrence whose replica dies right after claiming it is reported and not restarted", async (context) => {
  const { sim, events } = await startSchedule(context, NIGHTLY, {}, (replicas) => replicas.kill(replicas.node("n1")));
  await sim.advance(15_000);
  assert.deepEqual(events, ["03-01T03:00:00 n1", "03-01T03:00:00 unconfirmed"]);
});

/** @guarantee tasks */
test("an occurrence whose claim is in flight when its job closes runs on the next replica", async (context) => {
  const { sim, jobs, events } = await startSchedule(context, NIGHTLY);
  await sim.advance(1_601);
  assert.equal(events.length, 0);
  await sim.wait(jobs[0]!.close());
  await sim.advance(1_000);
  assert.deepEqual(events, ["03-01T03:00:00 n2"]);
  assert.equal(
    (await sim.wait(sim.engines[0].get("job.__d-engine-lock/last-run")))?.version,
    5,
    "it was claimed and then released",
  );
});

/** @guarantee tasks */
test("an occurrence whose claim response arrives too late still runs once", async (context) => {
  const { sim, events } = await startSchedule(context, NIGHTLY, { leaseTtlMs: 60_000 });
  await sim.advance(1_500);
  for (const from of ["n2", "n3"]) sim.network.setLinkFaults(from, "n1", { ...HEALTHY_LINK, cut: true });
  await sim.advance(8_000);
  assert.equal((await sim.wait(sim.engines[1].get("job.__d-engine-lock/last-run")))?.version, 2);
  sim.network.heal();
  await sim.advance(8_000);
  assert.deepEqual(events, ["03-01T03:00:00 n1"]);
});

/** @guarantee tasks */
test("function errors, a clock far behind the last occurrence, and a foreign record are reported", async (context) => {
  const { sim, events } = await startSchedule(context, NIGHTLY, {}, () => Promise.reject(new Error("its own")));
  await sim.advance(5_000);
  sim.setWallClocks("2025-02-01T00:00Z");
  await sim.advance(5_000);
  await sim.wait(sim.engines[0].put("job.__d-engine-lock/last-run", "null"));
  sim.setWallClocks("2025-03-02T03:00Z");
  await sim.advance(1_500);
  assert.match(events.join("\n"), /^.* n1\n.*its own\n.*a clock is or was wrong\n.*not a schedule record/);
  await sim.wait(sim.engines[0].delete("job.__d-engine-lock/last-run"));
  await sim.advance(120_000);
  assert.match(events.at(-1)!, /03-02T03:00:00 unconfirmed/, "without the record, nobody knows whether it ran");
  sim.setWallClocks("2025-03-03T03:00Z");
  await sim.advance(15_000);
  assert.match(events.at(-1)!, /its own/, "the advice to delete the key lets the job run again");
});

/** @guarantee tasks */
test("a changed expression or time zone takes effect from its deployment, and an unchanged one catches up", async (context) => {
  for (const [when, options, expected] of [
    ["0 4 * * *", {}, "03-03T04:00:00"],
    [NIGHTLY, { timeZone: "America/New_York" }, "03-03T08:00:00"],
    [{ everyMs: 86_400_000 }, { ifMissed: "all" }, "03-03T00:00:00"],
    [" 0  3 * * *", { timeZone: "UTC" }, "03-02T03:00:00 03-03T03:00:00"],
  ] as const) {
    const { sim, jobs } = await startSchedule(context, NIGHTLY);
    await sim.advance(3_000);
    await sim.wait(Promise.all(jobs.map((job) => job.close())));
    sim.setWallClocks("2025-03-02T12:00Z");
    const runs: string[] = [];
    const work = ({ scheduledAt }: ScheduleContext): number => runs.push(scheduledAt.toISOString().slice(5, 19));
    const first = sim.engines[0].schedule("job", when, options, work);
    await sim.advance(2_000);
    await sim.wait(first.close());
    // The next replica starts after the new schedule's first occurrence, which is still due.
    sim.setWallClocks("2025-03-03T12:00Z");
    sim.engines[1].schedule("job", when, options, work);
    await sim.advance(2_000);
    assert.equal(runs.join(" "), expected);
  }
});

/** @guarantee tasks */
test("an occurrence runs late only within misfireGraceMs", async (context) => {
  for (const [options, expected] of [
    [{ misfireGraceMs: 8 * HOUR_MS }, "missed missed missed"],
    [{ misfireGraceMs: 10 * HOUR_MS, ifMissed: "skip" }, "missed missed n1"],
    [{ misfireGraceMs: 34 * HOUR_MS, ifMissed: "all" }, "missed n1 n1"],
  ] as const) {
    const { sim, events } = await startSchedule(context, NIGHTLY, options);
    sim.setWallClocks("2025-03-03T12:00Z");
    await sim.advance(2_000);
    assert.equal(events.map((line) => line.split(" ")[1]).join(" "), expected);
  }
});

/** @guarantee tasks */
test("catching up after a year takes two writes and reports the remaining misfires as one span", async (context) => {
  const sim = await Replicas.open(context);
  sim.setWallClocks("2025-03-01T00:00:01Z");
  const skipped: SkippedRun[] = [];
  const runs: Date[] = [];
  const options = {
    timeZone: "Europe/Berlin",
    onSkipped: (occurrence: SkippedRun) => skipped.push(occurrence),
  };
  sim.engines[0].schedule("job", "*/10 * * * * *", options, ({ scheduledAt }) => runs.push(scheduledAt));
  await sim.advance(500);
  sim.setWallClocks("2026-03-01T00:00:01Z");
  await sim.advance(2_000);
  assert.deepEqual(runs, [new Date("2026-03-01T00:00:00Z")]);
  assert.equal(skipped.length, 3_001);
  const span = {
    scheduledAt: new Date("2025-03-01T08:20:10Z"),
    lastScheduledAt: new Date("2026-02-28T23:59:50Z"),
    reason: "missed",
  };
  assert.deepEqual(skipped.at(-1), span);
  assert.equal((await sim.wait(sim.engines[0].get("job.__d-engine-lock/last-run")))?.version, 3);
});

/** @guarantee tasks */
test("runs that hang past maxHoldMs remove no replica from the schedule", async (context) => {
  const { sim, jobs, events } = await startSchedule(
    context,
    { everyMs: 4_000 },
    { maxHoldMs: 1_000 },
    () => new Promise(() => {}),
  );
  await sim.advance(28_000);
  const ranOn = events.flatMap((line) => / (n\d)$/.exec(line)?.[1] ?? []);
  assert.deepEqual(ranOn, ["n1", "n2", "n3", "n1", "n2", "n3", "n1"]);
  assert.equal(events.filter((line) => line.includes("maxHoldMs")).length, 7);
  assert.equal(jobs[0]!.state, "waiting");
});

test("a schedule change runs an occurrence common to both schedules and reports the others that were due", async (context) => {
  for (const [cron, expected] of [
    ["0 3,15 * * *", ["03-01T03:00:00 missed", "03-02T03:00:00 ran"]],
    ["0 4 * * *", ["03-01T03:00:00 missed", "03-01T04:00:00 missed", "03-02T03:00:00 missed"]],
  ] as const) {
    const { sim, jobs } = await startSchedule(context, NIGHTLY);
    const events: string[] = [];
    const record = (time: Date, outcome: string): number => events.push(`${time.toISOString().slice(5, 19)} ${outcome}`);
    await sim.wait(Promise.all(jobs.slice(1).map((job) => job.close())));
    // The replica with the new schedule takes over after waiting for a day.
    const options: ScheduleOptions = { onSkipped: ({ scheduledAt, reason }) => record(scheduledAt, reason) };
    sim.engines[1].schedule("job", cron, options, ({ scheduledAt }) => record(scheduledAt, "ran"));
    sim.crash(sim.node("n1"));
    sim.setWallClocks("2025-03-02T03:00:20Z");
    await sim.advance(15_000);
    assert.deepEqual(
      events.filter((line) => !line.startsWith("03-01T15")),
      expected,
    );
  }
});
