/** Sends one command to etcd and packs its result. Requests are never retried here. */
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandReader } from "../../core/kv/commands/command.ts";
import { readTxn } from "../../core/kv/commands/txn-codec.ts";
import type { TxnCommand, TxnCompare, TxnPut } from "../../core/kv/commands/txn-command.ts";
import { ResultWriter } from "../../core/kv/results/result.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import { GrpcStatus, RpcError } from "../../rpc/grpc/status.ts";
import { changeEtcdAuth } from "./etcd-auth.ts";
import type { EtcdCalls } from "./etcd-calls.ts";
import {
  toEtcdKeys,
  unsupportedByEtcd,
  toEtcdPut,
  toEtcdTxn,
  incrementUnsupported,
  unversionedUnsupported,
} from "./etcd-requests.ts";
import { packEtcdTxn, revisionOfResponse, toUnpackedKv, type WithResponseHeader } from "./etcd-results.ts";
import * as header from "../../core/kv/commands/command-header.ts";
import { commandSetOf } from "../../core/kv/commands/command-table.ts";
import { LEASE_ID_BYTES, leaseIdAt } from "../../core/kv/table/lease-id.ts";

/** Returns the batch's only command. With etcd, each command gets its own batch. */
export function readSingleCommand(record: Uint8Array): CommandReader {
  const reader = new CommandReader();
  reader.open(record.subarray(BATCH_PREFIX_BYTES), FEATURE_LEVEL);
  reader.next();
  return reader;
}

export async function writeToEtcd(etcd: EtcdCalls, reader: CommandReader): Promise<Uint8Array> {
  switch (reader.op) {
    case header.OP_PUT:
      return hasFlag(reader, header.FLAG_COUNT_SIBLINGS) ? countingPut(etcd, reader) : put(etcd, reader);
    case header.OP_DELETE_KEY:
    case header.OP_DELETE_RANGE:
      return hasFlag(reader, header.FLAG_EXPECTED) ? deleteIfHeld(etcd, reader) : deleteKeys(etcd, reader);
    case header.OP_COMPARE_AND_SWAP:
      return packEtcdTxn(await etcd.request("KV", "Txn", toEtcdTxn(toCompareAndSwapTxn(reader))));
    case header.OP_TXN:
      return packEtcdTxn(await etcd.request("KV", "Txn", toEtcdTxn(readTxn(reader.value()) as TxnCommand)));
    case header.OP_COMPACT:
      return packEmptyResult(reader, await etcd.request("KV", "Compact", { revision: reader.number(0) }));
    case header.OP_LEASE_GRANT:
      return packEmptyResult(reader, await grant(etcd, reader));
    case header.OP_LEASE_REVOKE:
      return packEmptyResult(reader, await etcd.request("Lease", "LeaseRevoke", { ID: reader.lease }));
    case header.OP_LEASE_RENEW:
      return etcd.connection.channel.withTokenRetry(() => renew(etcd, reader.value()));
    case header.OP_AUTH:
      return changeEtcdAuth(etcd, reader.value());
    default:
      throw commandSetOf(reader.op) === undefined ? incrementUnsupported() : unversionedUnsupported();
  }
}

function hasFlag({ flags }: CommandReader, flag: number): boolean {
  return (flags & flag) !== 0;
}

function packEmptyResult({ op }: CommandReader, response: WithResponseHeader): Uint8Array {
  const results = new ResultWriter();
  results.done(op, revisionOfResponse(response));
  return results.take();
}

function toTxnPut(reader: CommandReader): TxnPut {
  return {
    kind: "put",
    key: reader.key(),
    value: reader.value(),
    lease: reader.lease,
    ttlMs: hasFlag(reader, header.FLAG_TTL) ? reader.ttlMs : undefined,
    prevKv: hasFlag(reader, header.FLAG_PREV_KV),
    ignoreValue: hasFlag(reader, header.FLAG_IGNORE_VALUE),
    ignoreLease: hasFlag(reader, header.FLAG_IGNORE_LEASE),
  };
}

