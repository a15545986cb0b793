import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import { EngineError } from "../../errors.ts";
import type { FromNode } from "../../protocol/messages.ts";
import { SNAPSHOT_EXPORT_IDLE_MS, SNAPSHOT_EXPORTS_MAX, MaintenanceCalls } from "./maintenance-calls.ts";
import { VERSION } from "../../version.ts";
import { createReadContext } from "./test/read-context.ts";
import type { ReadContext } from "./read-context.ts";

const emptyTable = (): ReturnType<typeof createTable> => createTable({ hashSeed: { low: 1, high: 2 } });

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

function put(machine: KvMachine, count: number): void {
  const batch = new CommandBatch();
  for (let i = 0; i < count; i++) batch.put(bytes(`k${i}`), new Uint8Array(1_000));
  machine.begin(
    {
      index: machine.appliedIndex + 1,
      term: 1,
      clockMs: 0,
      featureLevel: 1,
      commands: batch.finish().subarray(BATCH_PREFIX_BYTES),
      count,
    },
    false,
  );
}

function create(): {
  readonly calls: MaintenanceCalls;
  readonly context: ReadContext;
  readonly machine: KvMachine;
  readonly posted: FromNode[];
} {
  const machine = new KvMachine({ table: emptyTable() });
  put(machine, 500);
  while (!machine.step(100));
  const posted: FromNode[] = [];
  const context = createReadContext(machine, posted);
  return { machine, posted, context, calls: new MaintenanceCalls(context) };
}

const codes = (posted: readonly FromNode[]): unknown[] =>
  posted.map((message) =>
    message.kind === "failed" ? [message.call, message.error.code] : [(message as { readonly call: number }).call, message.kind],
  );

function run(calls: MaintenanceCalls, now = 0): void {
  while (calls.step(now));
}

test("a snapshot chunk is read on demand, and the snapshot's revision stays readable until then", () => {
  const { calls, machine, posted } = create();
  calls.onSnapshot({ kind: "snapshot", call: 1, snapshot: 0, timeoutMs: 10 }, 0);
  run(calls);
  const { revision, compactRevision, appliedIndex: index, clockMs } = machine;
  assert.deepEqual(posted.pop(), {
    kind: "snapshot",
    call: 1,
    description: { revision, sequence: 0, compactRevision, index, clockMs, featureLevel: 1, writtenBy: VERSION },
    bytes: new Uint8Array(0),
    last: false,
  });
  let receivedBytes = 0;
  for (let call = 2; ; call++) {
    calls.onSnapshot({ kind: "snapshot", call, snapshot: 1, timeoutMs: 10 }, 0);
    run(calls);
    const chunk = posted.pop() as FromNode & { readonly kind: "snapshot" };
    assert.deepEqual([posted.length, chunk.call, chunk.kind], [0, call, "snapshot"]);
    assert.ok(chunk.bytes.byteLength <= 130 << 10);
    receivedBytes += chunk.bytes.byteLength;
    if (chunk.last) break;
  }
  assert.ok(receivedBytes > 500_000);
  calls.cancel(1);
  assert.equal(calls.expireAt, Number.POSITIVE_INFINITY);
});

test("a snapshot starts only between entries, but continues while an entry is being applied", () => {
  const { calls, machine, posted } = create();
  calls.onSnapshot({ kind: "snapshot", call: 1, snapshot: 0, timeoutMs: 10 }, 0);
  run(calls);
  put(machine, 50);
  machine.step(10);
  calls.onSnapshot({ kind: "snapshot", call: 2, snapshot: 0, timeoutMs: 10 }, 0);
  calls.onSnapshot({ kind: "snapshot", call: 3, snapshot: 1, timeoutMs: 10 }, 0);
  calls.onHash({ kind: "hash", call: 4, revision: 0, timeoutMs: 10 }, 0);
  run(calls);
  assert.deepEqual(codes(posted.splice(0)), [
    [1, "snapshot"],
    [4, "hash"],
    [3, "snapshot"],
  ]);
  while (!machine.step(10));
  run(calls);
  assert.deepEqual(codes(posted), [[2, "snapshot"]]);
});

