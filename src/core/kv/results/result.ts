/**
 * The encoding of command results, which are concatenated in command order.
 *
 *   u32 length of the whole result | u8 rejection (0: applied) | u8 op | u8 flags | u8 0
 *   | f64 revision
 *
 *   put              [previous kv]
 *   deletion         f64 deleted | u32 kvs | previous kv ...
 *   counting put     f64 other keys
 *   compareAndSwap   no body; a flag reports success
 *   increment        f64 new value
 *   auth change      f64 index of the entry
 *   lease renewal    u32 leases | f64 ttlMs ...    in request order; 0: lease not found
 *   transaction      the results of its operations (txn-result.ts);
 *                    a flag reports whether its comparisons held
 *   of a feature     what its declaration decodes; a flag reports whether it had an effect
 *   session open     u32 id, high word | u32 id, low word
 *   rejected         f64 max | u32 lease, high word | u32 lease, low word
 *     out of space   f64 max | f64 used
 *     over a limit   f64 max | f64 used | the limit's user or prefix as JSON
 *
 * Lease grants, lease revocations, compactions, history limits and session closes have no body.
 *
 * The revision is the store's revision after the command. If a batch could not be decoded to its
 * end, there are fewer results than commands, and the commands without a result were not applied.
 */
import { RESULT_BYTES_MAX, RESULT_BYTES_GUARANTEED, RESULT_INLINE_BYTES } from "../../limits.ts";
import {
  isLimitRejection,
  isRevisionRejection,
  type CommandRejection,
  limitForCode,
  REJECTION_CODES,
  type Rejection,
  type RejectionCode,
} from "../rejections.ts";
import { ByteWriter, mapKeyToBytes } from "../../bytes.ts";
import { shortageOf, type NoSpaceResult } from "../commands/no-space.ts";
import { leaseFromWords, writeLease } from "../table/lease-id.ts";
import { decodeKv, decodeKvs, isOmitted, writeResultKv, writeUnpackedKv, type UnpackedKv } from "../table/packed-kv.ts";
import type { RecordRef, Table } from "../table/table.ts";
import { OpResultReader } from "./txn-result.ts";
import { asciiJson, parseAsciiJson } from "../../ascii-json.ts";
import { readLimitSubject } from "../auth/usage-limits.ts";
import { OP_LEASE_RENEW, OP_NO_SPACE, OP_PUT, OP_SESSION_OPEN, OP_TXN } from "../commands/command-header.ts";
import { declarationOf, type CommandDeclaration } from "../commands/command-table.ts";

/**
 * Unused space in a result buffer that is not worth a copy to reclaim, because a ByteWriter can
 * start out this large.
 */
const RESULT_SLACK_BYTES_MAX = 65_536;

export const RESULT_HEADER_BYTES = 16;
/** Size of the two counts (keys deleted and keys returned) that precede a deletion's key-values. */
export const DELETION_BYTES = 12;
/** Set if the result of a put or a deletion includes previous key-value pairs. */
const FLAG_RESULT_PREV_KV = 1;
export const FLAG_SUCCEEDED = 2;
/** Set if the result would have exceeded the size limit, so its key-value pairs were omitted. */
export const FLAG_RESULT_TRUNCATED = 4;
/** Set if some key-values lack their values (omitted-values.ts). */
export const FLAG_RESULT_OMITS = 8;

/** Returns only the outcome of a result whose values are too large or no longer in history. */
export function withoutKvs(result: Uint8Array): Uint8Array {
  const isDeletion = declarationOf(result[5]!)?.result === "deletion";
  const truncated = new Uint8Array(RESULT_HEADER_BYTES + (isDeletion ? DELETION_BYTES : 0));
  truncated.set(result.subarray(0, truncated.length));
  const view = new DataView(truncated.buffer);
  view.setUint32(0, truncated.length, true);
  view.setUint8(6, (result[6]! & FLAG_SUCCEEDED) | FLAG_RESULT_TRUNCATED);
  if (isDeletion) view.setUint32(RESULT_HEADER_BYTES + 8, 0, true);
  return truncated;
}

interface TxnOutcome {
  readonly succeeded: boolean;
  /** Whether the results of its operations exceeded the size limit and were omitted. */
  readonly truncated?: boolean;
  readonly omitsValues?: boolean;
}

