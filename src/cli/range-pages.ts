/**
 * Reads a range of any size page by page at a single revision, so that neither the server nor the
 * CLI holds all of it in memory.
 */
import type { ProtoMessage, MessageInit } from "../api/schema/messages.ts";
import { RpcError, GrpcStatus } from "../rpc/index.ts";
import type { Remote } from "./remote.ts";

const FIRST_PAGE = 100;
/** Page size at which one response still fits the largest values that servers usually accept. */
const SMALL_PAGE = 16;
const PAGE_MAX = 1_000;
const PAGE_BYTES = 8 << 20;

/** Yields the pages in key order. The request may specify a revision, but not a limit or an order. */
export async function* pages(
  remote: Remote,
  request: MessageInit<"etcdserverpb.RangeRequest">,
): AsyncGenerator<ProtoMessage<"etcdserverpb.RangeResponse">> {
  let key = request.key ?? new Uint8Array(0);
  let revision = request.revision ?? 0;
  let limit = FIRST_PAGE;
  for (;;) {
    let answer: ProtoMessage<"etcdserverpb.RangeResponse">;
    try {
      answer = await remote.call("etcdserverpb.KV", "Range", { ...request, key, limit, revision });
    } catch (error) {
      if (!RpcError.is(error) || error.code !== GrpcStatus.RESOURCE_EXHAUSTED || limit === 1) throw error;
      // The next keys have larger values than the previous ones, so shrink the page.
      limit = limit > SMALL_PAGE ? SMALL_PAGE : 1;
      continue;
    }
    revision ||= answer.header?.revision ?? 0;
    yield answer;
    const last = answer.kvs.at(-1);
    if (!answer.more || last === undefined) return;
    key = Uint8Array.from([...last.key, 0]);
    const bytes = answer.kvs.reduce((sum, kv) => sum + kv.key.length + kv.value.length, 1);
    limit = Math.max(1, Math.min(PAGE_MAX, limit * 4, Math.floor((answer.kvs.length * PAGE_BYTES) / bytes)));
  }
}
