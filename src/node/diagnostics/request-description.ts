/** Describes a batch of calls by its first one. Never reveals a value. */
import { BATCH_PREFIX_BYTES, readBatchCallers } from "../../core/batch.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import type { RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { CallerReader } from "../../core/kv/auth/caller.ts";
import { txnPermissions } from "../../core/kv/commands/command-permissions.ts";
import * as command from "../../core/kv/commands/command.ts";
import { readTxn } from "../../core/kv/commands/txn-codec.ts";
import { PointReadDecoder } from "../../core/kv/reads/point-reads.ts";
import { ENTRY_HEADER_BYTES } from "../../core/raft/entry.ts";
import { decodeText } from "../../host/text.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { EncodedSlowRequest } from "../../protocol/diagnostics-messages.ts";
import { OP_TXN } from "../../core/kv/commands/command-header.ts";
import { declarationOf } from "../../core/kv/commands/command-table.ts";

/** A longer key is truncated, which bounds the size of a report. */
const SLOW_REQUEST_KEY_BYTES_MAX = 200;

export type TracedCall = Call<"write" | "read" | "range" | "readTxn" | "query">;

export function countCalls(call: TracedCall): number {
  return call.kind === "write" ? call.commands : call.kind === "read" || call.kind === "query" ? call.count : 1;
}

/** The commands of a custom state machine are opaque, so they are not parsed unless `isKeyValue`. */
export function describeBatch(call: TracedCall, isKeyValue: boolean): Pick<EncodedSlowRequest, "operation" | "key" | "user"> {
  if (!isKeyValue || call.kind === "query") return { operation: call.kind, key: undefined, user: undefined };
  if (call.kind === "read") return { operation: "get", key: formatKey(new PointReadDecoder(call.reads).next()), user: undefined };
  if (call.kind === "range") return { operation: "range", key: formatKey(call.request.interval.start), user: undefined };
  if (call.kind === "readTxn") return { operation: "txn", key: formatKey(firstKeyOfTxn(call.txn)), user: undefined };
  const callers = new CallerReader();
  callers.open(readBatchCallers(call.record.subarray(ENTRY_HEADER_BYTES)));
  const reader = new command.CommandReader();
  reader.open(call.record.subarray(BATCH_PREFIX_BYTES), FEATURE_LEVEL);
  const key = reader.next() !== undefined ? undefined : reader.op === OP_TXN ? firstKeyOfTxn(reader.value()) : reader.key();
  return { operation: declarationOf(reader.op)?.name ?? "write", key: formatKey(key), user: callers.next()?.user || undefined };
}

function firstKeyOfTxn(bytes: Uint8Array): Uint8Array | undefined {
  const txn = readTxn(bytes);
  const required: readonly RequiredPermission[] = typeof txn === "string" ? [] : txnPermissions(txn);
  const where = required.find((permission) => "where" in permission)?.where;
  return where instanceof Uint8Array ? where : where?.start;
}

/** Escapes control characters, so that a key cannot forge a log line or control a terminal. */
function formatKey(key: Uint8Array | undefined): string | undefined {
  if (key === undefined || key.length === 0) return undefined;
  const head = key.slice(0, SLOW_REQUEST_KEY_BYTES_MAX);
  const text = decodeText(head);
  const escape = (byte: number): string =>
    byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, "0")}`;
  const printable = text === undefined || /[\p{C}\p{Zl}\p{Zp}]/u.test(text) ? Array.from(head, escape).join("") : text;
  return head.length < key.length ? `${printable}...` : printable;
}
