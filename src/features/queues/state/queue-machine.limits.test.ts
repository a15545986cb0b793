/** What the reference model leaves out: sizes, budgets and the limits on work. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import type { UnpackedKv } from "../../../core/kv/table/packed-kv.ts";
import { apply, newMachine, nextEntry } from "../../../core/kv/test/apply-helpers.ts";
import { readAckAndClaimResult, type Claim } from "../commands/ack-and-claim-result.ts";
import type { QueueCommand, Ack } from "../commands/queue-command.ts";
import { countJobs } from "./queue-lookups.ts";
import type { StoredSettings } from "../commands/queue-settings.ts";
import { addCommand, registerCommand } from "../test/queue-commands.ts";
import { restoreEdited } from "../test/queue-fuzzer.ts";
import { MAINTENANCE_WRITES_MAX } from "../../../core/kv/machine/entry-applier.ts";
import { JOB_ERROR_BYTES_MAX, QUEUE_CLAIM_BYTES_MAX } from "../limits.ts";
import { JOB_ERRORS_MAX } from "./queue-records.ts";
import { ENTRY_SUPERSEDED_BYTES_MAX } from "../../../core/kv/state/feature-machine.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";

const PREFIX = "q/";
const LEASE = "0000000000000001";
const EMPTY = new Uint8Array(0);
const DAY_MS = 86_400_000;

function add(id: string, job: Partial<QueueCommand & { kind: "add" }> = {}): QueueCommand {
  return addCommand(id, { maxAttempts: 99, maxStalls: 99, ...job });
}

/** A queue with one worker. */
class TestQueue {
  machine: KvMachine = newMachine();
  #serial = 0;

  constructor(settings?: Partial<StoredSettings>) {
    apply(this.machine, (batch) => batch.grantLease(LEASE, 9 * DAY_MS));
    this.run([{ ...this.register(), settings }]);
  }

