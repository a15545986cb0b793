/**
 * Single-key reads, which are batched and served at one revision, and the result types of range
 * reads.
 *
 *   reads     u32 keyBytes | key, for each read
 *   results   f64 revision, then for each read:
 *             u8 0 absent, 1 found, 2 omitted | [kv if found]
 */
import { ByteWriter } from "../../bytes.ts";
import { decodeKv, type UnpackedKv } from "../table/packed-kv.ts";
import { ByteStringReader } from "../../byte-reader.ts";

export interface PackedRangeResult {
  /**
   * The encoded key-value pairs, concatenated in a dedicated ArrayBuffer that may have unused space
   * at the end.
   */
  readonly kvs: Uint8Array<ArrayBuffer>;
  readonly returned: number;
  /** The number of live keys in the interval, or -1 for a page that does not count them. */
  readonly count: number;
  readonly more: boolean;
  readonly revision: number;
}

export interface ReadRejection {
  /**
   * "tooLarge": the result would exceed the size limit, so the caller should set a limit or
   * paginate. "pins": too many long-running reads are in flight.
   */
  readonly rejected: "compacted" | "future" | "tooLarge" | "pins";
  /** The oldest readable revision for "compacted", otherwise the current revision. */
  readonly revision: number;
}

export const READ_ABSENT = 0;
export const READ_FOUND = 1;
export const READ_OMITTED = 2;

/**
 * Encodes point reads in the caller's thread. A key that is empty or larger than KEY_BYTES_MAX is
 * reported as absent.
 */
export class ReadBatch {
  /** The number of reads so far. The caller must keep it at or below POINT_READS_MAX. */
  count = 0;
  readonly #writer: ByteWriter = new ByteWriter();

  get bytes(): number {
    return this.#writer.length;
  }

  get(key: Uint8Array): void {
    this.#writer.bytes(key);
    this.count++;
  }

  /**
   * Returns the reads in a dedicated ArrayBuffer, which may have unused space at the end, and
   * starts a new batch.
   */
  finish(): Uint8Array<ArrayBuffer> {
    this.count = 0;
    return this.#writer.take();
  }
}

/** Decodes results one at a time, in the caller's thread. */
export class PointResultReader {
  /** The revision at which all reads were served. */
  readonly revision: number;
  readonly #bytes: Uint8Array;
  #at = 8;

  constructor(results: Uint8Array) {
    this.#bytes = results;
    this.revision = new DataView(results.buffer, results.byteOffset, results.byteLength).getFloat64(0, true);
  }

  /**
   * Returns the next result as views into the buffer, or undefined if the key is absent. Returns
   * "omitted" if earlier results reached the batch's size limit, in which case the caller must
   * request the key again.
   */
  next(): UnpackedKv | "omitted" | undefined {
    const flag = this.#bytes[this.#at++];
    if (flag === undefined || flag === READ_OMITTED) return "omitted";
    if (flag === READ_ABSENT) return undefined;
    const kv = decodeKv(this.#bytes, this.#at);
    this.#at = kv.next;
    return kv;
  }
}

/** Re-encodes the reads whose results were omitted. Returns undefined if there are none. */
export function omittedReads(reads: Uint8Array, count: number, results: Uint8Array): Uint8Array<ArrayBuffer> | undefined {
  const readDecoder = new ByteStringReader(reads);
  const resultReader = new PointResultReader(results);
  const retryBatch = new ReadBatch();
  for (let i = 0; i < count; i++) {
    const key = readDecoder.next();
    if (resultReader.next() === "omitted" && key !== undefined) retryBatch.get(key);
  }
  return retryBatch.count === 0 ? undefined : retryBatch.finish();
}
