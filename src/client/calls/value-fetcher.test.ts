import assert from "node:assert/strict";
import { test } from "node:test";
import { ByteWriter } from "../../core/bytes.ts";
import { FLAG_RESULT_TRUNCATED, FLAG_RESULT_OMITS, RESULT_HEADER_BYTES } from "../../core/kv/results/result.ts";
import { writeUnpackedKv } from "../../core/kv/table/packed-kv.ts";
import { EngineError } from "../../errors.ts";
import { SimMachine, SimProcess } from "../../testing/simulated/sim-process.ts";
import { SimScheduler } from "../../testing/simulated/sim-scheduler.ts";
import { ValueFetcher } from "./value-fetcher.ts";
import { OP_PUT } from "../../core/kv/commands/command-header.ts";

/** The result of a put whose previous value was omitted. */
function incompleteResult(): Uint8Array {
  const writer = new ByteWriter(64);
  writer.raw(new Uint8Array(RESULT_HEADER_BYTES));
  const [key, value] = [Uint8Array.of(1), new Uint8Array(0)];
  writeUnpackedKv(writer, { key, value, createRevision: 2, modRevision: 2, version: -1, lease: undefined });
  writer.setU32(0, writer.length);
  writer.setU8(5, OP_PUT);
  writer.setU8(6, FLAG_RESULT_OMITS);
  return writer.written();
}

test("a read of omitted values that times out is retried, but not forever", async () => {
  const scheduler = new SimScheduler();
  const { clock } = new SimProcess(new SimMachine({ name: "client", scheduler }));
  const timeout = new EngineError("TIMEOUT", "no response", { timeoutMs: 5_000, waitedFor: "queue" });
  let reads = 0;
  const fetcher = new ValueFetcher(clock, (_read, timeoutMs, done) => {
    reads++;
    clock.setTimer(timeoutMs, () => done(timeout));
  });
  const results: Uint8Array[] = [];
  const done = (result: Uint8Array): void => void results.push(result);
  fetcher.add({ result: incompleteResult(), revision: 3, timeoutMs: 5_000, maxBytes: 1 << 20, isCongested: () => false, done });
  fetcher.pump();
  await scheduler.advance(20_000);
  assert.deepEqual([reads, results.length], [4, 0]);
  await scheduler.advance(60_000);
  assert.deepEqual(
    results.map((result) => result[6]),
    [FLAG_RESULT_TRUNCATED],
  );
});
