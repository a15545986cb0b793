/** Converts client transactions to engine commands, and packed results to responses. */
import { auditDenial } from "../../client/auth/audited-calls.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { packTxn } from "../../core/kv/commands/txn-codec.ts";
import { type CompareResult, type TxnCommand, type TxnCompare, type TxnCommandOp } from "../../core/kv/commands/txn-command.ts";
import { isWideTxn } from "../../core/kv/commands/wide-commands.ts";
import type { TxnAnswerReader } from "../../core/kv/results/txn-result.ts";
import type { CallContext } from "../../rpc/index.ts";
import { etcdError } from "../etcd-errors.ts";
import type { ServiceAnswer } from "../handlers.ts";
import { readInterval } from "../intervals.ts";
import { encodeDeleteResponse, encodePutResponse, encodeRangeResponse, encodeTxnResponse, INNER_HEADS } from "../kv-responses.ts";
import { encodeProto } from "../codec/message-codec.ts";
import { varintBytes, writeVarint } from "../codec/proto-writer.ts";
import { NO_ID, type ProtoMessage } from "../schema/messages.ts";
import { packingStatus, type ServiceContext } from "../service-context.ts";
import { checkPutRequest, checkRangeRequest, isSortedLate, readRangeRequest, sortLate } from "./kv-requests.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import { needsOfTxn } from "../../core/kv/commands/command-needs.ts";

type TxnMessage = ProtoMessage<"etcdserverpb.TxnRequest">;
type OpMessage = ProtoMessage<"etcdserverpb.RequestOp">;
type CompareMessage = ProtoMessage<"etcdserverpb.Compare">;

/** The tag of TxnResponse.responses. */
const RESPONSE = 0x1a;
/** A nested TxnResponse starts with an empty header, followed by `succeeded` if it is true. */
const NESTED_FAILED = Uint8Array.of(0x0a, 0);
const NESTED_SUCCEEDED = Uint8Array.of(0x0a, 0, 0x10, 1);
const NOTHING = new Uint8Array(0);
const RESULTS: readonly CompareResult[] = ["equal", "greater", "less", "not"];
const TARGETS = ["version", "createRevision", "modRevision", "value", "lease"] as const;

export function txn(
  context: ServiceContext,
  request: TxnMessage,
  call: CallContext,
  caller: Caller,
): Promise<ServiceAnswer<"etcdserverpb.TxnResponse">> {
  const { txnOpsMax } = context.backend;
  const command = txnCommand(request, txnOpsMax);
  context.admit(call);
  const isRead = [...request.success, ...request.failure].every((op) => op.request_range !== undefined);
  if (isRead) return read(context, request, command, caller);
  return context.write(
    caller,
    (batch) => batch.txn(packTxn(command, txnOpsMax), isWideTxn(command)),
    (reader) => answerOf(context, request, reader),
    false,
    call,
  );
}

/** Runs a read-only transaction, bypassing the log. It needs no quorum if every range is serializable. */
async function read(
  context: ServiceContext,
  request: TxnMessage,
  command: TxnCommand,
  caller: Caller,
): Promise<ServiceAnswer<"etcdserverpb.TxnResponse">> {
  const ops = [...request.success, ...request.failure];
  const isLocal = ops.length > 0 && ops.every((op) => op.request_range?.serializable === true);
  try {
    // Copy, because packTxn() reuses its buffer.
    const results = await context.backend.readTxn(
      () => packTxn(command, context.backend.txnOpsMax).slice(),
      isLocal ? "eventual" : "linearizable",
    );
    const { gate } = context.backend.internals;
    const refusal = gate.isOpenTo(caller) ? undefined : gate.refusal(caller, needsOfTxn(command));
    if (refusal !== undefined) {
      auditDenial(context.backend.internals.gate.audit, { caller, operation: "Txn", needs: needsOfTxn(command) }, refusal);
      throw refusal;
    }
    const reader = new ResultReader(results);
    reader.next();
    return answerOf(context, request, reader);
  } catch (error) {
    throw packingStatus(error);
  }
}

function answerOf(context: ServiceContext, request: TxnMessage, reader: ResultReader): ServiceAnswer<"etcdserverpb.TxnResponse"> {
  if (reader.cut) throw etcdError("answerTooLarge");
  const answers = reader.answers();
  const ops = reader.succeeded ? request.success : request.failure;
  return encodeTxnResponse(
    context.heads,
    reader.revision,
    reader.succeeded,
    ops.flatMap((op) => responseOf(op, answers)),
  );
}

