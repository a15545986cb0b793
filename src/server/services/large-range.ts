/**
 * Serves ranges page by page, with bounded memory. RangeStream sends each page as a separate
 * message. A Range response that is too large to buffer is read twice: first to compute its size,
 * then to send it.
 */
import type { Caller } from "../../core/kv/auth/caller.ts";
import { LongMessage, type ResponseStream } from "../../rpc/index.ts";
import { keyAfter } from "../../core/bytes.ts";
import { varintBytes, writeVarint } from "../../core/varint.ts";
import { etcdError, toWireError } from "../grpc/etcd-errors.ts";
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import type { ServiceResponse } from "../grpc/handlers.ts";
import {
  fieldPrefix,
  encodeDeleteResponse,
  encodeRangeResponse,
  packedBytes,
  writePacked,
  type HeaderEncoder,
  type PackedRange,
} from "../grpc/kv-responses.ts";
import { lastKeyOf, prefixRange, type RangePages } from "../grpc/range-pages.ts";
import { RANGE_PAGE_INITIAL_BYTES } from "../limits.ts";
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import { checkRangeRequest, isSortedAfterLimit, toRangeRequest } from "./kv-requests.ts";

type RangeMessage = ProtoMessage<"etcdserverpb.RangeRequest">;

const NO_KVS = new Uint8Array(0);
const KVS_TAG = 0x12;
const PREV_KVS_TAG = 0x1a;

function encodeKvs(tag: number, kvs: Uint8Array, returned: number): Uint8Array {
  const chunk = Buffer.allocUnsafe(packedBytes(kvs, returned));
  writePacked(chunk, 0, tag, kvs, returned);
  return chunk;
}

/** Encodes a response in chunks: the head, then complete fields for each page. */
interface PageEncoding {
  /** Encodes the head. `more` comes from the last page. */
  head(more: boolean): Uint8Array;
  fields(page: PackedRange): Uint8Array;
  /** Returns the size of the fields, if it can be computed without encoding them. */
  fieldsBytes?(page: PackedRange): number;
}

/**
 * Returns the RangeResponse for a multi-page range. The pages are closed once the response has been
 * sent or has failed.
 */
export function largeRangeResponse(context: ServiceContext, request: RangeMessage, range: RangePages): Promise<LongMessage> {
  const summary = { kvs: NO_KVS, returned: 0, count: range.first.count, revision: headerRevision(range.first) };
  const encoding: PageEncoding = {
    head: (more) => encodeRangeResponse(context.headerEncoder, { ...summary, more }),
    fieldsBytes: ({ kvs, returned }) => packedBytes(kvs, returned),
    fields: ({ kvs, returned }) => encodeKvs(KVS_TAG, kvs, returned),
  };
  return createPagedMessage(
    context,
    range,
    encoding,
    isSortedAfterLimit(request) ? () => sortedPages(request, range) : undefined,
  );
}

/**
 * Returns the DeleteRangeResponse for a deletion whose previous values exceeded its batch's result
 * size limit. They are read from history, at the revision before the deletion.
 */
export async function largeDeleteResponse(
  context: ServiceContext,
  interval: RangeRequest["interval"],
  { revision, deleted }: { readonly revision: number; readonly deleted: number },
): Promise<LongMessage> {
  const request = { ...prefixRange(NO_KVS, { limit: 0, revision: revision - 1 }), interval };
  const range = await context.backend.range(request, "eventual", RANGE_PAGE_INITIAL_BYTES);
  return createPagedMessage(context, range, {
    head: () => encodeDeleteResponse(context.headerEncoder, revision, deleted, []),
    fieldsBytes: ({ kvs, returned }) => packedBytes(kvs, returned),
    fields: ({ kvs, returned }) => encodeKvs(PREV_KVS_TAG, kvs, returned),
  });
}

/** Returns a multi-page response. `sort`, if given, supplies the pages in a different order. */
export async function createPagedMessage(
  context: ServiceContext,
  range: RangePages,
  encoding: PageEncoding,
  sort?: () => Promise<RangePages>,
): Promise<LongMessage> {
  try {
    const { pages, bytes, more } = await context.sizingLimiter.run(async () => {
      const ordered = sort === undefined ? range : await sort();
      return { pages: ordered, ...(await measure(ordered, encoding)) };
    });
    const head = encoding.head(more);
    return new LongMessage(head.length + bytes, iterateChunks(head, pages, { range, encoding }));
  } catch (error) {
    range.close();
    throw error;
  }
}

