/** Fuzzes what decodes untrusted bytes. machine.fuzz.simulation.test.ts also applies corrupt commands. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { mapKeyToBytes } from "../../bytes.ts";
import type { KvMachine } from "../machine/machine.ts";
import { apply, newMachine } from "../test/apply-helpers.ts";
import { readExchangeResult, type Claim } from "./exchange-result.ts";
import { packQueueCommand, readQueueCommand } from "./queue-command.ts";
import { decodeFoundJobs, isQueueLookup, listJobs, type QueueLookup } from "./queue-lookups.ts";
import { decodeErrors } from "./queue-records.ts";
import { QueueCommandGenerator, registerCommand } from "./test/queue-commands.ts";

const QUEUES = [1, 2].map((at) => ({ owner: mapKeyToBytes(`q${at}/`), lease: `000000000000000${at}` }));
const NUMBERS = [0, -0, 1, 3, 4, 16, -1, 0.5, Number.NaN, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY, 2 ** 53 - 1, 1e308];
const ALL_JOBS = { kind: "jobs", lists: [0, 1, 2, 3, 4, 5], limit: 1_000 } as const;

function corrupt(original: Uint8Array, random: SimRandom): Uint8Array {
  const bytes = original.slice(0, random.chance(0.2) ? random.below(original.length) : original.length);
  const at = random.below(Math.min(bytes.length, random.pick([16, 128, bytes.length])));
  if (random.chance(0.5) || at + 8 > bytes.length) bytes.fill(random.pick([0, 1, 2, 0x7f, 0xff]), at, at + random.pick([1, 4]));
  else new DataView(bytes.buffer).setFloat64(at, random.pick(NUMBERS), true);
  return bytes;
}

/** Applies random commands, and returns the results of the exchanges. */
function exercise(machine: KvMachine, random: SimRandom, steps: number): Uint8Array[] {
  const generator = new QueueCommandGenerator(random, 12);
  const bodies: Uint8Array[] = [];
  const claims: Claim[] = [];
  for (let step = 0; step < steps; step++) {
    const { owner, lease } = random.pick(QUEUES);
    const serial = machine.appliedIndex;
    const isNewWorker = step % 10 < 2;
    const command = isNewWorker
      ? registerCommand(lease, { serial })
      : generator.command({ lease, serial, claims: claims.slice(-4) });
    if (isNewWorker) apply(machine, (batch) => batch.grantLease(lease, 2_000));
    const result = apply(machine, (batch) => batch.queue(owner, packQueueCommand(command)), machine.clockMs + random.below(100));
    result.next();
    if (command.kind !== "exchange" || result.rejection !== undefined) continue;
    bodies.push(result.body());
    claims.push(...readExchangeResult(result.body())!.claims);
  }
  return bodies;
}

test("a corrupt command is either rejected, or decoded to one with the same encoding", () => {
  const random = new SimRandom(1);
  const generator = new QueueCommandGenerator(random, 12);
  const hints = { lease: QUEUES[0]!.lease, serial: 7, claims: [1, 2].map((token) => ({ id: Uint8Array.of(token), token })) };
  for (let round = 0; round < 5_000; round++) {
    const packed = packQueueCommand(generator.command(hints)).slice();
    assert.deepEqual(packQueueCommand(readQueueCommand(packed)!), packed);
    const bytes = corrupt(packed, random);
    const command = readQueueCommand(bytes);
    if (command !== undefined) assert.equal(packQueueCommand(command).length, bytes.length);
  }
});

test("decoding a corrupt result never throws", () => {
  const random = new SimRandom(2);
  const machine = newMachine();
  const bodies = exercise(machine, random, 200);
  const { store } = machine.queues;
  const page = listJobs(store, store.findQueue(QUEUES[0]!.owner), ALL_JOBS);
  assert.ok(decodeFoundJobs(page)!.jobs.length > 0);
  for (let round = 0; round < 3_000; round++) {
    readExchangeResult(corrupt(random.pick(bodies), random));
    for (const { record } of decodeFoundJobs(corrupt(page, random))?.jobs ?? []) decodeErrors(corrupt(record.errors, random));
  }
});

test("any query is either rejected, or returns a page within its limit", () => {
  const random = new SimRandom(3);
  const machine = newMachine();
  exercise(machine, random, 100);
  const { store } = machine.queues;
  const values: unknown[] = [
    ...NUMBERS,
    null,
    true,
    "",
    "1",
    "jobs",
    "job",
    "worker",
    "claimable",
    {},
    [],
    [[]],
    [5, 5],
    [0, 0, 0],
  ];
  let pages = 0;
  for (let round = 0; round < 5_000; round++) {
    const field = random.pick(["kind", "lists", "limit", "after", "id", "lease"]);
    const value = random.chance(0.3) ? [0, random.pick(NUMBERS), random.pick(NUMBERS)] : random.pick(values);
    const query = JSON.parse(JSON.stringify({ ...ALL_JOBS, [field]: value })) as QueueLookup;
    if (!isQueueLookup(query) || query.kind !== "jobs") continue;
    assert.ok(decodeFoundJobs(listJobs(store, store.findQueue(QUEUES[0]!.owner), query))!.jobs.length <= query.limit);
    pages++;
  }
  assert.ok(pages > 0);
});