/** @guarantee snapshots */
test("concurrent snapshots are limited, and an unread snapshot is abandoned", () => {
  const { calls, machine, posted } = create();
  for (let call = 1; call <= SNAPSHOT_EXPORTS_MAX + 1; call++)
    calls.onSnapshot({ kind: "snapshot", call, snapshot: 0, timeoutMs: 10 }, 0);
  run(calls);
  assert.deepEqual(codes(posted.splice(0)).at(-1), [SNAPSHOT_EXPORTS_MAX + 1, "OVERLOADED"]);
  for (let call = 2; call <= SNAPSHOT_EXPORTS_MAX; call++) calls.cancel(call);
  assert.equal(calls.expire(SNAPSHOT_EXPORT_IDLE_MS - 1), SNAPSHOT_EXPORT_IDLE_MS);
  calls.onSnapshot({ kind: "snapshot", call: 20, snapshot: 1, timeoutMs: 10 }, SNAPSHOT_EXPORT_IDLE_MS - 1);
  run(calls, SNAPSHOT_EXPORT_IDLE_MS - 1);
  assert.equal(calls.expire(2 * SNAPSHOT_EXPORT_IDLE_MS - 2), 2 * SNAPSHOT_EXPORT_IDLE_MS - 1);
  assert.equal(calls.expire(2 * SNAPSHOT_EXPORT_IDLE_MS - 1), Number.POSITIVE_INFINITY);
  calls.onSnapshot({ kind: "snapshot", call: 21, snapshot: 1, timeoutMs: 10 }, 2 * SNAPSHOT_EXPORT_IDLE_MS);
  run(calls);
  assert.deepEqual(codes(posted), [
    [20, "snapshot"],
    [21, "TIMEOUT"],
  ]);
  // History before the current revision is no longer pinned.
  const batch = new CommandBatch();
  batch.compact(machine.revision);
  machine.begin(
    {
      index: machine.appliedIndex + 1,
      term: 1,
      clockMs: 0,
      featureLevel: 1,
      commands: batch.finish().subarray(BATCH_PREFIX_BYTES),
      count: 1,
    },
    false,
  );
  while (!machine.step(10));
  while (!machine.maintain(1_000));
  assert.equal(machine.freedRevision, machine.compactRevision);
});

test("a call gets one error if it times out or its node stops, and none if it is canceled", () => {
  const { calls, posted } = create();
  calls.onHash({ kind: "hash", call: 1, revision: 0, timeoutMs: 10 }, 0);
  calls.onHash({ kind: "hash", call: 2, revision: 0, timeoutMs: 20 }, 0);
  calls.onHash({ kind: "hash", call: 3, revision: 99_999, timeoutMs: 30 }, 0);
  assert.equal(calls.expire(10), 20);
  calls.cancel(2);
  run(calls);
  calls.onHash({ kind: "hash", call: 4, revision: 0, timeoutMs: 10 }, 0);
  calls.onSnapshot({ kind: "snapshot", call: 5, snapshot: 0, timeoutMs: 10 }, 0);
  calls.failAll(() => new EngineError("CLOSED", "closed", {}));
  run(calls);
  assert.deepEqual(codes(posted), [
    [1, "TIMEOUT"],
    [3, "FUTURE_REVISION"],
    [4, "CLOSED"],
    [5, "CLOSED"],
  ]);
});

test("when a snapshot replaces the state, a hash restarts and a snapshot continues with the old state", () => {
  const { calls, posted, context } = create();
  calls.onSnapshot({ kind: "snapshot", call: 1, snapshot: 0, timeoutMs: 10 }, 0);
  calls.onHash({ kind: "hash", call: 2, revision: 0, timeoutMs: 10 }, 0);
  context.machine = new KvMachine({ table: emptyTable() });
  calls.onStateReplaced();
  run(calls);
  assert.deepEqual(codes(posted), [
    [2, "hash"],
    [1, "snapshot"],
  ]);
  assert.equal((posted[0] as FromNode & { readonly kind: "hash" }).revision, 1);
});
