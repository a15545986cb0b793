/**
 * Serves ranges page by page, with bounded memory. RangeStream sends each page as a separate
 * message. A Range response that is too large to buffer is read twice: first to compute its size,
 * then to send it.
 */
import type { Caller } from "../../core/kv/auth/caller.ts";
import { LongMessage } from "../../rpc/index.ts";
import { keyAfter, EMPTY_BYTES, type KeyInterval } from "../../core/bytes.ts";
import { etcdError, toWireError } from "../grpc/etcd-errors.ts";
import type { ServiceStream } from "../grpc/handlers.ts";
import {
  fieldPrefix,
  encodeDeleteResponse,
  encodeRangeResponse,
  packedBytes,
  writePacked,
  checkFilled,
  type PackedRange,
} from "../grpc/kv-responses.ts";
import { lastKeyOf, keyOrderRange, type RangePages } from "../grpc/range-pages.ts";
import { RANGE_PAGE_INITIAL_BYTES } from "../limits.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import { checkRangeRequest, isSortedAfterLimit, toRangeRequest, consistencyOf, type RangeMessage } from "./kv-requests.ts";

const RANGE_RESPONSE_TAG = 0x0a;
const KVS_TAG = 0x12;
const PREV_KVS_TAG = 0x1a;

/** Encodes a response in chunks: the head, then complete fields for each page. */
interface PageEncoding {
  /** Encodes the head. `more` comes from the last page. */
  head(more: boolean): Uint8Array;
  readonly fields: (page: PackedRange) => Uint8Array;
  /** Returns the size of the fields, if it can be computed without encoding them. */
  fieldsBytes?(page: PackedRange): number;
}

function encodeKvs(tag: number, { kvs, returned }: PackedRange): Uint8Array {
  const chunk = Buffer.allocUnsafe(packedBytes(kvs, returned));
  return checkFilled(chunk, writePacked(chunk, 0, tag, kvs, returned));
}

/** Returns the encoding of a response whose pages are a list of kvs with this tag. */
function kvListEncoding(tag: number, head: PageEncoding["head"]): PageEncoding {
  return { head, fields: (page) => encodeKvs(tag, page), fieldsBytes: ({ kvs, returned }) => packedBytes(kvs, returned) };
}

/**
 * Returns the RangeResponse for a multi-page range. The pages are closed once the response has been
 * sent or has failed.
 */
export function largeRangeResponse(context: ServiceContext, request: RangeMessage, range: RangePages): Promise<LongMessage> {
  const summary = { kvs: EMPTY_BYTES, returned: 0, count: range.first.count, revision: headerRevision(range.first) };
  const encoding = kvListEncoding(KVS_TAG, (more) => encodeRangeResponse(context.headerEncoder, { ...summary, more }));
  const sort = isSortedAfterLimit(request) ? () => sortedPages(request, range) : undefined;
  return createPagedMessage(context, range, encoding, sort);
}

/**
 * Returns the DeleteRangeResponse for a deletion whose previous values exceeded its batch's result
 * size limit. They are read from history, at the revision before the deletion.
 */
export async function largeDeleteResponse(
  context: ServiceContext,
  interval: KeyInterval,
  revision: number,
  deleted: number,
): Promise<LongMessage> {
  const range = await context.backend.range(keyOrderRange(interval, 0, revision - 1), "eventual", RANGE_PAGE_INITIAL_BYTES);
  const head = (): Uint8Array => encodeDeleteResponse(context.headerEncoder, revision, deleted, []);
  return createPagedMessage(context, range, kvListEncoding(PREV_KVS_TAG, head));
}

/** Returns a multi-page response. `sort`, if given, supplies the pages in a different order. */
export async function createPagedMessage(
  context: ServiceContext,
  range: RangePages,
  encoding: PageEncoding,
  sort?: () => Promise<RangePages>,
): Promise<LongMessage> {
  try {
    return await context.sizingQueue.run({ source: "" }, async () => {
      const pages = sort === undefined ? range : await sort();
      const sizeOf = (page: PackedRange): number => encoding.fieldsBytes?.(page) ?? encoding.fields(page).length;
      let bytes = 0;
      let more = false;
      for await (const page of pages.read((each) => ({ bytes: sizeOf(each), more: each.more }))) {
        bytes += page.bytes;
        ({ more } = page);
      }
      const head = encoding.head(more);
      return new LongMessage(head.length + bytes, iterateChunks(head, pages.read(encoding.fields), range));
    });
  } catch (error) {
    range.close();
    throw error;
  }
}

/** Not a generator, which would keep each chunk alive until the next one is requested. */
function iterateChunks(head: Uint8Array, rest: AsyncIterable<Uint8Array>, range: RangePages): AsyncIterableIterator<Uint8Array> {
  const pageChunks = rest[Symbol.asyncIterator]();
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
  call: ServiceStream<"etcdserverpb.RangeStreamResponse">,
  caller: Caller,
): Promise<void> {
  checkRangeRequest(request);
  if (request.sort_order !== 0 && !(request.sort_order === 1 && request.sort_target === 0)) throw etcdError("streamSort");
  if (request.min_mod_revision + request.max_mod_revision + request.min_create_revision + request.max_create_revision !== 0)
    throw etcdError("streamFilters");
  context.checkLeader(call);
  const range = await context.backend.range(toRangeRequest(request), consistencyOf(request), RANGE_PAGE_INITIAL_BYTES, caller);
  try {
    const pages = isSortedAfterLimit(request) ? await sortedPages(request, range) : range;
    const summary = { count: range.first.count, revision: headerRevision(range.first) };
    const encode = (page: PackedRange, isLast: boolean): Uint8Array =>
      isLast ? encodeRangeResponse(context.headerEncoder, { ...page, ...summary }) : encodeKvs(KVS_TAG, page);
    for await (const response of pages.read(encode))
      if (!call.sendParts(fieldPrefix(RANGE_RESPONSE_TAG, response.length), EMPTY_BYTES, response)) await call.writable();
  } finally {
    range.close();
  }
}
