import assert from "node:assert/strict";
import { test } from "node:test";
import { drawSchedule, FAULT_KINDS, faultsOf } from "./schedule.ts";

test("a seed determines one to three faults, and 200 seeds have every kind at least five times", () => {
  const rounds = Array.from({ length: 200 }, (_, i) => faultsOf(drawSchedule(i + 1)));
  assert.deepEqual(faultsOf(drawSchedule(7)), rounds[6]);
  assert.deepEqual(new Set(rounds.map(({ length }) => length)), new Set([1, 2, 3]));
  for (const kind of FAULT_KINDS) assert.ok(rounds.flat().filter((fault) => fault.kind === kind).length >= 5, kind);
});
