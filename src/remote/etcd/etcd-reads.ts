/** Reads keys, ranges and leases from etcd and packs the responses. */
import { ANY_STALENESS, type FromNode } from "../../protocol/messages.ts";
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import type { Freshness } from "../../client/calls/call-sender.ts";
import { ByteWriter, compareBytes } from "../../core/bytes.ts";
import { readTxn } from "../../core/kv/commands/txn-codec.ts";
import { TXN_OPS_MAX } from "../../core/limits.ts";
import type { TxnCommand } from "../../core/kv/commands/txn-command.ts";
import { READ_ABSENT, READ_FOUND } from "../../core/kv/reads/point-reads.ts";
import { leaseHigh, leaseLow } from "../../core/kv/table/lease-id.ts";
import type { Call } from "../../protocol/call-table.ts";
import { GrpcStatus, RpcError } from "../../rpc/grpc/status.ts";
import type { EtcdCalls } from "./etcd-calls.ts";
import { toEtcdRange, toEtcdTxn } from "./etcd-requests.ts";
import { packEtcdTxn, revisionOfResponse, writeEtcdKvs } from "./etcd-results.ts";
import { ETCD_PAGE_KEYS } from "../limits.ts";
import { ByteStringReader } from "../../core/byte-reader.ts";

/** A page that exceeds the message limit is read again with this many keys, which fits etcd's usual largest values. */
const SMALL_PAGE_KEYS = 16;

/**
 * Waits until the member has reached `minRevision`, and resolves to whether it may serve the read
 * without its leader. etcd has neither lease reads nor bounded staleness, so both fall back to a linearizable
 * read.
 */
async function mayReadLocally(etcd: EtcdCalls, { consistency, minRevision, maxStalenessMs }: Freshness): Promise<boolean> {
  while (etcd.connection.revision < minRevision && (await etcd.revision()) < minRevision) await etcd.pause();
  return consistency === "eventual" && (maxStalenessMs ?? ANY_STALENESS) === ANY_STALENESS;
}

export async function readEtcdKeys(etcd: EtcdCalls, call: Call<"read">): Promise<FromNode> {
  const serializable = await mayReadLocally(etcd, call);
  const keys = new ByteStringReader(call.reads);
  const results = new ByteWriter();
  let { revision } = call;
  results.f64(0);
  // The first request fixes the revision for the rest.
  for (let remaining = call.count; remaining > 0; remaining -= TXN_OPS_MAX) {
    const ranges = Array.from({ length: Math.min(remaining, TXN_OPS_MAX) }, () => ({ key: keys.next(), revision, serializable }));
    let rangeResponses: readonly ProtoMessage<"etcdserverpb.RangeResponse">[];
    if (remaining === 1) rangeResponses = [await etcd.request("KV", "Range", ranges[0]!)];
    else {
      const { responses } = await etcd.request("KV", "Txn", { success: ranges.map((range) => ({ request_range: range })) });
      rangeResponses = responses.map((response) => response.response_range!);
    }
    revision ||= revisionOfResponse(rangeResponses[0]!);
    for (const { kvs } of rangeResponses) {
      results.u8(kvs.length === 0 ? READ_ABSENT : READ_FOUND);
      writeEtcdKvs(results, kvs);
    }
  }
  results.setF64(0, revision);
  return { kind: "read", call: call.call, results: results.take() };
}

export async function readEtcdRange(etcd: EtcdCalls, call: Call<"range">): Promise<FromNode> {
  const { request, maxBytes } = call;
  const firstLimit = maxBytes === 0 ? request.limit : Math.min(request.limit || ETCD_PAGE_KEYS, ETCD_PAGE_KEYS);
  const serializable = await mayReadLocally(etcd, call);
  const read = (limit: number): Promise<ProtoMessage<"etcdserverpb.RangeResponse">> =>
    etcd.request("KV", "Range", { ...toEtcdRange(request), limit, serializable }).catch((error: unknown) => {
      const isTooLarge = RpcError.is(error) && error.code === GrpcStatus.RESOURCE_EXHAUSTED;
      if (maxBytes === 0 || !isTooLarge || limit === 1) throw error;
      return read(limit > SMALL_PAGE_KEYS ? SMALL_PAGE_KEYS : 1);
    });
  const response = await read(firstLimit);
  const { kvs, count, more } = response;
  const revision = request.revision ?? revisionOfResponse(response);
  const packed = writeEtcdKvs(new ByteWriter(), kvs).take();
  return { kind: "range", call: call.call, kvs: packed, returned: kvs.length, count, more, revision };
}

export async function readEtcdTxn(etcd: EtcdCalls, call: Call<"readTxn">): Promise<FromNode> {
  const txn = readTxn(call.txn) as TxnCommand;
  // etcd serves a compare-only transaction without consulting its leader.
  if (txn.success.length + txn.failure.length === 0) await etcd.catchUp();
  return { kind: "written", call: call.call, results: packEtcdTxn(await etcd.request("KV", "Txn", toEtcdTxn(txn))) };
}

export async function readEtcdLease(etcd: EtcdCalls, { call, lease, keys: wantsKeys }: Call<"lease">): Promise<FromNode> {
  const { TTL, grantedTTL, keys } = await etcd.request("Lease", "LeaseTimeToLive", { ID: lease, keys: wantsKeys });
  if (TTL < 0) return { kind: "lease", call, info: undefined };
  const packed = new ByteWriter();
  for (const key of keys.toSorted(compareBytes)) packed.bytes(key);
  const info = { ttlMs: grantedTTL * 1_000, remainingMs: TTL * 1_000, keys: packed.take(), count: keys.length };
  return { kind: "lease", call, info };
}

export async function readEtcdLeases(etcd: EtcdCalls, { call }: Call<"leases">): Promise<FromNode> {
  await etcd.catchUp();
  const ids = (await etcd.request("Lease", "LeaseLeases", {})).leases.map(({ ID }) => ID);
  const idHigh = Uint32Array.from(ids, leaseHigh);
  const idLow = Uint32Array.from(ids, leaseLow);
  return { kind: "leases", call, count: ids.length, idHigh, idLow };
}
