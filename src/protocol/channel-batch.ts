/**
 * The format and the limits of a batch: consecutive messages of one publisher to one channel. The same bytes travel from
 * the publisher to every subscriber. The kernel reads a batch to validate, authorize and meter the call that carries it.
 *
 *   u32 length | key | (u32 length | message)+
 *
 * Among the batches that a subscriber receives, an empty one marks a gap.
 */
import { wordAt } from "../core/bytes.ts";

/** Maximum size of one message, which is also Socket.IO's default limit. */
export const CHANNEL_MESSAGE_BYTES_MAX: number = 1 << 20;
/** Maximum size of a channel's key, or of a bound of a subscription. Every member stores those of all subscriptions. */
export const CHANNEL_KEY_BYTES_MAX = 320;
/** Maximum size of a batch of messages: the largest message, the key and their lengths. */
export const CHANNEL_BATCH_BYTES_MAX: number = CHANNEL_MESSAGE_BYTES_MAX + CHANNEL_KEY_BYTES_MAX + 8;
/** Maximum number of messages in a batch, and in a response to a subscriber, which decodes them without yielding. */
export const CHANNEL_BATCH_MESSAGES_MAX = 8_192;
/** The most that a subscriber gets in one response. Any batch fits, so that local subscribers never each hold a part of one. */
export const CHANNEL_RECEIVE_BYTES_MAX: number = CHANNEL_BATCH_BYTES_MAX;

/** Returns where the key or message ends whose length is at `at`. The result is beyond the batch if that is truncated. */
export function fieldEnd(batch: Uint8Array, at: number): number {
  return at + 4 + wordAt(batch, at);
}

export function channelKeyOf(batch: Uint8Array): Uint8Array {
  return batch.subarray(4, fieldEnd(batch, 0));
}

/** Returns 0 if the batch is malformed or exceeds a limit. */
export function countMessages(batch: Uint8Array): number {
  let at = fieldEnd(batch, 0);
  if (at === 4 || at > 4 + CHANNEL_KEY_BYTES_MAX || batch.length > CHANNEL_BATCH_BYTES_MAX) return 0;
  let count = 0;
  for (; at < batch.length && count < CHANNEL_BATCH_MESSAGES_MAX; at = fieldEnd(batch, at)) count++;
  return at === batch.length ? count : 0;
}
