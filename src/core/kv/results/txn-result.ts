/**
 * The answers of a transaction's operations. They lie behind the header of its result, in the
 * order of the branch that was taken.
 *
 *   results  u32 operations | answer ...
 *   answer   u8 kind | u8 flags | u16 0 | u32 items | f64 revision | f64 number | item ...
 *
 * The items are key-values: the previous ones for a put or a deletion, the ones found for a get or
 * a range. For a nested transaction they are answers. `number` is how many keys a deletion
 * removed, or how many a range has in total. `revision` is that of the data after the operation:
 * the old one before the transaction's first change, and from then on the one that the transaction
 * makes. For an increment, `number` is the new value of the counter.
 */
import type { ByteWriter } from "../../bytes.ts";
import { decodeKv, type UnpackedKv } from "../table/packed-kv.ts";
import { KIND_TXN } from "../commands/txn-codec.ts";

export const ANSWER_HEADER_BYTES = 24;
/** For a range: more key-values match than the limit allows. */
export const ANSWER_MORE = 1;
/** For a nested transaction: every comparison held. */
export const ANSWER_SUCCEEDED = 2;

/** Begins an answer and returns its position. closeAnswer() fills in the header. */
export function openAnswer(writer: ByteWriter, kind: number): number {
  const at = writer.length;
  writer.u32(kind);
  writer.reserve(ANSWER_HEADER_BYTES);
  writer.length = at + ANSWER_HEADER_BYTES;
  return at;
}

/** Fills in the header of the answer that begins at `at`. */
export function closeAnswer(
  writer: ByteWriter,
  at: number,
  answer: { readonly flags: number; readonly items: number; readonly revision: number; readonly number: number },
): void {
  writer.setU8(at + 1, answer.flags);
  writer.setU32(at + 4, answer.items);
  writer.setF64(at + 8, answer.revision);
  writer.setF64(at + 16, answer.number);
}

/**
 * Reads packed answers one by one in a caller's thread. The fields describe the answer that was
 * read last.
 */
export class TxnAnswerReader {
  /** KIND_PUT or another kind from txn-codec.ts. */
  kind = 0;
  /**
   * For a nested transaction: how many of the answers that follow belong to it. For all others:
   * the number of key-values.
   */
  items = 0;
  revision = 0;
  /** The number of keys that a deletion removed or that a range has, or a counter's new value. */
  number = 0;
  more = false;
  succeeded = false;
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  #at: number;
  #kvsAt = 0;

  /** The number of operations in the branch that was taken. */
  readonly operations: number;

  /** ResultReader.answers() makes this object. `view` covers all of `bytes`. */
  constructor(bytes: Uint8Array, view: DataView, at: number) {
    this.#bytes = bytes;
    this.#view = view;
    this.operations = view.getUint32(at, true);
    this.#at = at + 4;
  }

  /** Reads the next answer. The answers of a nested transaction follow directly behind its own. */
  next(): void {
    const view = this.#view;
    const at = this.#at;
    const flags = view.getUint8(at + 1);
    this.kind = view.getUint8(at);
    this.items = view.getUint32(at + 4, true);
    this.revision = view.getFloat64(at + 8, true);
    this.number = view.getFloat64(at + 16, true);
    this.more = (flags & ANSWER_MORE) !== 0;
    this.succeeded = (flags & ANSWER_SUCCEEDED) !== 0;
    this.#kvsAt = at + ANSWER_HEADER_BYTES;
    this.#at = this.#kvsAt;
    if (this.kind === KIND_TXN) return;
    for (let i = 0; i < this.items; i++) this.#at = decodeKv(this.#bytes, this.#at).next;
  }

  /** Returns the key-values, as views of the results. */
  kvs(): UnpackedKv[] {
    const kvs: UnpackedKv[] = [];
    let at = this.#kvsAt;
    for (let i = 0; i < this.items; i++) {
      const kv = decodeKv(this.#bytes, at);
      kvs.push(kv);
      at = kv.next;
    }
    return kvs;
  }

  /**
   * Returns the key-values in their packed form. This is not possible for a nested transaction.
   */
  packedKvs(): Uint8Array {
    return this.#bytes.subarray(this.#kvsAt, this.#at);
  }

  /** Returns the only key-value, or undefined if there is none. */
  kv(): UnpackedKv | undefined {
    return this.items === 0 ? undefined : decodeKv(this.#bytes, this.#kvsAt);
  }
}
