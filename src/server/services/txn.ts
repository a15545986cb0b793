/** Converts client transactions to engine commands, and packed results to responses. */
import { auditDenial } from "../../engine/audit/audited-calls.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { packTxn } from "../../core/kv/commands/txn-codec.ts";
import type { CompareResult, TxnCommand, TxnCompare, TxnCommandOp } from "../../core/kv/commands/txn-command.ts";
import { isWideTxn } from "../../core/kv/commands/wide-commands.ts";
import type { OpResultReader } from "../../core/kv/results/txn-result.ts";
import type { CallContext } from "../../rpc/index.ts";
import { etcdError } from "../grpc/etcd-errors.ts";
import {
  encodeDeleteResponse,
  encodePutResponse,
  encodeRangeResponse,
  encodeTxnResponse,
  NESTED_HEADER_ENCODER,
  delimitedBytes,
  writeTagged,
} from "../grpc/kv-responses.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";
import { NO_ID, type ProtoMessage } from "../../wire/schema/messages.ts";
import { toPackingError, type ServiceContext } from "../grpc/service-context.ts";
import {
  checkPutRequest,
  checkRangeRequest,
  isSortedAfterLimit,
  toRangeRequest,
  sortAfterLimit,
  toKeyOrInterval,
  type RangeMessage,
} from "./kv-requests.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { txnPermissions } from "../../core/kv/commands/command-permissions.ts";
import { assert } from "../../core/assert.ts";
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import type { Consistency } from "../../protocol/public-types.ts";
import type { Backend } from "../grpc/backend.ts";
import { EMPTY_BYTES } from "../../core/bytes.ts";

type TxnMessage = ProtoMessage<"etcdserverpb.TxnRequest">;
type OpMessage = ProtoMessage<"etcdserverpb.RequestOp">;
type CompareMessage = ProtoMessage<"etcdserverpb.Compare">;

/** The tag of TxnResponse.responses. */
const RESPONSES_TAG = 0x1a;
/** A nested TxnResponse starts with an empty header, followed by `succeeded` if it is true. */
const NESTED_FAILED = Uint8Array.of(0x0a, 0);
const NESTED_SUCCEEDED = Uint8Array.of(0x0a, 0, 0x10, 1);
const RESULTS: readonly CompareResult[] = ["equal", "greater", "less", "not"];
const TARGETS = ["version", "createRevision", "modRevision", "value", "lease"] as const;
const NUMERIC_OPERANDS = { version: "version", createRevision: "create_revision", modRevision: "mod_revision" } as const;

export function txn(context: ServiceContext, request: TxnMessage, call: CallContext, caller: Caller): Promise<Uint8Array> {
  const { maxTxnOps } = context.backend;
  const command = parseTxnRequest(request, maxTxnOps);
  context.checkLeader(call);
  const ops = [...request.success, ...request.failure];
  if (ops.every((op) => op.request_range !== undefined)) {
    // A read-only transaction needs no quorum if every range is serializable.
    const isSerializable = ops.length > 0 && ops.every((op) => op.request_range!.serializable);
    const result = readOnlyTxn(context.backend, command, isSerializable ? "eventual" : "linearizable", caller);
    return result.then((reader) => encodeTxnResult(context, request, reader));
  }
  const pack = (batch: CommandBatch): void => batch.txn(packTxn(command, maxTxnOps), isWideTxn(command));
  return context.write(caller, pack, (reader) => encodeTxnResult(context, request, reader), "normal", call);
}

/** Runs a read-only transaction, bypassing the log. */
async function readOnlyTxn(
  backend: Backend,
  command: TxnCommand,
  consistency: Consistency,
  caller: Caller,
): Promise<ResultReader> {
  try {
    const reader = await backend.readTxn(command, consistency);
    const { authCache } = backend;
    const denial = authCache.isUnrestricted(caller) ? undefined : authCache.check(caller, txnPermissions(command));
    if (denial === undefined) return reader;
    auditDenial(authCache.audit, { caller, operation: "Txn", required: txnPermissions(command) }, denial);
    throw denial;
  } catch (error) {
    throw toPackingError(error);
  }
}

function encodeTxnResult(context: ServiceContext, request: TxnMessage, reader: ResultReader): Uint8Array {
  if (reader.truncated) throw etcdError("responseTooLarge");
  const opResults = reader.opResults();
  const responses = (reader.succeeded ? request.success : request.failure).flatMap((op) => encodeOpResponse(op, opResults));
  return encodeTxnResponse(context.headerEncoder, reader.revision, reader.succeeded, responses);
}

/**
 * Converts the transaction to an engine command, applying the checks that etcd makes before reading
 * any data.
 */
