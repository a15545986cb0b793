/**
 * The format and the limits of a batch: consecutive messages of one publisher to one channel. The same bytes travel from
 * the publisher to every subscriber. The kernel reads a batch to validate, authorize and meter the call that carries it.
 *
 *   u32 length | key | (u32 length | message)+
 *
 * Among the batches that a subscriber receives, an empty one marks a gap.
 *
 * A message that is too large for one call is published in parts, which the publisher's member joins into one *large* batch.
 *
 *   u32 length | key | u32 PART_MARK | 16 bytes: the message's random ID | u32 index | u32 count | bytes
 */
import { mapKey, mapKeyToBytes, wordAt } from "../core/bytes.ts";
import type { MessagePart } from "../core/message-parts.ts";

/** Maximum size of one message. */
export const CHANNEL_MESSAGE_BYTES_MAX: number = 16 << 20;
/** Maximum size of a message that is published whole. */
export const CHANNEL_WHOLE_MESSAGE_BYTES_MAX: number = 1 << 20;
/** Maximum size of a channel's key, or of a bound of a subscription. Every member stores those of all subscriptions. */
export const CHANNEL_KEY_BYTES_MAX = 320;
/** Maximum size of a batch in a call, and of a large one: the largest message, the key and their lengths. */
export const CHANNEL_BATCH_BYTES_MAX: number = CHANNEL_WHOLE_MESSAGE_BYTES_MAX + CHANNEL_KEY_BYTES_MAX + 8;
export const CHANNEL_LARGE_BATCH_BYTES_MAX: number = CHANNEL_MESSAGE_BYTES_MAX + CHANNEL_KEY_BYTES_MAX + 8;
/** Maximum number of messages in a batch, and in a response to a subscriber, which decodes them without yielding. */
export const CHANNEL_BATCH_MESSAGES_MAX = 8_192;
/** The most that a subscriber gets in one response, except that a local one gets a large batch whole. */
export const CHANNEL_RECEIVE_BYTES_MAX: number = CHANNEL_BATCH_BYTES_MAX;

const PART_MARK = 0xffff_ffff;
const PART_ID_BYTES = 16;
const PART_HEADER_BYTES = 4 + PART_ID_BYTES + 8;

/** Returns where the key or message ends whose length is at `at`. The result is beyond the batch if that is truncated. */
export function fieldEnd(batch: Uint8Array, at: number): number {
  return at + 4 + wordAt(batch, at);
}

export function channelKeyOf(batch: Uint8Array): Uint8Array {
  return batch.subarray(4, fieldEnd(batch, 0));
}

/** Returns 0 if the batch is malformed or exceeds a limit. */
export function countMessages(batch: Uint8Array, maxBytes: number = CHANNEL_BATCH_BYTES_MAX): number {
  if (!isWithinLimits(batch, maxBytes)) return 0;
  let at = fieldEnd(batch, 0);
  let count = 0;
  for (; at < batch.length && count < CHANNEL_BATCH_MESSAGES_MAX; at = fieldEnd(batch, at)) count++;
  return at === batch.length ? count : 0;
}

/** Raises a queue's limit from its first large message until it is empty, so that one fits beside what it usually holds. */
export function withLargeMessage(maxBytes: number, hasLargeMessage: boolean): number {
  return hasLargeMessage ? maxBytes + CHANNEL_MESSAGE_BYTES_MAX : maxBytes;
}

export function packMessagePart(key: Uint8Array, { id, index, count, bytes }: MessagePart): Uint8Array {
  const at = 4 + key.length;
  const batch = new Uint8Array(at + PART_HEADER_BYTES + bytes.length);
  const view = new DataView(batch.buffer);
  view.setUint32(0, key.length, true);
  batch.set(key, 4);
  view.setUint32(at, PART_MARK, true);
  batch.set(mapKeyToBytes(id), at + 4);
  view.setUint32(at + 4 + PART_ID_BYTES, index, true);
  view.setUint32(at + 8 + PART_ID_BYTES, count, true);
  batch.set(bytes, at + PART_HEADER_BYTES);
  return batch;
}

/** Returns undefined unless the batch is a valid part. Its ID includes the key, which is what a publisher is authorized for. */
export function readMessagePart(batch: Uint8Array): MessagePart | undefined {
  const at = fieldEnd(batch, 0);
  if (!isWithinLimits(batch, CHANNEL_BATCH_BYTES_MAX) || batch.length < at + PART_HEADER_BYTES) return undefined;
  if (wordAt(batch, at) !== PART_MARK) return undefined;
  const indexAt = at + 4 + PART_ID_BYTES;
  const [index, count] = [wordAt(batch, indexAt), wordAt(batch, indexAt + 4)];
  if (index >= count) return undefined;
  return { id: mapKey(batch.subarray(0, indexAt)), index, count, bytes: batch.subarray(at + PART_HEADER_BYTES) };
}

function isWithinLimits(batch: Uint8Array, maxBytes: number): boolean {
  const keyBytes = wordAt(batch, 0);
  return keyBytes > 0 && keyBytes <= CHANNEL_KEY_BYTES_MAX && batch.length <= maxBytes;
}
