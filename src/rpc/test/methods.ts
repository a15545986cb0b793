/**
 * Methods with trivial encodings: raw bytes, or bytes in field 1 of a protobuf message
 * (google.protobuf.BytesValue).
 */
import type { Method, MethodKind } from "../grpc/method.ts";

/** Creates a method whose messages are raw bytes. */
export function rawMethod<Kind extends MethodKind>(name: string, kind: Kind): Method<Uint8Array, Uint8Array, Kind> {
  const identity = (bytes: Uint8Array): Uint8Array => bytes;
  const copy = (bytes: Uint8Array): Uint8Array => Uint8Array.from(bytes);
  return {
    path: `/test.Raw/${name}`,
    kind,
    encodeRequest: identity,
    decodeRequest: copy,
    encodeResponse: identity,
    decodeResponse: copy,
  };
}

/** Encodes a google.protobuf.BytesValue. */
export function encodeBytesValue(value: Uint8Array): Uint8Array {
  if (value.length === 0) return new Uint8Array(0);
  const prefix: number[] = [0x0a];
  let length = value.length;
  while (length >= 0x80) {
    prefix.push((length & 0x7f) | 0x80);
    length >>>= 7;
  }
  prefix.push(length);
  const bytes = new Uint8Array(prefix.length + value.length);
  bytes.set(prefix);
  bytes.set(value, prefix.length);
  return bytes;
}

/** Decodes a google.protobuf.BytesValue without unknown fields. Throws on anything else. */
export function decodeBytesValue(bytes: Uint8Array): Uint8Array {
  if (bytes.length === 0) return new Uint8Array(0);
  if (bytes[0] !== 0x0a) throw new Error("not a BytesValue");
  let length = 0;
  let offset = 1;
  for (let shift = 0; ; shift += 7) {
    const byte = bytes[offset++];
    if (byte === undefined || shift > 28) throw new Error("not a BytesValue");
    length |= (byte & 0x7f) << shift;
    if (byte < 0x80) break;
  }
  if (offset + length !== bytes.length) throw new Error("not a BytesValue");
  return Uint8Array.from(bytes.subarray(offset));
}

/** Creates a method of the interop service, whose messages are BytesValues. */
export function interopMethod<Kind extends MethodKind>(name: string, kind: Kind): Method<Uint8Array, Uint8Array, Kind> {
  return {
    path: `/test.Interop/${name}`,
    kind,
    encodeRequest: encodeBytesValue,
    decodeRequest: decodeBytesValue,
    encodeResponse: encodeBytesValue,
    decodeResponse: decodeBytesValue,
  };
}
