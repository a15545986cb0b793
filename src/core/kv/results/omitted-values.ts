/**
 * Fills in the values omitted from write results. A result's size is unknown until the write is
 * applied, when it is too late to reject the write, so results omit long values
 * (table/packed-kv.ts). A key and its modRevision identify a value in every member's MVCC history,
 * so the values can be fetched later, at the caller's pace. This also works for a result replayed
 * from a session.
 */
import { ByteWriter, wordAt } from "../../bytes.ts";
import { KIND_TXN } from "../commands/txn-codec.ts";
import { decodeKv, writeUnpackedKv, type UnpackedKv } from "../table/packed-kv.ts";
import { DELETION_BYTES, FLAG_RESULT_OMITS, RESULT_HEADER_BYTES, withoutKvs } from "./result.ts";
import { OP_RESULT_HEADER_BYTES } from "./txn-result.ts";
import { OP_PUT, OP_TXN } from "../commands/command-header.ts";

/** A key-value without its value, and its offset in its result. */
export interface OmittedValue {
  readonly kv: UnpackedKv;
  readonly at: number;
}

/** Returns a view of each result of a batch. */
export function splitResults(results: Uint8Array): Uint8Array[] {
  const views: Uint8Array[] = [];
  for (let at = 0; at + RESULT_HEADER_BYTES <= results.length; at += views.at(-1)!.length)
    views.push(results.subarray(at, at + Math.max(RESULT_HEADER_BYTES, wordAt(results, at))));
  return views;
}

export function omitsValues(result: Uint8Array): boolean {
  return (result[6]! & FLAG_RESULT_OMITS) !== 0;
}

/** Lists the values that one result lacks, in order. */
export function listOmittedValues(result: Uint8Array): OmittedValue[] {
  const omitted: OmittedValue[] = [];
  const op = result[5];
  let at = RESULT_HEADER_BYTES + (op === OP_PUT ? 0 : op === OP_TXN ? 4 : DELETION_BYTES);
  while (at < result.length) {
    let kvs = 1;
    if (op === OP_TXN) {
      kvs = result[at] === KIND_TXN ? 0 : wordAt(result, at + 4);
      at += OP_RESULT_HEADER_BYTES;
    }
    for (; kvs > 0; kvs--) {
      const kv = decodeKv(result, at);
      if (kv.version < 0) omitted.push({ kv, at });
      at = kv.next;
    }
  }
  return omitted;
}

/** Returns the complete result. `values` has one entry for each of `omitted`. */
export function withValues(result: Uint8Array, omitted: readonly OmittedValue[], values: readonly Uint8Array[]): Uint8Array {
  const writer = new ByteWriter(values.reduce((bytes, value) => bytes + value.length, result.length));
  let copied = 0;
  for (const [index, { kv, at }] of omitted.entries()) {
    writer.raw(result.subarray(copied, at));
    writeUnpackedKv(writer, { ...kv, version: -kv.version, value: values[index]! });
    copied = kv.next;
  }
  writer.raw(result.subarray(copied));
  writer.setU32(0, writer.length);
  writer.setU8(6, result[6]! & ~FLAG_RESULT_OMITS);
  return writer.written();
}

/** Completes all results of a batch. Returns undefined if their omitted values exceed `maxBytes`. */
export function withAllValues(
  results: Uint8Array,
  maxBytes: number,
  getValue: (kv: UnpackedKv) => Uint8Array | undefined,
): Uint8Array<ArrayBuffer> | undefined {
  const writer = new ByteWriter(results.length);
  let bytes = 0;
  for (const result of splitResults(results)) {
    const omitted = omitsValues(result) ? listOmittedValues(result) : [];
    const values: Uint8Array[] = [];
    for (const { kv } of omitted) {
      const value = getValue(kv);
      if (value === undefined) break;
      bytes += value.length;
      if (bytes > maxBytes) return undefined;
      values.push(value);
    }
    if (values.length < omitted.length) writer.raw(withoutKvs(result));
    else writer.raw(omitted.length === 0 ? result : withValues(result, omitted, values));
  }
  return writer.take();
}
