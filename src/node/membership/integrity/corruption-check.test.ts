/** Tests members leaving during a data consistency check. The simulator covers the rest. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../../core/batch.ts";
import { CommandBatch } from "../../../core/kv/commands/command.ts";
import { KvMachine } from "../../../core/kv/machine/machine.ts";
import { createTable } from "../../../core/kv/table/packed-table.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import { encodeText } from "../../../host/text.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { CorruptionCheck } from "./corruption-check.ts";

/** The leader of a cluster with these members. */
function fakeLeader(...ids: readonly string[]): Raft {
  return {
    role: "leader",
    id: "a",
    term: 1,
    lastIndex: 1,
    configuration: { members: ids.map((id) => ({ id })) },
  } as unknown as Raft;
}

function apply(kv: KvMachine, build: (batch: CommandBatch) => void): void {
  const batch = new CommandBatch();
  build(batch);
  const { count } = batch;
  const commands = batch.finish().subarray(BATCH_PREFIX_BYTES);
  kv.begin({ index: kv.appliedIndex + 1, term: 1, clockMs: 0, featureLevel: 1, commands, count }, false);
  while (!kv.step(1_000));
}

test("a member left alone after a check started retains no history for it", () => {
  const kv = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const write = (): void =>
    apply(kv, (batch) => {
      // The hash covers 1,000 keys per slice.
      for (let at = 0; at < 1_500; at++) batch.put(encodeText(`key ${at}`), encodeText("value"));
    });
  write();
  const environment = { clock: { now: () => 0 } };
  const context = {
    state: { kv },
    environment,
    options: { corruptionCheckMs: 10 },
    identity: {},
    send: () => true,
  };
  const check = new CorruptionCheck(context as unknown as NodeContext, { onChecked: () => {}, isReceiving: () => false });
  for (const now of [0, 10]) check.poll(fakeLeader("a", "b"), now);
  const writeAndCompact = (): void => {
    write();
    apply(kv, (batch) => batch.compact(kv.revision));
    while (!kv.maintain(1_000));
  };
  writeAndCompact();
  assert.ok(kv.freedRevision < kv.compactRevision, "the hash is not complete");
  const soleMember = fakeLeader("a");
  if (!check.isIdle(soleMember)) check.poll(soleMember, 20);
  writeAndCompact();
  assert.equal(kv.freedRevision, kv.compactRevision);
  assert.ok(check.isIdle(soleMember));
});