/** First pass: computes the encoded size of all pages. */
async function measure(pages: RangePages, encoding: PageEncoding): Promise<{ readonly bytes: number; readonly more: boolean }> {
  let bytes = 0;
  let more = false;
  const pageSizes = pages.read((page) => ({
    bytes: encoding.fieldsBytes?.(page) ?? encoding.fields(page).length,
    more: page.more,
  }));
  for await (const page of pageSizes) {
    bytes += page.bytes;
    ({ more } = page);
  }
  return { bytes, more };
}

/** Not a generator, which would keep each chunk alive until the next one is requested. */
function iterateChunks(
  head: Uint8Array,
  pages: RangePages,
  { range, encoding }: { readonly range: RangePages; readonly encoding: PageEncoding },
): AsyncIterableIterator<Uint8Array, undefined> {
  const pageChunks = pages.read((page) => encoding.fields(page))[Symbol.asyncIterator]();
  let isHeadSent = false;
  const finish = (): IteratorReturnResult<undefined> => {
    range.close();
    return { done: true, value: undefined };
  };
  return {
    next: async () => {
      if (!isHeadSent) {
        isHeadSent = true;
        return { done: false, value: head };
      }
      try {
        const result = await pageChunks.next();
        return result.done === true ? finish() : result;
      } catch (error) {
        finish();
        throw toWireError(error);
      }
    },
    return: () => Promise.resolve(finish()),
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

/**
 * Returns the revision for the header of a range response: the store's when the read began, as in etcd. A later one
 * would make a client that lists and then watches miss events, and could postdate the compaction of what was read.
 */
export function headerRevision({ revision, storeRevision = revision }: PackedRange): number {
  return storeRevision;
}

/**
 * Handles a sort target without a sort order, where the limit is applied in key order before
 * sorting. `range` has one kv more than the limit, and its last key becomes the end of a range that
 * the node can sort.
 */
async function sortedPages(request: RangeMessage, range: RangePages): Promise<RangePages> {
  const keyOrderRequest = toRangeRequest(request);
  let lastKey = keyOrderRequest.interval.start;
  const keys = await range.openAtSameRevision({ ...keyOrderRequest, keysOnly: true });
  for await (const key of keys.read((page) => (page.returned > 0 ? lastKeyOf(page) : lastKey))) lastKey = key;
  const interval = { start: keyOrderRequest.interval.start, end: keyAfter(lastKey) };
  return range.openAtSameRevision({ ...toRangeRequest({ ...request, limit: 0 }), interval, limit: request.limit });
}

/** Serves RangeStream in small chunks. Only the last one carries fields other than kvs. */
export async function rangeStream(
  context: ServiceContext,
  request: RangeMessage,
  call: ResponseStream<ServiceResponse<"etcdserverpb.RangeStreamResponse">>,
  caller: Caller,
): Promise<void> {
  checkRangeRequest(request);
  if (request.sort_order !== 0 && !(request.sort_order === 1 && request.sort_target === 0)) throw etcdError("streamSort");
  if (request.min_mod_revision + request.max_mod_revision + request.min_create_revision + request.max_create_revision !== 0)
    throw etcdError("streamFilters");
  context.admit(call);
  let range: RangePages | undefined;
  try {
    const consistency = request.serializable ? "eventual" : "linearizable";
    range = await context.backend.range(toRangeRequest(request), consistency, RANGE_PAGE_INITIAL_BYTES, caller);
    const pages = isSortedAfterLimit(request) ? await sortedPages(request, range) : range;
    const summary = { count: range.first.count, revision: headerRevision(range.first) };
    const encode = (page: PackedRange, isLast: boolean): Uint8Array =>
      isLast ? encodeLastStreamChunk(context.headerEncoder, { ...page, ...summary }) : encodeStreamChunk(page);
    for await (const chunk of pages.read(encode)) if (!call.send(chunk)) await call.writable();
  } finally {
    range?.close();
  }
}

/** Encodes a RangeStreamResponse that carries only kvs. */
function encodeStreamChunk({ kvs, returned }: PackedRange): Uint8Array {
  const bytes = packedBytes(kvs, returned);
  const chunk = Buffer.allocUnsafe(1 + varintBytes(bytes) + bytes);
  chunk[0] = 0x0a;
  writePacked(chunk, writeVarint(chunk, 1, bytes), KVS_TAG, kvs, returned);
  return chunk;
}

function encodeLastStreamChunk(headerEncoder: HeaderEncoder, page: PackedRange): Uint8Array {
  const response = encodeRangeResponse(headerEncoder, page);
  return Buffer.concat([fieldPrefix(0x0a, response.length), response]);
}
