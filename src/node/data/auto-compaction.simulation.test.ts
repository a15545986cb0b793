import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import { EngineError } from "../../errors.ts";
import { createTestCluster } from "../../testing/test-cluster.ts";
import { isManualOnly, type RetentionPolicy } from "../context/retention-policy.ts";
import { AutoCompactor } from "./auto-compaction.ts";
import type { StateBatch } from "../context/replicated-state.ts";

const KEY = new Uint8Array([107]);
const LIMITS = { maxHistoryRevisions: 100_000, maxHistoryBytes: 67_108_864 };

function rules(overrides: Partial<RetentionPolicy>): RetentionPolicy {
  return { historyMs: 60_000, minHistoryRevisions: 0, ...LIMITS, ...overrides };
}

function create(): KvMachine {
  return new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
}

function apply(machine: KvMachine, clockMs: number, batch: Pick<StateBatch, "record" | "commands">): void {
  const commands = batch.record.subarray(BATCH_PREFIX_BYTES);
  machine.begin({ index: machine.appliedIndex + 1, term: 1, clockMs, featureLevel: 1, commands, count: batch.commands }, false);
  while (!machine.step(1_000));
}

function put(machine: KvMachine, clockMs: number, count = 1): void {
  const batch = new CommandBatch();
  for (let i = 0; i < count; i++) batch.put(KEY, KEY);
  apply(machine, clockMs, { record: batch.finish(), commands: count });
}

test("history is compacted within a sixtieth of the retention period after it expires, and never before", () => {
  const machine = create();
  const compactor = new AutoCompactor(rules({}), machine);
  const createdAt: number[] = [0, 0];
  for (let clockMs = 0; clockMs < 300_000; clockMs += 700) {
    put(machine, clockMs);
    createdAt[machine.revision] = clockMs;
    compactor.observe(machine);
    const batch = compactor.nextBatch(machine, clockMs);
    if (batch !== undefined) apply(machine, clockMs, batch);
    // The state as of a minute ago is still readable.
    const minuteAgoRevision = createdAt.findLastIndex((at) => at <= clockMs - 60_000);
    assert.ok(
      machine.readableFrom <= Math.max(1, minuteAgoRevision),
      `at ${clockMs} from ${machine.readableFrom}, not ${minuteAgoRevision}`,
    );
    if (clockMs > 62_100) assert.ok(createdAt[machine.readableFrom + 1]! > clockMs - 62_100, "expired history is compacted");
  }
  assert.ok(machine.readableFrom > 300);
});

test("without further writes, all but the last revisions are compacted on time, and then the keeper goes idle", () => {
  const machine = create();
  const compactor = new AutoCompactor(rules({ minHistoryRevisions: 3 }), machine);
  put(machine, 1_000, 50);
  compactor.observe(machine);
  put(machine, 1_001, 50);
  compactor.observe(machine);
  let now = 1_001;
  for (let i = 0; i < 10; i++) {
    const at = compactor.dueAt(machine);
    if (at === Number.POSITIVE_INFINITY) break;
    assert.ok(at > now, "the next deadline is later");
    now = at;
    const batch = compactor.nextBatch(machine, now);
    if (batch !== undefined) apply(machine, now, batch);
  }
  assert.equal(compactor.dueAt(machine), Number.POSITIVE_INFINITY);
  assert.equal(machine.readableFrom, machine.revision - 3);
  assert.ok(now <= 1_001 + 62_000);
});

test("a keeper treats history of unknown age as new", () => {
  const machine = create();
  put(machine, 1_000_000, 100);
  const compactor = new AutoCompactor(rules({}), machine);
  assert.equal(compactor.nextBatch(machine, 1_059_999), undefined);
  const batch = compactor.nextBatch(machine, 1_060_000);
  assert.ok(batch !== undefined);
  apply(machine, 1_060_000, batch);
  assert.equal(machine.readableFrom, machine.revision);
});

