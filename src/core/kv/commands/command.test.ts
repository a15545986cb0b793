import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { createCaller } from "../auth/caller.ts";
import { CommandBatch, CommandReader } from "./command.ts";
import { CommandError, type RejectionCode } from "../rejections.ts";
import { KEY_BYTES_MAX, REQUEST_BYTES_MAX, TTL_MS_MAX } from "../../limits.ts";
import { KvMachine } from "../machine/machine.ts";
import { ResultReader } from "../results/result.ts";
import { bytesOf, textOf } from "../test/model.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { COMMAND_HEADER_BYTES, OP_PUT } from "./command-header.ts";
import { stateHash } from "../test/state-hash.ts";

const a = bytesOf("a");

function commandsOf(batch: CommandBatch): Uint8Array {
  return batch.finish().subarray(BATCH_PREFIX_BYTES);
}

function rejectionOf(build: (batch: CommandBatch) => void): RejectionCode | undefined {
  const batch = new CommandBatch();
  try {
    build(batch);
  } catch (error) {
    assert(error instanceof CommandError);
    assert.equal(batch.count, 0, "nothing was added");
    assert.equal(batch.bytes, 0);
    return error.rejection.code;
  }
  return undefined;
}

function applyBytes(machine: KvMachine, commands: Uint8Array, count: number): (RejectionCode | undefined)[] {
  machine.begin({ index: machine.appliedIndex + 1, term: 1, clockMs: 0, featureLevel: 1, commands, count }, true);
  for (let steps = 0; !machine.step(10); steps++) assert(steps < 10_000, "applying an entry terminates");
  const reader = new ResultReader(machine.results());
  const rejections: (RejectionCode | undefined)[] = [];
  while (reader.next()) rejections.push(reader.rejection?.code);
  return rejections;
}

test("a batch reserves its prefix and counts its commands", () => {
  const batch = new CommandBatch(1);
  batch.put(a, bytesOf("value"));
  batch.deleteKey(a);
  assert.equal(batch.count, 2);
  assert.equal(batch.bytes, 2 * COMMAND_HEADER_BYTES + 7);
  const record = batch.finish();
  assert.equal(record.byteOffset, 0);
  assert.equal(record.length, BATCH_PREFIX_BYTES + 2 * COMMAND_HEADER_BYTES + 7);
  assert.deepEqual([...record.subarray(0, BATCH_PREFIX_BYTES)], Array(BATCH_PREFIX_BYTES).fill(0));
  assert.equal(batch.count, 0);
  assert.equal(batch.finish().length, BATCH_PREFIX_BYTES, "an empty batch consists of the prefix");
});

/** @guarantee bounded-memory */
test("a finished batch uses at most twice its length in memory", () => {
  const batch = new CommandBatch(4_096);
  for (const valueBytes of [0, 100, 2_000, 5_000, 70_000]) {
    batch.put(a, new Uint8Array(valueBytes));
    const record = batch.finish();
    assert(record.buffer.byteLength <= 2 * record.length, `${record.buffer.byteLength} for ${record.length}`);
  }
});

test("batches of varying sizes allocate one buffer each, and contain nothing of earlier ones", () => {
  const build = (puts: number, hasCaller: boolean): Uint8Array => {
    const batch = new CommandBatch();
    for (let put = 0; put < puts; put++) batch.put(a, new Uint8Array(60).fill(puts));
    if (hasCaller) batch.setCaller(createCaller({ user: "ann" }));
    return batch.finish();
  };
  const first = build(3, false);
  const copy = first.slice();
  build(2_000, true);
  const before = process.memoryUsage().arrayBuffers;
  const records = [2_000, 3, 1_500, 3, 2_000].map((puts) => build(puts, false));
  const allocatedBytes = process.memoryUsage().arrayBuffers - before;
  assert(allocatedBytes < 1.1 * records.reduce((sum, { length }) => sum + length, 0), `${allocatedBytes} bytes`);
  for (const record of records) assert.equal(record.buffer.byteLength, record.length);
  assert.deepEqual([first, records[1]], [copy, copy]);
});

