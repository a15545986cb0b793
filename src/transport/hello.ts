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

/** Which of a member's two connections this is. */
export type LinkPurpose = "consensus" | "snapshot";

/** A decoded control frame. */
export type ControlFrame =
  /** `wanted` is the member that the sender is trying to reach, if it dialed. */
  | { readonly kind: "hello"; readonly purpose: LinkPurpose; readonly hello: Hello; readonly wanted?: MemberId }
  | { readonly kind: "refusal"; readonly reason: string }
  /**
   * A connection may start with a single request instead of a handshake. The response ends the
   * connection.
   */
  | { readonly kind: "question" | "answer"; readonly bytes: Uint8Array }
  | { readonly kind: "ping" }
  | { readonly kind: "pong" }
  /** A frame from a later version. Ignored after the handshake. */
  | { readonly kind: "unknown" };

const HELLO = 1;
const REFUSAL = 2;
const PING = 3;
const PONG = 4;
const QUESTION = 5;
const ANSWER = 6;
/** "d-eng" followed by the layout version. No other protocol starts this way. */
const MAGIC = [0x64, 0x2d, 0x65, 0x6e, 0x67, 0x01] as const;
const PURPOSES: readonly LinkPurpose[] = ["consensus", "snapshot"];
const FIXED_BYTES = 40;
const TEXT_BYTES_MAX = 4096;
/** Length of a member ID as text. */
const ID_BYTES = 16;
const REASON_LENGTH_MAX = 1000;

/** Encodes a handshake. Throws RangeError if one of its strings exceeds 4,096 bytes. */
export function encodeHello(hello: Hello, purpose: LinkPurpose, wanted?: MemberId): Uint8Array {
  const known = [hello.clusterId, hello.memberId, hello.incarnation, hello.name, hello.peerAddress];
  const texts = [...known, ...(wanted === undefined ? [] : [wanted])].map((text) => encodeText(text));
  let length = FIXED_BYTES;
  for (const text of texts) {
    if (text.byteLength > TEXT_BYTES_MAX) throw new RangeError(`handshake string of ${text.byteLength} bytes is too long`);
    length += 2 + text.byteLength;
  }
  const bytes = new Uint8Array(length);
  const view = new DataView(bytes.buffer);
  bytes[0] = HELLO;
  bytes.set(MAGIC, 1);
  bytes[7] = PURPOSES.indexOf(purpose);
  view.setUint32(8, hello.protocolMin, true);
  view.setUint32(12, hello.protocolMax, true);
  view.setFloat64(16, hello.featureLevel, true);
  view.setFloat64(24, hello.bootId, true);
  view.setFloat64(32, hello.electionTimeoutMs, true);
  let at = FIXED_BYTES;
  for (const text of texts) {
    view.setUint16(at, text.byteLength, true);
    bytes.set(text, at + 2);
    at += 2 + text.byteLength;
  }
  return bytes;
}

/** Encodes a rejection, truncating the reason to 1,000 characters. */
export function encodeRefusal(reason: string): Uint8Array {
  return encodeBody(REFUSAL, encodeText(reason.slice(0, REASON_LENGTH_MAX)));
}

function encodeBody(kind: number, content: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(1 + content.byteLength);
  bytes[0] = kind;
  bytes.set(content, 1);
  return bytes;
}

export function encodeQuestion(question: Uint8Array): Uint8Array {
  return encodeBody(QUESTION, question);
}

export function encodeAnswer(answer: Uint8Array): Uint8Array {
  return encodeBody(ANSWER, answer);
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
    case REFUSAL: {
      const text = decodeText(body.subarray(1));
      if (text === undefined) return undefined;
      // The text is shown to users, so keep it to one line of limited length.
      return { kind: "refusal", reason: text.replace(/[\p{Cc}\p{Zl}\p{Zp}]/gu, " ").slice(0, REASON_LENGTH_MAX) };
    }
    case PING:
      return { kind: "ping" };
    case PONG:
      return { kind: "pong" };
    case QUESTION:
      return { kind: "question", bytes: body.subarray(1) };
    case ANSWER:
      return { kind: "answer", bytes: body.subarray(1) };
    default:
      return { kind: "unknown" };
  }
}

/** Returns the highest version that both members support, or undefined if there is none. */
export function commonProtocol(one: Hello, other: Hello): number | undefined {
  const highest = Math.min(one.protocolMax, other.protocolMax);
  return highest >= Math.max(one.protocolMin, other.protocolMin) ? highest : undefined;
}

function decodeHello(body: Uint8Array): ControlFrame | undefined {
  if (body.byteLength < FIXED_BYTES) return undefined;
  for (const [place, byte] of MAGIC.entries()) if (body[1 + place] !== byte) return undefined;
  const purpose = PURPOSES[body[7] as number];
  if (purpose === undefined) return undefined;
  const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
  const protocolMin = view.getUint32(8, true);
  const protocolMax = view.getUint32(12, true);
  const featureLevel = view.getFloat64(16, true);
  const bootId = view.getFloat64(24, true);
  const electionTimeoutMs = view.getFloat64(32, true);
  if (protocolMin > protocolMax || !isCount(featureLevel) || !isCount(bootId) || !(electionTimeoutMs >= 0)) return undefined;
  const texts: string[] = [];
  let at = FIXED_BYTES;
  while (texts.length < 5) {
    if (body.byteLength - at < 2) return undefined;
    const length = view.getUint16(at, true);
    if (length > TEXT_BYTES_MAX || body.byteLength - at - 2 < length) return undefined;
    const text = decodeText(body.subarray(at + 2, at + 2 + length));
    if (text === undefined) return undefined;
    texts.push(text);
    at += 2 + length;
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
    protocolMin,
    protocolMax,
    featureLevel,
    electionTimeoutMs,
  };
  const hasWanted = body.byteLength >= at + 2 + ID_BYTES && view.getUint16(at, true) === ID_BYTES;
  const wanted = hasWanted ? decodeText(body.subarray(at + 2, at + 2 + ID_BYTES)) : undefined;
  return wanted !== undefined && isMemberId(wanted)
    ? { kind: "hello", purpose, hello, wanted }
    : { kind: "hello", purpose, hello };
}
