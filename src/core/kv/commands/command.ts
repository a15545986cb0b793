/**
 * Builds and reads batches of commands (command-header.ts).
 *
 * The same function validates a command in the caller's thread that builds it and on every member that applies it. Applying can
 * therefore reject a command, but always produces a result.
 */
import { COMMAND_BYTES_MAX, REQUEST_BYTES_MAX } from "../../limits.ts";
import { areValidSessionParams } from "../limit-checks.ts";
import { CommandError, type RejectionCode } from "../rejections.ts";
import { BATCH_PREFIX_BYTES, writeCallerBytes } from "../../batch.ts";
import { packAuthChange, type AuthChange } from "../auth/auth-change.ts";
import { CallerRuns, type Caller } from "../auth/caller.ts";
import { copyBytes, EMPTY_BYTES, EMPTY_VIEW, ByteWriter, type KeyInterval } from "../../bytes.ts";
import { packLeaseIds, canonicalLease, leaseFromWords, leaseHigh, leaseLow } from "../table/lease-id.ts";
import type { TxnCommand } from "./txn-command.ts";
import * as header from "./command-header.ts";
import { commandSetOf, checkCommand, declarationOf, type CommandDeclaration, type KernelOpcode } from "./command-table.ts";
import type { TxnReader } from "./txn-codec.ts";
import type { RecordCommand, CommandSet } from "../declarations/command-set.ts";
import { FEATURE_LEVEL_MIN } from "../../feature-levels.ts";

/** Options for a put. `ttlMs` and `lease` are mutually exclusive. */
export interface PutCommandOptions {
  readonly ttlMs?: number | undefined;
  readonly lease?: string | undefined;
  readonly prevKv?: boolean | undefined;
  /**
   * Keeps the key's current value. The supplied value must be empty. The put is rejected with
   * keyNotFound if the key is not live.
   */
  readonly ignoreValue?: boolean | undefined;
  /**
   * Keeps the key's current lease. Cannot be combined with `ttlMs` or `lease`. The put is rejected
   * with keyNotFound if the key is not live.
   */
  readonly ignoreLease?: boolean | undefined;
}

const NO_OPTIONS: PutCommandOptions = {};
/** Scratch buffer for the amount of an increment, or an expected revision. */
const amountBytes = new Uint8Array(header.AMOUNT_BYTES);
const amountView = new DataView(amountBytes.buffer);
/**
 * A batch is packed in a spare buffer and then copied. A buffer of its own would be outgrown or oversized whenever batches differ
 * in size, and V8 frees buffers late. A client usually has at most two batches open.
 */
const spares: { readonly buffer: Uint8Array<ArrayBuffer>; readonly view: DataView }[] = [];
const SPARES_MAX = 2;
const SPARE_BYTES_MAX = 512 << 10;

/**
 * Encodes commands in the caller's thread. Adding a command that could never be applied throws
 * CommandError and leaves the batch unchanged.
 */
