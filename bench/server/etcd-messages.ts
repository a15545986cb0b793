/**
 * The messages that the benchmark sends. The client passes raw bytes, so that neither side's codec
 * is measured.
 */
import { decodeProto, encodeProto } from "../../src/wire/codec/message-codec.ts";
import { NO_ID } from "../../src/wire/schema/messages.ts";
import type { Method } from "../../src/rpc/index.ts";

const identity = (bytes: Uint8Array): Uint8Array => bytes;
const copy = (bytes: Uint8Array): Uint8Array => bytes.slice();

const unary = (path: string): Method<Uint8Array, Uint8Array, "unary"> => ({
  path,
  kind: "unary",
  encodeRequest: identity,
  decodeRequest: identity,
  encodeResponse: identity,
  decodeResponse: copy,
});

export const PUT: Method<Uint8Array, Uint8Array, "unary"> = unary("/etcdserverpb.KV/Put");
export const RANGE: Method<Uint8Array, Uint8Array, "unary"> = unary("/etcdserverpb.KV/Range");
export const TXN: Method<Uint8Array, Uint8Array, "unary"> = unary("/etcdserverpb.KV/Txn");
export const RANGE_STREAM: Method<Uint8Array, Uint8Array, "serverStream"> = {
  ...unary("/etcdserverpb.KV/RangeStream"),
  kind: "serverStream",
};
export const STATUS: Method<Uint8Array, Uint8Array, "unary"> = unary("/etcdserverpb.Maintenance/Status");
export const MEMBER_ADD: Method<Uint8Array, Uint8Array, "unary"> = unary("/etcdserverpb.Cluster/MemberAdd");
export const MEMBER_REMOVE: Method<Uint8Array, Uint8Array, "unary"> = unary("/etcdserverpb.Cluster/MemberRemove");

/** Each response is decoded to its event count. */
export const WATCH: Method<Uint8Array, number, "bidi"> = {
  path: "/etcdserverpb.Watch/Watch",
  kind: "bidi",
  encodeRequest: identity,
  decodeRequest: identity,
  encodeResponse: () => new Uint8Array(0),
  decodeResponse: countEvents,
};

export const VALUE: Uint8Array = new Uint8Array(256).fill(120);

export const text = (value: string): Uint8Array => new TextEncoder().encode(value);

export function putRequest(key: string, value: Uint8Array): Uint8Array {
  return encodeProto("etcdserverpb.PutRequest", { key: text(key), value });
}

export function getRequest(key: string, serializable: boolean): Uint8Array {
  return encodeProto("etcdserverpb.RangeRequest", { key: text(key), serializable });
}

/** Returns a WatchRequest that creates a watch on one key. */
export function watchRequest(key: string, rangeEnd = ""): Uint8Array {
  return encodeProto("etcdserverpb.WatchRequest", { create_request: { key: text(key), range_end: text(rangeEnd) } });
}

/**
 * Counts the events (field 11) of a WatchResponse without decoding them, because a million arrive
 * per second.
 */
function countEvents(bytes: Uint8Array): number {
  let events = 0;
  let offset = 0;
  const varint = (): number => {
    let value = 0;
    for (let scale = 1; ; scale *= 128) {
      const byte = bytes[offset++] ?? 0;
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
  };
  while (offset < bytes.length) {
    const tag = varint();
    const value = varint();
    if (tag === ((11 << 3) | 2)) events += 1;
    if ((tag & 7) === 2) offset += value;
  }
  return events;
}

/** Returns whether this StatusResponse came from the leader. */
export function isLeaderStatus(status: Uint8Array): boolean {
  const { header, leader } = decodeProto("etcdserverpb.StatusResponse", status);
  return leader !== NO_ID && leader === header?.member_id;
}

/** Returns the version of the first key of a RangeResponse, or 0 if there is none. */
export function parseKeyVersion(range: Uint8Array): number {
  return decodeProto("etcdserverpb.RangeResponse", range).kvs[0]?.version ?? 0;
}
