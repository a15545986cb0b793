/**
 * Consecutive messages of one publisher to one channel. The same bytes travel from the publisher to every subscriber.
 *
 *   u32 length | key | (u32 length | message)+
 *
 * Among the batches that a subscriber receives, an empty one marks a gap.
 */
import { CHANNEL_BATCH_BYTES_MAX, CHANNEL_BATCH_MESSAGES_MAX, CHANNEL_KEY_BYTES_MAX } from "./limits.ts";
import { wordAt } from "./bytes.ts";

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
