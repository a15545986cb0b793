import assert from "node:assert/strict";
import { test } from "node:test";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { createCaller } from "../../../core/kv/auth/caller.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { packScheduleDefinition, type QueueCommand } from "../commands/queue-command.ts";
import { addCommand, scheduleVersions } from "../test/queue-commands.ts";
import { apply, newMachine } from "../../../core/kv/test/apply-helpers.ts";
import { planSchedules, schedulesDueAt } from "./schedule-planner.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";
import type { JobTemplate } from "../commands/job-layouts.ts";

const NAME = mapKeyToBytes("s");
const NOW_MS = 1_800_000_000_000;
const FROZEN_CLOCK = { now: () => 0 };

/** Returns the code of the rejection. */
function run(machine: KvMachine, command: QueueCommand, user?: string): string | undefined {
  const results = apply(
    machine,
    (batch) => {
      batch.record(QUEUE_COMMAND_SET, mapKeyToBytes("q/"), command);
      if (user !== undefined) batch.setCaller(createCaller({ user }));
    },
    NOW_MS,
  );
  results.next();
  return results.rejection?.code;
}

function upsert(timetable: string): QueueCommand {
  const job = addCommand("") as JobTemplate;
  const definition = packScheduleDefinition({ timetable: mapKeyToBytes(timetable), allowsOverlap: true, job });
  return { kind: "upsertSchedule", name: NAME, definition };
}

function stepTo(machine: KvMachine, handledUntil: number): QueueCommand {
  const step = { jobId: new Uint8Array(0), handledUntil, dueAt: 0, hasMissed: false };
  return { kind: "advanceSchedule", ...scheduleVersions(machine, "q/")[0]!, ...step };
}

function assertPlanningEnds(machine: KvMachine, nowMs: number, message: string): void {
  for (let entries = 0; schedulesDueAt(machine) <= nowMs; entries++) {
    assert.ok(entries < 9, message);
    const { record, commands } = planSchedules(machine, nowMs, FROZEN_CLOCK)!;
    apply(machine, { record, count: commands }, nowMs);
  }
}

/** @guarantee jobs */
test("no timetable or step from a raw client makes the leader throw or plan without end", () => {
  const timetables = [
    ...["", "null", "[]", "{}", '{"cron":7}', '{"cron":"0 0 31 2 *"}', '{"everyMs":0}', '{"everyMs":"1000"}', '{"everyMs":1000}'],
    ...["null", "{}", '"Mars"', '"Europe/Berlin"'].map((zone) => `{"cron":"* * * * * *","timeZone":${zone}}`),
    ...["-1e999", "1e999", "0.5", '"1"'].map((grace) => `{"everyMs":1000,"ifMissed":"all","misfireGraceMs":${grace}}`),
    '{"cron":"* * * * * *"}',
  ];
  for (const timetable of timetables) {
    for (const handledUntil of [undefined, 0, 8.64e15, Number.MAX_SAFE_INTEGER]) {
      const machine = newMachine();
      assert.equal(run(machine, upsert(timetable)), undefined);
      if (handledUntil !== undefined) run(machine, stepTo(machine, handledUntil));
      for (const nowMs of [NOW_MS, NOW_MS + 3_000]) assertPlanningEnds(machine, nowMs, `${timetable} from ${handledUntil}`);
    }
  }
});

test("a user who may change a schedule may not advance it", () => {
  const machine = newMachine();
  apply(machine, (batch) => {
    batch.changeAuth({ kind: "addRole", role: "r", grants: [["readwrite", "q/", "q0"]] });
    batch.changeAuth({ kind: "addUser", user: "ann", hash: undefined, roles: ["r"] });
    batch.changeAuth({ kind: "addUser", user: "root", hash: undefined, roles: ["root"] });
    batch.changeAuth({ kind: "enable" });
  });
  assert.equal(run(machine, upsert('{"everyMs":1000}'), "ann"), undefined);
  assert.match(run(machine, stepTo(machine, NOW_MS), "ann") ?? "applied", /denied/i);
  assertPlanningEnds(machine, NOW_MS + 3_000, "the leader may");
});
