import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { CommandBatch } from "../commands/command.ts";
import { ResultReader } from "../results/result.ts";
import { createTable } from "../table/packed-table.ts";
import { KvMachine } from "./machine.ts";

test("every command can return a small result, even with no session and no result budget", () => {
  const table = createTable({ hashSeed: { low: 1, high: 2 } });
  const machine = new KvMachine({ table, history: { revisionsMax: 10, bytesMax: 1 << 20 } });
  machine.boundResults(0);
  // Each put requests the previous value.
  const sizes = [4_000, 4_000, 5_000, 4_000, 0];
  const batch = new CommandBatch();
  for (const bytes of sizes) batch.put(Uint8Array.of(1), new Uint8Array(bytes), { prevKv: true });
  const commands = batch.finish().subarray(BATCH_PREFIX_BYTES);
  machine.begin({ index: 1, term: 1, clockMs: 0, featureLevel: 1, commands, count: sizes.length }, true);
  while (!machine.step(1_000));
  const reader = new ResultReader(machine.results());
  assert.deepEqual(
    sizes.map(() => reader.next() && reader.cut),
    [false, false, false, true, false],
  );
});
