/**
 * Hashes the key-value data at one revision, in slices, while writes continue. All members that
 * have applied that revision get the same hash, however much history each retains.
 *
 * The hash covers every live key with its value, revisions, version and lease, in key order. It
 * does not cover sessions or leases without keys. It detects accidental divergence between members,
 * not deliberate tampering.
 */
import { ByteWriter } from "../../bytes.ts";
import { crc32 } from "../../checksum.ts";
import { writeKv } from "../table/packed-kv.ts";
import type { Pin } from "../table/pins.ts";
import { liveAsOf, type Table, type TableCursor } from "../table/table.ts";

/** The number of bytes buffered before each checksum update when the key-value data is hashed. */
const KV_HASH_BUFFER_BYTES = 16_384;

/** Created by KvMachine.hash(). Call step() until it returns true and then read `hash`, or cancel(). */
export class KvHasher {
  readonly revision: number;
  /** 32 bits. */
  hash = 0;
  readonly #table: Table;
  readonly #pin: Pin;
  readonly #cursor: TableCursor;
  readonly #writer: ByteWriter = new ByteWriter(2 * KV_HASH_BUFFER_BYTES);

  /** The pin is released on completion. */
  constructor(view: { readonly table: Table; readonly revision: number; readonly pin: Pin }) {
    this.#table = view.table;
    this.revision = view.revision;
    this.#pin = view.pin;
    this.#cursor = view.table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending", view.revision);
  }

  /** Hashes up to `maxRecords` keys or half a megabyte. Returns true when the hash is complete. */
  step(maxRecords: number): boolean {
    const table = this.#table;
    const writer = this.#writer;
    const { revision } = this;
    let byteBudget = 1 << 19;
    for (let budget = Math.max(1, maxRecords); budget > 0 && byteBudget > 0; budget--) {
      const newest = this.#cursor.next();
      if (newest === 0) {
        this.#digest();
        this.#pin.release();
        return true;
      }
      const ref = liveAsOf(table, newest, revision);
      if (ref === 0) continue;
      const start = writer.length;
      writeKv(writer, table, ref, false);
      byteBudget -= writer.length - start;
      if (writer.length >= KV_HASH_BUFFER_BYTES) this.#digest();
    }
    return false;
  }

  cancel(): void {
    this.#pin.release();
  }

  #digest(): void {
    this.hash = crc32(this.#writer.written(), this.hash);
    this.#writer.length = 0;
  }
}
