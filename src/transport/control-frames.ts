/**
 * Control frames of a peer connection: the two handshake frames, a rejection, ping and pong, and a
 * one-off request from a node that is not a member yet.
 *
 * Handshake and rejection frames have the same layout in every protocol version, because they
 * negotiate the version. Later versions can append fields, since trailing bytes are ignored.
 */
import { decodeText, encodeText } from "../host/text.ts";
import { isCount } from "../core/count.ts";
import { isMemberId } from "../core/raft/configuration-codec.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Hello } from "./transport.ts";

/** Maximum size of each string in a handshake, which comes from an unauthenticated peer. */
const HELLO_TEXT_BYTES_MAX = 4096;
/** Maximum length of the reason for rejecting a handshake, which is shown to users. */
const HELLO_REJECTION_LENGTH_MAX = 1000;

/** Which of a member's two connections this is. */
export type ConnectionPurpose = "consensus" | "snapshot";

/** A decoded control frame. */
export type ControlFrame =
  /** `target` is the member that the sender is trying to reach, if it dialed. */
  | { readonly kind: "hello"; readonly purpose: ConnectionPurpose; readonly hello: Hello; readonly target?: MemberId }
  | { readonly kind: "rejection"; readonly reason: string }
  /**
   * A connection may start with a single request instead of a handshake. The response ends the
   * connection.
   */
  | { readonly kind: "request" | "response"; readonly bytes: Uint8Array }
  | { readonly kind: "ping" }
  | { readonly kind: "pong" }
  /** A frame from a later version. Ignored after the handshake. */
  | { readonly kind: "unknown" };

const HELLO = 1;
const REJECTION = 2;
const PING = 3;
const PONG = 4;
const REQUEST = 5;
const RESPONSE = 6;
/** "d-eng" followed by the layout version. No other protocol starts this way. */
const MAGIC = [0x64, 0x2d, 0x65, 0x6e, 0x67, 0x01] as const;
const PURPOSES: readonly ConnectionPurpose[] = ["consensus", "snapshot"];
const FIXED_BYTES = 40;
/** Length of a member ID as text. */
const ID_BYTES = 16;

/** Encodes a handshake. Throws RangeError if one of its strings exceeds 4,096 bytes. */
export function encodeHello(hello: Hello, purpose: ConnectionPurpose, target?: MemberId): Uint8Array {
  const fields = [hello.clusterId, hello.memberId, hello.incarnation, hello.name, hello.peerAddress];
  const texts = [...fields, ...(target === undefined ? [] : [target])].map((text) => encodeText(text));
  let length = FIXED_BYTES;
  for (const text of texts) {
    if (text.byteLength > HELLO_TEXT_BYTES_MAX) throw new RangeError(`handshake string of ${text.byteLength} bytes is too long`);
    length += 2 + text.byteLength;
  }
  const bytes = new Uint8Array(length);
  const view = new DataView(bytes.buffer);
  bytes[0] = HELLO;
  bytes.set(MAGIC, 1);
  bytes[7] = PURPOSES.indexOf(purpose);
  view.setUint32(8, hello.minProtocol, true);
  view.setUint32(12, hello.maxProtocol, true);
  view.setFloat64(16, hello.featureLevel, true);
  view.setFloat64(24, hello.bootId, true);
  view.setFloat64(32, hello.electionTimeoutMs, true);
  let offset = FIXED_BYTES;
  for (const text of texts) {
    view.setUint16(offset, text.byteLength, true);
    bytes.set(text, offset + 2);
    offset += 2 + text.byteLength;
  }
  return bytes;
}

/** Encodes a rejection, truncating the reason to 1,000 characters. */
export function encodeRejection(reason: string): Uint8Array {
  return encodeBody(REJECTION, encodeText(reason.slice(0, HELLO_REJECTION_LENGTH_MAX)));
}

function encodeBody(kind: number, content: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(1 + content.byteLength);
  bytes[0] = kind;
  bytes.set(content, 1);
  return bytes;
}

export function encodeControlRequest(request: Uint8Array): Uint8Array {
  return encodeBody(REQUEST, request);
}

export function encodeControlResponse(response: Uint8Array): Uint8Array {
  return encodeBody(RESPONSE, response);
}

export const PING_BODY: Uint8Array = Uint8Array.of(PING);
export const PONG_BODY: Uint8Array = Uint8Array.of(PONG);

/** Decodes a control frame. Returns undefined if it is invalid in every protocol version. */
export function decodeControl(body: Uint8Array): ControlFrame | undefined {
  switch (body[0]) {
    case undefined:
      return undefined;
    case HELLO:
      return decodeHello(body);
    case REJECTION: {
      const text = decodeText(body.subarray(1));
      if (text === undefined) return undefined;
      // The text is shown to users, so keep it to one line of limited length.
      return { kind: "rejection", reason: text.replace(/[\p{Cc}\p{Zl}\p{Zp}]/gu, " ").slice(0, HELLO_REJECTION_LENGTH_MAX) };
    }
    case PING:
      return { kind: "ping" };
    case PONG:
      return { kind: "pong" };
    case REQUEST:
      return { kind: "request", bytes: body.subarray(1) };
    case RESPONSE:
      return { kind: "response", bytes: body.subarray(1) };
    default:
      return { kind: "unknown" };
  }
}

/** Returns the highest version that both members support, or undefined if there is none. */
export function commonProtocol(a: Hello, b: Hello): number | undefined {
  const highest = Math.min(a.maxProtocol, b.maxProtocol);
  return highest >= Math.max(a.minProtocol, b.minProtocol) ? highest : undefined;
}

function decodeHello(body: Uint8Array): ControlFrame | undefined {
  if (body.byteLength < FIXED_BYTES) return undefined;
  for (const [index, byte] of MAGIC.entries()) if (body[1 + index] !== byte) return undefined;
  const purpose = PURPOSES[body[7] as number];
  if (purpose === undefined) return undefined;
  const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
  const minProtocol = view.getUint32(8, true);
  const maxProtocol = view.getUint32(12, true);
  const featureLevel = view.getFloat64(16, true);
  const bootId = view.getFloat64(24, true);
  const electionTimeoutMs = view.getFloat64(32, true);
  if (minProtocol > maxProtocol || !isCount(featureLevel) || !isCount(bootId) || !(electionTimeoutMs >= 0)) return undefined;
  const texts: string[] = [];
  let offset = FIXED_BYTES;
  while (texts.length < 5) {
    if (body.byteLength - offset < 2) return undefined;
    const length = view.getUint16(offset, true);
    if (length > HELLO_TEXT_BYTES_MAX || body.byteLength - offset - 2 < length) return undefined;
    const text = decodeText(body.subarray(offset + 2, offset + 2 + length));
    if (text === undefined) return undefined;
    texts.push(text);
    offset += 2 + length;
  }
  const [clusterId, memberId, incarnation, name, peerAddress] = texts as [string, string, string, string, string];
  if (!isMemberId(memberId)) return undefined;
  const hello = {
    clusterId,
    memberId,
    incarnation,
    name,
    peerAddress,
    bootId,
    minProtocol,
    maxProtocol,
    featureLevel,
    electionTimeoutMs,
  };
  const hasTarget = body.byteLength >= offset + 2 + ID_BYTES && view.getUint16(offset, true) === ID_BYTES;
  const target = hasTarget ? decodeText(body.subarray(offset + 2, offset + 2 + ID_BYTES)) : undefined;
  return target !== undefined && isMemberId(target)
    ? { kind: "hello", purpose, hello, target }
    : { kind: "hello", purpose, hello };
}
