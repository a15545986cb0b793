import assert from "node:assert/strict";
import { test } from "node:test";
import { checkIncidents, IncidentLog, STALLED_JOB, type Disturbance, type Incident } from "./soak-incidents.ts";

type Stall = readonly [cause: Disturbance["cause"], fromSecond: number, toSecond: number];

/** Classifies calls that start at these seconds, and time out five seconds later. */
function classify(stalls: readonly Stall[], seconds: readonly number[] = [10]): readonly Incident[] {
  const log = new IncidentLog(0);
  for (const second of seconds) {
    const fromMs = second * 1_000;
    log.addError("replica 1", { operation: "job", code: "TIMEOUT", message: "no quorum", fromMs, toMs: fromMs + 5_000 });
  }
  for (const [cause, from, to] of stalls) log.addDisturbance("probe", { cause, fromMs: from * 1_000, toMs: to * 1_000 });
  return log.classify();
}

const check = (...stalls: readonly Stall[]): string => [...checkIncidents(classify(stalls))].join();
const disk = (from: number, to: number): Stall => ["the disk stalled", from, to];

test("a stall of the machine excuses an error only if it covers half of the call's wait", () => {
  assert.equal(check(disk(9, 13)), "");
  assert.equal(check(disk(10, 11.5), disk(13, 14.5)), "");
  assert.match(check(), /1 errors with no known cause \(first: replica 1, job: TIMEOUT\)/);
  assert.match(check(disk(0, 12), disk(14.9, 30)), /no known cause/);
  assert.match(check(disk(10, 12), disk(10, 12), disk(11, 11.5)), /no known cause/);
});

test("a kill, or a replica's own delay, is named as the cause but excuses nothing", () => {
  for (const cause of ["a killed replica", "no leader", "a slow log sync", "a GC pause", "saturated CPUs"] as const) {
    assert.match(check([cause, 9, 16]), new RegExp(`1 errors with ${cause}`));
    assert.equal(check([cause, 9, 16], disk(9, 16)), "");
  }
});

test("a kill excuses the report of a stalled job, until the victim's lease must have ended", () => {
  const isExcused = (code: string, atMs: number): boolean => {
    const log = new IncidentLog(0);
    log.addDisturbance("replica 2", { cause: "a killed replica", fromMs: 10_000, toMs: 16_000 });
    log.addError("replica 1", { operation: "the worker", code, message: "", fromMs: atMs, toMs: atMs });
    return log.classify()[0]!.isExcused;
  };
  assert.deepEqual(
    [9_000, 20_000, 26_000].map((atMs) => isExcused(STALLED_JOB, atMs)),
    [false, true, false],
  );
  assert.equal(isExcused("LOST", 20_000), false);
});

test("consecutive errors form one incident, whose timeline has what happened around them", () => {
  const [first, second, ...others] = classify([disk(9, 17), ["no leader", 11, 12]], [10, 11, 100]);
  assert.deepEqual(first, {
    cause: "the disk stalled",
    isExcused: true,
    errors: { "replica 1, job: TIMEOUT": 2 },
    timeline: [
      "9.00 s for 8000 ms, probe: the disk stalled",
      "10.00 s for 5000 ms, replica 1: job failed with TIMEOUT: no quorum",
      "11.00 s for 1000 ms, probe: no leader",
    ],
  });
  assert.deepEqual([second?.isExcused, second?.timeline.length, others], [false, 1, []]);
});