export function parseTxnRequest(request: TxnMessage, opsBudget: number): TxnCommand {
  const { compare, success, failure } = request;
  const opCount = Math.max(compare.length, success.length, failure.length);
  if (opCount > opsBudget) throw etcdError("tooManyOps");
  return {
    compare: compare.map(toTxnCompare).filter((each) => each !== undefined),
    success: success.map((op) => toTxnOp(op, opsBudget - opCount)),
    failure: failure.map((op) => toTxnOp(op, opsBudget - opCount)),
  };
}

/** Returns undefined for a comparison that is always true. */
function toTxnCompare(compare: CompareMessage): TxnCompare | undefined {
  const where = toKeyOrInterval(compare);
  const result = RESULTS[compare.result];
  const target = TARGETS[compare.target];
  // etcd treats an unknown result as true, except when it compares the value of a missing key. It
  // treats an unknown target as equal.
  if (result === undefined) {
    if (target !== "value") return undefined;
    return { where, target: "version", result: "not", number: 0, value: EMPTY_BYTES, lease: undefined };
  }
  if (target === undefined) {
    if (result === "equal") return undefined;
    // A comparison that is always false.
    return { where, target: "version", result: "less", number: 0, value: EMPTY_BYTES, lease: undefined };
  }
  // The operand defaults to 0 or empty if the request supplies one for a different target.
  const lease = target === "lease" ? compare.lease : undefined;
  return {
    where,
    target,
    result,
    number: (target === "value" || target === "lease" ? 0 : compare[NUMERIC_OPERANDS[target]]) ?? 0,
    value: (target === "value" ? compare.value : undefined) ?? EMPTY_BYTES,
    lease: lease === NO_ID ? undefined : lease,
  };
}

function toTxnOp(op: OpMessage, opsBudget: number): TxnCommandOp {
  const { request_range: range, request_put: put, request_delete_range: deletion, request_txn: nested } = op;
  if (range !== undefined) {
    checkRangeRequest(range);
    return { kind: "range", request: toRangeRequest(range) };
  }
  if (put !== undefined) {
    checkPutRequest(put);
    const { key, value, ignore_value: ignoreValue, ignore_lease: ignoreLease, prev_kv: prevKv } = put;
    const lease = put.lease === NO_ID ? undefined : put.lease;
    return { kind: "put", key, value, lease, ttlMs: undefined, ignoreValue, ignoreLease, prevKv };
  }
  if (deletion !== undefined) return { kind: "delete", where: toKeyOrInterval(deletion), prevKv: deletion.prev_kv };
  if (nested !== undefined) return { kind: "txn", txn: parseTxnRequest(nested, opsBudget) };
  throw etcdError("keyNotFound");
}

/**
 * Encodes the next result as the chunks of one TxnResponse field. A nested transaction includes its
 * own results.
 */
function encodeOpResponse(op: OpMessage, opResults: OpResultReader): readonly Uint8Array[] {
  opResults.next();
  const { revision } = opResults;
  const { request_range: range, request_put: put, request_delete_range: deletion, request_txn: nested } = op;
  if (range !== undefined) return responseField(0x0a, [rangeResponse(range, opResults)]);
  if (put !== undefined) return responseField(0x12, [encodePutResponse(NESTED_HEADER_ENCODER, revision, opResults.kv())]);
  if (deletion !== undefined) {
    return responseField(0x1a, [encodeDeleteResponse(NESTED_HEADER_ENCODER, revision, opResults.number, opResults.kvs())]);
  }
  const { succeeded } = opResults;
  assert(nested !== undefined, "toTxnOp() has rejected an empty operation");
  const responses = (succeeded ? nested.success : nested.failure).flatMap((nestedOp) => encodeOpResponse(nestedOp, opResults));
  return responseField(0x22, [succeeded ? NESTED_SUCCEEDED : NESTED_FAILED, ...responses]);
}

/**
 * Returns the chunks of a field whose ResponseOp holds `response` under `tag`. The response may be
 * large, so it is not copied.
 */
function responseField(tag: number, response: readonly Uint8Array[]): readonly Uint8Array[] {
  let bytes = 0;
  for (const part of response) bytes += part.length;
  const head = Buffer.allocUnsafe(delimitedBytes(delimitedBytes(bytes)) - bytes);
  writeTagged(head, writeTagged(head, 0, RESPONSES_TAG, delimitedBytes(bytes)), tag, bytes);
  return [head, ...response];
}

function rangeResponse(range: RangeMessage, opResults: OpResultReader): Uint8Array {
  const { revision, number: count, more, items } = opResults;
  if (!isSortedAfterLimit(range))
    return encodeRangeResponse(NESTED_HEADER_ENCODER, { kvs: opResults.packedKvs(), returned: items, count, more, revision });
  const sorted = sortAfterLimit(range, opResults.kvs());
  return encodeProto("etcdserverpb.RangeResponse", { header: { revision }, kvs: sorted.kvs, more: more || sorted.more, count });
}
