/**
 * Builds a node's state machine and the table that holds its data in memory: empty, from the store
 * that the log references, or from a snapshot stream.
 */
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { SnapshotFault, SnapshotRestorer, type RecordListener } from "../../core/kv/snapshots/snapshot-restorer.ts";
import { createSeededTable, type PackedTable } from "../../core/kv/table/packed-table.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { zlibCrc32 } from "../../host/node-builtins.ts";
import type { Random } from "../../host/random.ts";
import type { Storage } from "../../storage/storage.ts";
import { assert } from "../../core/assert.ts";
import type { NodeOptions } from "../context/node-options.ts";
import { loadStoredState, usesStore, type StoreProgress } from "./stored-state.ts";

export interface NodeMachine {
  readonly kv: KvMachine;
  readonly table: PackedTable;
  /**
   * What the store holds. Set only if the machine was built from records and the node keeps writing
   * to that store.
   */
  readonly stored?: StoreProgress | undefined;
}

/** Returns the empty state of a newly bootstrapped cluster. */
export function createMachine(random: Random): NodeMachine {
  const table = createSeededTable(random);
  // Every member starts with the same history limits. A leader sets its own through the log.
  return { kv: new KvMachine({ table, applied: { index: 1, term: 1, clockMs: 0 } }), table };
}

/**
 * Returns a node's initial state. Rejects with CORRUPT or INCOMPATIBLE if the store that the log
 * references is unreadable. Without `options`, the state is only read, and no node writes to that store.
 */
export async function restoreMachine(
  { store }: Storage,
  random: Random,
  pause: () => Promise<void>,
  options?: NodeOptions,
  onProgress: (progress: number) => void = () => {},
): Promise<NodeMachine> {
  if (store === undefined) return createMachine(random);
  const { machine, stored } = await loadStoredState(store, random, pause, onProgress);
  if (stored === undefined) return machine;
  if (options !== undefined && usesStore(options)) return { ...machine, stored };
  stored.pin.release();
  return machine;
}

/** Builds a state from a snapshot stream. */
export class MachineRestorer {
  readonly #table: PackedTable;
  readonly #restorer: SnapshotRestorer;
  #kv: KvMachine | undefined;

  constructor(random: Random) {
    this.#table = createSeededTable(random);
    this.#restorer = new SnapshotRestorer({ table: this.#table, crc32: zlibCrc32 });
  }

  /** See SnapshotRestorer.listener. */
  listen(listener: RecordListener): void {
    this.#restorer.listener = listener;
  }

  /** Consumes the next bytes. Like finish(), it returns a description of the problem if they are invalid. */
  write(bytes: Uint8Array): string | undefined {
    return describeFault(this.#restorer.write(bytes));
  }

  /** Does a short step of what finish() would otherwise do all at once. Returns true when that is done. */
  buildIndexes(): boolean {
    return this.#restorer.buildIndexes();
  }

  finish(meta: SnapshotMeta): string | undefined {
    const finished = this.#restorer.finish({ index: meta.lastIncludedIndex, term: meta.lastIncludedTerm });
    if (finished instanceof SnapshotFault) return describeFault(finished);
    this.#kv = finished;
    return undefined;
  }

  /** The new state. Available only after finish() has succeeded. */
  get machine(): NodeMachine {
    assert(this.#kv !== undefined, "the state must be fully restored before it is used");
    return { kv: this.#kv, table: this.#table };
  }
}

function describeFault(fault: SnapshotFault | undefined): string | undefined {
  return fault === undefined ? undefined : `invalid snapshot stream at byte ${fault.offset}: ${fault.reason}`;
}