function toCompareAndSwapTxn(reader: CommandReader): TxnCommand {
  const target = hasFlag(reader, header.FLAG_EXPECTED) ? "value" : "version";
  const compare: TxnCompare = {
    where: reader.key(),
    target,
    result: "equal",
    number: 0,
    value: reader.expected(),
    lease: undefined,
  };
  return { compare: [compare], success: [toTxnPut(reader)], failure: [] };
}

async function put(etcd: EtcdCalls, reader: CommandReader): Promise<Uint8Array> {
  const response = await etcd.request("KV", "Put", toEtcdPut(toTxnPut(reader)));
  const results = new ResultWriter();
  results.putUnpacked(revisionOfResponse(response), response.prev_kv && toUnpackedKv(response.prev_kv));
  return results.take();
}

async function countingPut(etcd: EtcdCalls, reader: CommandReader): Promise<Uint8Array> {
  const count = { request_range: { ...toEtcdKeys(header.siblingsOf(reader.key())), count_only: true } };
  const response = await etcd.request("KV", "Txn", { success: [{ request_put: toEtcdPut(toTxnPut(reader)) }, count] });
  const results = new ResultWriter();
  results.counter(reader.op, revisionOfResponse(response), response.responses[1]!.response_range!.count - 1);
  return results.take();
}

async function deleteIfHeld(etcd: EtcdCalls, reader: CommandReader): Promise<Uint8Array> {
  const where = reader.key();
  const equal = { where, result: "equal", number: reader.number(0), value: reader.value(), lease: reader.lease } as const;
  const compare = (["createRevision", "lease"] as const).map((target) => ({ ...equal, target }));
  const txn = toEtcdTxn({ compare, success: [{ kind: "delete", where, prevKv: false }], failure: [] });
  const response = await etcd.request("KV", "Txn", txn);
  const results = new ResultWriter();
  results.beginDelete(reader.op);
  results.endDelete(revisionOfResponse(response), Number(response.succeeded));
  return results.take();
}

async function deleteKeys(etcd: EtcdCalls, reader: CommandReader): Promise<Uint8Array> {
  const end = hasFlag(reader, header.FLAG_NO_END) ? undefined : reader.value();
  const keys = toEtcdKeys(reader.op === header.OP_DELETE_KEY ? reader.key() : { start: reader.key(), end });
  const response = await etcd.request("KV", "DeleteRange", { ...keys, prev_kv: hasFlag(reader, header.FLAG_PREV_KV) });
  const results = new ResultWriter();
  results.beginDelete(reader.op);
  for (const kv of response.prev_kvs) results.addUnpacked(toUnpackedKv(kv));
  results.endDelete(revisionOfResponse(response), response.deleted);
  return results.take();
}

async function grant(etcd: EtcdCalls, { lease, ttlMs }: CommandReader): Promise<WithResponseHeader> {
  if (ttlMs % 1_000 !== 0) throw unsupportedByEtcd("this lease ttlMs", `TTLs must be whole seconds, got ${ttlMs} ms`);
  const response = await etcd.request("Lease", "LeaseGrant", { ID: lease, TTL: ttlMs / 1_000 });
  if (response.TTL * 1_000 === ttlMs) return response;
  // etcd raises a short TTL to its minimum, so the keys would outlive what the caller asked for.
  await etcd.request("Lease", "LeaseRevoke", { ID: lease });
  throw unsupportedByEtcd("this lease ttlMs", `the minimum TTL is ${response.TTL * 1_000} ms, got ${ttlMs}`);
}

/** Each renewal uses a new stream, because a stream keeps the token that it was opened with. */
async function renew(etcd: EtcdCalls, ids: Uint8Array): Promise<Uint8Array> {
  const stream = etcd.open("Lease", "LeaseKeepAlive");
  let remaining = ids.length / LEASE_ID_BYTES;
  for (let i = 0; i < remaining; i++) stream.send({ ID: leaseIdAt(ids, i) });
  const results = new ResultWriter();
  results.beginRenewal(remaining);
  for await (const { TTL } of stream) {
    results.addRenewed(Math.max(0, TTL) * 1_000);
    if (--remaining === 0) stream.end();
    if (remaining < 0) break;
  }
  if (remaining !== 0) throw new RpcError(GrpcStatus.UNAVAILABLE, "server did not send exactly one response per keep-alive");
  results.endRenewal(etcd.connection.revision);
  return results.take();
}
