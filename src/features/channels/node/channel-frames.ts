/** The frame that carries the streams of channels between two members, and the records in a stream. See docs/formats.md. */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter, type KeyInterval } from "../../../core/bytes.ts";
import { integerField } from "../../../core/kv/declarations/layout.ts";
import { CHANNEL_KEY_BYTES_MAX } from "../../../protocol/channel-batch.ts";

export const FRAME_CHANNELS = 53;
const FRAME_HEADER_BYTES = 34;
const COUNT = integerField(0);

export interface ChannelFrameHeader {
  readonly wantsReply: boolean;
  /** The IDs of the sender's end of the stream, and of the receiver's as far as the sender knows it. */
  readonly source: number;
  readonly destination: number;
  /** The position of the payload in the sender's stream, and how much of the receiver's stream has arrived. */
  readonly offset: number;
  readonly acknowledged: number;
}

export function encodeChannelFrameHeader(header: ChannelFrameHeader): Uint8Array {
  const bytes = Buffer.allocUnsafe(FRAME_HEADER_BYTES);
  bytes[0] = FRAME_CHANNELS;
  bytes[1] = Number(header.wantsReply);
  bytes.writeDoubleLE(header.source, 2);
  bytes.writeDoubleLE(header.destination, 10);
  bytes.writeDoubleLE(header.offset, 18);
  bytes.writeDoubleLE(header.acknowledged, 26);
  return bytes;
}

/** Returns undefined if the frame is malformed. */
export function decodeChannelFrame(bytes: Uint8Array): (ChannelFrameHeader & { readonly payload: Uint8Array }) | undefined {
  const reader = new ByteReader().open(bytes);
  reader.skip(1);
  const frame = {
    wantsReply: reader.flag(),
    source: COUNT.read(reader),
    destination: COUNT.read(reader),
    offset: COUNT.read(reader),
    acknowledged: COUNT.read(reader),
    payload: bytes.subarray(FRAME_HEADER_BYTES),
  };
  reader.skip(frame.payload.length);
  return reader.close() ? frame : undefined;
}

/** The body is a batch (channel-batch.ts). `id` and `sequence` identify a remote publisher and its batch, or are 0. */
export const RECORD_MESSAGES = 1;
/** The body is the interval of the subscription `id`. */
export const RECORD_SUBSCRIBE = 2;
export const RECORD_UNSUBSCRIBE = 3;
/** The messages after this record are for the receiver's subscription `id` too. */
export const RECORD_CONFIRM = 4;
export const STREAM_RECORD_HEADER_BYTES = 21;

export interface StreamRecord {
  readonly type: number;
  readonly id: number;
  readonly sequence: number;
  readonly body: Uint8Array;
}

export function encodeRecordHeader({ type, id, sequence, body }: StreamRecord): Uint8Array {
  const bytes = Buffer.allocUnsafe(STREAM_RECORD_HEADER_BYTES);
  bytes.writeUInt32LE(body.length, 0);
  bytes[4] = type;
  bytes.writeDoubleLE(id, 5);
  bytes.writeDoubleLE(sequence, 13);
  return bytes;
}

/** Copies the body, because posting a view to another thread would copy its whole buffer. */
export function decodeRecord(bytes: Buffer, at: number, end: number): StreamRecord {
  const body = new Uint8Array(bytes.subarray(at + STREAM_RECORD_HEADER_BYTES, end));
  return { type: bytes[at + 4]!, id: bytes.readDoubleLE(at + 5), sequence: bytes.readDoubleLE(at + 13), body };
}

export function encodeInterval({ start, end = new Uint8Array(0) }: KeyInterval): Uint8Array {
  const writer = new ByteWriter(8 + start.length + end.length);
  writer.bytes(start);
  writer.bytes(end);
  return writer.take();
}

/** Returns undefined if the bytes are malformed. */
export function decodeInterval(bytes: Uint8Array): KeyInterval | undefined {
  const reader = new ByteReader().open(bytes);
  const start = reader.bytes(CHANNEL_KEY_BYTES_MAX);
  const end = reader.bytes(CHANNEL_KEY_BYTES_MAX);
  return reader.close() ? { start, end: end.length === 0 ? undefined : end } : undefined;
}
