/**
 * Hand-written decoders for the two most frequent requests. A test checks that they agree with the
 * table-driven decoder in message-codec.ts.
 */
import { MalformedMessage, TooManyFields, ProtoReader } from "./proto-reader.ts";
import { REQUEST_FIELDS_MAX } from "../limits.ts";
import { NO_ID, type ProtoMessage } from "../schema/messages.ts";

const EMPTY = new Uint8Array(0);

type Writable<T> = { -readonly [Field in keyof T]: T[Field] };

/** Decodes a RangeRequest. Its keys alias `bytes`. Throws MalformedMessage. */
export function decodeRangeRequest(bytes: Uint8Array): ProtoMessage<"etcdserverpb.RangeRequest"> {
  const request: Writable<ProtoMessage<"etcdserverpb.RangeRequest">> = {
    key: EMPTY,
    range_end: EMPTY,
    limit: 0,
    revision: 0,
    sort_order: 0,
    sort_target: 0,
    serializable: false,
    keys_only: false,
    count_only: false,
    min_mod_revision: 0,
    max_mod_revision: 0,
    min_create_revision: 0,
    max_create_revision: 0,
  };
  const reader = new ProtoReader(bytes);
  for (let fields = 1; reader.offset < reader.end; fields++) {
    if (fields > REQUEST_FIELDS_MAX) throw new TooManyFields(REQUEST_FIELDS_MAX);
    const tag = reader.tag();
    if (tag === 0x0a) request.key = reader.view();
    else if (tag === 0x12) request.range_end = reader.view();
    else if (tag === 0x18) request.limit = reader.int64();
    else if (tag === 0x20) request.revision = reader.int64();
    else if (tag === 0x28) request.sort_order = reader.int32();
    else if (tag === 0x30) request.sort_target = reader.int32();
    else if (tag === 0x38) request.serializable = reader.bool();
    else if (tag === 0x40) request.keys_only = reader.bool();
    else if (tag === 0x48) request.count_only = reader.bool();
    else if (tag === 0x50) request.min_mod_revision = reader.int64();
    else if (tag === 0x58) request.max_mod_revision = reader.int64();
    else if (tag === 0x60) request.min_create_revision = reader.int64();
    else if (tag === 0x68) request.max_create_revision = reader.int64();
    else skipUnknown(reader, tag, 13);
  }
  return request;
}

/** Decodes a PutRequest. Its key and value alias `bytes`. Throws MalformedMessage. */
export function decodePutRequest(bytes: Uint8Array): ProtoMessage<"etcdserverpb.PutRequest"> {
  const request: Writable<ProtoMessage<"etcdserverpb.PutRequest">> = {
    key: EMPTY,
    value: EMPTY,
    lease: NO_ID,
    prev_kv: false,
    ignore_value: false,
    ignore_lease: false,
  };
  const reader = new ProtoReader(bytes);
  for (let fields = 1; reader.offset < reader.end; fields++) {
    if (fields > REQUEST_FIELDS_MAX) throw new TooManyFields(REQUEST_FIELDS_MAX);
    const tag = reader.tag();
    if (tag === 0x0a) request.key = reader.view();
    else if (tag === 0x12) request.value = reader.view();
    else if (tag === 0x18) request.lease = reader.id();
    else if (tag === 0x20) request.prev_kv = reader.bool();
    else if (tag === 0x28) request.ignore_value = reader.bool();
    else if (tag === 0x30) request.ignore_lease = reader.bool();
    else skipUnknown(reader, tag, 6);
  }
  return request;
}

/** Skips an unknown field. A known field with the wrong wire type is malformed. */
function skipUnknown(reader: ProtoReader, tag: number, lastFieldNumber: number): void {
  if (tag >>> 3 <= lastFieldNumber) throw new MalformedMessage(`wrong wire type ${tag & 7} for field ${tag >>> 3}`);
  reader.skip(tag);
}
