/** Fuzzes what decodes untrusted bytes. queue-model.property.test.ts has longer runs. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { readDetail } from "../state/reads/detail-lookups.ts";
import { listNamedRecords } from "../state/reads/queue-listings.ts";
import { decodeFoundJobs, isQueueLookup, listJobs, readWorkerState, type QueueLookup } from "../state/reads/queue-lookups.ts";
import { QueueCommandGenerator } from "../test/queue-commands.ts";
import { corrupt, EDGE_NUMBERS, FUZZ_TARGETS, simulate } from "../test/queue-fuzzer.ts";
import { QUEUE_COMMAND_SET } from "./queue-codecs.generated.ts";

const OWNER = mapKeyToBytes("q/");
const LEASE = "0000000000000001";
const LOOKUPS: readonly QueueLookup[] = [
  { kind: "job", id: "j1", version: 1 },
  { kind: "jobs", lists: [0, 0, 2, 4, 7], after: [0, 0, 0], limit: 2, isReversed: true },
  { kind: "worker", lease: LEASE, version: 0 },
  { kind: "claimable", lease: LEASE, capacity: 1, wantsPoisonJobs: false },
  { kind: "slices", slices: [{ ranges: [[0, 0, 7]], start: 1, end: -1 }], withDetails: true },
  { kind: "spans", spans: [[0, 0, 0, 7, 99]], enteredBy: 99 },
  { kind: "children", id: "flow0", state: "pending", offset: 0, limit: 2 },
  { kind: "log", id: "j1", start: 0, end: -1 },
  ...(["groups", "schedules", "workers"] as const).map((kind) => ({ kind, from: "", limit: 1 })),
];

test("a corrupt command is either rejected, or decoded to one with the same encoding", () => {
  const random = new SimRandom(1);
  const generator = new QueueCommandGenerator(random, 12);
  const hints = { lease: LEASE, serial: 7, claims: [1, 2].map((token) => ({ id: Uint8Array.of(token), token })) };
  for (let round = 0; round < 5_000; round++) {
    const packed = QUEUE_COMMAND_SET.pack(generator.command(hints)).slice();
    assert.deepEqual(QUEUE_COMMAND_SET.pack(QUEUE_COMMAND_SET.read(packed)!), packed);
    assert.equal(QUEUE_COMMAND_SET.read(packed.subarray(0, random.below(packed.length))), undefined);
    const command = QUEUE_COMMAND_SET.read(corrupt(packed, random));
    if (command !== undefined) assert.equal(QUEUE_COMMAND_SET.pack(command).length, packed.length);
  }
});

/** @guarantee jobs */
test("corrupt commands or records of queues cause no exception, endless maintenance or divergence", () => {
  for (const target of FUZZ_TARGETS) for (let seed = 1; seed <= 2; seed++) simulate({ seed, steps: 200, target });
});

test("a lookup with any JSON in one of its fields is rejected, or served within its limit", () => {
  const random = new SimRandom(3);
  const { queues } = simulate({ seed: 1, steps: 100, target: "records", isMixed: true }).features;
  const { store } = queues;
  const texts = ["", "1", "\ud800", "\u20ac", "0".repeat(16), ...LOOKUPS.map(({ kind }) => kind)];
  const values: unknown[] = [...EDGE_NUMBERS, ...texts, null, true, {}, [], [[]], [5, 5], [0, 0, 0]];
  let items = 0;
  for (let round = 0; round < 5_000; round++) {
    const valid = random.pick(LOOKUPS);
    const value = random.chance(0.2) ? [0, random.pick(EDGE_NUMBERS), random.pick(EDGE_NUMBERS)] : random.pick(values);
    const query = JSON.parse(JSON.stringify({ ...valid, [random.pick(Object.keys(valid))]: value })) as QueueLookup;
    if (!isQueueLookup(query)) continue;
    if (query.kind === "job") store.findJob(OWNER, mapKeyToBytes(query.id));
    else if (query.kind === "worker" || query.kind === "claimable") readWorkerState(store, OWNER, query.lease);
    else if (query.kind === "slices" || query.kind === "spans" || query.kind === "children" || query.kind === "log")
      readDetail(queues, store.findQueue(OWNER), query, 0);
    else if ("limit" in query) {
      const queue = store.findQueue(OWNER);
      const page =
        query.kind === "jobs"
          ? decodeFoundJobs(listJobs(store, queue, query))!.jobs
          : listNamedRecords(queues, queue, query).items;
      assert.ok(page.length <= query.limit);
      items += page.length;
    }
  }
  assert.ok(items > 0);
});
