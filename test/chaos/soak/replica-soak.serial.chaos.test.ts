import assert from "node:assert/strict";
import { test } from "node:test";
import { MemoryCgroup } from "../../support/memory-cgroup.ts";
import { runSoak } from "./replica-soak.ts";

test("three replicas keep their guarantees through a short soak", { skip: MemoryCgroup.unavailableReason() }, async () => {
  const { failures, faults, counts } = await runSoak({ sampleCount: 4, sampleMs: 15_000, killEveryMs: 15_000 });
  assert.deepEqual(failures, []);
  assert.equal(Object.keys(faults).length, 4);
  for (const name of ["jobs", "locks", "rate-limit hits", "messages delivered"]) assert.ok(counts[name]! > 1_000, name);
});
