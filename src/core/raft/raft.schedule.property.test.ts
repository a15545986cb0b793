/**
 * Tests the properties of Raft figure 3, linearizable read indexes and leader leases under random
 * schedules. A failing
 * schedule is shrunk and printed.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { runSchedule } from "./test/schedule.ts";
import { firstSeed, scaled } from "../../../test/support/depth.ts";

const RUNS = scaled(75);

test("the properties of figure 3 hold under random faults, and the healed cluster makes progress", async () => {
  const total = { committed: 0, changes: 0, reads: 0, leases: 0 };
  const schedules = fc.record({
    voters: fc.constantFrom("ABC", "AB", "A", "ABCDE", "ABCD"),
    seed: fc.nat({ max: 2 ** 31 - 1 }),
    operations: fc.integer({ min: 1, max: 3_000 }),
    suspectsLeader: fc.boolean(),
  });
  const property = fc.property(schedules, (schedule) => {
    const { committed, changes, reads, leases } = runSchedule(schedule);
    total.committed += committed;
    total.changes += changes;
    total.reads += reads;
    total.leases += leases;
  });
  const seed = firstSeed();
  await fc.assert(property, { numRuns: RUNS, seed });
  // Guard against vacuous schedules in which nothing happens.
  assert.ok(total.committed > RUNS * 5, `entries committed: ${total.committed}`);
  assert.ok(total.changes > RUNS / 10, `membership changes: ${total.changes}`);
  assert.ok(total.reads > RUNS, `reads served: ${total.reads}`);
  assert.ok(total.leases > RUNS * 10, `iterations with a leader lease: ${total.leases}`);
});
