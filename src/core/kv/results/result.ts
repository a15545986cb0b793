/**
 * The results of commands, packed one behind another in the order of the commands.
 *
 *   u32 length of the whole result | u8 refusal (0: applied) | u8 op | u8 flags | u8 0
 *   | f64 revision
 *
 *   put              [kv before]
 *   deletion         f64 deleted | u32 kvs | kv before ...
 *   compareAndSwap   nothing: a flag says whether it succeeded
 *   increment        f64 the new number
 *   accounts         f64 the index of the entry
 *   lease renewal    u32 leases | f64 ttlMs ...    in the order asked; 0: the lease does not exist
 *   lease grant, lease revocation   nothing
 *   transaction      the answers of its operations (txn-result.ts);
 *                    a flag says whether its comparisons held
 *   compaction, bounds of history, the end of a session   nothing
 *   the beginning of a session   u32 id, high word | u32 id, low word
 *   refused          f64 max | u32 lease, high word | u32 lease, low word;
 *                    for missing space f64 max | f64 used;
 *                    for a limit the same, and then its user or prefix as JSON
 *
 * The revision is that of the data after the command. If the bytes of a batch could not be read to
 * their end, there are fewer results than commands, and the commands without a result were not
 * applied.
 */
import { ANSWER_BYTES_MAX, ANSWER_BYTES_KEPT_MAX, RESULT_BYTES_GRANTED, RESULT_INLINE_BYTES } from "../limits.ts";
import { isLimitRefusal, limitOf, REFUSALS, type Refusal, type RefusalCode } from "../refusals.ts";
import { ByteWriter, bytesOfMapKey } from "../../bytes.ts";
import {
  OP_ACCOUNTS,
  OP_DELETE_KEY,
  OP_DELETE_RANGE,
  OP_INCREMENT,
  OP_LEASE_RENEW,
  OP_NO_SPACE,
  OP_PUT,
  OP_SESSION_OPEN,
  OP_TXN,
} from "../commands/command.ts";
import { shortageOf, type NoSpace } from "../commands/no-space.ts";
import { leaseFromWords, leaseHigh, leaseLow } from "../table/lease-id.ts";
import { decodeKv, isOmitted, writeResultKv, writeUnpackedKv, type UnpackedKv } from "../table/packed-kv.ts";
import type { RecordRef, Table } from "../table/table.ts";
import { TxnAnswerReader } from "./txn-result.ts";
import { asciiJson, parseAsciiJson } from "../accounts/ascii-json.ts";
import { readSubject } from "../accounts/account-limits.ts";

export { decodeKv, type UnpackedKv } from "../table/packed-kv.ts";

export const RESULT_HEADER_BYTES = 16;
/**
 * Set if the result of a put holds the previous key-value, or that of a deletion holds previous
 * ones.
 */
const FLAG_RESULT_PREV_KV = 1;
export const FLAG_SUCCEEDED = 2;
/**
 * Set if the answer would have been longer than allowed. The key-values in it are then left out.
 */
export const FLAG_RESULT_CUT = 4;
/** Set if some key-values lack their values (omitted-values.ts). */
export const FLAG_RESULT_OMITS = 8;

/** A ByteWriter may begin with this much room, so such a buffer is not worth a copy. */
const SPARE_BYTES_MAX = 65_536;

/** Writes results. Each machine has one such object and uses it again for each entry. */
export class ResultWriter {
  readonly #writer: ByteWriter = new ByteWriter();
  #start = 0;
  #kvs = 0;
  #cut = false;
  #omits = false;
  #mayOmit = false;
  /** The results before the last command, which do not count against its limit. */
  #earlierBytes = 0;
  /** Some result since clear() lacks values. */
  omitsValues = false;
  /**
   * The length at which the results of an entry must end. Beyond it, long parts are left out. See
   * beginAnswer() for an exception.
   */
  bytesMax: number;
  #allBytesMax: number;

  constructor(bytesMax: number = ANSWER_BYTES_MAX) {
    this.bytesMax = bytesMax;
    this.#allBytesMax = bytesMax;
  }

  /** Sets the bound on the results of an entry. It may only be called between entries. */
  boundAll(bytesMax: number): void {
    this.#allBytesMax = bytesMax;
    this.bytesMax = bytesMax;
  }

