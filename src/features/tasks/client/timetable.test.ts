import assert from "node:assert/strict";
import { test } from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Cron } from "croner";
import { hasErrorCode } from "../../../client/test/error-code.ts";
import { lastOccurrenceIn, parseTimetable } from "../../../host/time/timetable.ts";

/** Returns the next three occurrences as UTC days and times. */
function nextThree(options: Parameters<typeof parseTimetable>[0], after: string): string {
  const next = parseTimetable(options);
  let occurrence = Date.parse(after);
  return [1, 2, 3].map(() => new Date((occurrence = next(occurrence))).toISOString().slice(8, 16)).join(" ");
}

const timeZone = "Europe/Berlin";

/** @guarantee tasks */
test("a local time skipped by DST runs at the transition", () => {
  assert.equal(nextThree({ cron: "30 2 * * *", timeZone }, "2025-03-29T00:00Z"), "29T01:30 30T01:00 31T00:30");
  assert.equal(nextThree({ cron: "15,30 2,14 * * *", timeZone }, "2025-03-30T00:00Z"), "30T01:00 30T12:15 30T12:30");
  assert.equal(nextThree({ cron: "30 23 * * *", timeZone: "America/Nuuk" }, "2024-03-30T00:00Z"), "30T01:30 31T01:00 01T00:30");
  assert.equal(
    nextThree({ cron: "15 2 * * *", timeZone: "Australia/Lord_Howe" }, "2025-10-03T00:00Z"),
    "03T15:45 04T15:30 05T15:15",
  );
});

/** @guarantee tasks */
test("a local time repeated by DST runs once", () => {
  assert.equal(nextThree({ cron: "30 2 * * *", timeZone }, "2025-10-25T00:00Z"), "25T00:30 26T00:30 27T01:30");
  assert.equal(nextThree({ cron: "30 2,14 * * *", timeZone }, "2025-10-26T00:00Z"), "26T00:30 26T13:30 27T01:30");
  assert.equal(nextThree({ cron: "0,30 2 * * *", timeZone }, "2025-10-25T23:00Z"), "26T00:00 26T00:30 27T01:00");
  assert.equal(
    nextThree({ cron: "30 1 * * *", timeZone: "America/New_York" }, "2025-11-01T00:00Z"),
    "01T05:30 02T05:30 03T06:30",
  );
});

/** @guarantee tasks */
test("hourly and faster jobs keep their pace across both DST transitions", () => {
  for (const [zone, ...transitions] of [
    [timeZone, "2025-10-26T01:00Z", "2025-03-30T01:00Z"],
    ["America/Santiago", "2025-04-06T03:00Z", "2025-09-07T04:00Z"],
    ["Antarctica/Troll", "2025-10-26T01:00Z", "2025-03-30T01:00Z"],
    ["Australia/Lord_Howe", "2025-04-05T15:00Z", "2025-10-04T15:30Z"],
  ] as const) {
    for (const [cron, stepMs] of [
      ["*/10 * * * *", 600_000],
      ["0 * * * *", 3_600_000],
    ] as const) {
      // Lord Howe's clocks shift by half an hour.
      if (zone === "Australia/Lord_Howe" && stepMs === 3_600_000) continue;
      const next = parseTimetable({ cron, timeZone: zone });
      for (const transition of transitions.map(Date.parse)) {
        for (let time = transition - 4 * 3_600_000; time < transition + 4 * 3_600_000; time += 300_000)
          for (const after of [time - 1, time])
            assert.equal(
              next(after),
              (Math.floor(after / stepMs) + 1) * stepMs,
              `${cron} in ${zone} after ${new Date(after).toISOString()}`,
            );
      }
    }
  }
  assert.equal(nextThree({ cron: "*/30 2-6 * * *", timeZone }, "2025-10-26T00:00Z"), "26T00:30 26T01:00 26T01:30");
  assert.equal(nextThree({ cron: "30 0-6 * * *", timeZone }, "2025-10-26T00:00Z"), "26T00:30 26T01:30 26T02:30");
});

test("a field can be a start value with a step", () => {
  assert.equal(nextThree({ cron: "5/15 * * * *" }, "2025-03-08T00:30Z"), "08T00:35 08T00:50 08T01:05");
  assert.equal(nextThree({ cron: "0 0/5 * * * ?" }, "2025-03-08T00:06Z"), "08T00:10 08T00:15 08T00:20");
});

