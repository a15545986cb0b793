/**
 * A response that is too large to buffer. gRPC messages are length-prefixed, so the length is
 * computed up front and the bytes are produced on the fly, under backpressure from the client.
 */
import type { Stream } from "../http2/stream.ts";
import { PREFIX_BYTES, writePrefix, GRPC_PREFIX_LENGTH_MAX } from "./message-framing.ts";
import { RpcError, GrpcStatus } from "./status.ts";

/** A handler returns this instead of an encoded response, or passes it to `sendLong`. */
export class LongMessage {
  readonly bytes: number;
  /** The content, `bytes` long in total. A chunk belongs to the consumer once it has been yielded. */
  readonly chunks: AsyncIterable<Uint8Array>;

  /** Throws RpcError if the length exceeds gRPC's maximum. */
  constructor(bytes: number, chunks: AsyncIterable<Uint8Array>) {
    if (bytes > GRPC_PREFIX_LENGTH_MAX)
      throw new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, `grpc: message of ${bytes} bytes is too large to send`);
    this.bytes = bytes;
    this.chunks = chunks;
  }
}

/**
 * Writes the message to a stream. Nothing else may be written in the meantime. `writable` resolves
 * when the stream can take more, and rejects when it has ended.
 *
 * Rejects if the chunks fail or do not add up to the declared length. The message is then
 * incomplete, and the call must be failed.
 */
export async function writeLongMessage(stream: Stream, message: LongMessage, writable: () => Promise<void>): Promise<void> {
  const { bytes, chunks } = message;
  const prefix = Buffer.allocUnsafe(PREFIX_BYTES);
  writePrefix(prefix, 0, bytes);
  stream.write(prefix);
  let remaining = bytes;
  for await (const chunk of chunks) {
    remaining -= chunk.length;
    if (remaining < 0) break;
    stream.write(chunk);
    await writable();
  }
  if (remaining !== 0) throw new RpcError(GrpcStatus.UNAVAILABLE, "data changed while the response was being sent");
}