test("the reader returns the commands that the builder wrote", () => {
  const batch = new CommandBatch();
  batch.put(a, bytesOf("v"), { ttlMs: 5 });
  batch.put(a, bytesOf("w"), { lease: "ff" });
  batch.compareAndSwap(a, bytesOf("old"), bytesOf("new"));
  const reader = new CommandReader();
  reader.open(commandsOf(batch), 1);
  assert.equal(reader.next(), undefined);
  assert.deepEqual([reader.op, textOf(reader.key()), textOf(reader.value()), reader.ttlMs], [OP_PUT, "a", "v", 5]);
  assert.equal(reader.next(), undefined);
  assert.deepEqual([textOf(reader.value()), reader.lease], ["w", "00000000000000ff"]);
  assert.equal(reader.next(), undefined);
  assert.deepEqual([textOf(reader.expected()), textOf(reader.value())], ["old", "new"]);
  assert.equal(reader.next(), "end");
});

test("the builder rejects a command that no member would apply", () => {
  const empty = new Uint8Array(0);
  const long = new Uint8Array(KEY_BYTES_MAX + 1);
  assert.equal(
    rejectionOf((batch) => batch.put(empty, a)),
    "keyBytes",
  );
  assert.equal(
    rejectionOf((batch) => batch.put(long, a)),
    "keyBytes",
  );
  assert.equal(
    rejectionOf((batch) => batch.put(long.subarray(1), empty)),
    undefined,
  );
  assert.equal(
    rejectionOf((batch) => batch.deleteKey(empty)),
    "keyBytes",
  );
  assert.equal(
    rejectionOf((batch) => batch.deleteRange({ start: empty, end: undefined })),
    undefined,
  );
  assert.equal(
    rejectionOf((batch) => batch.deleteRange({ start: long, end: long })),
    undefined,
    "a bound may be one byte longer than a key",
  );
  assert.equal(
    rejectionOf((batch) => batch.deleteRange({ start: a, end: new Uint8Array(KEY_BYTES_MAX + 2) })),
    "keyBytes",
  );
  const maxValueBytes = REQUEST_BYTES_MAX - COMMAND_HEADER_BYTES - 1;
  assert.equal(
    rejectionOf((batch) => batch.put(a, new Uint8Array(maxValueBytes))),
    undefined,
  );
  assert.equal(
    rejectionOf((batch) => batch.put(a, new Uint8Array(maxValueBytes + 1))),
    "requestBytes",
  );
  for (const ttlMs of [0, -1, 0.5, Number.NaN, Number.POSITIVE_INFINITY, TTL_MS_MAX + 1]) {
    assert.equal(
      rejectionOf((batch) => batch.put(a, a, { ttlMs })),
      "ttlMs",
      String(ttlMs),
    );
  }
  assert.equal(
    rejectionOf((batch) => batch.put(a, a, { ttlMs: TTL_MS_MAX })),
    undefined,
  );
  assert.equal(
    rejectionOf((batch) => batch.put(a, a, { ttlMs: 1, lease: "1" })),
    "leaseAndTtl",
  );
  for (const lease of ["", "0", "xyz", "A", "12345678123456781"]) {
    assert.equal(
      rejectionOf((batch) => batch.put(a, a, { lease })),
      "leaseId",
      lease,
    );
  }
});

test("a command that the builder would reject is rejected at apply time, and later commands are applied", () => {
  const fields: { readonly offset: number; readonly value: number; readonly code: RejectionCode }[] = [
    { offset: 4, value: 0, code: "unsupported" },
    { offset: 4, value: 9, code: "malformed" },
    { offset: 4, value: 200, code: "unsupported" },
    { offset: 5, value: 128, code: "malformed" },
    { offset: 5, value: 16, code: "unsupported" },
    { offset: 6, value: 1, code: "unsupported" },
    { offset: 8, value: 0, code: "malformed" },
    { offset: 12, value: 200, code: "malformed" },
    { offset: 16, value: 1, code: "malformed" },
  ];
  for (const { offset, value, code } of fields) {
    const batch = new CommandBatch();
    batch.put(a, bytesOf("first"));
    batch.put(a, bytesOf("second"));
    const commands = commandsOf(batch).slice();
    commands[offset] = value;
    const machine = new KvMachine({ table: createSimpleTable() });
    assert.deepEqual(applyBytes(machine, commands, 2), [code, undefined], `byte ${offset}`);
    assert.equal(machine.revision, 2);
  }
});