test("the last occurrence in an interval matches the one found by iterating", () => {
  for (const options of [{ everyMs: 3_333_333 }, { cron: "7,8 1-3 * * 0", timeZone }]) {
    const next = parseTimetable(options);
    const after = Date.parse("2025-10-18T00:00Z");
    for (let count = 0, occurrence = next(after); count < 20; count++, occurrence = next(occurrence))
      for (const until of [occurrence, occurrence + 0.5, next(occurrence) - 1])
        assert.equal(lastOccurrenceIn(next, after, until), occurrence);
  }
});

/** @guarantee tasks */
test("occurrences depend on neither the machine's time zone nor when a replica starts", (context) => {
  const original = process.env["TZ"];
  context.after(() => (original === undefined ? delete process.env["TZ"] : (process.env["TZ"] = original)));
  process.env["TZ"] = "America/New_York";
  assert.equal(nextThree({ cron: "0 30 2 * * *" }, "2025-03-08T00:00Z"), "08T02:30 09T02:30 10T02:30");
  assert.equal(nextThree({ cron: "@daily", timeZone: "UTC" }, "2025-03-08T00:00Z"), "09T00:00 10T00:00 11T00:00");
  assert.equal(nextThree({ everyMs: 900_000 }, "2025-03-08T00:07Z"), "08T00:15 08T00:30 08T00:45");
});

/** @guarantee tasks */
test("a schedule that is invalid or never fires is rejected", () => {
  const crons = ["", "* * *", "61 * * * *", "0 0 30 2 *", "2030-01-01T00:00:00"].map((cron) => ({ cron }));
  const others = [
    { everyMs: 1 },
    { everyMs: 10, timeZone },
    { everyMs: 10, cron: "@daily" },
    { cron: "@daily", timeZone: "Mars" },
  ];
  for (const options of [...crons, ...others]) assert.throws(() => parseTimetable(options), hasErrorCode("INVALID_ARGUMENT"));
});

test("a parsed cron expression retains only a few kilobytes", () => {
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc") as () => void;
  const heapBytes = (): number => (collectGarbage(), process.memoryUsage().heapUsed);
  const before = heapBytes();
  const timetables = Array.from({ length: 600 }, (_, minute) =>
    parseTimetable({ cron: `${minute % 60} ${Math.floor(minute / 60)} * * *`, timeZone: "Asia/Tokyo" }),
  );
  const retainedBytes = heapBytes() - before;
  const midnight = Date.parse("2026-03-01T00:00+09:00");
  for (const [minute, next] of timetables.entries()) assert.equal(next(midnight - 1), midnight + minute * 60_000);
  assert.ok(retainedBytes < 600 * 10_000, `${retainedBytes} bytes retained`);
});

test("occurrences in UTC are those of croner's own scheduler", () => {
  for (const cron of [
    "0 0 13 * 5",
    "0 0 L * *",
    "0 0 29 2 *",
    "*/7 * * * * *",
    "0 9 * * 1#2",
    "0 0 15W * *",
    "0 0 1 * +1",
    "@weekly",
  ]) {
    const [next, expected] = [parseTimetable({ cron }), new Cron(cron, { utcOffset: 0 })];
    for (let after = Date.parse("2026-01-01T00:00:00.500Z"), step = 0; step < 20; after = next(after) - (step++ % 2))
      assert.equal(next(after), expected.nextRun(new Date(after))?.getTime(), `${cron} after ${after}`);
  }
});

/** The minimum of several runs, which other load on the machine hardly affects. */
function measureMs(work: () => unknown): number {
  const durations = Array.from({ length: 10 }, () => {
    const startedAt = performance.now();
    work();
    return performance.now() - startedAt;
  });
  return Math.min(...durations);
}

test("an expression that never matches costs about as much as one that matches every 28 years", () => {
  const rarest = parseTimetable({ cron: "0 0 29 2 +1#5" });
  const after = Date.UTC(1988, 2);
  assert.equal(rarest(after), Date.UTC(2016, 1, 29));
  for (let weekday = 0; weekday < 7; weekday++) parseTimetable({ cron: `0 0 29 2 +${weekday}` });
  const neverMs = measureMs(() => assert.throws(() => parseTimetable({ cron: "0 0 1 2 +1#5" }), /never matches/));
  const rarestMs = measureMs(() => rarest(after));
  assert.ok(neverMs < 10 * rarestMs, `${neverMs} ms against ${rarestMs} ms`);
});
