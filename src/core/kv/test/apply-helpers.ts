/** Applies commands to a state machine, as a member does with its log entries. */
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, readBatchCallers } from "../../batch.ts";
import { FEATURE_LEVEL } from "../../feature-levels.ts";
import { CommandBatch } from "../commands/command.ts";
import { KvMachine, type KvMachineOptions } from "../machine/machine.ts";
import { ResultReader } from "../results/result.ts";
import { SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { createTable } from "../table/packed-table.ts";
import { SnapshotSerializer } from "../snapshots/snapshot-serializer.ts";
import type { MachineEntry } from "../machine/entry-applier.ts";

/** Adds commands to a batch. */
export type Build = (batch: CommandBatch) => void;

/** A batch as stored in the log. */
export interface PackedBatch {
  readonly record: Uint8Array;
  readonly count: number;
}

export function packBatch(build: Build): PackedBatch {
  const batch = new CommandBatch(undefined, undefined, FEATURE_LEVEL);
  build(batch);
  const { count } = batch;
  return { record: batch.finish(), count };
}

/** Creates an empty state machine on the real table, with a fixed seed. */
export function newMachine(options: Omit<KvMachineOptions, "table"> = {}): KvMachine {
  return new KvMachine({ ...options, table: createTable({ hashSeed: { low: 1, high: 2 } }) });
}

/** Returns the state machine's next entry. */
export function nextEntry(machine: KvMachine, batch: Build | PackedBatch, clockMs: number = machine.clockMs): MachineEntry {
  const { record, count } = typeof batch === "function" ? packBatch(batch) : batch;
  const commands = record.subarray(BATCH_PREFIX_BYTES);
  const callers = readBatchCallers(record.subarray(BATCH_PREFIX_BYTES - BATCH_HEADER_BYTES));
  return { index: machine.appliedIndex + 1, term: 1, clockMs, featureLevel: FEATURE_LEVEL, commands, count, callers };
}

/** Begins the next entry and leaves stepping to the caller. */
export function begin(machine: KvMachine, batch: Build | PackedBatch, clockMs: number = machine.clockMs): void {
  machine.begin(nextEntry(machine, batch, clockMs), true);
}

/** Applies one entry, `slice` records at a time, and returns its commands' results. */
export function apply(
  machine: KvMachine,
  batch: Build | PackedBatch,
  clockMs: number = machine.clockMs,
  slice = 1_000,
): ResultReader {
  begin(machine, batch, clockMs);
  while (!machine.step(slice));
  return new ResultReader(machine.results());
}

export function serialize(machine: KvMachine): Uint8Array {
  const serializer = new SnapshotSerializer(machine.copy());
  const bytes: number[] = [];
  for (let slice; (slice = serializer.read(1_000)) !== undefined;) bytes.push(...slice);
  return Uint8Array.from(bytes);
}

export function restore(stream: Uint8Array, index: number): KvMachine | undefined {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 3, high: 4 } }) });
  restorer.write(stream);
  const machine = restorer.finish({ index, term: 1 });
  return machine instanceof KvMachine ? machine : undefined;
}
