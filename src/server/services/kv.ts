/**
 * The KV service. A put or single-key read goes straight from the request bytes into the current
 * tick's batch, and from the packed result to the response bytes. Transactions are in txn.ts.
 */
import type { ReadWaiter, WriteWaiter } from "../../client/calls/call-sender.ts";
import type { PutCommandOptions } from "../../core/kv/commands/command.ts";
import type { UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import type { EngineError } from "../../errors.ts";
import { DeferredResponse, type CallContext, type LongMessage } from "../../rpc/index.ts";
import { etcdError, toWireError } from "../grpc/etcd-errors.ts";
import type { ServiceResponse, ServiceHandlers } from "../grpc/handlers.ts";
import { readInterval } from "../grpc/intervals.ts";
import {
  encodeDeleteResponse,
  encodePointResponse,
  encodePutResponse,
  encodeRangeResponse,
  type ResponseHeaderEncoder,
} from "../grpc/kv-responses.ts";
import { prefixRange, unpackRange } from "../grpc/range-pages.ts";
import { NO_ID, type ProtoMessage } from "../../wire/schema/messages.ts";
import { toPackingError, type ServiceContext } from "../grpc/service-context.ts";
import {
  checkPutRequest,
  checkRangeRequest,
  isPointRead,
  isSortedAfterLimit,
  toRangeRequest,
  sortAfterLimit,
} from "./kv-requests.ts";
import { headerRevision, largeDeleteResponse, largeRangeResponse, rangeStream } from "./large-range.ts";
import { txn } from "./txn.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";

/** A Range response up to about this size is read once and buffered. A larger one is read twice, page by page. */
const BUFFERED_RANGE_BYTES_MAX = 16 << 20;

type RangeMessage = ProtoMessage<"etcdserverpb.RangeRequest">;
type PutMessage = ProtoMessage<"etcdserverpb.PutRequest">;
type RangeResponse = ServiceResponse<"etcdserverpb.RangeResponse">;

const PLAIN_PUT: PutCommandOptions = {};
const NO_END = new Uint8Array(0);

export function kvService(context: ServiceContext): ServiceHandlers<"etcdserverpb.KV"> {
  return {
    Range: (request, call, caller) => range(context, request, call, caller),
    RangeStream: (request, call, caller) => rangeStream(context, request, call, caller),
    Put: (request, call, caller) => put(context, request, call, caller),
    DeleteRange: (request, call, caller) => deleteRange(context, request, call, caller),
    Txn: (request, call, caller) => txn(context, request, call, caller),
    Compact: (request, call, caller) => {
      context.admit(call);
      return context.write(
        caller,
        (batch) => batch.compact(Math.max(0, request.revision)),
        (reader) => ({ header: context.header(reader.revision) }),
      );
    },
  };
}

function range(
  context: ServiceContext,
  request: RangeMessage,
  call: CallContext,
  caller: Caller,
): RangeResponse | Promise<RangeResponse | LongMessage> | DeferredResponse<Uint8Array> {
  checkRangeRequest(request);
  const { backend, headerEncoder } = context;
  context.admit(call);
  if (isPointRead(request)) {
    const consistency = request.serializable ? "eventual" : "linearizable";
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
  }
  return readRange(context, request, caller);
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
  const consistency = request.serializable ? "eventual" : "linearizable";
  const pages = await context.backend.range(toRangeRequest(request), consistency, BUFFERED_RANGE_BYTES_MAX, caller);
  if (!pages.isSinglePage) return await largeRangeResponse(context, request, pages);
  const page = { ...pages.first, revision: headerRevision(pages.first) };
  if (!isSortedAfterLimit(request)) return encodeRangeResponse(context.headerEncoder, page);
  const { kvs, more } = sortAfterLimit(request, unpackRange(page));
  return { header: context.header(page.revision), kvs, more: more || page.more, count: page.count };
}

function put(context: ServiceContext, request: PutMessage, call: CallContext, caller: Caller): DeferredResponse<Uint8Array> {
  checkPutRequest(request);
  context.admit(call);
  const isPlain = request.lease === NO_ID && !request.prev_kv && !request.ignore_value && !request.ignore_lease;
  const options: PutCommandOptions = isPlain
    ? PLAIN_PUT
    : {
        lease: request.lease === NO_ID ? undefined : request.lease,
        prevKv: request.prev_kv,
        ignoreValue: request.ignore_value,
        ignoreLease: request.ignore_lease,
      };
  const { backend } = context;
  try {
    backend.currentBatch().put(request.key, request.value, options);
    const waiter = new PutWaiter(context, request.prev_kv ? request.key : undefined, call);
    backend.submit(waiter, caller);
    return waiter;
  } catch (error) {
    throw toPackingError(error);
  }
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
    readPrevKv(this.#context, this.#key!, revision).then(
      (kv) => this.succeed(encodePutResponse(this.#context.headerEncoder, revision, kv)),
      () => this.fail(etcdError("responseTooLarge")),
    );
  }

  reject(error: EngineError): void {
    this.fail(toWireError(error));
  }
}

async function readPrevKv(context: ServiceContext, key: Uint8Array, revision: number): Promise<UnpackedKv | undefined> {
  const interval = readInterval(key, NO_END);
  const { first } = await context.backend.range(
    { ...prefixRange(key, { limit: 1, revision: revision - 1 }), interval },
    "eventual",
  );
  return unpackRange(first)[0];
}

function deleteRange(
  context: ServiceContext,
  request: ProtoMessage<"etcdserverpb.DeleteRangeRequest">,
  call: CallContext,
  caller: Caller,
): Promise<Uint8Array | LongMessage> {
  if (request.key.length === 0) throw etcdError("emptyKey");
  context.admit(call);
  const options = { prevKv: request.prev_kv };
  return context.write<Uint8Array | LongMessage>(
    caller,
    (batch) => {
      if (request.range_end.length === 0) batch.deleteKey(request.key, options);
      else batch.deleteRange(readInterval(request.key, request.range_end), options);
    },
    (reader) => {
      const { revision, deleted } = reader;
      if (reader.truncated) {
        // The keys are already deleted. Reading their previous values fails only if history was
        // compacted in the meantime.
        return largeDeleteResponse(context, readInterval(request.key, request.range_end), { revision, deleted }).catch(() => {
          throw etcdError("responseTooLarge");
        });
      }
      return encodeDeleteResponse(context.headerEncoder, reader.revision, reader.deleted, reader.prevKvs());
    },
    false,
    call,
  );
}
