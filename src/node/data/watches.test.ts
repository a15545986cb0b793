import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import type { FromNode } from "../../protocol/messages.ts";
import { NodeWatches } from "./watches.ts";

const allKeys = { start: new Uint8Array(0), end: undefined };

const watchRequest = (watch: number, progressMs: number, creditBytes = 100_000): Parameters<NodeWatches["add"]>[0] => ({
  kind: "watch",
  call: watch,
  interval: allKeys,
  fromRevision: undefined,
  initial: false,
  prevKv: false,
  only: undefined,
  ifCompacted: "throw",
  progressMs,
  creditBytes,
});

function put(machine: KvMachine): void {
  const batch = new CommandBatch();
  batch.put(Uint8Array.of(1), Uint8Array.of(2));
  const commands = batch.finish().subarray(BATCH_PREFIX_BYTES);
  machine.begin({ index: machine.appliedIndex + 1, term: 1, clockMs: 0, featureLevel: 1, commands, count: 1 }, false);
  while (!machine.step(10));
}

test("an event for 1,000 watches is packed once", () => {
  const posted: FromNode[] = [];
  const machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const watches = new NodeWatches(machine, (message) => posted.push(message));
  for (let id = 1; id <= 1_000; id++) watches.add(watchRequest(id, 10_000), 0);
  posted.length = 0;
  put(machine);
  watches.pump(1);
  const outputs = posted.map((message) => (message.kind === "watchUpdate" ? message : assert.fail(message.kind)));
  assert.deepEqual(
    outputs.map(({ call }) => call).toSorted((a, b) => a - b),
    Array.from({ length: 1_000 }, (_, i) => i + 1),
  );
  assert.equal(new Set(outputs.map(({ bytes }) => bytes.buffer)).size, 1);
});

test("a watch gets progress only after a whole idle interval", () => {
  const posted: FromNode[] = [];
  const machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const watches = new NodeWatches(machine, (message) => posted.push(message));
  watches.add(watchRequest(1, 1_000), 0);
  watches.add(watchRequest(2, 300), 0);
  watches.remove(2);
  const progressAt: number[] = [];
  for (let now = 10; now <= 4_000; now += 10) {
    if (now === 700 || now === 1_500) put(machine);
    const before = posted.length;
    watches.pump(now);
    if (posted.slice(before).some((message) => message.kind === "watchUpdate" && message.type === "progress"))
      progressAt.push(now);
  }
  assert.deepEqual(progressAt, [2_500, 3_500]);
  assert.equal(watches.deadline, 4_500);
});

test("a watch gets no further progress until its reader consumes the last one", () => {
  const posted: FromNode[] = [];
  const machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const watches = new NodeWatches(machine, (message) => posted.push(message));
  watches.add(watchRequest(1, 10, 640), 0);
  const progress = (): number => posted.filter((message) => message.kind === "watchUpdate" && message.type === "progress").length;
  for (let now = 0; now < 10_000; now += 10) watches.pump(now);
  assert.equal(progress(), 10, "the credit of 640 bytes is enough for ten messages of 64 bytes");
  watches.credit([1], [640]);
  for (let now = 10_000; now < 20_000; now += 10) watches.pump(now);
  assert.equal(progress(), 20);
});

test("a watch without progress sets no deadline", () => {
  const machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const watches = new NodeWatches(machine, () => {});
  watches.add(watchRequest(1, 0), 5);
  assert.equal(watches.deadline, Number.POSITIVE_INFINITY);
});
