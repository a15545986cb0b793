/**
 * Replays the calls with which the Kubernetes API server creates, lists, updates and deletes
 * objects while its cache watches them. The request fields come from a recording of
 * k8s.io/apiserver/pkg/storage/etcd3, v0.37.4. Object size, page size and concurrency are our own
 * choices.
 */
import { decodeProto, encodeProto } from "../../src/wire/codec/message-codec.ts";
import { GrpcStatus, RpcError, type RpcClient } from "../../src/rpc/index.ts";
import { RANGE, RANGE_STREAM, text, TXN, WATCH } from "./etcd-messages.ts";

const OBJECT = new Uint8Array(2_048).fill(120);
const CALLERS = 16;
/** The page size used by kubectl and informers. */
const PAGE_OBJECTS = 500;
/** The compare target for the mod revision. */
const COMPARE_MOD_REVISION = 2;
const PODS = { key: text("/registry/pods/"), range_end: text("/registry/pods0") };

const podKey = (number: number): Uint8Array => text(`/registry/pods/default/pod-${String(number).padStart(5, "0")}`);

/** Resolves when the watch has delivered all changes. Rejects on an unexpected response. */
export async function runKubernetesWorkload(client: RpcClient, objects: number): Promise<void> {
  const { revision } = await list(client, 0);
  const watch = client.stream(WATCH);
  const create_request = { ...PODS, start_revision: revision + 1, progress_notify: true, prev_kv: true };
  watch.send(encodeProto("etcdserverpb.WatchRequest", { create_request }));
  const awaitEvents = async (): Promise<void> => {
    let events = 0;
    for await (const count of watch) if ((events += count) === 3 * objects) return;
    throw new Error(`the watch ended after only ${events} events`);
  };
  const forEachKey = async (action: (key: Uint8Array) => Promise<void>): Promise<void> => {
    let next = 0;
    const caller = async (): Promise<void> => {
      while (next < objects) await action(podKey(next++));
    };
    await Promise.all(Array.from({ length: CALLERS }, caller));
  };
  const mutateObjects = async (): Promise<void> => {
    await forEachKey((key) => guardedWrite(client, { key, revision: 0, value: OBJECT }));
    const { objectCount } = await list(client, PAGE_OBJECTS);
    if (objectCount !== objects) throw new Error(`the list returned an unexpected number of objects: ${objectCount}`);
    await forEachKey(async (key) => guardedWrite(client, { key, revision: await getModRevision(client, key), value: OBJECT }));
    await forEachKey(async (key) => guardedWrite(client, { key, revision: await getModRevision(client, key), value: undefined }));
  };
  await Promise.all([awaitEvents(), mutateObjects()]);
}

async function getModRevision(client: RpcClient, key: Uint8Array): Promise<number> {
  const response = await client.unary(RANGE, encodeProto("etcdserverpb.RangeRequest", { key, limit: 1 }));
  return decodeProto("etcdserverpb.RangeResponse", response).kvs[0]?.mod_revision ?? -1;
}

/** Puts or deletes an object if its mod revision equals `revision`. 0 means a new object. */
async function guardedWrite(
  client: RpcClient,
  { key, revision, value }: { readonly key: Uint8Array; readonly revision: number; readonly value: Uint8Array | undefined },
): Promise<void> {
  const request = encodeProto("etcdserverpb.TxnRequest", {
    compare: [{ target: COMPARE_MOD_REVISION, key, mod_revision: revision }],
    success: [value === undefined ? { request_delete_range: { key } } : { request_put: { key, value } }],
    failure: revision === 0 ? [] : [{ request_range: { key } }],
  });
  if (!decodeProto("etcdserverpb.TxnResponse", await client.unary(TXN, request)).succeeded)
    throw new Error("a transaction failed its mod revision comparison");
}

/** Lists all objects in pages, all at the revision of the first page. A limit of 0 means no limit. */
async function list(client: RpcClient, limit: number): Promise<{ readonly objectCount: number; readonly revision: number }> {
  let { key } = PODS;
  let objectCount = 0;
  let revision = 0;
  for (let more = true; more;) {
    const parts = await readPage(client, encodeProto("etcdserverpb.RangeRequest", { ...PODS, key, limit, revision }));
    const kvs = parts.flatMap((part) => part?.kvs ?? []);
    objectCount += kvs.length;
    revision ||= Math.max(...parts.map((part) => part?.header?.revision ?? 0));
    more = parts.some((part) => part?.more === true);
    key = Buffer.concat([kvs.at(-1)?.key ?? key, Uint8Array.of(0)]);
  }
  return { objectCount, revision };
}

type Page = ReturnType<typeof decodeProto<"etcdserverpb.RangeResponse">>;

/** Returns the parts of a page. Falls back to Range for etcd before 3.7, which has no RangeStream. */
async function readPage(client: RpcClient, request: Uint8Array): Promise<readonly (Page | undefined)[]> {
  const parts: (Page | undefined)[] = [];
  try {
    for await (const part of client.serverStream(RANGE_STREAM, request))
      parts.push(decodeProto("etcdserverpb.RangeStreamResponse", part).range_response);
    return parts;
  } catch (error) {
    if (!(error instanceof RpcError) || error.code !== GrpcStatus.UNIMPLEMENTED) throw error;
    return [decodeProto("etcdserverpb.RangeResponse", await client.unary(RANGE, request))];
  }
}
