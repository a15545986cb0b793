/**
 * Frames for forwarded batches and snapshots. See cluster-frames.ts for the rest. The first byte of
 * a frame is its type, and types 1 to 31 are Raft messages (transport/message-codec.ts). Decoders
 * never throw and return undefined for malformed input.
 */
import { parsedFields } from "../../core/ascii-json.ts";
import { decodeJson, encodeJson } from "../../host/text.ts";
import { isCount } from "../../core/count.ts";
import { parseConfiguration } from "../../core/raft/configuration-codec.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";

/** Maximum size of a JSON message from a peer, which is parsed synchronously on the node's thread. */
const PEER_JSON_BYTES_MAX = 1 << 20;
/** The version of the peer protocol. Handshakes and join requests carry it. */
export const PEER_PROTOCOL = 6;

export const FRAME_FORWARD = 32;
export const FRAME_FORWARD_ACK = 33;
export const FRAME_SNAPSHOT_BEGIN = 40;
export const FRAME_SNAPSHOT_CHUNK = 41;
export const FRAME_SNAPSHOT_ACK = 42;
export const FRAME_FORWARD_PROBE = 47;

/**
 * A batch forwarded to the leader of `term`. `ordinal` numbers the batches from 1 per origin, boot
 * and term. Urgent batches are numbered separately.
 */
export interface ForwardFrame {
  readonly term: number;
  readonly ordinal: number;
  readonly record: Uint8Array;
  /** The leader proposes urgent batches first. */
  readonly isUrgent: boolean;
}

/**
 * A position in the urgent or the regular sequence of forwarded batches. In an acknowledgment, the
 * leader has accepted all batches below `nextOrdinal`. In a probe, which is sent behind the batches
 * on the same lane, the member has sent all of them.
 */
export interface ForwardAckFrame {
  readonly term: number;
  readonly bootId: number;
  readonly isUrgent: boolean;
  readonly nextOrdinal: number;
  /**
   * In a probe, a tag from 1 to 255 that changes with every retransmission. The leader echoes it if
   * batches are missing. Otherwise 0.
   */
  readonly attempt: number;
}

export interface SnapshotBeginFrame {
  readonly term: number;
  /** The sender's ID for this transfer, which it does not reuse after a restart. */
  readonly transfer: number;
  /** Size of the state in a store. The frame caps it at 2^32 - 1. */
  readonly storedBytes: number;
  readonly meta: SnapshotMeta;
}

export interface SnapshotChunkFrame {
  readonly transfer: number;
  readonly offset: number;
  readonly bytes: Uint8Array;
}

export interface SnapshotAckFrame {
  readonly transfer: number;
  /** Number of contiguous bytes received. */
  readonly received: number;
  /** "installing" means that the receiver has everything and is writing it into place. */
  readonly outcome: (typeof OUTCOMES)[number];
}

const OUTCOMES = ["receiving", "installed", "rejected", "installing"] as const;

/** Every frame starts with its type, seven bytes of flags, and two counts. */
function createHeader(type: number, first: number, second: number): { readonly frame: Uint8Array; readonly view: DataView } {
  const frame = new Uint8Array(24);
  const view = new DataView(frame.buffer);
  frame[0] = type;
  view.setFloat64(8, first, true);
  view.setFloat64(16, second, true);
  return { frame, view };
}

/** Returns a view of the frame, or undefined unless it starts with a valid header. */
function checkHeader(frame: Uint8Array): DataView | undefined {
  if (frame.byteLength < 24) return undefined;
  const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength);
  return isCount(firstOf(view)) && isCount(secondOf(view)) ? view : undefined;
}

const firstOf = (view: DataView): number => view.getFloat64(8, true);
const secondOf = (view: DataView): number => view.getFloat64(16, true);

export function encodeForward(forward: ForwardFrame): readonly Uint8Array[] {
  const { frame } = createHeader(FRAME_FORWARD, forward.term, forward.ordinal);
  frame[1] = forward.isUrgent ? 1 : 0;
  return [frame, forward.record];
}

