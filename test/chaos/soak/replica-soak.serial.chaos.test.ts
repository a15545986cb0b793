import assert from "node:assert/strict";
import { test } from "node:test";
import { runSoak, soakUnavailableReason } from "./replica-soak.ts";

test("three replicas keep their guarantees through a short soak", { skip: soakUnavailableReason() }, async () => {
  const { failures, faults, counts, incidents } = await runSoak({ sampleCount: 4, sampleMs: 15_000, killEveryMs: 15_000 });
  assert.deepEqual(failures, [], JSON.stringify({ failures, incidents }, undefined, 2));
  assert.equal(Object.keys(faults).length, 4);
  for (const name of ["jobs", "locks", "rate-limit hits", "messages delivered"]) assert.ok(counts[name]! > 1_000, name);
  for (const name of ["BullMQ jobs", "cache writes", "cache hits"]) assert.ok(counts[name]! > 300, name);
});
