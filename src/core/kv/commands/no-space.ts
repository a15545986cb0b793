/**
 * Identifies the commands that grow the data, and rejects them when space runs out.
 *
 * Members may have different limits, so only the leader decides whether there is space, at proposal
 * time. It replaces each command that does not fit with OP_NO_SPACE, which every member applies
 * without changing the data and which the originating member turns into its caller's response. The
 * other commands keep their positions in the batch.
 *
 * A member uses the same mechanism for a remote client's commands that exceed an operation limit.
 *
 *   value of OP_NO_SPACE:  f64 position in CODES, from 1 | f64 used | f64 max | [subject as JSON]
 */
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, readBatchCallers } from "../../batch.ts";
import type { RateExcess, LimitSubject, RejectionCode } from "../rejections.ts";
import { readTxn } from "./txn-codec.ts";
import { hasOp, type TxnCommandOp } from "./txn-command.ts";
import { EVENT_BYTES, RECORD_OVERHEAD_BYTES } from "../table/logical-bytes.ts";
import { ByteWriter, mapKeyToBytes, EMPTY_BYTES } from "../../bytes.ts";
import { asciiJson, parseAsciiJson } from "../../ascii-json.ts";
import { readLimitSubject } from "../auth/usage-limits.ts";
import { COMMAND_HEADER_BYTES, commandLengthAt, NO_SPACE_BYTES, OP_NO_SPACE } from "./command-header.ts";
import { commandSetOf, declarationOf, isEvictableOp } from "./command-table.ts";
import { txnCommandSetOf } from "../../../features/commands.ts";

/** The exhausted resource: the quota on logical bytes, the key count, or disk space. */
export type Shortage = "quota" | "keys" | "disk";

/** The reason that growth is rejected. `used` and `max` count bytes, or keys for "keys". */
export interface SpaceRejection {
  readonly of: Shortage;
  readonly used: number;
  readonly max: number;
}

const SHORTAGES: readonly Shortage[] = ["quota", "keys", "disk"];
const CODES: readonly RejectionCode[] = ["quotaFull", "keysFull", "diskFull", "operationsLimit"];

/**
 * The most logical bytes that a command can add beyond its own length: the overhead of one history
 * record and one event.
 */
export const GROWTH_OVERHEAD_BYTES: number = RECORD_OVERHEAD_BYTES + EVENT_BYTES;

/** Returns the shortage that a code reports, or undefined for any other code. */
export function shortageOf(code: RejectionCode): Shortage | undefined {
  return SHORTAGES[CODES.indexOf(code)];
}

/** What counts as growth: keys; keys and records, except those that make their own space; or everything, as on a full disk. */
export type GrowthScope = "keys" | "durable" | "all";

/**
 * Returns whether none, some or all of a batch's commands can grow the data. The commands start at
 * offset BATCH_PREFIX_BYTES of the record.
 */
export function classifyGrowth(record: Uint8Array, count: number, scope: GrowthScope = "durable"): "none" | "some" | "all" {
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  let growing = 0;
  let others = 0;
  let at = BATCH_PREFIX_BYTES;
  for (let remaining = count; remaining > 0; remaining--) {
    const length = commandLengthAt(view, at);
    if (length === 0) break;
    if (canGrow(view, at, scope)) growing++;
    else others++;
    at += length;
  }
  if (growing === 0) return "none";
  return others === 0 ? "all" : "some";
}

/**
 * Returns a copy of the batch with each growing command replaced by its rejection. The batch header
 * and the callers are unchanged.
 */
export function rejectGrowth(
  record: Uint8Array,
  count: number,
  { of, used, max }: SpaceRejection,
  scope: GrowthScope = of === "disk" ? "all" : "durable",
): Uint8Array<ArrayBuffer> {
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  const stub = { code: CODES[SHORTAGES.indexOf(of)]!, used, max };
  const out = new ByteWriter(record.length);
  out.raw(record.subarray(0, BATCH_PREFIX_BYTES));
  let at = BATCH_PREFIX_BYTES;
  for (let remaining = count; remaining > 0; remaining--) {
    const length = commandLengthAt(view, at);
    if (length === 0) break;
    if (canGrow(view, at, scope)) writeStub(out, stub);
    else out.raw(record.subarray(at, at + length));
    at += length;
  }
  out.raw(readBatchCallers(record.subarray(BATCH_PREFIX_BYTES - BATCH_HEADER_BYTES)) ?? EMPTY_BYTES);
  // The log retains the record, so give it an exactly sized array.
  return out.written().slice();
}