test("changed limits are proposed immediately, and unlimited history is kept forever", () => {
  const machine = create();
  put(machine, 0, 100);
  const unlimited = {
    historyMs: Number.POSITIVE_INFINITY,
    minHistoryRevisions: 0,
    maxHistoryRevisions: Number.MAX_SAFE_INTEGER,
    maxHistoryBytes: Number.MAX_SAFE_INTEGER,
  };
  const compactor = new AutoCompactor(unlimited, machine);
  assert.equal(isManualOnly(compactor.policy), true);
  const batch = compactor.nextBatch(machine, 0);
  assert.ok(batch !== undefined);
  apply(machine, 0, batch);
  assert.equal(machine.history.maxRevisions, Number.MAX_SAFE_INTEGER);
  assert.equal(compactor.dueAt(machine), Number.POSITIVE_INFINITY);
  const limited = new AutoCompactor(rules({ maxHistoryRevisions: 10 }), machine);
  assert.equal(isManualOnly(limited.policy), false);
  apply(machine, 0, limited.nextBatch(machine, 0)!);
  assert.equal(machine.readableFrom, machine.revision - 9);
  assert.equal(limited.nextBatch(machine, 0), undefined);
});

/** @guarantee identical-members */
test("all members compact the same history by age, even across leader changes", async () => {
  const cluster = await createTestCluster({ seed: 11, engine: { history: { maxAgeMs: 20_000, minRevisions: 5 } } });
  let leader = await cluster.leader();
  const first = await leader.put("k", "0");
  for (let i = 1; i <= 30; i++) {
    await cluster.clock.advance(1_000);
    if (i % 10 === 0) {
      const old = leader;
      await cluster.crash(old.name);
      leader = await cluster.leader();
      await leader.put("k", String(i));
      await cluster.restart(old.name);
      continue;
    }
    await leader.put("k", String(i));
    if (i === 19)
      assert.equal((await leader.get("k", { revision: first.revision }))?.text(), "0", "this revision is not yet too old");
  }
  await cluster.settle();
  const { revision } = (await leader.get("k"))! && (await leader.range({ all: true }));
  const readable: number[] = [];
  for (const engine of cluster.engines) {
    const options = { consistency: "eventual", minRevision: revision } as const;
    const error: unknown = await engine.get("k", { ...options, revision: first.revision }).catch((thrown: unknown) => thrown);
    assert.ok(EngineError.is(error, "COMPACTED"), String(error));
    readable.push(error.details.compactRevision);
  }
  assert.equal(new Set(readable).size, 1, `the first readable revisions of the members are ${readable.join(" ")}`);
  assert.ok(
    readable[0]! > first.revision && readable[0]! <= revision - 15,
    `${readable[0]} of ${revision}: 20 s of history are retained`,
  );
  await cluster.clock.advance(60_000);
  const error: unknown = await leader.get("k", { revision: revision - 6 }).catch((thrown: unknown) => thrown);
  assert.ok(EngineError.is(error, "COMPACTED"), "history is compacted without writes, too");
  assert.equal((await leader.get("k", { revision: revision - 5 }))?.text(), "25", "the last five revisions are retained");
  await cluster.close();
});

test("the age of the oldest revision shows when the revision limit shortens history", () => {
  for (const ageMs of [3_600_000, Number.POSITIVE_INFINITY]) {
    const machine = create();
    const compactor = new AutoCompactor(rules({ historyMs: ageMs, maxHistoryRevisions: 100 }), machine);
    for (let second = 1; second <= 300; second++) {
      put(machine, 1_000 * second);
      compactor.observe(machine);
      const batch = compactor.nextBatch(machine, 1_000 * second);
      if (batch !== undefined) apply(machine, 1_000 * second, batch);
      assert.equal(compactor.oldestRevisionAgeMs(machine), 1_000 * (machine.revision - machine.readableFrom));
    }
    assert.ok(machine.readableFrom > 100);
  }
});
