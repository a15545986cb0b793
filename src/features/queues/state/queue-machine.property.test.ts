import assert from "node:assert/strict";
import { test } from "node:test";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import type { ResultReader } from "../../../core/kv/results/result.ts";
import { apply, newMachine } from "../../../core/kv/test/apply-helpers.ts";
import { readAckAndClaimResult, type EncodedClaim } from "../commands/ack-and-claim-result.ts";
import type { QueueCommand } from "../commands/queue-command.ts";
import { countJobs, type JobCounts } from "./reads/queue-lookups.ts";
import { addCommand, ackAndClaimCommand, registerCommand, ackOf } from "../test/queue-commands.ts";
import { simulate } from "../test/queue-simulation.ts";
import { MAINTENANCE_WRITES_MAX } from "../../../core/kv/machine/entry-applier.ts";
import { QUEUE_BATCH_JOBS_MAX } from "../limits.ts";
import { RECORDS_QUOTA_SHARE } from "../../../core/kv/unversioned/space-budget.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";
import { COMPLETED_JOBS } from "./policies/queue-budget.ts";

const MIB = 1 << 20;
const leaseOf = (number: number): string => number.toString(16).padStart(16, "0");
const LEASE = leaseOf(1);

/** Applies the commands in one entry, and returns the result of the last. */
function run(machine: KvMachine, commands: readonly QueueCommand[], prefix = "q/"): ResultReader {
  const results = apply(machine, (batch) => {
    for (const command of commands) batch.record(QUEUE_COMMAND_SET, mapKeyToBytes(prefix), command);
  });
  commands.forEach(() => results.next());
  return results;
}

function addJobs(machine: KvMachine, count: number, job: Parameters<typeof addCommand>[1] = {}): ResultReader {
  const first = machine.unversioned.sequence;
  const commands = Array.from({ length: count }, (_, at) => addCommand(`${first}.${at}`, job));
  return run(machine, commands);
}

function claim(machine: KvMachine, maxJobs = QUEUE_BATCH_JOBS_MAX): readonly EncodedClaim[] {
  return readAckAndClaimResult(run(machine, [ackAndClaimCommand(LEASE, { serial: machine.appliedIndex, maxJobs })]).body())!
    .claims;
}

function completions(claims: readonly EncodedClaim[], resultBytes: number): QueueCommand[] {
  return claims.map((job) => ackAndClaimCommand(LEASE, { acks: [ackOf(job, { value: new Uint8Array(resultBytes) })] }));
}

function counts({
  features: {
    queues: { store },
  },
}: KvMachine): JobCounts {
  return countJobs(store, store.findQueue(mapKeyToBytes("q/")));
}

function finishMaintenance(machine: KvMachine): void {
  while (machine.nextMaintenanceAt() <= machine.clockMs) apply(machine, () => {});
}

/** Returns a machine whose queue has a worker, and retains every completed job. */
function openQueue(quotaBytes = 1_024 * MIB): KvMachine {
  const machine = newMachine();
  apply(machine, (batch) => {
    batch.setStorageQuota(quotaBytes);
    batch.grantLease(LEASE, 86_400_000);
  });
  run(machine, [{ ...registerCommand(LEASE), settings: { completedMaxCount: Number.POSITIVE_INFINITY } }]);
  return machine;
}

for (const isTight of [false, true]) {
  test(`queues agree with the reference model in a ${isTight ? "tight" : "large"} store`, () => {
    for (let seed = 1; seed <= 2; seed++) simulate({ seed, steps: 250, isTight });
  });
}

test("one group's bytes leave space for the others, whether its jobs wait, are delayed or back off", () => {
  for (const delayMs of [0, 1e9]) {
    const machine = openQueue(MIB);
    const jobOf = (group: string) => ({ group: mapKeyToBytes(group), payload: new Uint8Array(2_000), delayMs });
    assert.equal(addJobs(machine, 300, jobOf("runaway")).rejection?.code, "queueShare");
    const failure = { outcome: "fail", delayMs: 1e9, value: new Uint8Array(9_000) } as const;
    for (let claims; (claims = claim(machine, 20)).length > 0;)
      run(machine, [ackAndClaimCommand(LEASE, { acks: claims.map((job) => ackOf(job, failure)) })]);
    assert.equal(addJobs(machine, 300, jobOf("second")).rejection?.code, "queueShare");
    assert.equal(addJobs(machine, 5, jobOf("quiet")).rejection, undefined);
  }
});

