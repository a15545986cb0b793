/** What the reference model leaves out: sizes, budgets and the limits on work. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import type { UnpackedKv } from "../../../core/kv/table/packed-kv.ts";
import { apply, newMachine, nextEntry } from "../../../core/kv/test/apply-helpers.ts";
import { readAckAndClaimResult, type EncodedClaim } from "../commands/ack-and-claim-result.ts";
import type { QueueCommand, OpeningCommand } from "../commands/queue-command.ts";
import { countJobs } from "./reads/queue-lookups.ts";
import type { StoredSettings } from "../commands/queue-settings.ts";
import { addCommand, registerCommand } from "../test/queue-commands.ts";
import { restoreEdited } from "../test/queue-fuzzer.ts";
import { MAINTENANCE_WRITES_MAX } from "../../../core/kv/machine/entry-applier.ts";
import { JOB_ERROR_BYTES_MAX, QUEUE_CLAIM_BYTES_MAX, JOB_INLINE_BYTES_MAX } from "../limits.ts";
import { JOB_ERRORS_MAX } from "./records/queue-records.ts";
import { ENTRY_WRITTEN_BYTES_MAX } from "../../../core/kv/state/feature-machine.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";
import type { Ack } from "../commands/run-commands.ts";
import { encodeJobReference } from "../commands/job-reference.ts";
import { JOB_FIXED_BYTES } from "./records/job-record.ts";

const PREFIX = "q/";
const LEASE = "0000000000000001";
const EMPTY = new Uint8Array(0);
const MIB = 1 << 20;
const DAY_MS = 86_400_000;
const PARENT = {
  reference: encodeJobReference(mapKeyToBytes(PREFIX), mapKeyToBytes("parent")),
  ifFailed: "wait",
  isNew: true,
} as const;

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

  register(): OpeningCommand {
    return registerCommand(LEASE, { serial: ++this.#serial });
  }

  ackAndClaim(maxJobs: number, claims: readonly EncodedClaim[] = [], fields: Partial<Ack> = {}): QueueCommand {
    const rest = { outcome: "complete", delayMs: 0, value: EMPTY, stack: EMPTY, ...fields } as const;
    const acks = claims.map(({ id, token }) => ({ id, token, ...rest }));
    const limits = { maxJobs, maxBytes: QUEUE_CLAIM_BYTES_MAX, line: "ready" } as const;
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

  claim(maxJobs: number, clockMs?: number): readonly EncodedClaim[] {
    const command = this.ackAndClaim(maxJobs);
    const results = apply(this.machine, (batch) => batch.record(QUEUE_COMMAND_SET, mapKeyToBytes(PREFIX), command), clockMs);
    results.next();
    return readAckAndClaimResult(results.body())!.claims;
  }

  addMany(count: number, fields: Parameters<typeof add>[1] = {}): void {
    this.run(Array.from({ length: count }, (_, at) => add(String(at), fields)));
  }

  /** Returns the bytes that the action writes. */
  costOf(action: () => void): number {
    const before = this.machine.unversioned.writtenBytes;
    action();
    return this.machine.unversioned.writtenBytes - before;
  }

  getCounts(prefix = PREFIX): ReturnType<typeof countJobs> {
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
  queue.addMany(200, { payload: new Uint8Array(JOB_INLINE_BYTES_MAX) });
  const cycles = Array.from({ length: 400 }, () => [queue.ackAndClaim(200), queue.register()]).flat();
  const cost = queue.costOf(() => assert.deepEqual(queue.run([...cycles, add("new")]).slice(-2), ["entryFull", "applied"]));
  assert.ok(cost < 1.1 * ENTRY_WRITTEN_BYTES_MAX, `${cost} bytes`);
  assert.equal(queue.claim(20).length, 20);
});

test("a full entry rejects the first row of a log instead of dropping it, and admits the rows of other logs", () => {
  const queue = new TestQueue();
  queue.addMany(200, { payload: new Uint8Array(JOB_INLINE_BYTES_MAX) });
  const log = (id: string) => ({ kind: "log", id: Buffer.from(id), row: new Uint8Array(1), maxRows: Infinity }) as const;
  queue.run([log("0")]);
  const cycles = Array.from({ length: 400 }, () => [queue.ackAndClaim(200), queue.register()]).flat();
  assert.deepEqual(queue.run([...cycles, log("0"), log("1")]).slice(-2), ["applied", "entryFull"]);
});

