/** Converts client transactions to engine commands, and packed results to responses. */
import { auditDenial } from "../../engine/audit/audited-calls.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { packTxn } from "../../core/kv/commands/txn-codec.ts";
import type { CompareResult, TxnCommand, TxnCompare, TxnCommandOp } from "../../core/kv/commands/txn-command.ts";
import { isWideTxn } from "../../core/kv/commands/wide-commands.ts";
import type { OpResultReader } from "../../core/kv/results/txn-result.ts";
import type { CallContext } from "../../rpc/index.ts";
import { etcdError } from "../grpc/etcd-errors.ts";
import type { ServiceResponse } from "../grpc/handlers.ts";
import { readInterval } from "../grpc/intervals.ts";
import {
  encodeDeleteResponse,
  encodePutResponse,
  encodeRangeResponse,
  encodeTxnResponse,
  NESTED_HEADER_ENCODER,
} from "../grpc/kv-responses.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";
import { varintBytes, writeVarint } from "../../core/varint.ts";
import { NO_ID, type ProtoMessage } from "../../wire/schema/messages.ts";
import { toPackingError, type ServiceContext } from "../grpc/service-context.ts";
import { checkPutRequest, checkRangeRequest, isSortedAfterLimit, toRangeRequest, sortAfterLimit } from "./kv-requests.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { txnPermissions } from "../../core/kv/commands/command-permissions.ts";

type TxnMessage = ProtoMessage<"etcdserverpb.TxnRequest">;
type OpMessage = ProtoMessage<"etcdserverpb.RequestOp">;
type CompareMessage = ProtoMessage<"etcdserverpb.Compare">;

/** The tag of TxnResponse.responses. */
const RESPONSES_TAG = 0x1a;
/** A nested TxnResponse starts with an empty header, followed by `succeeded` if it is true. */
const NESTED_FAILED = Uint8Array.of(0x0a, 0);
const NESTED_SUCCEEDED = Uint8Array.of(0x0a, 0, 0x10, 1);
const EMPTY = new Uint8Array(0);
const RESULTS: readonly CompareResult[] = ["equal", "greater", "less", "not"];
const TARGETS = ["version", "createRevision", "modRevision", "value", "lease"] as const;

export function txn(
  context: ServiceContext,
  request: TxnMessage,
  call: CallContext,
  caller: Caller,
): Promise<ServiceResponse<"etcdserverpb.TxnResponse">> {
  const { maxTxnOps } = context.backend;
  const command = parseTxnRequest(request, maxTxnOps);
  context.admit(call);
  const isReadOnly = [...request.success, ...request.failure].every((op) => op.request_range !== undefined);
  if (isReadOnly) return readOnlyTxn(context, request, command, caller);
  return context.write(
    caller,
    (batch) => batch.txn(packTxn(command, maxTxnOps), isWideTxn(command)),
    (reader) => encodeTxnResult(context, request, reader),
    false,
    call,
  );
}

/** Runs a read-only transaction, bypassing the log. It needs no quorum if every range is serializable. */
async function readOnlyTxn(
  context: ServiceContext,
  request: TxnMessage,
  command: TxnCommand,
  caller: Caller,
): Promise<ServiceResponse<"etcdserverpb.TxnResponse">> {
  const ops = [...request.success, ...request.failure];
  const isSerializable = ops.length > 0 && ops.every((op) => op.request_range?.serializable === true);
  try {
    // Copy, because packTxn() reuses its buffer.
    const results = await context.backend.readTxn(
      () => packTxn(command, context.backend.maxTxnOps).slice(),
      isSerializable ? "eventual" : "linearizable",
    );
    const { authCache } = context.backend.internals;
    const denial = authCache.isUnrestricted(caller) ? undefined : authCache.check(caller, txnPermissions(command));
    if (denial !== undefined) {
      auditDenial(authCache.audit, { caller, operation: "Txn", required: txnPermissions(command) }, denial);
      throw denial;
    }
    const reader = new ResultReader(results);
    reader.next();
    return encodeTxnResult(context, request, reader);
  } catch (error) {
    throw toPackingError(error);
  }
}

function encodeTxnResult(
  context: ServiceContext,
  request: TxnMessage,
  reader: ResultReader,
): ServiceResponse<"etcdserverpb.TxnResponse"> {
  if (reader.truncated) throw etcdError("responseTooLarge");
  const opResults = reader.opResults();
  const ops = reader.succeeded ? request.success : request.failure;
  return encodeTxnResponse(
    context.headerEncoder,
    reader.revision,
    reader.succeeded,
    ops.flatMap((op) => encodeOpResponse(op, opResults)),
  );
}

/**
 * Converts the transaction to an engine command, applying the checks that etcd makes before reading
 * any data.
 */
