/**
 * Encodes sequences of commands, queries and results for custom state machines. Their bytes are
 * opaque to the engine.
 *
 *   command, query   u32 length in bytes | bytes
 *   result           u8 outcome | u32 length in bytes | bytes
 *
 * Outcome 0 is success, 1 is a rejection whose bytes are its message, and 2 means that the result
 * was omitted because it did not fit. A command batch's results are preceded by an f64, the index
 * of the batch's entry.
 */
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { OPAQUE_RESULTS_BYTES_MAX } from "../limits.ts";
import { ByteWriter, EMPTY_BYTES } from "../../core/bytes.ts";
import { ByteReader } from "../../core/byte-reader.ts";

/** Initial size of a command buffer, which doubles as needed. */
const OPAQUE_BATCH_INITIAL_BYTES = 4_096;
const LENGTH_BYTES = 4;

/** Packs commands or queries into a buffer that can be sent to another thread. */
export class OpaqueBatch {
  readonly #writer = new ByteWriter(OPAQUE_BATCH_INITIAL_BYTES);
  count = 0;

  /** Reserves `prefixBytes` bytes at the start for headers. */
  constructor(prefixBytes: number = BATCH_PREFIX_BYTES) {
    this.#writer.reserve(prefixBytes);
    this.#writer.length = prefixBytes;
  }

  get bytes(): number {
    return this.#writer.length;
  }

  add(bytes: Uint8Array): void {
    this.#writer.reserve(LENGTH_BYTES + bytes.byteLength);
    this.#writer.bytes(bytes);
    this.count++;
  }

  /**
   * Returns the packed bytes, which start at offset 0 of a buffer that is more than half used. That
   * matters because the log retains entries in memory as they are but accounts only for their
   * length. Nothing may be added afterward.
   */
  finish(): Uint8Array<ArrayBuffer> {
    const bytes = this.#writer.written();
    return 2 * bytes.length > bytes.buffer.byteLength ? bytes : bytes.slice();
  }
}

export type OpaqueOutcome = "ok" | "rejected" | "omitted";
const OUTCOMES: readonly OpaqueOutcome[] = ["ok", "rejected", "omitted"];

/** Reads packed results, one per command. */
export class OpaqueResultReader {
  readonly #reader = new ByteReader();

  constructor(bytes: Uint8Array, offset = 0) {
    this.#reader.open(bytes).skip(offset);
  }

  /** Returns the entry index that precedes a command batch's results, which start 8 bytes later. */
  static indexOf(results: Uint8Array): number {
    return new DataView(results.buffer, results.byteOffset, results.byteLength).getFloat64(0, true);
  }

  /** Returns the next result with a view of its bytes, or undefined if none remains. */
  next(): { readonly outcome: OpaqueOutcome; readonly bytes: Uint8Array } | undefined {
    if (!this.#reader.hasMore) return undefined;
    return { outcome: OUTCOMES[this.#reader.u8()] ?? "rejected", bytes: this.#reader.bytes() };
  }
}

type ResultSink = Pick<ByteWriter, "length" | "u8" | "u32" | "raw">;

/** Packs one result, omitting its bytes if the batch's results would be too large in total. */
export function writeOpaqueResult(sink: ResultSink, outcome: "ok" | "rejected", bytes: Uint8Array): void {
  const fits = sink.length + bytes.byteLength <= OPAQUE_RESULTS_BYTES_MAX;
  const payload = fits ? bytes : EMPTY_BYTES;
  sink.u8(OUTCOMES.indexOf(fits ? outcome : "omitted"));
  sink.u32(payload.byteLength);
  sink.raw(payload);
}
