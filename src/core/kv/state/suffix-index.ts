/**
 * The keys that end with one of a few suffixes, such as the run logs of tasks. Names and namespaces put them anywhere in the
 * key space, so without this index, listing them would visit every key. It is derived from the keys, is not replicated, and may
 * contain keys that no longer exist.
 */
import { mapKey, mapKeyToBytes, singleKeyInterval } from "../../bytes.ts";
import type { Table } from "../table/table.ts";
import { INDEXED_KEY_BYTES_MAX } from "../../feature-keys.ts";

/** Maximum number of tasks, and of state machines, that a member can list. Their index is on the JavaScript heap. */
const INDEXED_KEYS_MAX = 65_536;

export class SuffixIndex {
  /** Set once a key had to be left out because the index was full. */
  isIncomplete = false;
  readonly #table: Table;
  readonly #suffixes: readonly string[];
  /** One character per byte. */
  readonly #keys = new Set<string>();
  #sweep: Iterator<string, undefined> | undefined;

  constructor(table: Table, suffixes: readonly string[]) {
    this.#suffixes = suffixes;
    this.#table = table;
  }

  /** It may count keys that have been deleted. */
  get size(): number {
    return this.#keys.size;
  }

  /** The iterator stays valid while keys are added and removed. */
  values(): Iterable<string> {
    return this.#keys;
  }

  onKeyCreated(key: Uint8Array): void {
    if (key.length > INDEXED_KEY_BYTES_MAX) return;
    for (const suffix of this.#suffixes) if (hasSuffix(key, suffix)) this.#add(mapKey(key));
  }

  #add(key: string): void {
    if (this.#keys.has(key)) return;
    // Checking two keys for each new one keeps the deleted ones from accumulating. A check would end a bulk load.
    if (!this.#table.isBulkLoading || this.#keys.size >= INDEXED_KEYS_MAX / 2) {
      this.#dropNextIfDeleted();
      this.#dropNextIfDeleted();
    }
    if (this.#keys.size < INDEXED_KEYS_MAX) this.#keys.add(key);
    else this.isIncomplete = true;
  }

  #dropNextIfDeleted(): void {
    const key = (this.#sweep ??= this.#keys.values()).next().value;
    if (key === undefined) this.#sweep = undefined;
    else if (this.#table.count(singleKeyInterval(mapKeyToBytes(key))) === 0) this.#keys.delete(key);
  }
}

function hasSuffix(key: Uint8Array, suffix: string): boolean {
  const start = key.length - suffix.length;
  if (start < 0) return false;
  for (let i = 0; i < suffix.length; i++) if (key[start + i] !== suffix.charCodeAt(i)) return false;
  return true;
}
