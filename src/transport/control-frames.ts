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
import { ByteReader } from "../core/byte-reader.ts";
import { ByteWriter } from "../core/bytes.ts";

/** Maximum size of each string in a handshake, which comes from an unauthenticated peer. */
const HELLO_TEXT_BYTES_MAX = 4096;
/** Maximum length of the reason for rejecting a handshake, which is shown to users. */
const HELLO_REJECTION_LENGTH_MAX = 1000;

/** Which of a member's two connections this is. */
export type ConnectionPurpose = "consensus" | "snapshot";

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
/** The size of a handshake before its strings. */
const HELLO_FIXED_BYTES = 40;

/** Encodes a handshake. Throws RangeError if one of its strings exceeds 4,096 bytes. */
export function encodeHello(hello: Hello, purpose: ConnectionPurpose, target?: MemberId): Uint8Array {
  const writer = new ByteWriter();
  writer.raw(Uint8Array.of(HELLO, ...MAGIC, PURPOSES.indexOf(purpose)));
  for (const version of [hello.minProtocol, hello.maxProtocol]) writer.u32(version);
  for (const number of [hello.featureLevel, hello.bootId, hello.electionTimeoutMs]) writer.f64(number);
  for (const text of [hello.clusterId, hello.memberId, hello.incarnation, hello.name, hello.peerAddress]) writeText(writer, text);
  if (target !== undefined) writeText(writer, target);
  return writer.take();
}

/** Writes the length as a u16, and then the text. */
function writeText(writer: ByteWriter, text: string): void {
  const bytes = encodeText(text);
  if (bytes.length > HELLO_TEXT_BYTES_MAX) throw new RangeError(`handshake string of ${bytes.length} bytes is too long`);
  writer.raw(Uint8Array.of(bytes.length, bytes.length >>> 8, ...bytes));
}

/** Encodes a rejection, truncating the reason to 1,000 characters. */
export function encodeRejection(reason: string): Uint8Array {
  return encodeBody(REJECTION, encodeText(reason.slice(0, HELLO_REJECTION_LENGTH_MAX)));
}

function encodeBody(kind: number, content: Uint8Array): Uint8Array {
  return new Uint8Array(Buffer.concat([Uint8Array.of(kind), content]));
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
  if (body.byteLength < HELLO_FIXED_BYTES || MAGIC.some((byte, index) => body[1 + index] !== byte)) return undefined;
  const reader = new ByteReader().open(body.subarray(1 + MAGIC.length));
  const purpose = PURPOSES[reader.u8()];
  const [minProtocol, maxProtocol] = [reader.u32(), reader.u32()];
  const [featureLevel, bootId, electionTimeoutMs] = [reader.f64(), reader.f64(), reader.f64()];
  if (minProtocol > maxProtocol || !isCount(featureLevel) || !isCount(bootId) || !(electionTimeoutMs >= 0)) return undefined;
  const [clusterId, memberId, incarnation, name, peerAddress, target] = readTexts(body.subarray(HELLO_FIXED_BYTES), 6);
  if (purpose === undefined || peerAddress === undefined || !isMemberId(memberId)) return undefined;
  const identity = { clusterId: clusterId!, memberId, incarnation: incarnation!, name: name!, peerAddress };
  const hello = { ...identity, bootId, minProtocol, maxProtocol, featureLevel, electionTimeoutMs };
  return isMemberId(target) ? { kind: "hello", purpose, hello, target } : { kind: "hello", purpose, hello };
}

/** Reads up to `count` results of writeText(), and stops at one that is missing or invalid. */
function readTexts(bytes: Uint8Array, count: number): readonly string[] {
  if (count === 0 || bytes.length < 2) return [];
  const length = bytes[0]! | (bytes[1]! << 8);
  const text = length > Math.min(HELLO_TEXT_BYTES_MAX, bytes.length - 2) ? undefined : decodeText(bytes.subarray(2, 2 + length));
  return text === undefined ? [] : [text, ...readTexts(bytes.subarray(2 + length), count - 1)];
}