test("a flow that names a large completed job as its child many times copies the result once, or is rejected whole", () => {
  const queue = new TestQueue();
  queue.run([add("large")]);
  queue.run([queue.ackAndClaim(0, queue.claim(1), { value: new Uint8Array(MIB) })]);
  const addFlow = (length: number): string =>
    queue.txn(add("parent", { waitsForChildren: true }), ...Array.from({ length }, () => add("large", { parent: PARENT })));
  assert.equal(
    queue.costOf(() => assert.equal(addFlow(100), "txnTooCostly")),
    0,
  );
  assert.ok(queue.costOf(() => assert.equal(addFlow(10), "applied")) < 1.1 * MIB);
  assert.equal(queue.getCounts().waiting, 1, "the parent has no child to wait for");
});

test("a flow whose jobs fit only one by one is rejected whole", () => {
  const queue = new TestQueue();
  apply(queue.machine, (batch) => batch.setStorageQuota(100_000));
  const children = Array.from({ length: 100 }, (_, at) => add(String(at), { parent: PARENT, payload: new Uint8Array(1_000) }));
  assert.equal(queue.txn(add("parent", { waitsForChildren: true }), ...children), "queueShare");
  assert.equal(queue.getCounts().waiting, 0);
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
      assert.equal(queue.getCounts("other/").waiting, 1);
    }
  };
  drain();
  while (queue.claim(256).length > 0);
  assert.equal(queue.getCounts().active, jobs);
  apply(machine, (batch) => batch.revokeLease(LEASE));
  drain();
  assert.deepEqual([queue.getCounts().waiting, queue.getCounts().workers], [jobs, 0]);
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
  assert.equal(queue.getCounts().active, 0);
  for (const groupConcurrency of [1, 2]) {
    queue.run([{ kind: "configure", settings: { groupConcurrency } }]);
    while (queue.machine.nextMaintenanceAt() <= 0) queue.run([]);
    while (queue.claim(256).length > 0);
    assert.equal(queue.getCounts().active, groupConcurrency * groups);
  }
});

test("a log row or a progress report costs its own size, however large the job and its log are", () => {
  const queue = new TestQueue();
  queue.addMany(1, { payload: new Uint8Array(MIB), metadata: new Uint8Array(JOB_INLINE_BYTES_MAX) });
  const error = new Uint8Array(JOB_ERROR_BYTES_MAX);
  for (let i = 0; i < JOB_ERRORS_MAX; i++) queue.run([queue.ackAndClaim(0, queue.claim(1), { outcome: "fail", value: error })]);
  const { id, token } = queue.claim(1)[0]!;
  const value = new Uint8Array(100);
  for (const command of [
    { kind: "progress", lease: LEASE, id, token, value },
    { kind: "log", id, row: value, maxRows: Infinity },
  ] as const) {
    assert.deepEqual(new Set(queue.run(Array.from({ length: 20_000 }, () => command))), new Set(["applied"]));
    const cost = queue.costOf(() => queue.run([command]));
    assert.ok(cost < 3 * value.length, `${command.kind} writes ${cost} bytes`);
  }
});

test("a job that waits for its first run has only the fixed part of the record", () => {
  const queue = new TestQueue();
  queue.addMany(1, { priority: 7 });
  const { store } = queue.machine.features.queues;
  assert.equal(store.records.value(store.findJob(mapKeyToBytes(PREFIX), mapKeyToBytes("0"))).length, JOB_FIXED_BYTES);
});

test("a stored job that holds a slot of no group is rejected", () => {
  const queue = new TestQueue();
  queue.addMany(1);
  queue.claim(1);
  const [FLAGS, HOLDS_SLOT] = [1, 0x40];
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
  const [TIEBREAK, ORDER] = [24, 42];
  const queue = new TestQueue();
  queue.run([add("ready", { priority: 1 }), add("delayed", { delayMs: 10, priority: 1 })]);
  queue.run([add("job")], "other/");
  const [ready, delayed, worker] = ["q/\xffjready", "q/\xffjdelayed", `q/\xffw${LEASE}`];
  for (const edit of [
    copyNumber(["q/\xffq", TIEBREAK], ["other/\xffq", TIEBREAK]),
    copyNumber([ready, TIEBREAK], [delayed, ORDER], 1_000),
    copyNumber([worker, TIEBREAK], [worker, TIEBREAK], 1),
  ])
    assert.ok(restoreEdited(queue.machine, edit) === undefined);
  queue.machine = restoreEdited(queue.machine, copyNumber([ready, TIEBREAK], [delayed, ORDER]))!;
  assert.equal(queue.claim(9, 10).length, 2);
});

test("an add counts toward the limits if an import of its transaction may free its ID", () => {
  const queue = new TestQueue({ maxBacklog: 1 });
  queue.run([add("job", { nowMs: 1 })]);
  const failure = { kind: "importJob", id: mapKeyToBytes("job"), addedAt: 1, state: "failed", at: 0 } as const;
  assert.deepEqual([queue.txn(add("job")), queue.txn(failure, add("job"))], ["applied", "maxBacklog"]);
});
