/**
 * Hashes the keys and the unversioned records as of one log entry, in slices, while writes continue. Unversioned records
 * have no history, so members can compare them only if each starts at the same entry.
 */
import { assert } from "../../assert.ts";
import { mapKeyToBytes } from "../../bytes.ts";
import { crc32 } from "../../checksum.ts";
import type { KvMachine } from "./machine.ts";
import { scalarsText } from "../unversioned/unversioned-store.ts";
import { KvHasher } from "../reads/kv-hasher.ts";

/** Call step() until it returns true and then read `hash`, or cancel(). */
export class StateHasher {
  readonly revision: number;
  hash: number;
  /** The records come first, because their superseded versions pile up faster while they are pinned. */
  readonly #pending: KvHasher[] = [];

  constructor(machine: KvMachine) {
    assert(!machine.applying, "a state is hashed between entries");
    const { unversioned, revision } = machine;
    const { table, sequence } = unversioned;
    this.revision = revision;
    this.hash = crc32(mapKeyToBytes(`${revision} ${scalarsText(unversioned) ?? ""}`));
    // A member that has loaded a snapshot without records has no table, whereas its peers may have an empty one.
    if (table !== undefined && unversioned.bytes > 0)
      this.#pending.push(new KvHasher({ table, revision: sequence, pin: unversioned.pin() }));
    const { evictable } = machine.data;
    if (evictable.table !== undefined && evictable.bytes > 0)
      this.#pending.push(new KvHasher({ table: evictable.table, revision: evictable.sequence, pin: evictable.pin() }));
    const keys = machine.hash();
    assert(keys instanceof KvHasher, "the current revision is readable");
    this.#pending.push(keys);
  }

  /** Hashes up to `maxRecords` records. Returns true when the hash is complete. */
  step(maxRecords: number): boolean {
    if (this.#pending[0]?.step(maxRecords) === true)
      this.hash = crc32(mapKeyToBytes(` ${this.#pending.shift()!.hash}`), this.hash);
    return this.#pending.length === 0;
  }

  cancel(): void {
    for (const hasher of this.#pending.splice(0)) hasher.cancel();
  }
}