  register(): QueueCommand {
    return registerCommand(LEASE, { serial: ++this.#serial });
  }

  ackAndClaim(maxJobs: number, claims: readonly Claim[] = [], fields: Partial<Ack> = {}): QueueCommand {
    const rest = { outcome: "complete", delayMs: 0, value: EMPTY, stack: EMPTY, ...fields } as const;
    const acks = claims.map(({ id, token }) => ({ id, token, ...rest }));
    const limits = { maxJobs, maxBytes: QUEUE_CLAIM_BYTES_MAX, wantsPoisonJobs: false };
    return { kind: "ackAndClaim", lease: LEASE, serial: ++this.#serial, acks, ...limits };
  }

  /** Returns the rejection of each command, or "applied". */
  run(commands: readonly QueueCommand[], prefix = PREFIX): string[] {
    const results = apply(this.machine, (batch) => {
      for (const command of commands) batch.record(QUEUE_COMMAND_SET, mapKeyToBytes(prefix), command);
    });
    return commands.map(() => (results.next(), results.rejection?.code ?? "applied"));
  }

  txn(...commands: readonly QueueCommand[]): string {
    const success = commands.map((command) => ({ kind: "record", key: mapKeyToBytes(PREFIX), command }) as const);
    const results = apply(this.machine, (batch) => batch.txn(packTxn({ compare: [], success, failure: [] })));
    results.next();
    return results.rejection?.code ?? "applied";
  }

  claim(maxJobs: number, clockMs?: number): readonly Claim[] {
    const command = this.ackAndClaim(maxJobs);
    const results = apply(this.machine, (batch) => batch.record(QUEUE_COMMAND_SET, mapKeyToBytes(PREFIX), command), clockMs);
    results.next();
    return readAckAndClaimResult(results.body())!.claims;
  }

  addMany(count: number, fields: Parameters<typeof add>[1] = {}): void {
    this.run(Array.from({ length: count }, (_, at) => add(String(at), fields)));
  }

  counts(prefix = PREFIX): ReturnType<typeof countJobs> {
    const { store } = this.machine.features.queues;
    return countJobs(store, store.findQueue(mapKeyToBytes(prefix)));
  }
}

test("shortening a rate limit's window, or removing the limit, takes effect at once", () => {
  for (const changes of [[{ rateWindowMs: 100 }], [{ rateMax: Infinity }, { rateMax: 2 }]]) {
    const queue = new TestQueue({ rateMax: 2, rateWindowMs: DAY_MS });
    queue.addMany(6);
    assert.equal(queue.claim(9).length, 2);
    queue.run(changes.map((settings) => ({ kind: "configure", settings })));
    assert.equal(queue.claim(9, 100).length, 2);
  }
});

test("a rate limit holds when its log merges claims, and loses little of its rate", () => {
  const [rateMax, rateWindowMs] = [100, 500];
  const queue = new TestQueue({ rateMax, rateWindowMs });
  queue.addMany(400);
  const times: number[] = [];
  for (let clockMs = 0; clockMs < 1_500; clockMs += 3) if (queue.claim(1, clockMs).length > 0) times.push(clockMs);
  assert.ok(times.slice(rateMax).every((time, at) => time - times[at]! >= rateWindowMs));
  assert.equal(times.length, 3 * rateMax);
});

test("an ID that a command frees before it adds the job does not exempt that job from the budgets", () => {
  for (const limit of ["queueShare", "bytesLimit"]) {
    const queue = new TestQueue();
    apply(queue.machine, (batch) => {
      if (limit === "queueShare") batch.setStorageQuota(100_000);
      else batch.changeAuth({ kind: "setLimits", of: { prefix: PREFIX }, values: { maxBytes: 10_000 } });
    });
    queue.addMany(3);
    const [first, second, active] = queue.claim(3);
    queue.run([queue.ackAndClaim(0, [first!, second!])]);
    const large = { payload: new Uint8Array(90_000) };
    const settings = { completedMaxAgeMs: 0 };
    assert.deepEqual(queue.run([add("0", large), add("0", { ...large, settings })]), ["applied", limit]);
    assert.equal(queue.txn(add("new", { settings }), add("1", large)), limit);
    queue.run([{ kind: "configure", settings }]);
    assert.equal(queue.txn(queue.ackAndClaim(0, [active!]), add("2", large)), limit);
  }
});

test("one entry cannot rewrite large jobs without limit, and the next entry claims again", () => {
  const queue = new TestQueue();
  queue.addMany(20);
  const error = new Uint8Array(JOB_ERROR_BYTES_MAX);
  for (let i = 0; i < JOB_ERRORS_MAX; i++)
    queue.run([queue.ackAndClaim(0, queue.claim(20), { outcome: "fail", value: error, stack: error })]);
  const { unversioned } = queue.machine;
  const before = unversioned.writtenBytes;
  queue.run(Array.from({ length: 40 }, () => [queue.ackAndClaim(20), queue.register()]).flat());
  assert.ok(unversioned.writtenBytes - before < 32 << 20, `${unversioned.writtenBytes - before} bytes`);
  assert.equal(queue.claim(20).length, 20);
});

test("each entry does a bounded part of the maintenance, and a large queue does not hold up a small one", () => {
  const queue = new TestQueue();
  const { machine } = queue;
  const jobs = 3 * MAINTENANCE_WRITES_MAX;
  queue.addMany(jobs, { delayMs: 10 });
  queue.run([add("small", { delayMs: 15 })], "other/");
  const drain = (): void => {
    while (machine.nextMaintenanceAt() <= 20) {
      const { sequence } = machine.unversioned;
      apply(machine, () => {}, 20);
      assert.ok(machine.unversioned.sequence - sequence < 1.2 * MAINTENANCE_WRITES_MAX);
      assert.equal(queue.counts("other/").waiting, 1);
    }
  };
  drain();
  while (queue.claim(256).length > 0);
  assert.equal(queue.counts().active, jobs);
  apply(machine, (batch) => batch.revokeLease(LEASE));
  drain();
  assert.deepEqual([queue.counts().waiting, queue.counts().workers], [jobs, 0]);
});

test("a group's pause and rate window end on time although the wall clock has stepped back", () => {
  const queue = new TestQueue({ groupRateMax: 1, groupRateWindowMs: 100 });
  const { machine } = queue;
  const setWallClock = (wallMs: number): void => {
    for (machine.begin({ ...nextEntry(machine, () => {}), wallMs }, false); !machine.step(1_000););
  };
  const [paused, limited] = [mapKeyToBytes("paused"), mapKeyToBytes("limited")];
  setWallClock(9 * DAY_MS);
  queue.addMany(2, { group: limited });
  queue.run([{ kind: "pauseGroup", name: paused, forMs: 100 }, add("job", { group: paused })]);
  assert.equal(queue.claim(9).length, 1);
  setWallClock(8 * DAY_MS);
  assert.equal(machine.nextMaintenanceAt(), 100);
  assert.equal(queue.claim(9, 100).length, 2);
});

test("lower default limits hold at once, and higher ones reach more groups than one entry can update", () => {
  const queue = new TestQueue();
  const groups = 2 * MAINTENANCE_WRITES_MAX;
  queue.run(Array.from({ length: 2 * groups }, (_, at) => add(String(at), { group: mapKeyToBytes(String(at % groups)) })));
  queue.run([{ kind: "configure", settings: { groupConcurrency: 0 } }, queue.ackAndClaim(9)]);
  assert.equal(queue.counts().active, 0);
  for (const groupConcurrency of [1, 2]) {
    queue.run([{ kind: "configure", settings: { groupConcurrency } }]);
    while (queue.machine.nextMaintenanceAt() <= 0) queue.run([]);
    while (queue.claim(256).length > 0);
    assert.equal(queue.counts().active, groupConcurrency * groups);
  }
});

test("one entry cannot store progress without limit, and the next entry stores it again", () => {
  const queue = new TestQueue();
  queue.addMany(1);
  const error = new Uint8Array(JOB_ERROR_BYTES_MAX);
  for (let i = 0; i < JOB_ERRORS_MAX; i++) queue.run([queue.ackAndClaim(0, queue.claim(1), { outcome: "fail", value: error })]);
  const { id, token } = queue.claim(1)[0]!;
  const progress = { kind: "progress", lease: LEASE, id, token, value: EMPTY } as const;
  const before = queue.machine.unversioned.writtenBytes;
  const results = queue.run([...Array.from({ length: 400 }, () => progress), add("new")]);
  assert.deepEqual([results[0], ...results.slice(-2)], ["applied", "entryFull", "applied"]);
  assert.ok(queue.machine.unversioned.writtenBytes - before < 1.1 * ENTRY_SUPERSEDED_BYTES_MAX);
  assert.deepEqual(queue.run([progress]), ["applied"]);
});

test("a stored job that holds a slot of no group is rejected", () => {
  const queue = new TestQueue();
  queue.addMany(1);
  queue.claim(1);
  const [FLAGS, HOLDS_SLOT] = [1, 2];
  const edit = (kv: UnpackedKv): UnpackedKv =>
    mapKey(kv.key) === "q/\xffj0" ? { ...kv, value: kv.value.with(FLAGS, HOLDS_SLOT) } : kv;
  assert.ok(restoreEdited(queue.machine, (records) => records.map(edit)) === undefined);
});

/** Copies an f64 from one record's value to another's, and adds `by`. */
function copyNumber(from: readonly [string, number], to: readonly [string, number], by = 0) {
  return (records: UnpackedKv[]): UnpackedKv[] => {
    const viewOf = (key: string): DataView => new DataView(records.find((kv) => mapKey(kv.key) === key)!.value.buffer);
    viewOf(to[0]).setFloat64(to[1], viewOf(from[0]).getFloat64(from[1], true) + by, true);
    return records;
  };
}

test("stored records that would later take each other's position are rejected or tolerated", () => {
  const [TIEBREAK, ORDER] = [24, 32];
  const queue = new TestQueue();
  queue.run([add("ready"), add("delayed", { delayMs: 10 })]);
  queue.run([add("job")], "other/");
  const [ready, delayed, worker] = ["q/\xffjready", "q/\xffjdelayed", `q/\xffw${LEASE}`];
  for (const edit of [
    copyNumber(["q/\xffq", TIEBREAK], ["other/\xffq", TIEBREAK]),
    copyNumber([ready, ORDER], [delayed, ORDER], 1_000),
    copyNumber([worker, TIEBREAK], [worker, TIEBREAK], 1),
  ])
    assert.ok(restoreEdited(queue.machine, edit) === undefined);
  queue.machine = restoreEdited(queue.machine, copyNumber([ready, ORDER], [delayed, ORDER]))!;
  assert.equal(queue.claim(9, 10).length, 2);
});