export function parseTxnRequest(request: TxnMessage, opsBudget: number): TxnCommand {
  const { compare, success, failure } = request;
  const opCount = Math.max(compare.length, success.length, failure.length);
  if (opCount > opsBudget) throw etcdError("tooManyOps");
  const compares: TxnCompare[] = [];
  for (const message of compare) {
    if (message.key.length === 0) throw etcdError("emptyKey");
    const converted = toTxnCompare(message);
    if (converted !== undefined) compares.push(converted);
  }
  return {
    compare: compares,
    success: success.map((op) => toTxnOp(op, opsBudget - opCount)),
    failure: failure.map((op) => toTxnOp(op, opsBudget - opCount)),
  };
}

/** Returns undefined for a comparison that is always true. */
function toTxnCompare(compare: CompareMessage): TxnCompare | undefined {
  const where = compare.range_end.length === 0 ? compare.key : readInterval(compare.key, compare.range_end);
  const result = RESULTS[compare.result];
  const target = TARGETS[compare.target];
  // etcd treats an unknown result as true, except when it compares the value of a missing key. It
  // treats an unknown target as equal.
  if (result === undefined) {
    if (target !== "value") return undefined;
    return { where, target: "version", result: "not", number: 0, value: EMPTY, lease: undefined };
  }
  if (target === undefined) {
    if (result === "equal") return undefined;
    // A comparison that is always false.
    return { where, target: "version", result: "less", number: 0, value: EMPTY, lease: undefined };
  }
  // The operand defaults to 0 or empty if the request supplies one for a different target.
  const lease = target === "lease" ? compare.lease : undefined;
  return {
    where,
    target,
    result,
    number: numericOperand(compare, target),
    value: (target === "value" ? compare.value : undefined) ?? EMPTY,
    lease: lease === NO_ID ? undefined : lease,
  };
}

function numericOperand(compare: CompareMessage, target: (typeof TARGETS)[number]): number {
  switch (target) {
    case "version":
      return compare.version ?? 0;
    case "createRevision":
      return compare.create_revision ?? 0;
    case "modRevision":
      return compare.mod_revision ?? 0;
    default:
      return 0;
  }
}

function toTxnOp(op: OpMessage, opsBudget: number): TxnCommandOp {
  const { request_range: range, request_put: put, request_delete_range: deletion, request_txn: nested } = op;
  if (range !== undefined) {
    checkRangeRequest(range);
    return { kind: "range", request: toRangeRequest(range) };
  }
  if (put !== undefined) {
    checkPutRequest(put);
    return {
      kind: "put",
      key: put.key,
      value: put.value,
      lease: put.lease === NO_ID ? undefined : put.lease,
      ttlMs: undefined,
      ignoreValue: put.ignore_value,
      ignoreLease: put.ignore_lease,
      prevKv: put.prev_kv,
    };
  }
  if (deletion !== undefined) {
    if (deletion.key.length === 0) throw etcdError("emptyKey");
    const where = deletion.range_end.length === 0 ? deletion.key : readInterval(deletion.key, deletion.range_end);
    return { kind: "delete", where, prevKv: deletion.prev_kv };
  }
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
  const ops = (succeeded ? nested?.success : nested?.failure) ?? [];
  return responseField(0x22, [
    succeeded ? NESTED_SUCCEEDED : NESTED_FAILED,
    ...ops.flatMap((nestedOp) => encodeOpResponse(nestedOp, opResults)),
  ]);
}

/**
 * Returns the chunks of a field whose ResponseOp holds `response` under `tag`. The response may be
 * large, so it is not copied.
 */
function responseField(tag: number, response: readonly Uint8Array[]): readonly Uint8Array[] {
  let bytes = 0;
  for (const part of response) bytes += part.length;
  const opBytes = 1 + varintBytes(bytes) + bytes;
  const head = Buffer.allocUnsafe(1 + varintBytes(opBytes) + opBytes - bytes);
  head[0] = RESPONSES_TAG;
  const offset = writeVarint(head, 1, opBytes);
  head[offset] = tag;
  writeVarint(head, offset + 1, bytes);
  return [head, ...response];
}

function rangeResponse(range: ProtoMessage<"etcdserverpb.RangeRequest">, opResults: OpResultReader): Uint8Array {
  const { revision, number: count, more, items } = opResults;
  if (!isSortedAfterLimit(range))
    return encodeRangeResponse(NESTED_HEADER_ENCODER, { kvs: opResults.packedKvs(), returned: items, count, more, revision });
  const sorted = sortAfterLimit(range, opResults.kvs());
  return encodeProto("etcdserverpb.RangeResponse", { header: { revision }, kvs: sorted.kvs, more: more || sorted.more, count });
}