export function decodeForward(frame: Uint8Array): ForwardFrame | undefined {
  const view = checkHeader(frame);
  return view && { term: firstOf(view), ordinal: secondOf(view), record: frame.subarray(24), isUrgent: frame[1] !== 0 };
}

/** Encodes an acknowledgment or, given FRAME_FORWARD_PROBE, a probe. */
export function encodeForwardAck(ack: ForwardAckFrame, type: number = FRAME_FORWARD_ACK): readonly Uint8Array[] {
  const { frame, view } = createHeader(type, ack.term, ack.nextOrdinal);
  frame[1] = ack.isUrgent ? 1 : 0;
  frame[2] = ack.attempt;
  view.setUint32(4, ack.bootId, true);
  return [frame];
}

export function decodeForwardAck(frame: Uint8Array): ForwardAckFrame | undefined {
  const view = checkHeader(frame);
  if (view?.byteLength !== 24) return undefined;
  const bootId = view.getUint32(4, true);
  return { term: firstOf(view), nextOrdinal: secondOf(view), bootId, isUrgent: frame[1] === 1, attempt: frame[2]! };
}

export function encodeSnapshotBegin(begin: SnapshotBeginFrame): readonly Uint8Array[] {
  const { frame, view } = createHeader(FRAME_SNAPSHOT_BEGIN, begin.term, begin.transfer);
  view.setUint32(4, Math.min(begin.storedBytes, 2 ** 32 - 1), true);
  // A clock mark is meaningful only on the machine that made it.
  const { clockMark: _, ...meta } = begin.meta;
  return [frame, encodeJson(meta)];
}

export function decodeSnapshotBegin(frame: Uint8Array): SnapshotBeginFrame | undefined {
  const view = checkHeader(frame);
  const meta = frame.byteLength > PEER_JSON_BYTES_MAX ? undefined : parseSnapshotMeta(decodeJson(frame.subarray(24)));
  return view && meta && { term: firstOf(view), transfer: secondOf(view), storedBytes: view.getUint32(4, true), meta };
}

export function encodeSnapshotChunk(chunk: SnapshotChunkFrame): readonly Uint8Array[] {
  const { frame } = createHeader(FRAME_SNAPSHOT_CHUNK, chunk.transfer, chunk.offset);
  return [frame, chunk.bytes];
}

export function decodeSnapshotChunk(frame: Uint8Array): SnapshotChunkFrame | undefined {
  const view = checkHeader(frame);
  return view && { transfer: firstOf(view), offset: secondOf(view), bytes: frame.subarray(24) };
}

export function encodeSnapshotAck(ack: SnapshotAckFrame): readonly Uint8Array[] {
  const { frame, view } = createHeader(FRAME_SNAPSHOT_ACK, ack.transfer, ack.received);
  view.setUint8(1, OUTCOMES.indexOf(ack.outcome));
  return [frame];
}

export function decodeSnapshotAck(frame: Uint8Array): SnapshotAckFrame | undefined {
  const view = checkHeader(frame);
  const outcome = OUTCOMES[frame[1]!];
  return view?.byteLength === 24 ? outcome && { transfer: firstOf(view), received: secondOf(view), outcome } : undefined;
}

/** Validates snapshot metadata received from a peer. */
export function parseSnapshotMeta(value: unknown): SnapshotMeta | undefined {
  const { lastIncludedIndex, lastIncludedTerm, clockMs, configuration: json } = parsedFields(value);
  const configuration = parseConfiguration(json);
  if (configuration === undefined || !isCount(lastIncludedIndex) || !isCount(lastIncludedTerm)) return undefined;
  if (typeof clockMs !== "number" || !(clockMs >= 0 && clockMs <= Number.MAX_SAFE_INTEGER)) return undefined;
  return { lastIncludedIndex, lastIncludedTerm, clockMs, configuration };
}
