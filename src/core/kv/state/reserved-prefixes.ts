/**
 * The prefixes that end with the reserved segment `__d-engine/`, under which features keep their state. Namespaces
 * and task names put that segment anywhere in the key space, so without this index, listing schedules would
 * visit every key. It is derived from the keys, is not replicated, and may contain prefixes that no longer have any.
 */
import { mapKey, mapKeyToBytes, prefixEnd } from "../../bytes.ts";
import type { Table } from "../table/table.ts";
import { RESERVED_SEGMENT } from "../../feature-keys.ts";

/** Maximum number of schedules, and of namespaces with queues, that a member can list. Their index is on the JavaScript heap. */
const RESERVED_PREFIXES_MAX = 65_536;
/** Longer prefixes are not indexed, so that the index stays below 32 MiB and creating a key inspects only its start. */
const RESERVED_PREFIX_BYTES_MAX = 512;
const SEGMENT_BYTES = mapKeyToBytes(RESERVED_SEGMENT);
const UNDERSCORE = 0x5f;

export class ReservedPrefixes {
  /** Set once a prefix had to be left out. */
  isIncomplete = false;
  readonly #table: Table;
  /** One character per byte. */
  readonly #prefixes = new Set<string>();
  #sweep: Iterator<string, undefined> | undefined;

  constructor(table: Table) {
    this.#table = table;
  }

  /** The iterator stays valid while prefixes are added and removed. */
  *values(): Generator<string, undefined> {
    yield RESERVED_SEGMENT;
    yield* this.#prefixes;
  }

  onKeyCreated(key: Uint8Array): void {
    const last = Math.min(key.length, RESERVED_PREFIX_BYTES_MAX) - SEGMENT_BYTES.length;
    // The segment starts with two underscores, so testing every second byte finds one of them.
    for (let at = 1; at <= last + 1; at += 2) {
      if (key[at] !== UNDERSCORE) continue;
      const start = isSegmentAt(key, at - 1) ? at - 1 : isSegmentAt(key, at) ? at : -1;
      if (start > 0) this.#add(mapKey(key.subarray(0, start + SEGMENT_BYTES.length)));
      if (start >= 0) at = start + SEGMENT_BYTES.length - 1;
    }
  }

  #add(prefix: string): void {
    if (this.#prefixes.has(prefix)) return;
    // Checking two prefixes for each new one keeps the unused ones from accumulating. A check would end a bulk load.
    if (!this.#table.isBulkLoading || this.#prefixes.size >= RESERVED_PREFIXES_MAX / 2) {
      this.#dropNextIfUnused();
      this.#dropNextIfUnused();
    }
    if (this.#prefixes.size < RESERVED_PREFIXES_MAX) this.#prefixes.add(prefix);
    else this.isIncomplete = true;
  }

  #dropNextIfUnused(): void {
    const prefix = (this.#sweep ??= this.#prefixes.values()).next().value;
    if (prefix === undefined) {
      this.#sweep = undefined;
      return;
    }
    const start = mapKeyToBytes(prefix);
    if (this.#table.count({ start, end: prefixEnd(start) }) === 0) this.#prefixes.delete(prefix);
  }
}

function isSegmentAt(key: Uint8Array, at: number): boolean {
  for (let i = 0; i < SEGMENT_BYTES.length; i++) if (key[at + i] !== SEGMENT_BYTES[i]) return false;
  return true;
}