  /**
   * Begins the result of a command. A short one always fits, whatever the commands before have read.
   *
   * Whether a session remembers the result depends on its length. Every member must decide this
   * in the same way, but other members may not have the results before it. So there is always room
   * for a result that is short enough to be remembered. If `isWanted` is false, there is no more
   * room than that, because the result is only remembered. If `isPlain` is true, the result has no
   * part that could be long.
   */
  beginAnswer(isWanted: boolean, isPlain: boolean): void {
    this.#start = this.#writer.length;
    if (isPlain) return;
    const least = this.#start + RESULT_HEADER_BYTES + (isWanted && this.#mayOmit ? RESULT_BYTES_GRANTED : ANSWER_BYTES_KEPT_MAX);
    this.bytesMax = isWanted ? Math.max(this.#earlierBytes + this.#allBytesMax, least) : least;
  }

  /** Gives the last command of an entry the whole limit for itself. A wide command is always the last. */
  beginLastCommand(): void {
    if (this.#mayOmit) this.#earlierBytes = this.#writer.length;
  }

  /** The offset behind which the current result omits long values, or undefined if it omits none. */
  get inlineEnd(): number | undefined {
    return this.#mayOmit ? this.#start + RESULT_INLINE_BYTES : undefined;
  }

  /** The length of the result that beginAnswer() has begun, or 0 if nothing was written. */
  get answerBytes(): number {
    return this.#writer.length - this.#start;
  }

  /**
   * Returns the result that beginAnswer() has begun, header included. The view is valid until the
   * next write.
   */
  answer(): Uint8Array<ArrayBuffer> {
    return this.#writer.written(this.#start);
  }

  /**
   * Ends the result that beginAnswer() has begun. If `isWanted` is false, it is removed from the
   * results.
   */
  endAnswer(isWanted: boolean): void {
    if (!isWanted) this.#writer.length = this.#start;
    this.bytesMax = this.#allBytesMax;
  }

  /**
   * Writes the remembered result of a command that has arrived again. `refusal` is the number of
   * the code, or 0 if the command was applied.
   */
  repeat(op: number, refusal: number, flags: number, revision: number, body: Uint8Array): void {
    this.#open(op, refusal);
    this.#writer.raw(body);
    // A refusal whose details were not kept is filled up with zeros.
    for (let left = refusal === 0 ? 0 : 16 - body.length; left > 0; left--) this.#writer.u8(0);
    this.#close(revision, flags);
  }

  sessionOpened(revision: number, high: number, low: number): void {
    this.#open(OP_SESSION_OPEN, 0);
    this.#writer.u32(high);
    this.#writer.u32(low);
    this.#close(revision, 0);
  }

  /** Writes the result of a change of accounts. `index` is that of its entry. */
  accountsChanged(revision: number, index: number): void {
    this.#open(OP_ACCOUNTS, 0);
    this.#writer.f64(index);
    this.#close(revision, 0);
  }

  refuse(op: number, revision: number, code: RefusalCode, lease: string | undefined, max: number = limitOf(code)): void {
    this.#open(op, REFUSALS.indexOf(code) + 1);
    this.#writer.f64(max);
    this.#writer.u32(lease === undefined ? 0 : leaseHigh(lease));
    this.#writer.u32(lease === undefined ? 0 : leaseLow(lease));
    this.#close(revision, 0);
  }

  refuseForSpace(revision: number, { code, used, max, of }: NoSpace): void {
    this.#open(OP_NO_SPACE, REFUSALS.indexOf(code) + 1);
    this.#writer.f64(max);
    this.#writer.f64(used);
    if (of !== undefined) this.#writer.raw(bytesOfMapKey(asciiJson(of)));
    this.#close(revision, 0);
  }

  /**
   * Writes the result of a put. `before` is 0 if the key did not exist or if nobody asked for the
   * previous key-value.
   */
  put(revision: number, table: Table, before: RecordRef): void {
    this.#open(OP_PUT, 0);
    if (before !== 0) this.addPrevious(table, before);
    this.#close(revision, this.#kvs > 0 ? FLAG_RESULT_PREV_KV : 0);
  }

  increment(revision: number, counter: number): void {
    this.#open(OP_INCREMENT, 0);
    this.#writer.f64(counter);
    this.#close(revision, 0);
  }

  /** Does the same as put() for a previous key-value that is in no table. */
  putUnpacked(revision: number, before: Omit<UnpackedKv, "next"> | undefined): void {
    this.#open(OP_PUT, 0);
    if (before !== undefined) this.addUnpacked(before);
    this.#close(revision, before === undefined ? 0 : FLAG_RESULT_PREV_KV);
  }

  /** Does the same as addPrevious() for a key-value that is in no table. It has no bound. */
  addUnpacked(before: Omit<UnpackedKv, "next">): void {
    writeUnpackedKv(this.#writer, before);
    this.#kvs++;
  }

  compareAndSwap(op: number, revision: number, succeeded: boolean): void {
    this.#open(op, 0);
    this.#close(revision, succeeded ? FLAG_SUCCEEDED : 0);
  }

  /**
   * Begins the result of a deletion, which may take several slices. Call addPrevious() for each
   * key, if that is wanted, then endDelete().
   */
  beginDelete(op: number): void {
    this.#open(op, 0);
    this.#writer.f64(0);
    this.#writer.u32(0);
  }

  addPrevious(table: Table, before: RecordRef): void {
    const omitsValue = this.#mayOmit && isOmitted(this.#writer, table, before, this.inlineEnd!);
    if (this.#cut || this.#writer.length + (omitsValue ? 0 : table.valueBytes(before)) > this.bytesMax) {
      this.#cut = true;
      return;
    }
    writeResultKv(this.#writer, table, before, omitsValue);
    this.#omits ||= omitsValue;
    this.#kvs++;
  }

  /**
   * Begins the result of a transaction, which may take several slices. The transaction packs its
   * answers into the writer that this returns. Then call endTxn().
   */
  beginTxn(): ByteWriter {
    this.#open(OP_TXN, 0);
    return this.#writer;
  }

  /**
   * Ends the result of a transaction. `cut` means that the answers were longer than allowed and
   * are left out.
   */
  endTxn(revision: number, succeeded: boolean, cut: boolean, omitsValues = false): void {
    this.#cut = cut;
    this.#omits = omitsValues;
    this.#close(revision, succeeded ? FLAG_SUCCEEDED : 0);
  }

  /** Removes the result of a transaction that is refused after its result was begun. */
  abandonTxn(): void {
    this.#writer.length = this.#start;
  }

  /** Writes a result that says only that the command was applied. */
  done(op: number, revision: number): void {
    this.#open(op, 0);
    this.#close(revision, 0);
  }

  /**
   * Begins the result of a renewal, which may take several slices. Call addRenewed() for each
   * lease, then endRenewal().
   */
  beginRenewal(leases: number): void {
    this.#open(OP_LEASE_RENEW, 0);
    this.#writer.u32(leases);
  }

  /** Adds the time to live of a lease, or 0 if the lease does not exist. */
  addRenewed(ttlMs: number): void {
    this.#writer.f64(ttlMs);
  }

  endRenewal(revision: number): void {
    this.#close(revision, 0);
  }

  endDelete(revision: number, deleted: number): void {
    this.#writer.setF64(this.#start + RESULT_HEADER_BYTES, deleted);
    this.#writer.setU32(this.#start + RESULT_HEADER_BYTES + 8, this.#kvs);
    this.#close(revision, this.#kvs > 0 ? FLAG_RESULT_PREV_KV : 0);
  }

  /** Returns the results so far, in an ArrayBuffer of their own whose end may be unused. */
  take(): Uint8Array<ArrayBuffer> {
    const results = this.#writer.take();
    // An answer that was cut leaves a large buffer behind, and results count only by their length.
    return results.buffer.byteLength > 2 * results.length + SPARE_BYTES_MAX ? results.slice() : results;
  }

  /** Removes results that nobody has taken. With `mayOmit`, the next ones omit long values. */
  clear(mayOmit = false): void {
    this.#mayOmit = mayOmit;
    this.#earlierBytes = 0;
    this.omitsValues = false;
    this.#writer.length = 0;
    this.bytesMax = this.#allBytesMax;
  }

  #open(op: number, refusal: number): void {
    this.#start = this.#writer.length;
    this.#kvs = 0;
    this.#cut = false;
    this.#omits = false;
    this.#writer.reserve(RESULT_HEADER_BYTES + 16);
    this.#writer.length += RESULT_HEADER_BYTES;
    this.#writer.setU32(this.#start + 4, refusal | (op << 8));
  }

  #close(revision: number, flags: number): void {
    this.#writer.setU32(this.#start, this.#writer.length - this.#start);
    const all = flags | (this.#cut ? FLAG_RESULT_CUT : this.#omits ? FLAG_RESULT_OMITS : 0);
    if ((all & FLAG_RESULT_OMITS) !== 0) this.omitsValues = true;
    this.#writer.setU8(this.#start + 6, all);
    this.#writer.setF64(this.#start + 8, revision);
  }
}

/**
 * Reads results one by one in a caller's thread. The fields describe the result that was read
 * last.
 */
export class ResultReader {
  op = 0;
  /** Why the command was refused, or undefined if it was applied. */
  refusal: Refusal | undefined = undefined;
  revision = 0;
  /** For a compare-and-swap or a transaction: whether the comparison held. */
  succeeded = false;
  /** For a deletion: the number of deleted keys. */
  deleted = 0;
  /**
   * It is true if the previous key-values, or the answers of a transaction, were longer than
   * allowed and are left out.
   */
  cut = false;
  /** Values must be added before the result can be used (omitted-values.ts). */
  omitsValues = false;
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  #at = 0;
  #startAt = 0;
  #kvsAt = 0;
  #kvs = 0;

  constructor(results: Uint8Array) {
    this.#bytes = results;
    this.#view = new DataView(results.buffer, results.byteOffset, results.byteLength);
  }

  /**
   * Reads the next result. Returns false if there is none. Any further commands of the batch were
   * not applied, because its bytes made no sense.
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
    this.cut = (flags & FLAG_RESULT_CUT) !== 0;
    this.omitsValues = (flags & FLAG_RESULT_OMITS) !== 0;
    this.#startAt = at;
    this.#kvsAt = at + RESULT_HEADER_BYTES;
    this.#kvs = (flags & FLAG_RESULT_PREV_KV) === 0 ? 0 : 1;
    this.deleted = 0;
    const code = view.getUint8(at + 4);
    // V8 looks for an index of -1 by its name, which takes several microseconds.
    const refusal = code === 0 ? undefined : REFUSALS[code - 1];
    if (refusal !== undefined) {
      const bodyAt = at + RESULT_HEADER_BYTES;
      const max = view.getFloat64(bodyAt, true);
      if (isLimitRefusal(refusal)) {
        const of = readSubject(parseAsciiJson(this.#bytes.subarray(bodyAt + 16, this.#at)));
        this.refusal = { code: refusal, max, lease: undefined, used: view.getFloat64(bodyAt + 8, true), of };
        return true;
      }
      if (shortageOf(refusal) !== undefined) {
        this.refusal = { code: refusal, max, lease: undefined, used: view.getFloat64(bodyAt + 8, true) };
        return true;
      }
      const lease = leaseFromWords(view.getUint32(bodyAt + 8, true), view.getUint32(bodyAt + 12, true));
      this.refusal = { code: refusal, max, lease };
      return true;
    }
    this.refusal = undefined;
    if (this.op === OP_DELETE_RANGE || this.op === OP_DELETE_KEY) {
      this.deleted = view.getFloat64(at + RESULT_HEADER_BYTES, true);
      this.#kvs = view.getUint32(at + RESULT_HEADER_BYTES + 8, true);
      this.#kvsAt += 12;
    }
    return true;
  }

  /** Returns a view of the current result. */
  bytes(): Uint8Array {
    return this.#bytes.subarray(this.#startAt, this.#at);
  }

  /** Returns the answers of a transaction that was applied and whose answers were not cut. */
  answers(): TxnAnswerReader {
    return new TxnAnswerReader(this.#bytes, this.#view, this.#kvsAt);
  }

  /** The id of the session that was opened, in two words of 32 bits. */
  get session(): { readonly high: number; readonly low: number } | undefined {
    if (this.op !== OP_SESSION_OPEN || this.refusal !== undefined) return undefined;
    return { high: this.#view.getUint32(this.#kvsAt, true), low: this.#view.getUint32(this.#kvsAt + 4, true) };
  }

  /** The number that an increment has left in its key. */
  get counter(): number {
    return this.op === OP_INCREMENT && this.refusal === undefined ? this.#view.getFloat64(this.#kvsAt, true) : 0;
  }

  /** The index of the entry that has changed the accounts. */
  get index(): number {
    return this.op === OP_ACCOUNTS && this.refusal === undefined ? this.#view.getFloat64(this.#kvsAt, true) : 0;
  }

  /** The number of leases that a renewal named. */
  get renewals(): number {
    return this.op === OP_LEASE_RENEW && this.refusal === undefined ? this.#view.getUint32(this.#kvsAt, true) : 0;
  }

  /**
   * Returns the time to live of the lease at this position of the renewal, or 0 if the lease does
   * not exist.
   */
  renewedTtlMs(place: number): number {
    return place < this.renewals ? this.#view.getFloat64(this.#kvsAt + 4 + place * 8, true) : 0;
  }

  /**
   * Returns the key-values as they were before the command, as views of the results. A put has at
   * most one.
   */
  prevKvs(): UnpackedKv[] {
    const kvs: UnpackedKv[] = [];
    let at = this.#kvsAt;
    for (let i = 0; i < this.#kvs; i++) {
      const kv = decodeKv(this.#bytes, at);
      kvs.push(kv);
      at = kv.next;
    }
    return kvs;
  }

  prevKv(): UnpackedKv | undefined {
    return this.#kvs === 0 ? undefined : decodeKv(this.#bytes, this.#kvsAt);
  }
}