export class CommandBatch {
  /** The last command is wide (wide-commands.ts), so no other should follow it. */
  isWide = false;
  readonly #maxRequestBytes: number;
  readonly #featureLevel: number;
  readonly #capacityBytes: number;
  #buffer: Uint8Array<ArrayBuffer> = EMPTY_BYTES;
  #view: DataView = EMPTY_VIEW;
  #end: number = BATCH_PREFIX_BYTES;
  #commands = 0;
  #callers: CallerRuns | undefined = undefined;
  /** Reused for every command to avoid allocation. */
  readonly #shape: header.CommandShape = {
    op: 0,
    flags: 0,
    length: 0,
    keyBytes: 0,
    valueBytes: 0,
    expectedBytes: 0,
    ttlMs: 0,
    lease: undefined,
  };

  /**
   * `featureLevel` is the cluster's level, and newer commands are rejected. Every cluster supports
   * the default.
   */
  constructor(capacityBytes = 4_096, maxRequestBytes: number = REQUEST_BYTES_MAX, featureLevel: number = FEATURE_LEVEL_MIN) {
    this.#maxRequestBytes = Math.min(maxRequestBytes, COMMAND_BYTES_MAX);
    this.#featureLevel = featureLevel;
    this.#capacityBytes = Math.max(capacityBytes, BATCH_PREFIX_BYTES + header.COMMAND_HEADER_BYTES);
  }

  /** The number of commands so far. The caller must keep it at or below COMMANDS_MAX. */
  get count(): number {
    return this.#commands;
  }

  /** The size of the commands and their callers so far, excluding the prefix. */
  get bytes(): number {
    return this.#end - BATCH_PREFIX_BYTES + (this.#callers?.bytes ?? 0);
  }

  /** The operation of the command that was just added. */
  get lastOp(): number {
    return this.#shape.op;
  }

  /** Returns a view of the command that was just added, which is valid until the batch changes. */
  lastCommand(): Uint8Array {
    return this.#buffer.subarray(this.#end - this.#shape.length, this.#end);
  }

  /** Attributes the last command to `caller`. Commands without a caller belong to the application. */
  setCaller(caller: Caller): void {
    (this.#callers ??= new CallerRuns()).add(caller, this.#commands - 1, this.#commands);
  }

  /** Removes the last command, which must not have a caller yet. */
  removeLast(): void {
    this.#end -= this.#shape.length;
    this.#commands--;
  }

  /** Moves the command that was just added to a new batch. It must have no caller yet. */
  splitLast(): CommandBatch {
    const { length } = this.#shape;
    const next = new CommandBatch(0, this.#maxRequestBytes, this.#featureLevel);
    next.#end += length;
    next.#commands = 1;
    next.#buffer = new Uint8Array(next.#end);
    next.#view = new DataView(next.#buffer.buffer);
    next.#buffer.set(this.lastCommand(), BATCH_PREFIX_BYTES);
    Object.assign(next.#shape, this.#shape);
    // Only the last command of a batch can be wide.
    next.isWide = this.isWide;
    this.isWide = false;
    this.removeLast();
    return next;
  }

  put(key: Uint8Array, value: Uint8Array, options: PutCommandOptions = NO_OPTIONS): void {
    const flags =
      (options.prevKv === true ? header.FLAG_PREV_KV : 0) |
      (options.ignoreValue === true ? header.FLAG_IGNORE_VALUE : 0) |
      (options.ignoreLease === true ? header.FLAG_IGNORE_LEASE : 0);
    this.#append(header.OP_PUT, flags, key, value, EMPTY_BYTES, options.ttlMs, options.lease);
  }

  /** Adds a put with FLAG_COUNT_SIBLINGS. */
  countingPut(key: Uint8Array, value: Uint8Array, lease: string): void {
    this.#append(header.OP_PUT, header.FLAG_COUNT_SIBLINGS, key, value, EMPTY_BYTES, undefined, lease);
  }

  /** Adds a range deletion. An interval whose end is not after its start is empty. */
  deleteRange(interval: KeyInterval, options: { readonly prevKv?: boolean | undefined } = NO_OPTIONS): void {
    const flags = (options.prevKv === true ? header.FLAG_PREV_KV : 0) | (interval.end === undefined ? header.FLAG_NO_END : 0);
    this.#append(header.OP_DELETE_RANGE, flags, interval.start, interval.end ?? EMPTY_BYTES, EMPTY_BYTES);
  }

  deleteKey(key: Uint8Array, options: { readonly prevKv?: boolean | undefined } = NO_OPTIONS): void {
    this.#append(header.OP_DELETE_KEY, options.prevKv === true ? header.FLAG_PREV_KV : 0, key, EMPTY_BYTES, EMPTY_BYTES);
  }

  /** Adds a deletion that applies only if the key still has this create revision and lease. */
  deleteIfHeld(key: Uint8Array, createRevision: number, lease: string): void {
    amountView.setFloat64(0, createRevision, true);
    this.#append(header.OP_DELETE_KEY, header.FLAG_EXPECTED, key, EMPTY_BYTES, amountBytes, undefined, lease);
  }

  /** Adds a compare-and-swap. If `expected` is undefined, the key must be absent. */
  compareAndSwap(
    key: Uint8Array,
    expected: Uint8Array | undefined,
    value: Uint8Array,
    options: Pick<PutCommandOptions, "ttlMs" | "lease"> = NO_OPTIONS,
  ): void {
    const flags = expected === undefined ? 0 : header.FLAG_EXPECTED;
    this.#append(header.OP_COMPARE_AND_SWAP, flags, key, value, expected ?? EMPTY_BYTES, options.ttlMs, options.lease);
  }

  /** Adds an increment. Members reject it unless `by` is a safe integer. */
  increment(key: Uint8Array, by: number, options: Pick<PutCommandOptions, "ttlMs" | "lease"> = NO_OPTIONS): void {
    amountView.setFloat64(0, by, true);
    this.#append(header.OP_INCREMENT, 0, key, amountBytes, EMPTY_BYTES, options.ttlMs, options.lease);
  }

  /** Adds a transaction that packTxn() has packed. `isWide` is the result of isWideTxn(). */
  txn(packed: Uint8Array, isWide = false, maxBytes: number = this.#maxRequestBytes): void {
    if (header.COMMAND_HEADER_BYTES + packed.length > maxBytes) throw new CommandError("requestBytes", maxBytes);
    this.#appendValue(header.OP_TXN, packed);
    this.isWide ||= isWide;
  }

  /** Adds a feature's command for the records under `prefix`. */
  record<Command extends RecordCommand>(commandSet: CommandSet<Command>, prefix: Uint8Array, command: Command): void {
    if (commandSet.declarationOf(command.kind).featureLevel > this.#featureLevel) throw new CommandError("unsupported");
    this.packedRecord(commandSet, prefix, commandSet.pack(command));
    this.isWide ||= commandSet.isWide(command);
  }

  /** Like record(), for bytes that need not be a valid command. */
  packedRecord(commandSet: Pick<CommandSet, "opcode">, prefix: Uint8Array, packed: Uint8Array): void {
    this.#append(commandSet.opcode, 0, prefix, packed, EMPTY_BYTES);
  }

  setStorageQuota(bytes: number): void {
    this.#appendValue(header.OP_STORAGE_QUOTA, packNumbers(bytes));
  }

  changeAuth(change: AuthChange): void {
    this.#appendValue(header.OP_AUTH, packAuthChange(change));
  }

  /** Adds a command that discards history through this revision. Leaders use it to reclaim space. */
  freeHistory(through: number): void {
    this.#appendValue(header.OP_FREE_HISTORY, packNumbers(through));
  }

  /** Adds a compaction: revisions below this one can no longer be read or watched. */
  compact(revision: number): void {
    this.#appendValue(header.OP_COMPACT, packNumbers(revision));
  }

  /** Adds a change of the history limits. From then on, history beyond either limit is compacted. */
  limitHistory(limits: { readonly maxRevisions: number; readonly maxBytes: number }): void {
    this.#appendValue(header.OP_HISTORY_LIMITS, packNumbers(limits.maxRevisions, limits.maxBytes));
  }

  /** Adds a lease grant. The caller chooses the ID, and a collision is detected only at apply time. */
  grantLease(id: string, ttlMs: number, { countsOutages = false }: { readonly countsOutages?: boolean } = {}): void {
    const flags = countsOutages ? header.FLAG_COUNTS_OUTAGES : 0;
    this.#append(header.OP_LEASE_GRANT, flags, EMPTY_BYTES, EMPTY_BYTES, EMPTY_BYTES, ttlMs, id);
  }

  /** Adds a renewal of 1 to RENEWED_LEASES_MAX leases. */
  renewLeases(ids: readonly string[]): void {
    const packed = packLeaseIds(ids);
    if (packed === undefined) throw new CommandError("leaseId");
    this.#appendValue(header.OP_LEASE_RENEW, packed);
  }

  drainLease(id: string, key: Uint8Array, createRevision: number): void {
    this.#append(header.OP_LEASE_DRAIN, 0, key, packNumbers(createRevision), EMPTY_BYTES, undefined, id);
  }

  revokeLease(id: string): void {
    this.#append(header.OP_LEASE_REVOKE, 0, EMPTY_BYTES, EMPTY_BYTES, EMPTY_BYTES, undefined, id);
  }

  /**
   * Adds a command that opens a session. `window` is the maximum number of writes in flight, from 1
   * to SESSION_WINDOW_MAX. `lifeMs` is how long the session survives without a write.
   */
  openSession({ window, lifeMs }: { readonly window: number; readonly lifeMs: number }): void {
    if (!areValidSessionParams({ window, lifeMs })) throw new CommandError("malformed");
    this.#appendValue(header.OP_SESSION_OPEN, packNumbers(window, lifeMs));
  }

  closeSession({ high, low }: { readonly high: number; readonly low: number }): void {
    const words = new ByteWriter(8);
    words.u32(high);
    words.u32(low);
    this.#appendValue(header.OP_SESSION_CLOSE, words.written());
  }

  /**
   * Returns the finished batch and starts a new one. The batch prefix is not filled in yet.
   *
   * The batch starts at offset 0 of its own ArrayBuffer and fills more than half of it. This
   * matters because the log retains the whole buffer but accounts only for the length of the batch.
   */
  finish(): Uint8Array<ArrayBuffer> {
    this.#reserve(0);
    const runs = this.#callers?.finish(this.#commands);
    if (runs !== undefined) this.#appendCallers(runs);
    const buffer = this.#buffer;
    const isSpare = buffer.length <= SPARE_BYTES_MAX && spares.length < SPARES_MAX;
    const record = isSpare || 2 * this.#end <= buffer.length ? buffer.slice(0, this.#end) : buffer.subarray(0, this.#end);
    // The prefix of a spare must stay empty.
    if (runs !== undefined) writeCallerBytes(record, runs.length);
    if (isSpare) spares.push({ buffer, view: this.#view });
    this.#buffer = EMPTY_BYTES;
    this.#end = BATCH_PREFIX_BYTES;
    this.#commands = 0;
    this.isWide = false;
    return record;
  }

  #appendCallers(runs: Uint8Array): void {
    this.#reserve(runs.length);
    copyBytes(runs, this.#buffer, this.#end);
    this.#end += runs.length;
    this.#callers = undefined;
  }

  #appendValue(op: KernelOpcode, value: Uint8Array): void {
    this.#append(op, 0, EMPTY_BYTES, value, EMPTY_BYTES);
  }

  #append(
    op: number,
    opFlags: number,
    key: Uint8Array,
    value: Uint8Array,
    expected: Uint8Array,
    ttlMs?: number,
    leaseId?: string,
  ): void {
    let flags = opFlags;
    let length = header.COMMAND_HEADER_BYTES + key.length + value.length + expected.length;
    if (ttlMs !== undefined) {
      flags |= header.FLAG_TTL;
      length += 8;
    }
    const lease = leaseId === undefined ? undefined : canonicalLease(leaseId);
    if (leaseId !== undefined) {
      flags |= header.FLAG_COMMAND_LEASE;
      length += 8;
    }
    const shape = this.#shape;
    shape.op = op;
    shape.flags = flags;
    shape.length = length;
    shape.keyBytes = key.length;
    shape.valueBytes = value.length;
    shape.expectedBytes = expected.length;
    shape.ttlMs = ttlMs ?? 0;
    shape.lease = lease;
    if (length > this.#maxRequestBytes && op !== header.OP_TXN && commandSetOf(op)?.declaration.hasOwnSizeLimit !== true)
      throw new CommandError("requestBytes", this.#maxRequestBytes);
    const rejection = checkCommand(shape, this.#featureLevel);
    if (rejection !== undefined) throw new CommandError(rejection);
    this.#reserve(length);
    const buffer = this.#buffer;
    const view = this.#view;
    let at = this.#end;
    view.setUint32(at, length, true);
    view.setUint32(at + 4, op | (flags << 8), true);
    view.setUint32(at + 8, key.length, true);
    view.setUint32(at + 12, value.length, true);
    view.setUint32(at + 16, expected.length, true);
    at += header.COMMAND_HEADER_BYTES;
    if (ttlMs !== undefined) {
      view.setFloat64(at, ttlMs, true);
      at += 8;
    }
    if (lease !== undefined) {
      view.setUint32(at, leaseHigh(lease), true);
      view.setUint32(at + 4, leaseLow(lease), true);
      at += 8;
    }
    copyBytes(key, buffer, at);
    copyBytes(value, buffer, at + key.length);
    copyBytes(expected, buffer, at + key.length + value.length);
    this.#end += length;
    this.#commands++;
    this.isWide ||= header.isWideWrite(shape);
  }

  #reserve(bytes: number): void {
    if (this.#buffer === EMPTY_BYTES && spares.length > 0) ({ buffer: this.#buffer, view: this.#view } = spares.pop()!);
    const needed = this.#end + bytes;
    if (needed <= this.#buffer.length) return;
    const resized = new Uint8Array(Math.max(needed, this.#buffer.length * 2, this.#capacityBytes));
    if (this.#buffer !== EMPTY_BYTES) resized.set(this.#buffer);
    this.#buffer = resized;
    this.#view = new DataView(resized.buffer);
  }
}

/** A client's sequential writes all have the same callers, whose encoding costs more than the copy. */
let lastCallers: { readonly text: string; readonly commands: number; readonly runs: Uint8Array } | undefined;

/** Copies a finished batch that has no callers, attributing all of its commands to `caller`. */
export function withCaller(record: Uint8Array, commands: number, caller: Caller): Uint8Array<ArrayBuffer> {
  if (lastCallers?.text !== caller.text || lastCallers.commands !== commands) {
    const callers = new CallerRuns();
    callers.add(caller, 0, commands);
    lastCallers = { text: caller.text, commands, runs: callers.finish(commands) };
  }
  const { runs } = lastCallers;
  const copy = new Uint8Array(record.length + runs.length);
  copy.set(record);
  copy.set(runs, record.length);
  writeCallerBytes(copy, runs.length);
  return copy;
}

function packNumbers(...numbers: readonly number[]): Uint8Array {
  const packed = new Uint8Array(numbers.length * 8);
  const view = new DataView(packed.buffer);
  for (let i = 0; i < numbers.length; i++) view.setFloat64(i * 8, numbers[i]!, true);
  return packed;
}

/**
 * Decodes commands one at a time on the member that applies them. A single instance is reused, and
 * its fields describe the most recently read command.
 */
export class CommandReader implements header.CommandView {
  op = 0;
  flags = 0;
  length = 0;
  keyBytes = 0;
  valueBytes = 0;
  expectedBytes = 0;
  ttlMs = 0;
  lease: string | undefined = undefined;
  #bytes: Uint8Array = EMPTY_BYTES;
  #view: DataView = EMPTY_VIEW;
  #at = 0;
  #keyOffset = 0;
  /** Those of #bytes, whose getters are too slow to call for every command. */
  #buffer: ArrayBufferLike = EMPTY_BYTES.buffer;
  #byteOffset = 0;
  /** The level whose rules apply to the commands. */
  featureLevel: number = FEATURE_LEVEL_MIN;

  /** `featureLevel` is the entry's level. Newer commands are rejected. */
  open(commands: Uint8Array, featureLevel: number): void {
    this.#bytes = commands;
    this.featureLevel = featureLevel;
    this.#buffer = commands.buffer;
    this.#byteOffset = commands.byteOffset;
    this.#view = new DataView(this.#buffer, this.#byteOffset, commands.byteLength);
    this.#at = 0;
  }

  /** Drops the reference to the batch. */
  close(): void {
    this.#bytes = EMPTY_BYTES;
    this.#buffer = EMPTY_BYTES.buffer;
    this.#byteOffset = 0;
    this.#view = EMPTY_VIEW;
    this.#at = 0;
  }

  /**
   * Reads the next command. Returns undefined if it is valid, the reason for rejecting it if not,
   * or "end" if the input is exhausted or does not start with a command.
   */
  next(): RejectionCode | "end" | undefined {
    const view = this.#view;
    const at = this.#at;
    const remaining = this.#bytes.length - at;
    if (remaining < header.COMMAND_HEADER_BYTES) return "end";
    const length = view.getUint32(at, true);
    if (length < header.COMMAND_HEADER_BYTES || length > remaining) return "end";
    this.#at = at + length;
    this.length = length;
    const word = view.getUint32(at + 4, true);
    this.op = word & 0xff;
    this.flags = (word >>> 8) & 0xff;
    if (word >>> 16 !== 0) return "unsupported";
    this.keyBytes = view.getUint32(at + 8, true);
    this.valueBytes = view.getUint32(at + 12, true);
    this.expectedBytes = view.getUint32(at + 16, true);
    let keyAt = at + header.COMMAND_HEADER_BYTES;
    const optionalBytes =
      ((this.flags & header.FLAG_TTL) !== 0 ? 8 : 0) + ((this.flags & header.FLAG_COMMAND_LEASE) !== 0 ? 8 : 0);
    if (keyAt - at + optionalBytes + this.keyBytes + this.valueBytes + this.expectedBytes !== length) return "malformed";
    if ((this.flags & header.FLAG_TTL) !== 0) {
      this.ttlMs = view.getFloat64(keyAt, true);
      keyAt += 8;
    }
    if ((this.flags & header.FLAG_COMMAND_LEASE) !== 0) {
      this.lease = leaseFromWords(view.getUint32(keyAt, true), view.getUint32(keyAt + 4, true));
      keyAt += 8;
    }
    this.#keyOffset = keyAt;
    return checkCommand(this, this.featureLevel);
  }

  /** Returns the key. Like the methods below, it returns a view of the batch's bytes. */
  key(): Uint8Array {
    return this.#subarray(this.#keyOffset, this.keyBytes);
  }

  value(): Uint8Array {
    return this.#subarray(this.#keyOffset + this.keyBytes, this.valueBytes);
  }

  /** The constructor is faster than subarray(), but would not stop at the end of the batch after a malformed command. */
  #subarray(at: number, length: number): Uint8Array {
    if (at + length > this.#bytes.length) return this.#bytes.subarray(at);
    return new Uint8Array(this.#buffer, this.#byteOffset + at, length);
  }

  /** Decodes the value as a transaction that aliases the batch's bytes, or returns why it is invalid. */
  txn(reader: TxnReader): TxnCommand | RejectionCode {
    const at = this.#keyOffset + this.keyBytes;
    return reader.read(this.#bytes, this.#view, at, at + this.valueBytes, this.featureLevel);
  }

  /** Decodes the value as a command of this command set, in place. Returns undefined if it is invalid. */
  record<Command extends RecordCommand>(commandSet: CommandSet<Command>): Command | undefined {
    return commandSet.readAt(this.#view, this.#keyOffset + this.keyBytes, this.valueBytes, this.featureLevel);
  }

  /** The first byte of the value, which tells the commands of a set apart. */
  get code(): number | undefined {
    return this.valueBytes === 0 ? undefined : this.#bytes[this.#keyOffset + this.keyBytes];
  }

  /** The declaration of the command, whose opcode must be known. */
  get declaration(): CommandDeclaration {
    return declarationOf(this.op, this.code)!;
  }

  /** Returns the 32-bit word at the given 0-based position in the value. */
  word(index: number): number {
    return this.#view.getUint32(this.#keyOffset + index * 4, true);
  }

  /** Returns the f64 at the given 0-based position in the value. */
  number(index: number): number {
    return this.#view.getFloat64(this.#keyOffset + this.keyBytes + index * 8, true);
  }

  expected(): Uint8Array {
    const at = this.#keyOffset + this.keyBytes + this.valueBytes;
    return this.#bytes.subarray(at, at + this.expectedBytes);
  }
}
