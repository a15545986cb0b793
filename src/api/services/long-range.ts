/**
 * Serves ranges page by page, with bounded memory. RangeStream sends each page as a separate
 * message. A Range response that is too large to buffer is read twice: first to compute its size,
 * then to send it.
 */
import type { Caller } from "../../core/kv/accounts/caller.ts";
import { LongMessage, type ResponseStream } from "../../rpc/index.ts";
import { keyAfter } from "../../core/bytes.ts";
import { varintBytes, writeVarint } from "../codec/proto-writer.ts";
import { etcdError, wireError } from "../etcd-errors.ts";
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import type { ServiceAnswer } from "../handlers.ts";
import {
  encodeDeleteResponse,
  encodeRangeResponse,
  packedBytes,
  writePacked,
  type Heads,
  type PackedRange,
} from "../kv-responses.ts";
import { lastKeyOf, prefixRange, SMALL_PAGE_BYTES, type RangePages } from "../range-pages.ts";
import type { ProtoMessage } from "../schema/messages.ts";
import type { ServiceContext } from "../service-context.ts";
import { checkRangeRequest, isSortedLate, readRangeRequest } from "./kv-requests.ts";

type RangeMessage = ProtoMessage<"etcdserverpb.RangeRequest">;

const NO_KVS = new Uint8Array(0);
const KVS_TAG = 0x12;
const PREV_KVS_TAG = 0x1a;

