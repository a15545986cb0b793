import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { CommandBatch } from "../commands/command.ts";
import { ResultReader } from "../results/result.ts";
import { createTable } from "../table/packed-table.ts";
import { KvMachine } from "./machine.ts";

test("every command can return a small result, even with no session and no result budget", () => {
  const table = createTable({ hashSeed: { low: 1, high: 2 } });
  const machine = new KvMachine({ table, history: { maxRevisions: 10, maxBytes: 1 << 20 } });
  machine.setMaxResultBytes(0);
  const batch = new CommandBatch();
  const rewrite = (bytes: number): void => batch.put(Uint8Array.of(1), new Uint8Array(bytes), { prevKv: true });
  for (let key = 0; key < 256; key++) batch.put(Uint8Array.of(2, key), new Uint8Array(10));
  for (const bytes of [3_000, 3_000, 5_000]) rewrite(bytes);
  // Only this result is long even without its values.
  batch.deleteRange({ start: Uint8Array.of(2), end: undefined }, { prevKv: true });
  rewrite(0);
  const { count } = batch;
  const commands = batch.finish().subarray(BATCH_PREFIX_BYTES);
  machine.begin({ index: 1, term: 1, clockMs: 0, featureLevel: 1, commands, count }, true);
  while (!machine.step(1_000));
  const reader = new ResultReader(machine.results());
  const areCut = Array.from({ length: count }, () => reader.next() && reader.truncated);
  assert.deepEqual(areCut.slice(256), [false, false, false, true, false]);
  assert.equal(reader.prevKv()?.value.length, 5_000);
});