/**
 * Returns a copy of the batch with each command that exceeds a limit replaced by its rejection. The
 * batch must have no callers.
 */
export function withRejections(record: Uint8Array, excesses: readonly (RateExcess | undefined)[]): Uint8Array<ArrayBuffer> {
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  const out = new ByteWriter(record.length);
  out.raw(record.subarray(0, BATCH_PREFIX_BYTES));
  let at = BATCH_PREFIX_BYTES;
  for (const excess of excesses) {
    const command = record.subarray(at, at + commandLengthAt(view, at));
    at += command.length;
    if (excess === undefined) out.raw(command);
    else writeStub(out, { code: "operationsLimit", ...excess });
  }
  return out.written().slice();
}

/** The result of an OP_NO_SPACE. `used` and `max` count bytes, or keys for "keysFull". */
export type NoSpaceResult =
  | { readonly code: RejectionCode; readonly used: number; readonly max: number; readonly of?: LimitSubject }
  | (RateExcess & { readonly code: "operationsLimit" });

/** Decodes the value of an OP_NO_SPACE. Returns undefined if it is malformed. */
export function readNoSpace(value: Uint8Array): NoSpaceResult | undefined {
  const view = new DataView(value.buffer, value.byteOffset, value.byteLength);
  const code = CODES[view.getFloat64(0, true) - 1];
  if (code === undefined) return undefined;
  const max = view.getFloat64(16, true);
  if (code !== "operationsLimit")
    return value.length === NO_SPACE_BYTES ? { code, used: view.getFloat64(8, true), max } : undefined;
  const of = readLimitSubject(parseAsciiJson(value.subarray(NO_SPACE_BYTES)));
  return of && { code, retryAfterMs: view.getFloat64(8, true), max, of };
}

function writeStub(out: ByteWriter, rejection: NoSpaceResult): void {
  const { code, max, of } = rejection;
  const subject = of === undefined ? EMPTY_BYTES : mapKeyToBytes(asciiJson(of));
  const valueBytes = NO_SPACE_BYTES + subject.length;
  for (const word of [COMMAND_HEADER_BYTES + valueBytes, OP_NO_SPACE, 0, valueBytes, 0]) out.u32(word);
  out.f64(CODES.indexOf(code) + 1);
  out.f64("used" in rejection ? rejection.used : rejection.retryAfterMs);
  out.f64(max);
  out.raw(subject);
}

function canGrow(view: DataView, at: number, scope: GrowthScope): boolean {
  const length = view.getUint32(at, true);
  const valueAt = COMMAND_HEADER_BYTES + view.getUint32(at + 8, true);
  const op = view.getUint8(at + 4);
  if (scope === "keys" ? commandSetOf(op) !== undefined : scope === "durable" && isEvictableOp(op)) return false;
  const code = commandSetOf(op) === undefined || valueAt >= length ? undefined : view.getUint8(at + valueAt);
  const growth = declarationOf(op, code)?.growth ?? "none";
  if (growth !== "operations") return growth !== "none";
  const txn = readTxn(new Uint8Array(view.buffer, view.byteOffset + at, length).subarray(COMMAND_HEADER_BYTES));
  return typeof txn !== "string" && hasOp(txn, scope === "keys" ? isKeyGrowingOp : isGrowingOp);
}

function isGrowingOp(op: TxnCommandOp): boolean {
  if (op.kind === "record") return txnCommandSetOf(op.command).declarationOf(op.command.kind).growth !== "none";
  return isKeyGrowingOp(op);
}

function isKeyGrowingOp(op: TxnCommandOp): boolean {
  if (op.kind === "record") return txnCommandSetOf(op.command).declaration.usesSpaceOfKeys === true && isGrowingOp(op);
  return op.kind === "put" || op.kind === "increment";
}
