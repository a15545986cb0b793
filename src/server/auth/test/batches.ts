/** Encodes and applies the commands of generated requests. */
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, readBatchCallers } from "../../../core/batch.ts";
import { CommandBatch } from "../../../core/kv/commands/command.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { ResultReader } from "../../../core/kv/results/result.ts";
import { FEATURE_LEVEL } from "../../../core/feature-levels.ts";

export type AddCommands = (batch: CommandBatch) => void;

export function packCommands(add: AddCommands): { commands: Uint8Array; count: number; callers: Uint8Array | undefined } {
  const batch = new CommandBatch(256, undefined, FEATURE_LEVEL);
  add(batch);
  const { count } = batch;
  const record = batch.finish();
  const callers = readBatchCallers(record.subarray(BATCH_PREFIX_BYTES - BATCH_HEADER_BYTES));
  return { commands: record.subarray(BATCH_PREFIX_BYTES), count, callers };
}

/** Applies the commands, `slice` records at a time. Returns why the first command was rejected. */
export function applyCommands(machine: KvMachine, add: AddCommands, slice = 1_000): string | undefined {
  machine.begin(
    { index: machine.appliedIndex + 1, term: 1, clockMs: 0, featureLevel: FEATURE_LEVEL, ...packCommands(add) },
    true,
  );
  while (!machine.step(slice));
  const results = new ResultReader(machine.results());
  results.next();
  return results.rejection?.code;
}