function encodeKvs(tag: number, kvs: Uint8Array, returned: number): Uint8Array {
  const piece = Buffer.allocUnsafe(packedBytes(kvs, returned));
  writePacked(piece, 0, tag, kvs, returned);
  return piece;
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
export function longResponse(context: ServiceContext, request: RangeMessage, found: RangePages): Promise<LongMessage> {
  const end = { kvs: NO_KVS, returned: 0, count: found.first.count, revision: headerRevision(context, request, found.first) };
  const encoding: PageEncoding = {
    head: (more) => encodeRangeResponse(context.heads, { ...end, more }),
    fieldsBytes: ({ kvs, returned }) => packedBytes(kvs, returned),
    fields: ({ kvs, returned }) => encodeKvs(KVS_TAG, kvs, returned),
  };
  return longMessage(context, found, encoding, isSortedLate(request) ? () => sortedPages(request, found) : undefined);
}

/**
 * Returns the DeleteRangeResponse for a deletion whose previous values exceeded its batch's result
 * size limit. They are read from history, at the revision before the deletion.
 */
export async function longDeletion(
  context: ServiceContext,
  interval: RangeRequest["interval"],
  { revision, deleted }: { readonly revision: number; readonly deleted: number },
): Promise<LongMessage> {
  const before = { ...prefixRange(NO_KVS, { limit: 0, revision: revision - 1 }), interval };
  const found = await context.backend.range(before, "eventual", SMALL_PAGE_BYTES);
  return longMessage(context, found, {
    head: () => encodeDeleteResponse(context.heads, revision, deleted, []),
    fieldsBytes: ({ kvs, returned }) => packedBytes(kvs, returned),
    fields: ({ kvs, returned }) => encodeKvs(PREV_KVS_TAG, kvs, returned),
  });
}

/** Returns a multi-page response. `sort`, if given, supplies the pages in a different order. */
export async function longMessage(
  context: ServiceContext,
  found: RangePages,
  encoding: PageEncoding,
  sort?: () => Promise<RangePages>,
): Promise<LongMessage> {
  try {
    const { pages, bytes, more } = await context.measured.run(async () => {
      const read = sort === undefined ? found : await sort();
      return { pages: read, ...(await measure(read, encoding)) };
    });
    const head = encoding.head(more);
    return new LongMessage(head.length + bytes, piecesOf(head, pages, { found, encoding }));
  } catch (error) {
    found.close();
    throw error;
  }
}

/** First pass: computes the encoded size of all pages. */
async function measure(pages: RangePages, encoding: PageEncoding): Promise<{ readonly bytes: number; readonly more: boolean }> {
  let bytes = 0;
  let more = false;
  const measured = pages.read((page) => ({
    bytes: encoding.fieldsBytes?.(page) ?? encoding.fields(page).length,
    more: page.more,
  }));
  for await (const page of measured) {
    bytes += page.bytes;
    ({ more } = page);
  }
  return { bytes, more };
}

/** Not a generator, which would keep each chunk alive until the next one is requested. */
function piecesOf(
  head: Uint8Array,
  pages: RangePages,
  { found, encoding }: { readonly found: RangePages; readonly encoding: PageEncoding },
): AsyncIterableIterator<Uint8Array, undefined> {
  const behind = pages.read((page) => encoding.fields(page))[Symbol.asyncIterator]();
  let hasBegun = false;
  const end = (): IteratorReturnResult<undefined> => {
    found.close();
    return { done: true, value: undefined };
  };
  return {
    next: async () => {
      if (!hasBegun) {
        hasBegun = true;
        return { done: false, value: head };
      }
      try {
        const piece = await behind.next();
        return piece.done === true ? end() : piece;
      } catch (error) {
        end();
        throw wireError(error);
      }
    },
    return: () => Promise.resolve(end()),
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

/**
 * Returns the revision for the header of a range response. That is the revision of its contents,
 * because clients list and then watch from the next one. Only a read of an explicit revision gets
 * the current one, as in etcd.
 */
export function headerRevision(context: ServiceContext, request: RangeMessage, { revision }: PackedRange): number {
  return request.revision > 0 ? Math.max(revision, context.backend.revision()) : revision;
}

/**
 * Handles a sort target without a sort order, where the limit is applied in key order before
 * sorting. `found` has one kv more than the limit, and its last key becomes the end of a range that
 * the node can sort.
 */
async function sortedPages(request: RangeMessage, found: RangePages): Promise<RangePages> {
  const inOrder = readRangeRequest(request);
  let last = inOrder.interval.start;
  const keys = await found.again({ ...inOrder, keysOnly: true });
  for await (const key of keys.read((page) => (page.returned > 0 ? lastKeyOf(page) : last))) last = key;
  const interval = { start: inOrder.interval.start, end: keyAfter(last) };
  return found.again({ ...readRangeRequest({ ...request, limit: 0 }), interval, limit: request.limit });
}

/** Serves RangeStream in small chunks. Only the last one carries fields other than kvs. */
export async function rangeStream(
  context: ServiceContext,
  request: RangeMessage,
  call: ResponseStream<ServiceAnswer<"etcdserverpb.RangeStreamResponse">>,
  caller: Caller,
): Promise<void> {
  checkRangeRequest(request);
  if (request.sort_order !== 0 && !(request.sort_order === 1 && request.sort_target === 0)) throw etcdError("streamSort");
  if (request.min_mod_revision + request.max_mod_revision + request.min_create_revision + request.max_create_revision !== 0)
    throw etcdError("streamFilters");
  context.admit(call);
  let found: RangePages | undefined;
  try {
    const consistency = request.serializable ? "eventual" : "linearizable";
    found = await context.backend.range(readRangeRequest(request), consistency, SMALL_PAGE_BYTES, caller);
    const pages = isSortedLate(request) ? await sortedPages(request, found) : found;
    const end = { count: found.first.count, revision: headerRevision(context, request, found.first) };
    const encode = (page: PackedRange, isLast: boolean): Uint8Array =>
      isLast ? lastPartOf(context.heads, { ...page, ...end }) : partOf(page);
    for await (const part of pages.read(encode)) if (!call.send(part)) await call.writable();
  } catch (error) {
    throw wireError(error);
  } finally {
    found?.close();
  }
}

/** Encodes a RangeStreamResponse that carries only kvs. */
function partOf({ kvs, returned }: PackedRange): Uint8Array {
  const bytes = packedBytes(kvs, returned);
  const part = Buffer.allocUnsafe(1 + varintBytes(bytes) + bytes);
  part[0] = 0x0a;
  writePacked(part, writeVarint(part, 1, bytes), KVS_TAG, kvs, returned);
  return part;
}

function lastPartOf(heads: Heads, page: PackedRange): Uint8Array {
  const response = encodeRangeResponse(heads, page);
  const head = Buffer.allocUnsafe(1 + varintBytes(response.length));
  head[0] = 0x0a;
  writeVarint(head, 1, response.length);
  return Buffer.concat([head, response]);
}
