/**
 * The KV service. A put or single-key read goes straight from the request bytes into the current
 * tick's batch, and from the packed result to the response bytes. Transactions are in txn.ts.
 */
import type { ReadWaiter, WriteWaiter } from "../../client/calls/call-sender.ts";
import type { PutCommandOptions, CommandBatch } from "../../core/kv/commands/command.ts";
import type { UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import type { EngineError } from "../../errors.ts";
import { DeferredResponse, type CallContext, type LongMessage } from "../../rpc/index.ts";
import { etcdError, toWireError } from "../grpc/etcd-errors.ts";
import type { ServiceResponse, ServiceHandlers } from "../grpc/handlers.ts";
import {
  encodeDeleteResponse,
  encodePointResponse,
  encodePutResponse,
  encodeRangeResponse,
  type ResponseHeaderEncoder,
} from "../grpc/kv-responses.ts";
import { unpackRange, keyOrderRange } from "../grpc/range-pages.ts";
import { NO_ID } from "../../wire/schema/messages.ts";
import { toPackingError, type ServiceContext } from "../grpc/service-context.ts";
import {
  readInterval,
  checkPutRequest,
  checkRangeRequest,
  isPointRead,
  isSortedAfterLimit,
  toRangeRequest,
  sortAfterLimit,
  toKeyOrInterval,
  consistencyOf,
  type RangeMessage,
} from "./kv-requests.ts";
import { headerRevision, largeDeleteResponse, largeRangeResponse, rangeStream } from "./large-range.ts";
import { txn } from "./txn.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { singleKeyInterval } from "../../core/bytes.ts";

/** A Range response up to about this size is read once and buffered. A larger one is read twice, page by page. */
const BUFFERED_RANGE_BYTES_MAX = 16 << 20;

type RangeResponse = ServiceResponse<"etcdserverpb.RangeResponse">;

const PLAIN_PUT: PutCommandOptions = {};

export function kvService(context: ServiceContext): ServiceHandlers<"etcdserverpb.KV"> {
  const { backend, headerEncoder } = context;
  return {
    Range(request, call, caller) {
      checkRangeRequest(request);
      context.checkLeader(call);
      if (!isPointRead(request)) return readRange(context, request, caller);
      const consistency = consistencyOf(request);
      const revision = backend.revision();
      const peeked = backend.peek(request.key, consistency, revision);
      if (peeked === undefined) return encodePointResponse(headerEncoder, revision, undefined, request);
      if (peeked !== "retry") {
        const { createRevision, modRevision, version, lease, value } = peeked;
        const kv: UnpackedKv = { key: request.key, value, createRevision, modRevision, version, lease, next: 0 };
        return encodePointResponse(headerEncoder, revision, kv, request);
      }
      const waiter = new PointReadWaiter(headerEncoder, request);
      backend.read(request.key, consistency, waiter);
      return waiter;
    },
    RangeStream: (request, call, caller) => rangeStream(context, request, call, caller),
    Put(request, call, caller) {
      checkPutRequest(request);
      context.checkLeader(call);
      const isPlain = request.lease === NO_ID && !request.prev_kv && !request.ignore_value && !request.ignore_lease;
      const options: PutCommandOptions = isPlain
        ? PLAIN_PUT
        : {
            lease: request.lease === NO_ID ? undefined : request.lease,
            prevKv: request.prev_kv,
            ignoreValue: request.ignore_value,
            ignoreLease: request.ignore_lease,
          };
      try {
        backend.currentBatch().put(request.key, request.value, options);
        const waiter = new PutWaiter(context, request.prev_kv ? request.key : undefined, call);
        backend.submit(waiter, caller);
        return waiter;
      } catch (error) {
        throw toPackingError(error);
      }
    },
    DeleteRange: (request, call, caller) => {
      const where = toKeyOrInterval(request);
      context.checkLeader(call);
      const options = { prevKv: request.prev_kv };
      const pack = (batch: CommandBatch): void =>
        "start" in where ? batch.deleteRange(where, options) : batch.deleteKey(where, options);
      const read = (reader: ResultReader): Uint8Array | Promise<LongMessage> => {
        const { revision, deleted } = reader;
        if (!reader.truncated) return encodeDeleteResponse(headerEncoder, revision, deleted, reader.prevKvs());
        // The keys are already deleted. Reading their previous values fails only if history was compacted in the meantime.
        const response = largeDeleteResponse(context, readInterval(request.key, request.range_end), revision, deleted);
        return response.catch(() => Promise.reject(etcdError("responseTooLarge")));
      };
      return context.write<Uint8Array | LongMessage>(caller, pack, read, "normal", call);
    },
    Txn: (request, call, caller) => txn(context, request, call, caller),
    Compact: (request, call, caller) => {
      context.checkLeader(call);
      return context.writeForHeader(caller, (batch) => batch.compact(Math.max(0, request.revision)));
    },
  };
}

/** Waits for one read without allocating a closure or a promise. */
class PointReadWaiter extends DeferredResponse<Uint8Array> implements ReadWaiter {
  readonly #headerEncoder: ResponseHeaderEncoder;
  readonly #request: RangeMessage;

  constructor(headerEncoder: ResponseHeaderEncoder, request: RangeMessage) {
    super();
    this.#headerEncoder = headerEncoder;
    this.#request = request;
  }

  onResult(kv: UnpackedKv | undefined, revision: number): void {
    this.succeed(encodePointResponse(this.#headerEncoder, revision, kv, this.#request));
  }

  reject(error: EngineError): void {
    this.fail(toWireError(error));
  }
}

async function readRange(context: ServiceContext, request: RangeMessage, caller: Caller): Promise<RangeResponse | LongMessage> {
  const pages = await context.backend.range(toRangeRequest(request), consistencyOf(request), BUFFERED_RANGE_BYTES_MAX, caller);
  if (!pages.isSinglePage) return await largeRangeResponse(context, request, pages);
  const page = { ...pages.first, revision: headerRevision(pages.first) };
  if (!isSortedAfterLimit(request)) return encodeRangeResponse(context.headerEncoder, page);
  const { kvs, more } = sortAfterLimit(request, unpackRange(page));
  return { header: context.header(page.revision), kvs, more: more || page.more, count: page.count };
}

/** Waits for one put without allocating a closure or a promise. */
class PutWaiter extends DeferredResponse<Uint8Array> implements WriteWaiter {
  readonly outlet: CallContext;
  readonly #context: ServiceContext;
  /** The key, if the client requested its previous value. */
  readonly #key: Uint8Array | undefined;

  constructor(context: ServiceContext, key: Uint8Array | undefined, outlet: CallContext) {
    super();
    this.outlet = outlet;
    this.#context = context;
    this.#key = key;
  }

  onResult(reader: ResultReader): void {
    const { revision } = reader;
    if (!reader.truncated) return this.succeed(encodePutResponse(this.#context.headerEncoder, revision, reader.prevKv()));
    // The previous value exceeded the size limit of a result, so it is read from history.
    const { backend, headerEncoder } = this.#context;
    backend.range(keyOrderRange(singleKeyInterval(this.#key!), 1, revision - 1), "eventual").then(
      ({ first }) => this.succeed(encodePutResponse(headerEncoder, revision, unpackRange(first)[0])),
      () => this.fail(etcdError("responseTooLarge")),
    );
  }

  reject(error: EngineError): void {
    this.fail(toWireError(error));
  }
}
