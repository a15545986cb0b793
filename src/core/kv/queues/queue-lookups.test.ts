import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "fast-check";
import { mapKeyToBytes } from "../../bytes.ts";
import { apply, newMachine } from "../test/apply-helpers.ts";
import { appendStep, LEASES } from "../test/queue-actions.ts";
import { decodeFoundJobs, isQueueLookup, listJobs, type QueueLookup } from "./queue-lookups.ts";

const VALID: readonly QueueLookup[] = [
  { kind: "job", id: "a" },
  { kind: "jobs", lists: [0, 0, 2], after: [0, 0, 0], limit: 5 },
  { kind: "worker", lease: LEASES[0]! },
  { kind: "claimable", lease: LEASES[0]!, capacity: 1, wantsSuspect: false },
];

test("a lookup with any JSON in one of its fields is rejected or served", () => {
  const machine = newMachine();
  const [owner, id] = [mapKeyToBytes("q/"), mapKeyToBytes("a")];
  const job = { id, options: id, payload: id, priority: 0, delayMs: 0, maxAttempts: 1, maxStalls: 1 };
  apply(machine, (batch) => appendStep(batch, { do: "queue", op: ["q/", { kind: "add", ...job }] }));
  const { store } = machine.queues;
  const number = fc.constantFrom(0, 1, -1, 0.5, 6, 2 ** 53, -1e308);
  const value = fc.oneof(
    fc.jsonValue({ maxDepth: 1 }),
    number,
    fc.array(number, { maxLength: 4 }),
    fc.constantFrom("", "\ud800", "\u20ac", "0".repeat(16)),
  );
  const property = fc.property(fc.constantFrom(...VALID), fc.nat(), value, (valid, field, replacement) => {
    const names = Object.keys(valid);
    const query = { ...valid, [names[field % names.length]!]: replacement } as QueueLookup;
    if (!isQueueLookup(query)) return;
    if (query.kind === "job") store.findJob(owner, mapKeyToBytes(query.id));
    if ("lease" in query) store.findLiveWorker(owner, query.lease);
    if (query.kind === "jobs")
      assert.ok(decodeFoundJobs(listJobs(store, store.findQueue(owner), query))!.jobs.length <= query.limit);
  });
  fc.assert(property, { numRuns: 500 });
});