test("a batch ends at the first invalid command length, regardless of its count", () => {
  const batch = new CommandBatch();
  batch.put(a, a);
  const commands = commandsOf(batch).slice();
  assert.deepEqual(applyBytes(new KvMachine({ table: createSimpleTable() }), commands, 4_000_000_000), [undefined]);
  commands[0] = 3;
  assert.deepEqual(applyBytes(new KvMachine({ table: createSimpleTable() }), commands, 1), []);
});

test("a put with an unknown lease is rejected with the lease ID, and nothing is written", () => {
  const batch = new CommandBatch();
  batch.put(a, a, { lease: "abc" });
  const machine = new KvMachine({ table: createSimpleTable() });
  machine.begin({ index: 1, term: 1, clockMs: 0, featureLevel: 1, commands: commandsOf(batch), count: 1 }, true);
  assert.equal(machine.step(1) || machine.step(1), true);
  const reader = new ResultReader(machine.results());
  assert.equal(reader.next(), true);
  assert.deepEqual(reader.rejection, { code: "leaseNotFound", max: 0, lease: "0000000000000abc" });
  assert.equal(machine.revision, 1);
});

/** @guarantee identical-members */
test("random bytes are applied safely and identically on all members", async () => {
  await fc.assert(
    fc.property(fc.array(fc.uint8Array({ maxLength: 200 }), { maxLength: 8 }), fc.nat(100), (batches, count) => {
      const members = [new KvMachine({ table: createSimpleTable() }), new KvMachine({ table: createSimpleTable() })];
      for (const bytes of batches) {
        for (const machine of members) applyBytes(machine, bytes, count);
      }
      assert.equal(stateHash(members[0]!), stateHash(members[1]!));
    }),
  );
});

/** @guarantee identical-members */
test("a corrupted batch is applied safely", async () => {
  const key = fc.constantFrom(bytesOf("a"), bytesOf("b"), bytesOf("abc"));
  const command = fc.oneof(
    fc.record({ kind: fc.constant("put"), key, ttlMs: fc.option(fc.integer({ min: 1, max: 9 }), { nil: undefined }) }),
    fc.record({ kind: fc.constant("delete"), key }),
    fc.record({ kind: fc.constant("swap"), key }),
    fc.record({ kind: fc.constantFrom("grant", "renew", "revoke", "attach"), key }),
  );
  const change = fc.record({
    offset: fc.nat(10_000),
    to: fc.oneof(fc.constantFrom(0, 1, 4, 8, 16, 20, 255), fc.integer({ min: 0, max: 255 })),
  });
  await fc.assert(
    fc.property(
      fc.array(command, { minLength: 1, maxLength: 8 }),
      fc.array(change, { minLength: 1, maxLength: 6 }),
      (commands, changes) => {
        const batch = new CommandBatch();
        for (const item of commands) {
          if (item.kind === "put") batch.put(item.key, bytesOf("value"), "ttlMs" in item ? { ttlMs: item.ttlMs } : {});
          else if (item.kind === "grant") batch.grantLease("7", 5);
          else if (item.kind === "renew") batch.renewLeases(["7", "10000"]);
          else if (item.kind === "revoke") batch.revokeLease("7");
          else if (item.kind === "attach") batch.put(item.key, bytesOf("value"), { lease: "7" });
          else if (item.kind === "delete") batch.deleteRange({ start: item.key, end: undefined }, { prevKv: true });
          else batch.compareAndSwap(item.key, bytesOf("value"), bytesOf("other"));
        }
        const bytes = commandsOf(batch).slice();
        for (const { offset, to } of changes) bytes[offset % bytes.length] = to;
        const machine = new KvMachine({ table: createSimpleTable() });
        assert(applyBytes(machine, bytes, commands.length).length <= commands.length);
        stateHash(machine);
      },
    ),
    { numRuns: 500 },
  );
});

test("splitting off the last command equals building two batches", () => {
  const [both, first, last] = [new CommandBatch(), new CommandBatch(), new CommandBatch()];
  for (const batch of [both, first]) batch.put(a, bytesOf("first"));
  for (const batch of [both, last]) batch.deleteRange({ start: a, end: undefined }, { prevKv: true });
  const split = both.splitLast();
  const contents = (batch: CommandBatch): unknown[] => [batch.count, batch.isWide, commandsOf(batch)];
  assert.deepEqual([both, split].map(contents), [first, last].map(contents));
});
