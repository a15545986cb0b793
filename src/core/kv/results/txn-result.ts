/**
 * The encoding of a transaction's per-operation results. They follow the header of its result, in
 * the order of the branch that was taken.
 *
 *   results  u32 operations | result ...
 *   result   u8 kind | u8 flags | u16 0 | u32 items | f64 revision | f64 number | item ...
 *
 * Items are key-value pairs: the previous ones for a put or a deletion, and the matching ones for a
 * get or a range. The items of a nested transaction are results. `number` is the number of keys
 * that a deletion removed, the total number of keys in a range, or the new value after an
 * increment. `revision` is the store's revision after the operation: the old revision until the
 * transaction's first change, and the new one from then on.
 */
import type { ByteWriter } from "../../bytes.ts";
import { decodeKv, decodeKvs, type UnpackedKv } from "../table/packed-kv.ts";
import { KIND_TXN } from "../commands/txn-codec.ts";

export const OP_RESULT_HEADER_BYTES = 24;
/** For a range: more key-value pairs match than the limit allows. */
export const OP_RESULT_MORE = 1;
/** For a nested transaction: every comparison held. For a feature's command: it had an effect. */
export const OP_RESULT_SUCCEEDED = 2;

/** Starts a result and returns its offset. closeOpResult() fills in the header. */
export function openOpResult(writer: ByteWriter, kind: number): number {
  const at = writer.length;
  writer.u32(kind);
  writer.reserve(OP_RESULT_HEADER_BYTES);
  writer.length = at + OP_RESULT_HEADER_BYTES;
  return at;
}

/** Fills in the header of the result at offset `at`. */
export function closeOpResult(
  writer: ByteWriter,
  at: number,
  header: { readonly flags: number; readonly items: number; readonly revision: number; readonly number: number },
): void {
  writer.setU8(at + 1, header.flags);
  writer.setU32(at + 4, header.items);
  writer.setF64(at + 8, header.revision);
  writer.setF64(at + 16, header.number);
}

/**
 * Decodes per-operation results one at a time in the caller's thread. The fields describe the most
 * recently read result.
 */
export class OpResultReader {
  /** KIND_PUT or another kind from txn-codec.ts. */
  kind = 0;
  /**
   * The number of key-value pairs or, for a nested transaction, how many of the following results
   * belong to it.
   */
  items = 0;
  revision = 0;
  /** The number of keys deleted, the number of keys in a range, or a counter's new value. */
  number = 0;
  more = false;
  succeeded = false;
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  #at: number;
  #kvsOffset = 0;

  /** The number of operations in the branch that was taken. */
  readonly operations: number;

  /** Created by ResultReader.opResults(). `view` must cover all of `bytes`. */
  constructor(bytes: Uint8Array, view: DataView, at: number) {
    this.#bytes = bytes;
    this.#view = view;
    this.operations = view.getUint32(at, true);
    this.#at = at + 4;
  }

  /** Reads the next result. A nested transaction's result is directly followed by those of its operations. */
  next(): void {
    const view = this.#view;
    const at = this.#at;
    const flags = view.getUint8(at + 1);
    this.kind = view.getUint8(at);
    this.items = view.getUint32(at + 4, true);
    this.revision = view.getFloat64(at + 8, true);
    this.number = view.getFloat64(at + 16, true);
    this.more = (flags & OP_RESULT_MORE) !== 0;
    this.succeeded = (flags & OP_RESULT_SUCCEEDED) !== 0;
    this.#kvsOffset = at + OP_RESULT_HEADER_BYTES;
    this.#at = this.#kvsOffset;
    if (this.kind === KIND_TXN) return;
    for (let i = 0; i < this.items; i++) this.#at = decodeKv(this.#bytes, this.#at).next;
  }

  /** Returns the key-value pairs as views into the results. */
  kvs(): UnpackedKv[] {
    return decodeKvs(this.#bytes, this.#kvsOffset, this.items);
  }

  /** Returns the key-value pairs without decoding them. Not valid for a nested transaction. */
  packedKvs(): Uint8Array {
    return this.#bytes.subarray(this.#kvsOffset, this.#at);
  }

  /** Returns the single key-value pair, or undefined if there is none. */
  kv(): UnpackedKv | undefined {
    return this.items === 0 ? undefined : decodeKv(this.#bytes, this.#kvsOffset);
  }
}