/**
 * Converts the transaction to an engine command, applying the checks that etcd makes before reading
 * any data.
 */
export function txnCommand(request: TxnMessage, opsLeft: number): TxnCommand {
  const { compare, success, failure } = request;
  const own = Math.max(compare.length, success.length, failure.length);
  if (own > opsLeft) throw etcdError("tooManyOps");
  const compares: TxnCompare[] = [];
  for (const one of compare) {
    if (one.key.length === 0) throw etcdError("emptyKey");
    const known = txnCompare(one);
    if (known !== undefined) compares.push(known);
  }
  return {
    compare: compares,
    success: success.map((op) => txnOp(op, opsLeft - own)),
    failure: failure.map((op) => txnOp(op, opsLeft - own)),
  };
}

/** Returns undefined for a comparison that is always true. */
function txnCompare(compare: CompareMessage): TxnCompare | undefined {
  const where = compare.range_end.length === 0 ? compare.key : readInterval(compare.key, compare.range_end);
  const result = RESULTS[compare.result];
  const target = TARGETS[compare.target];
  // Etcd treats an unknown result as true, except when it compares the value of a missing key. It
  // treats an unknown target as equal.
  if (result === undefined) {
    if (target !== "value") return undefined;
    return { where, target: "version", result: "not", number: 0, value: NOTHING, lease: undefined };
  }
  if (target === undefined) {
    if (result === "equal") return undefined;
    // A comparison that is always false.
    return { where, target: "version", result: "less", number: 0, value: NOTHING, lease: undefined };
  }
  // The operand defaults to 0 or empty if the request supplies one for a different target.
  const lease = target === "lease" ? compare.lease : undefined;
  return {
    where,
    target,
    result,
    number: numberOf(compare, target),
    value: (target === "value" ? compare.value : undefined) ?? NOTHING,
    lease: lease === NO_ID ? undefined : lease,
  };
}

function numberOf(compare: CompareMessage, target: (typeof TARGETS)[number]): number {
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

function txnOp(op: OpMessage, opsLeft: number): TxnCommandOp {
  const { request_range: range, request_put: put, request_delete_range: deletion, request_txn: nested } = op;
  if (range !== undefined) {
    checkRangeRequest(range);
    return { kind: "range", request: readRangeRequest(range) };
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
  if (nested !== undefined) return { kind: "txn", txn: txnCommand(nested, opsLeft) };
  throw etcdError("keyNotFound");
}

/**
 * Encodes the next result as the chunks of one TxnResponse field. A nested transaction includes its
 * own results.
 */
function responseOf(op: OpMessage, answers: TxnAnswerReader): readonly Uint8Array[] {
  answers.next();
  const { revision } = answers;
  const { request_range: range, request_put: put, request_delete_range: deletion, request_txn: nested } = op;
  if (range !== undefined) return responseField(0x0a, [rangeResponse(range, answers)]);
  if (put !== undefined) return responseField(0x12, [encodePutResponse(INNER_HEADS, revision, answers.kv())]);
  if (deletion !== undefined) {
    return responseField(0x1a, [encodeDeleteResponse(INNER_HEADS, revision, answers.number, answers.kvs())]);
  }
  const { succeeded } = answers;
  const ops = (succeeded ? nested?.success : nested?.failure) ?? [];
  return responseField(0x22, [succeeded ? NESTED_SUCCEEDED : NESTED_FAILED, ...ops.flatMap((one) => responseOf(one, answers))]);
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
  head[0] = RESPONSE;
  const at = writeVarint(head, 1, opBytes);
  head[at] = tag;
  writeVarint(head, at + 1, bytes);
  return [head, ...response];
}

function rangeResponse(range: ProtoMessage<"etcdserverpb.RangeRequest">, answers: TxnAnswerReader): Uint8Array {
  const { revision, number: count, more, items } = answers;
  if (!isSortedLate(range))
    return encodeRangeResponse(INNER_HEADS, { kvs: answers.packedKvs(), returned: items, count, more, revision });
  const late = sortLate(range, answers.kvs());
  return encodeProto("etcdserverpb.RangeResponse", { header: { revision }, kvs: late.kvs, more: more || late.more, count });
}
