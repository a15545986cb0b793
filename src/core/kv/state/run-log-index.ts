/**
 * The keys of tasks' run logs. A task's name can be anywhere in the key space, so without this index, listing schedules
 * would visit every key. It is derived from the keys, is not replicated, and may contain keys that no longer exist.
 */
import { mapKey, mapKeyToBytes, singleKeyInterval } from "../../bytes.ts";
import type { Table } from "../table/table.ts";
import { RUN_LOG_SUFFIX } from "../../feature-keys.ts";

/** Maximum number of tasks that a member can list. Their index is on the JavaScript heap. */
const INDEXED_RUN_LOGS_MAX = 65_536;
/** Longer keys are not indexed, so that the index stays below 32 MiB. */
const INDEXED_KEY_BYTES_MAX = 512;

export class RunLogIndex {
  /** Set once a key had to be left out because the index was full. */
  isIncomplete = false;
  readonly #table: Table;
  /** One character per byte. */
  readonly #keys = new Set<string>();
  #sweep: Iterator<string, undefined> | undefined;

  constructor(table: Table) {
    this.#table = table;
  }

  /** The iterator stays valid while keys are added and removed. */
  values(): Iterable<string> {
    return this.#keys;
  }

  onKeyCreated(key: Uint8Array): void {
    if (key.length <= INDEXED_KEY_BYTES_MAX && isRunLogKey(key)) this.#add(mapKey(key));
  }

  #add(key: string): void {
    if (this.#keys.has(key)) return;
    // Checking two keys for each new one keeps the deleted ones from accumulating. A check would end a bulk load.
    if (!this.#table.isBulkLoading || this.#keys.size >= INDEXED_RUN_LOGS_MAX / 2) {
      this.#dropNextIfDeleted();
      this.#dropNextIfDeleted();
    }
    if (this.#keys.size < INDEXED_RUN_LOGS_MAX) this.#keys.add(key);
    else this.isIncomplete = true;
  }

  #dropNextIfDeleted(): void {
    const key = (this.#sweep ??= this.#keys.values()).next().value;
    if (key === undefined) this.#sweep = undefined;
    else if (this.#table.count(singleKeyInterval(mapKeyToBytes(key))) === 0) this.#keys.delete(key);
  }
}

function isRunLogKey(key: Uint8Array): boolean {
  const start = key.length - RUN_LOG_SUFFIX.length;
  if (start < 0) return false;
  for (let i = 0; i < RUN_LOG_SUFFIX.length; i++) if (key[start + i] !== RUN_LOG_SUFFIX.charCodeAt(i)) return false;
  return true;
}
