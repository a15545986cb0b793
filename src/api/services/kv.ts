/**
 * The KV service. A put or single-key read goes straight from the request bytes into the current
 * tick's batch, and from the packed result to the response bytes. Transactions are in txn.ts.
 */
import type { ReadWaiter, WriteWaiter } from "../../client/calls/call-sender.ts";
import type { PutCommandOptions } from "../../core/kv/commands/command.ts";
import type { UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import type { EngineError } from "../../errors.ts";
import { Later, type CallContext, type LongMessage } from "../../rpc/index.ts";
import { etcdError, wireError } from "../etcd-errors.ts";
import type { ServiceAnswer, ServiceHandlers } from "../handlers.ts";
import { readInterval } from "../intervals.ts";
import {
  encodeDeleteResponse,
  encodePointResponse,
  encodePutResponse,
  encodeRangeResponse,
  type ResponseHeads,
} from "../kv-responses.ts";
import { prefixRange, unpack } from "../range-pages.ts";
import { NO_ID, type ProtoMessage } from "../schema/messages.ts";
import { packingStatus, type ServiceContext } from "../service-context.ts";
import { checkPutRequest, checkRangeRequest, isPoint, isSortedLate, readRangeRequest, sortLate } from "./kv-requests.ts";
import { headerRevision, longDeletion, longResponse, rangeStream } from "./long-range.ts";
import { txn } from "./txn.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";

/** A response up to about this size is read once and buffered. A larger one is read twice, page by page. */
const ANSWER_HELD_BYTES: number = 16 << 20;

type RangeMessage = ProtoMessage<"etcdserverpb.RangeRequest">;
type PutMessage = ProtoMessage<"etcdserverpb.PutRequest">;
type RangeAnswer = ServiceAnswer<"etcdserverpb.RangeResponse">;

const PLAIN_PUT: PutCommandOptions = {};
const NO_END = new Uint8Array(0);

export function kvService(context: ServiceContext): ServiceHandlers<"etcdserverpb.KV"> {
  return {
    Range: (request, call, caller) => range(context, request, call, caller),
    RangeStream: (request, call, caller) => rangeStream(context, request, call, caller),
    Put: (request, call, caller) => put(context, request, call, caller),
    DeleteRange: (request, call, caller) => deleteRange(context, request, call, caller),
    Txn: (request, call, caller) => txn(context, request, call, caller),
    Compact: (request, call, caller) => compact(context, request, call, caller),
  };
}

function range(
  context: ServiceContext,
  request: RangeMessage,
  call: CallContext,
  caller: Caller,
): RangeAnswer | Promise<RangeAnswer | LongMessage> | Later<Uint8Array> {
  checkRangeRequest(request);
  const { backend, heads } = context;
  context.admit(call);
  if (isPoint(request)) {
    const consistency = request.serializable ? "eventual" : "linearizable";
    const revision = backend.revision();
    const found = backend.peek(request.key, consistency, revision);
    if (found === undefined) return encodePointResponse(heads, revision, undefined, request);
    if (found !== "retry") {
      const { createRevision, modRevision, version, lease, value } = found;
      const kv: UnpackedKv = { key: request.key, value, createRevision, modRevision, version, lease, next: 0 };
      return encodePointResponse(heads, revision, kv, request);
    }
    const waiter = new PointWaiter(heads, request);
    try {
      backend.read(request.key, consistency, waiter);
    } catch (error) {
      throw wireError(error);
    }
    return waiter;
  }
  return rangeAnswer(context, request, caller);
}

/** Waits for one read without allocating a closure or a promise. */
class PointWaiter extends Later<Uint8Array> implements ReadWaiter {
  readonly #heads: ResponseHeads;
  readonly #shape: RangeMessage;

  constructor(heads: ResponseHeads, shape: RangeMessage) {
    super();
    this.#heads = heads;
    this.#shape = shape;
  }

  take(kv: UnpackedKv | undefined, revision: number): void {
    this.succeed(encodePointResponse(this.#heads, revision, kv, this.#shape));
  }

  reject(error: EngineError): void {
    this.fail(wireError(error));
  }
}

async function rangeAnswer(context: ServiceContext, request: RangeMessage, caller: Caller): Promise<RangeAnswer | LongMessage> {
  try {
    const consistency = request.serializable ? "eventual" : "linearizable";
    const pages = await context.backend.range(readRangeRequest(request), consistency, ANSWER_HELD_BYTES, caller);
    if (!pages.isWhole) return await longResponse(context, request, pages);
    const found = { ...pages.first, revision: headerRevision(context, request, pages.first) };
    if (!isSortedLate(request)) return encodeRangeResponse(context.heads, found);
    const { kvs, more } = sortLate(request, unpack(found));
    return { header: context.header(found.revision), kvs, more: more || found.more, count: found.count };
  } catch (error) {
    throw wireError(error);
  }
}

function put(context: ServiceContext, request: PutMessage, call: CallContext, caller: Caller): Later<Uint8Array> {
  checkPutRequest(request);
  context.admit(call);
  const plain = request.lease === NO_ID && !request.prev_kv && !request.ignore_value && !request.ignore_lease;
  const options: PutCommandOptions = plain
    ? PLAIN_PUT
    : {
        lease: request.lease === NO_ID ? undefined : request.lease,
        prevKv: request.prev_kv,
        ignoreValue: request.ignore_value,
        ignoreLease: request.ignore_lease,
      };
  const { backend } = context;
  try {
    backend.writes().put(request.key, request.value, options);
    const waiter = new PutWaiter(context, request.prev_kv ? request.key : undefined, call);
    backend.wrote(waiter, caller);
    return waiter;
  } catch (error) {
    throw packingStatus(error);
  }
}

/** Waits for one put without allocating a closure or a promise. */
class PutWaiter extends Later<Uint8Array> implements WriteWaiter {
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

  take(reader: ResultReader): void {
    const { revision } = reader;
    if (!reader.cut) return this.succeed(encodePutResponse(this.#context.heads, revision, reader.prevKv()));
    // The previous value exceeded the size limit of a result, so it is read from history.
    previousOf(this.#context, this.#key!, revision).then(
      (kv) => this.succeed(encodePutResponse(this.#context.heads, revision, kv)),
      () => this.fail(etcdError("answerTooLarge")),
    );
  }

  reject(error: EngineError): void {
    this.fail(wireError(error));
  }
}

async function previousOf(context: ServiceContext, key: Uint8Array, revision: number): Promise<UnpackedKv | undefined> {
  const interval = readInterval(key, NO_END);
  const { first } = await context.backend.range(
    { ...prefixRange(key, { limit: 1, revision: revision - 1 }), interval },
    "eventual",
  );
  return unpack(first)[0];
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
      if (reader.cut) {
        // The keys are already deleted. Reading their previous values fails only if history was
        // compacted in the meantime.
        return longDeletion(context, readInterval(request.key, request.range_end), { revision, deleted }).catch(() => {
          throw etcdError("answerTooLarge");
        });
      }
      return encodeDeleteResponse(context.heads, reader.revision, reader.deleted, reader.prevKvs());
    },
    false,
    call,
  );
}

function compact(
  context: ServiceContext,
  request: ProtoMessage<"etcdserverpb.CompactionRequest">,
  call: CallContext,
  caller: Caller,
): Promise<ServiceAnswer<"etcdserverpb.CompactionResponse">> {
  context.admit(call);
  return context.write(
    caller,
    (batch) => batch.compact(Math.max(0, request.revision)),
    (reader) => ({ header: context.header(reader.revision) }),
  );
}