test("a lower rate limit wakes the workers as soon as it allows a claim", () => {
  const machine = openQueue();
  addJobs(machine, 3);
  run(machine, [{ kind: "configure", settings: { rateMax: 10, rateWindowMs: 1_000 } }]);
  claim(machine, 1);
  apply(machine, () => {}, 900);
  claim(machine, 1);
  run(machine, [{ kind: "configure", settings: { rateMax: 2 } }]);
  assert.equal(machine.nextMaintenanceAt(), 1_000);
});

/** @guarantee jobs */
test("a runaway queue leaves space for the other queues and for keys", () => {
  const machine = openQueue(4 * MIB);
  const payload = new Uint8Array(10_000);
  assert.equal(addJobs(machine, 400, { payload }).rejection?.code, "queueShare");
  for (let queue = 0; queue < 10; queue++)
    assert.equal(run(machine, [addCommand("j", { payload })], `${queue}/`).succeeded, true);
  for (let queue = 10; queue < 400; queue++) run(machine, [addCommand("j", { payload })], `${queue}/`);
  assert.ok(machine.usedBytes <= 4 * MIB * (RECORDS_QUOTA_SHARE - 5 / 64), "the minimums of the other kinds stay free");
});

/** @guarantee jobs */
test("results that arrive faster than they are evicted take no space from keys or other queues", () => {
  const machine = openQueue(4 * MIB);
  addJobs(machine, 100);
  const maxBytes = machine.data.budget.maxBytes(COMPLETED_JOBS);
  run(machine, completions(claim(machine), 60_000));
  assert.ok(machine.usedBytes <= 2 * maxBytes + 10_000 && maxBytes < MIB, String(machine.usedBytes));
  assert.equal(counts(machine).active, 0);
});

test("completed jobs give way to new ones in a crowded store", () => {
  const machine = openQueue(MIB);
  addJobs(machine, 50);
  run(machine, completions(claim(machine), 1_000));
  const fillerBytes = MIB * RECORDS_QUOTA_SHARE - machine.usedBytes - 1_000;
  apply(machine, (batch) => batch.put(mapKeyToBytes("filler"), new Uint8Array(fillerBytes)));
  finishMaintenance(machine);
  assert.equal(addJobs(machine, 1, { payload: new Uint8Array(5_000) }).rejection, undefined);
  assert.ok(counts(machine).completed > 0);
});

/** @guarantee jobs */
test("the workers that a full store admits do not take the space of keys", () => {
  const machine = openQueue(MIB);
  const prefixes = Array.from({ length: 20 }, (_, at) => `${at}/`.padEnd(2_000, "x"));
  for (const prefix of prefixes) run(machine, [addCommand("j")], prefix);
  for (let worker = 2; worker < 1_000; worker++) {
    apply(machine, (batch) => batch.grantLease(leaseOf(worker), 1_000));
    run(machine, [registerCommand(leaseOf(worker))], prefixes[worker % prefixes.length]);
  }
  assert.ok(machine.unversioned.bytes <= MIB * RECORDS_QUOTA_SHARE, String(machine.unversioned.bytes));
});

test("an entry does a bounded part of the maintenance, and later entries do the rest", () => {
  const machine = openQueue();
  addJobs(machine, 3_000, { delayMs: 10 });
  apply(machine, () => {}, 10);
  assert.ok(counts(machine).waiting < 1.2 * MAINTENANCE_WRITES_MAX);
  finishMaintenance(machine);
  while (claim(machine).length > 0);
  assert.equal(counts(machine).active, 3_000);
  apply(machine, () => {}, 86_400_000);
  assert.ok(counts(machine).waiting < 1.2 * MAINTENANCE_WRITES_MAX);
  finishMaintenance(machine);
  assert.deepEqual([counts(machine).waiting, counts(machine).workers], [3_000, 0]);
  assert.equal(run(machine, [{ kind: "delete" }]).succeeded, false);
  while (!run(machine, [{ kind: "delete" }]).succeeded);
  assert.equal(machine.unversioned.bytes, 0);
});
