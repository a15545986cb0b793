/** Packs etcd's responses in the node's result format, so that the engine's client can read them. */
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import { ByteWriter } from "../../core/bytes.ts";
import { KIND_DELETE, KIND_PUT, KIND_RANGE, KIND_TXN } from "../../core/kv/commands/txn-codec.ts";
import { ResultWriter } from "../../core/kv/results/result.ts";
import { OP_RESULT_MORE, OP_RESULT_SUCCEEDED, closeOpResult, openOpResult } from "../../core/kv/results/txn-result.ts";
import { writeUnpackedKv, type UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import { FLAG_CREATED, FLAG_EVENT_DELETE, FLAG_EVENT_PREV_KV, FLAG_NO_CAUSE } from "../../core/kv/watches/event.ts";

type EtcdKv = ProtoMessage<"mvccpb.KeyValue">;
const DELETION = 1;

/** Common to every etcd response. */
export interface WithResponseHeader {
  readonly header: ProtoMessage<"etcdserverpb.ResponseHeader"> | undefined;
}

export function revisionOfResponse({ header }: WithResponseHeader): number {
  return header?.revision ?? 0;
}

export function toUnpackedKv(kv: EtcdKv): Omit<UnpackedKv, "next"> {
  const { key, value, create_revision: createRevision, mod_revision: modRevision, version, lease } = kv;
  return { key, value, createRevision, modRevision, version, lease };
}

export function writeEtcdKvs(writer: ByteWriter, kvs: readonly EtcdKv[]): ByteWriter {
  for (const kv of kvs) writeUnpackedKv(writer, toUnpackedKv(kv));
  return writer;
}

export function packEtcdEvents(events: readonly ProtoMessage<"mvccpb.Event">[]): Uint8Array {
  const writer = new ByteWriter();
  for (const { type, kv, prev_kv: previous } of events) {
    const flags = type === DELETION ? FLAG_EVENT_DELETE | FLAG_NO_CAUSE : kv!.version === 1 ? FLAG_CREATED : 0;
    writer.u8(previous === undefined ? flags : flags | FLAG_EVENT_PREV_KV);
    writeEtcdKvs(writer, previous === undefined ? [kv!] : [kv!, previous]);
  }
  return writer.take();
}

export function packEtcdTxn(response: ProtoMessage<"etcdserverpb.TxnResponse">): Uint8Array {
  const results = new ResultWriter();
  const writer = results.beginTxn();
  const revision = revisionOfResponse(response);
  writer.u32(response.responses.length);
  for (const op of response.responses) writeOpResult(writer, op, revision);
  results.endTxn(revision, { succeeded: response.succeeded });
  return results.take();
}

/** A nested transaction has no revision of its own in etcd, so it gets the outer transaction's. */
function writeOpResult(writer: ByteWriter, op: ProtoMessage<"etcdserverpb.ResponseOp">, outerRevision: number): void {
  const { response_range: range, response_put: put, response_delete_range: deletion, response_txn: txn } = op;
  let kind: number = KIND_DELETE;
  if (txn !== undefined) kind = KIND_TXN;
  else if (range !== undefined) kind = KIND_RANGE;
  else if (put !== undefined) kind = KIND_PUT;
  const offset = openOpResult(writer, kind);
  const kvs = range?.kvs ?? deletion?.prev_kvs ?? (put?.prev_kv === undefined ? [] : [put.prev_kv]);
  writeEtcdKvs(writer, kvs);
  for (const nested of txn?.responses ?? []) writeOpResult(writer, nested, outerRevision);
  closeOpResult(writer, offset, {
    flags: (range?.more === true ? OP_RESULT_MORE : 0) | (txn?.succeeded === true ? OP_RESULT_SUCCEEDED : 0),
    items: txn?.responses.length ?? kvs.length,
    revision: (range ?? put ?? deletion)?.header?.revision || outerRevision,
    number: range?.count ?? deletion?.deleted ?? 0,
  });
}