/** Encodes results. Each state machine reuses one instance for all entries. */
export class ResultWriter {
  readonly #writer: ByteWriter = new ByteWriter();
  #start = 0;
  #kvCount = 0;
  #truncated = false;
  #hasOmittedValues = false;
  #mayOmit = false;
  /** Size of the results before the last command, which does not count against that command's limit. */
  #earlierBytes = 0;
  /** Whether any result since beginEntry() has omitted values. */
  omitsValues = false;
  /**
   * Size limit for an entry's results, beyond which large parts are omitted. See beginResult() for
   * an exception.
   */
  maxBytes: number;
  #maxEntryBytes: number;

  constructor(maxBytes: number = RESULT_BYTES_MAX) {
    this.maxBytes = maxBytes;
    this.#maxEntryBytes = maxBytes;
  }

  /** Sets the size limit for an entry's results. Must be called between entries. */
  setMaxEntryBytes(maxBytes: number): void {
    this.#maxEntryBytes = maxBytes;
    this.maxBytes = maxBytes;
  }

  /**
   * Starts the result of a command whose caller is waiting. A small result always fits, however much earlier commands have read.
   *
   * Whether a session caches a result depends on its size. All members must make the same decision,
   * yet other members may not have encoded the preceding results, so there is always space for the
   * `maxCachedBytes` bytes that it would cache.
   */
  beginResult(maxCachedBytes = 0): void {
    this.beginCachedResult(maxCachedBytes);
    this.maxBytes = Math.max(this.#waiterEnd(this.#start), this.maxBytes);
  }

  /** Like beginResult(), for a result that is only cached, and so needs no more space than that. */
  beginCachedResult(maxCachedBytes: number): void {
    this.#start = this.#writer.length;
    this.maxBytes = this.#start + RESULT_HEADER_BYTES + maxCachedBytes;
  }

  /** Like beginResult(), for a result that has no part that could be large. */
  beginPlainResult(): void {
    this.#start = this.#writer.length;
  }

  /** Returns whether the caller's limit has space for a replayed result with a body of this size. */
  hasSpaceFor(bodyBytes: number): boolean {
    const start = this.#writer.length;
    return start + RESULT_HEADER_BYTES + bodyBytes <= this.#waiterEnd(start);
  }

  /** The offset that the caller's limit allows for the end of a result that begins at `start`. */
  #waiterEnd(start: number): number {
    return Math.max(this.#earlierBytes + this.#maxEntryBytes, start + RESULT_HEADER_BYTES + RESULT_BYTES_GUARANTEED);
  }

  /** Exempts an entry's last command from the size of the earlier results. A wide command always comes last. */
  beginLastCommand(): void {
    if (this.#mayOmit) this.#earlierBytes = this.#writer.length;
  }

  /** The offset past which the current result omits long values, or undefined if it omits none. */
  get inlineEnd(): number | undefined {
    return this.#mayOmit ? this.#start + RESULT_INLINE_BYTES : undefined;
  }

  /** The size of the result started by beginResult(), or 0 if nothing has been written. */
  get resultBytes(): number {
    return this.#writer.length - this.#start;
  }

  /**
   * Returns the result started by beginResult(), including its header. The view is valid until the
   * next write.
   */
  currentResult(): Uint8Array<ArrayBuffer> {
    return this.#writer.written(this.#start);
  }

  /**
   * Finishes the result started by beginResult(). Discards it if `hasWaiter` is false, and truncates it
   * if only the cache had space for it.
   */
  endResult(hasWaiter: boolean): void {
    const writer = this.#writer;
    const start = this.#start;
    if (!hasWaiter) writer.length = start;
    else if (Math.min(writer.length, this.maxBytes) > this.#waiterEnd(start) && this.currentResult()[5] !== OP_LEASE_RENEW) {
      const outcome = withoutKvs(this.currentResult());
      writer.length = start;
      writer.raw(outcome);
    }
    this.maxBytes = this.#maxEntryBytes;
  }

  /**
   * Replays the cached result of a duplicate command. `rejection` is the numeric rejection code, or 0
   * if the command was applied.
   */
  replay(op: number, rejection: number, flags: number, revision: number, body: Uint8Array): void {
    this.#open(op, rejection);
    this.#writer.raw(body);
    // Zero-pad a rejection whose details were not cached.
    for (let padding = rejection === 0 ? 0 : 16 - body.length; padding > 0; padding--) this.#writer.u8(0);
    this.#close(revision, flags);
  }

  sessionOpened(revision: number, high: number, low: number): void {
    this.#open(OP_SESSION_OPEN, 0);
    this.#writer.u32(high);
    this.#writer.u32(low);
    this.#close(revision, 0);
  }

  reject(op: number, revision: number, rejection: CommandRejection): void {
    const { code, lease } = rejection;
    this.#open(op, REJECTION_CODES.indexOf(code) + 1);
    // No code has both a revision and a limit, so they share a slot.
    this.#writer.f64(rejection.revision ?? rejection.max ?? limitForCode(code));
    writeLease(this.#writer, lease);
    this.#close(revision, 0);
  }

  rejectNoSpace(revision: number, rejection: NoSpaceResult): void {
    const { code, max, of } = rejection;
    this.#open(OP_NO_SPACE, REJECTION_CODES.indexOf(code) + 1);
    this.#writer.f64(max);
    this.#writer.f64("used" in rejection ? rejection.used : rejection.retryAfterMs);
    if (of !== undefined) this.#writer.raw(mapKeyToBytes(asciiJson(of)));
    this.#close(revision, 0);
  }

  /**
   * Writes the result of a put. `previous` is 0 if the key did not exist or the previous key-value
   * pair was not requested.
   */
  put(revision: number, table: Table, previous: RecordRef): void {
    this.#open(OP_PUT, 0);
    if (previous !== 0) this.addKv(table, previous);
    this.#close(revision, this.#kvCount > 0 ? FLAG_RESULT_PREV_KV : 0);
  }

  /** Writes a result that is one number: a counter, the siblings that a put has counted, or the index of an auth change. */
  counter(op: number, revision: number, counter: number): void {
    this.#open(op, 0);
    this.#writer.f64(counter);
    this.#close(revision, 0);
  }

  /** Like put(), for a previous key-value pair that is not in a table. */
  putUnpacked(revision: number, previous: Omit<UnpackedKv, "next"> | undefined): void {
    this.#open(OP_PUT, 0);
    if (previous !== undefined) this.addUnpacked(previous);
    this.#close(revision, previous === undefined ? 0 : FLAG_RESULT_PREV_KV);
  }

  /** Like addKv(), for a key-value pair that is not in a table. Ignores the size limit. */
  addUnpacked(previous: Omit<UnpackedKv, "next">): void {
    writeUnpackedKv(this.#writer, previous);
    this.#kvCount++;
  }

  /**
   * Starts the result of a deletion, which may span several slices. Call addKv() for each key
   * if requested, then endDelete().
   */
  beginDelete(op: number): void {
    this.#open(op, 0);
    this.#writer.f64(0);
    this.#writer.u32(0);
  }

  addKv(table: Table, previous: RecordRef): void {
    const omitsValue = this.#mayOmit && isOmitted(this.#writer, table, previous, this.inlineEnd!);
    if (this.#truncated || this.#writer.length + (omitsValue ? 0 : table.valueBytes(previous)) > this.maxBytes) {
      this.#truncated = true;
      return;
    }
    writeResultKv(this.#writer, table, previous, omitsValue);
    this.#hasOmittedValues ||= omitsValue;
    this.#kvCount++;
  }

  /**
   * Starts the result of a transaction, which may span several slices. Encode the results of its
   * operations into the returned writer, then call endTxn().
   */
  beginTxn(): ByteWriter {
    this.#open(OP_TXN, 0);
    return this.#writer;
  }

  /** Finishes the result of a transaction. */
  endTxn(revision: number, { succeeded, truncated = false, omitsValues = false }: TxnOutcome): void {
    this.#truncated = truncated;
    this.#hasOmittedValues = omitsValues;
    this.#close(revision, succeeded ? FLAG_SUCCEEDED : 0);
  }

  /** Discards the partial result of a transaction that was rejected. */
  discardTxn(): void {
    this.#writer.length = this.#start;
  }

  /** Writes a result whose body the command has encoded. The body is omitted if it exceeds the size limit. */
  withBody(op: number, revision: number, succeeded: boolean, body: ByteWriter): void {
    this.#open(op, 0);
    this.#truncated = this.#writer.length + body.length > this.maxBytes;
    if (body.length > 0 && !this.#truncated) this.#writer.raw(body.written());
    this.#close(revision, succeeded ? FLAG_SUCCEEDED : 0);
  }

  /** Writes a result with no body. `succeeded` is whether the comparison of a compare-and-swap held. */
  done(op: number, revision: number, succeeded = false): void {
    this.#open(op, 0);
    this.#close(revision, succeeded ? FLAG_SUCCEEDED : 0);
  }

  /**
   * Starts the result of a renewal, which may span several slices. Call addRenewed() for each
   * lease, then endRenewal().
   */
  beginRenewal(leases: number): void {
    this.#open(OP_LEASE_RENEW, 0);
    this.#writer.u32(leases);
  }

  /** Appends a lease's TTL, or 0 if the lease does not exist. */
  addRenewed(ttlMs: number): void {
    this.#writer.f64(ttlMs);
  }

  endRenewal(revision: number): void {
    this.#close(revision, 0);
  }

  endDelete(revision: number, deleted: number): void {
    this.#writer.setF64(this.#start + RESULT_HEADER_BYTES, deleted);
    this.#writer.setU32(this.#start + RESULT_HEADER_BYTES + 8, this.#kvCount);
    this.#close(revision, this.#kvCount > 0 ? FLAG_RESULT_PREV_KV : 0);
  }

  /** Returns the results so far in a dedicated ArrayBuffer, which may have unused space at the end. */
  take(): Uint8Array<ArrayBuffer> {
    const results = this.#writer.take();
    // A truncated result leaves a mostly empty buffer. Copy the results out of it, because memory accounting counts only their
    // length.
    return results.buffer.byteLength > 2 * results.length + RESULT_SLACK_BYTES_MAX ? results.slice() : results;
  }

  /** Starts the results of a log entry, which omit long values. Discards any unclaimed results. */
  beginEntry(): void {
    this.#mayOmit = true;
    this.#earlierBytes = 0;
    this.omitsValues = false;
    this.#writer.length = 0;
    this.maxBytes = this.#maxEntryBytes;
  }

  #open(op: number, rejection: number): void {
    this.#start = this.#writer.length;
    this.#kvCount = 0;
    this.#truncated = false;
    this.#hasOmittedValues = false;
    this.#writer.reserve(RESULT_HEADER_BYTES + 16);
    this.#writer.length += RESULT_HEADER_BYTES;
    this.#writer.setU32(this.#start + 4, rejection | (op << 8));
  }

  #close(revision: number, flags: number): void {
    this.#writer.setU32(this.#start, this.#writer.length - this.#start);
    const allFlags = flags | (this.#truncated ? FLAG_RESULT_TRUNCATED : this.#hasOmittedValues ? FLAG_RESULT_OMITS : 0);
    if ((allFlags & FLAG_RESULT_OMITS) !== 0) this.omitsValues = true;
    this.#writer.setU8(this.#start + 6, allFlags);
    this.#writer.setF64(this.#start + 8, revision);
  }
}

/**
 * Decodes results one at a time in the caller's thread. The fields describe the most recently read
 * result.
 */
export class ResultReader {
  op = 0;
  /** Why the command was rejected, or undefined if it was applied. */
  rejection: Rejection | undefined = undefined;
  revision = 0;
  /** For a compare-and-swap or a transaction: whether the comparison held. */
  succeeded = false;
  /** For a deletion: the number of deleted keys. */
  deleted = 0;
  /**
   * Whether the previous key-value pairs, or a transaction's results, were omitted for exceeding
   * the size limit.
   */
  truncated = false;
  /** Values must be added before the result can be used (omitted-values.ts). */
  omitsValues = false;
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  #at = 0;
  #resultOffset = 0;
  #bodyOffset = 0;
  #kvCount = 0;

  constructor(results: Uint8Array) {
    this.#bytes = results;
    this.#view = new DataView(results.buffer, results.byteOffset, results.byteLength);
  }

  /**
   * Reads the next result. Returns false if there is none, in which case any remaining commands
   * were not applied because the batch was malformed.
   */
  next(): boolean {
    const view = this.#view;
    const at = this.#at;
    if (this.#bytes.length - at < RESULT_HEADER_BYTES) return false;
    this.#at = at + view.getUint32(at, true);
    this.op = view.getUint8(at + 5);
    const flags = view.getUint8(at + 6);
    this.revision = view.getFloat64(at + 8, true);
    this.succeeded = (flags & FLAG_SUCCEEDED) !== 0;
    this.truncated = (flags & FLAG_RESULT_TRUNCATED) !== 0;
    this.omitsValues = (flags & FLAG_RESULT_OMITS) !== 0;
    this.#resultOffset = at;
    this.#bodyOffset = at + RESULT_HEADER_BYTES;
    this.#kvCount = (flags & FLAG_RESULT_PREV_KV) === 0 ? 0 : 1;
    this.deleted = 0;
    const code = view.getUint8(at + 4);
    // V8 treats index -1 as a named property lookup, which takes several microseconds.
    const rejection = code === 0 ? undefined : REJECTION_CODES[code - 1];
    this.rejection = rejection === undefined ? undefined : this.#readRejection(rejection);
    if (this.#has("deletion")) {
      this.deleted = view.getFloat64(at + RESULT_HEADER_BYTES, true);
      this.#kvCount = view.getUint32(at + RESULT_HEADER_BYTES + 8, true);
      this.#bodyOffset += 12;
    }
    return true;
  }

  #readRejection(code: RejectionCode): Rejection {
    const view = this.#view;
    const at = this.#bodyOffset;
    if (isRevisionRejection(code)) return { code, max: 0, lease: undefined, revision: view.getFloat64(at, true) };
    const max = view.getFloat64(at, true);
    if (shortageOf(code) !== undefined) return { code, max, lease: undefined, used: view.getFloat64(at + 8, true) };
    if (!isLimitRejection(code))
      return { code, max, lease: leaseFromWords(view.getUint32(at + 8, true), view.getUint32(at + 12, true)) };
    const of = readLimitSubject(parseAsciiJson(this.#bytes.subarray(at + 16, this.#at)));
    if (code === "operationsLimit") return { code, max, lease: undefined, retryAfterMs: view.getFloat64(at + 8, true), of };
    return { code, max, lease: undefined, used: view.getFloat64(at + 8, true), of };
  }

  #has(body: CommandDeclaration["result"]): boolean {
    return this.rejection === undefined && declarationOf(this.op)?.result === body;
  }

  /** Returns a view of the current result. */
  bytes(): Uint8Array {
    return this.#bytes.subarray(this.#resultOffset, this.#at);
  }

  /** Returns a view of what ResultWriter.withBody() wrote. */
  body(): Uint8Array {
    return this.#bytes.subarray(this.#bodyOffset, this.#at);
  }

  /** Decodes what ResultWriter.withBody() wrote, in place. */
  decodeBody<T>(decode: (view: DataView, at: number, length: number) => T): T {
    return decode(this.#view, this.#bodyOffset, this.#at - this.#bodyOffset);
  }

  /** Returns the per-operation results of a transaction that was applied and not truncated. */
  opResults(): OpResultReader {
    return new OpResultReader(this.#bytes, this.#view, this.#bodyOffset);
  }

  /** The ID of the opened session, as two 32-bit words. */
  get session(): { readonly high: number; readonly low: number } | undefined {
    if (!this.#has("session")) return undefined;
    return { high: this.#view.getUint32(this.#bodyOffset, true), low: this.#view.getUint32(this.#bodyOffset + 4, true) };
  }

  /** The counter's value after an increment, or the siblings that a put has counted. */
  get counter(): number {
    const hasCounter = this.#has("counter") || (this.#has("previous") && this.#at - this.#bodyOffset === 8);
    return hasCounter ? this.#view.getFloat64(this.#bodyOffset, true) : 0;
  }

  /** The index of the entry that changed the auth store. */
  get index(): number {
    return this.#has("index") ? this.#view.getFloat64(this.#bodyOffset, true) : 0;
  }

  /** The number of leases listed in a renewal. */
  get renewals(): number {
    return this.#has("renewal") ? this.#view.getUint32(this.#bodyOffset, true) : 0;
  }

  /** Returns the TTL of the lease at this position in the renewal, or 0 if the lease does not exist. */
  renewedTtlMs(index: number): number {
    return index < this.renewals ? this.#view.getFloat64(this.#bodyOffset + 4 + index * 8, true) : 0;
  }

  /** Returns the previous key-value pairs as views into the results. A put has at most one. */
  prevKvs(): UnpackedKv[] {
    return decodeKvs(this.#bytes, this.#bodyOffset, this.#kvCount);
  }

  prevKv(): UnpackedKv | undefined {
    return this.#kvCount === 0 ? undefined : decodeKv(this.#bytes, this.#bodyOffset);
  }
}
