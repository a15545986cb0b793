/**
 * The sending half of a connection: frames, header blocks and outbound flow control (RFC 9113,
 * section 5.2).
 *
 * Streams with queued data are served round-robin, one frame each. Data is held back while the
 * socket has more than `outputBytesHigh` to write. Control frames and headers bypass this
 * backpressure, because the peer may need them to make progress.
 */
import type { Socket } from "node:net";
import { assert } from "../../core/assert.ts";
import { maxEncodedBytes, HpackEncoder, type HeaderTemplate } from "../hpack/encoder.ts";
import type { TokenBucket } from "./token-bucket.ts";
import { type Http2Limits, GOAWAY_REASON_BYTES_MAX, HTTP2_COPIED_PAYLOAD_BYTES_MAX, STREAM_WRITABLE_BYTES } from "../limits.ts";
import type { ByteBudget } from "../../host/memory/byte-budget.ts";
import { OutputBuffer } from "./output-buffer.ts";
import {
  FLAG_ACK,
  FLAG_END_HEADERS,
  FLAG_END_STREAM,
  FRAME_BYTES_DEFAULT,
  HTTP2_FRAME_HEADER_BYTES,
  FrameType,
  WINDOW_BYTES_DEFAULT,
  WINDOW_BYTES_MAX,
  Http2ErrorCode,
} from "./protocol.ts";
import { StreamSendQueue } from "./send-queue.ts";
import type { Stream } from "./stream.ts";
import type { WriteBatcher } from "./write-batcher.ts";

export class Sender {
  readonly output: OutputBuffer;
  readonly encoder: HpackEncoder = new HpackEncoder();
  /** The connection's send window, and the initial window of new streams. */
  window: number = WINDOW_BYTES_DEFAULT;
  initialWindow: number = WINDOW_BYTES_DEFAULT;
  /** Bytes queued across all streams. */
  queuedBytes = 0;
  readonly #limits: Http2Limits;
  /** Called when there is something to flush at the end of the event-loop iteration. */
  readonly #onDirty: () => void;
  readonly #controlBudget: TokenBucket;
  readonly #memory: ByteBudget;
  #firstScheduled: Stream | undefined = undefined;
  #lastScheduled: Stream | undefined = undefined;

  constructor(socket: Socket, batcher: WriteBatcher, limits: Http2Limits, controlBudget: TokenBucket, onDirty: () => void) {
    this.output = new OutputBuffer(socket, batcher.pool);
    this.#memory = batcher.sendMemory;
    this.#limits = limits;
    this.#onDirty = onDirty;
    this.#controlBudget = controlBudget;
  }

  /** Whether data must wait for the socket to drain. */
  get isCongested(): boolean {
    return this.output.unsentBytes >= this.#limits.outputBytesHigh;
  }

  /** Whether the socket's backlog is so large that the peer cannot be reading. */
  get isFlooded(): boolean {
    return this.output.unsentBytes >= this.#limits.maxOutputBytes;
  }

  settings(values: readonly (readonly [id: number, value: number])[]): void {
    const output = this.#beginFrame(values.length * 6, FrameType.settings, 0, 0);
    for (const [id, value] of values) {
      output.position = output.buffer.writeUInt16BE(id, output.position);
      output.position = output.buffer.writeUInt32BE(value, output.position);
    }
  }

  settingsAck(): void {
    this.#beginFrame(0, FrameType.settings, FLAG_ACK, 0);
  }

  /** Sends a PING or its acknowledgment, with the eight bytes at source[offset] as payload. */
  ping(ack: boolean, source: Buffer, offset: number): void {
    const output = this.#beginFrame(8, FrameType.ping, ack ? FLAG_ACK : 0, 0);
    output.position += source.copy(output.buffer, output.position, offset, offset + 8);
  }

  goaway(lastStreamId: number, code: number, reason: string): void {
    const text = Buffer.from(reason.slice(0, GOAWAY_REASON_BYTES_MAX), "latin1");
    const output = this.#beginFrame(8 + text.length, FrameType.goaway, 0, 0);
    output.position = output.buffer.writeUInt32BE(lastStreamId, output.position);
    output.position = output.buffer.writeUInt32BE(code, output.position);
    output.position += text.copy(output.buffer, output.position);
  }

  rstStream(streamId: number, code: number): void {
    this.#sendUint32Frame(FrameType.rstStream, streamId, code);
  }

  windowUpdate(streamId: number, increment: number): void {
    this.#sendUint32Frame(FrameType.windowUpdate, streamId, increment);
  }

  /**
   * Ends a stream by setting END_STREAM on its last frame or, if that has already been written, by
   * sending an empty DATA frame with the flag.
   */
  endOfStream(streamId: number): void {
    if (this.output.setDataFlags(streamId, FLAG_END_STREAM)) return;
    this.#beginFrame(0, FrameType.data, FLAG_END_STREAM, streamId);
  }

  /** Sends a header block: the template's fields, then `fields` (alternating names and values). */
  headers(streamId: number, template: HeaderTemplate | undefined, fields: readonly string[] | undefined, end: boolean): void {
    const { output, encoder } = this;
    this.#onDirty();
    let maxBytes = 12;
    if (template !== undefined) maxBytes += maxEncodedBytes(template.fields);
    if (fields !== undefined) maxBytes += maxEncodedBytes(fields);
    if (maxBytes > FRAME_BYTES_DEFAULT) {
      const block = Buffer.allocUnsafe(maxBytes);
      return this.#sendFragmentedHeaders(streamId, block, this.#encode(template, fields, block, 0), end);
    }
    output.reserve(HTTP2_FRAME_HEADER_BYTES + maxBytes);
    output.writeFrameHeader(0, FrameType.headers, FLAG_END_HEADERS | (end ? FLAG_END_STREAM : 0), streamId);
    const { buffer, position } = output;
    const blockEnd =
      fields === undefined && template !== undefined && template.version === encoder.version
        ? encoder.template(template, buffer, position)
        : this.#encode(template, fields, buffer, position);
    // The block is at most 16,384 bytes, so the high byte of the three-byte length stays 0.
    buffer[position - 8] = (blockEnd - position) >>> 8;
    buffer[position - 7] = blockEnd - position;
    output.position = blockEnd;
  }

  /** Reserves output space for stream data. See Stream.reserveData for the caller's obligations. */
  reserveData(stream: Stream, length: number, flags: number, referencedBytes: number): number {
    const { output } = this;
    if (
      stream.queue !== undefined ||
      this.#firstScheduled !== undefined ||
      length > stream.sendWindow ||
      length > this.window ||
      length > FRAME_BYTES_DEFAULT ||
      this.isCongested
    )
      return -1;
    if (output.shouldFlushEarly) output.flush();
    stream.sendWindow -= length;
    this.window -= length;
    this.#creditPeer();
    this.#onDirty();
    if (referencedBytes === 0) return output.reserveData(stream.id, length, flags);
    output.reserve(HTTP2_FRAME_HEADER_BYTES + length - referencedBytes);
    output.writeFrameHeader(length, FrameType.data, flags, stream.id);
    const offset = output.position;
    output.position = offset + length - referencedBytes;
    return offset;
  }

  /** Queues stream data until the windows and the socket allow sending it. Called by Stream.write. */
  enqueue(stream: Stream, bytes: Uint8Array): void {
    if (bytes.length === 0) return;
    // A single write may exceed the limit, so that a very large message can always be sent.
    if (this.queuedBytes > this.#limits.maxSendQueueBytes || !this.#memory.reserve(bytes.length))
      return stream.connection.failStream(stream, Http2ErrorCode.ENHANCE_YOUR_CALM, "send queue limit exceeded");
    const queue = (stream.queue ??= new StreamSendQueue());
    queue.push(bytes);
    this.queuedBytes += bytes.length;
    if (stream.sendWindow > 0) this.#schedule(stream);
  }

  /** Applies the peer's new SETTINGS_INITIAL_WINDOW_SIZE. Returns false if a window overflows. */
  changeInitialWindow(streams: Iterable<Stream>, size: number): boolean {
    const delta = size - this.initialWindow;
    this.initialWindow = size;
    for (const stream of streams) if (!this.grantStream(stream, delta)) return false;
    return true;
  }

  /** Adjusts a stream's window. Returns false if it overflows. */
  grantStream(stream: Stream, increment: number): boolean {
    stream.sendWindow += increment;
    if (stream.sendWindow > WINDOW_BYTES_MAX) return false;
    if (stream.queue !== undefined && stream.sendWindow > 0) this.#schedule(stream);
    return true;
  }

  /** Increases the connection's window. Returns false if it overflows. */
  grantConnection(increment: number): boolean {
    this.window += increment;
    if (this.window > WINDOW_BYTES_MAX) return false;
    if (this.#firstScheduled !== undefined) this.#onDirty();
    return true;
  }

  /** Discards the queued data of a closed stream. */
  discardQueue(stream: Stream): void {
    if (stream.queue === undefined) return;
    const { bytes } = stream.queue;
    stream.queue = undefined;
    this.#release(bytes);
    // The stream may still be on the send list, where it is skipped because it has no queue.
  }

  /**
   * Moves as much queued data into the output as the windows and the socket allow. Called at the
   * end of each event-loop iteration in which something changed.
   */
  pump(): void {
    while (this.#firstScheduled !== undefined && this.window > 0 && !this.isCongested) {
      const stream = this.#firstScheduled;
      this.#firstScheduled = stream.nextScheduled;
      if (this.#firstScheduled === undefined) this.#lastScheduled = undefined;
      stream.nextScheduled = undefined;
      stream.isScheduled = false;
      if (stream.queue !== undefined && stream.sendWindow > 0) this.#sendFrom(stream, stream.queue);
      if (this.output.shouldFlushEarly) this.output.flush();
    }
  }

  #sendFrom(stream: Stream, queue: StreamSendQueue): void {
    const { output } = this;
    const length = Math.min(queue.bytes, stream.sendWindow, this.window, FRAME_BYTES_DEFAULT);
    assert(length > 0, "a stream is served only if it has data and both windows are open");
    const last = length === queue.bytes;
    const flags = last && queue.ended && queue.trailers === undefined ? FLAG_END_STREAM : 0;
    stream.sendWindow -= length;
    this.window -= length;
    this.#release(length);
    stream.stalledAtMs = 0;
    // A frame truncated by a window earns the peer no credit. Otherwise a peer could send tiny WINDOW_UPDATEs indefinitely, each
    // paid for by the frame that it triggers.
    if (last || length === FRAME_BYTES_DEFAULT) this.#creditPeer();
    if (length <= HTTP2_COPIED_PAYLOAD_BYTES_MAX) {
      const offset = output.reserveData(stream.id, length, flags);
      queue.copyTo(output.buffer, offset, length);
    } else {
      output.reserve(HTTP2_FRAME_HEADER_BYTES);
      output.writeFrameHeader(length, FrameType.data, flags, stream.id);
      for (let remaining = length; remaining > 0;) {
        const view = queue.dequeue(remaining);
        output.appendSegment(view);
        remaining -= view.length;
      }
    }
    if (!last) {
      if (stream.sendWindow > 0) this.#schedule(stream);
    } else {
      stream.queue = undefined;
      if (queue.ended) {
        const { trailers } = queue;
        if (trailers !== undefined) this.headers(stream.id, trailers.template, trailers.fields, true);
        return stream.connection.onLocalEnd(stream);
      }
    }
    if (stream.wantsWritable && stream.queuedBytes < STREAM_WRITABLE_BYTES) {
      stream.wantsWritable = false;
      stream.listener.onWritable();
    }
  }

  #release(bytes: number): void {
    assert(bytes <= this.queuedBytes, "a connection counts the queued bytes of all its streams");
    this.queuedBytes -= bytes;
    this.#memory.release(bytes);
  }

  #schedule(stream: Stream): void {
    this.#onDirty();
    if (stream.isScheduled) return;
    stream.isScheduled = true;
    if (this.#lastScheduled === undefined) this.#firstScheduled = stream;
    else this.#lastScheduled.nextScheduled = stream;
    this.#lastScheduled = stream;
  }

  /** Credits the peer for a full DATA frame: one WINDOW_UPDATE for the stream and one for the connection. */
  #creditPeer(): void {
    this.#controlBudget.earn();
    this.#controlBudget.earn();
  }

  /** Writes a frame's header. The caller appends the payload to the returned output. */
  #beginFrame(length: number, type: number, flags: number, streamId: number): OutputBuffer {
    this.output.reserve(HTTP2_FRAME_HEADER_BYTES + length);
    this.output.writeFrameHeader(length, type, flags, streamId);
    this.#onDirty();
    return this.output;
  }

  #sendUint32Frame(type: number, streamId: number, value: number): void {
    const output = this.#beginFrame(4, type, 0, streamId);
    output.position = output.buffer.writeUInt32BE(value, output.position);
  }

  #encode(
    template: HeaderTemplate | undefined,
    fields: readonly string[] | undefined,
    target: Uint8Array,
    offset: number,
  ): number {
    const { encoder } = this;
    offset = encoder.writeSizeUpdates(target, offset);
    if (template !== undefined) offset = encoder.template(template, target, offset);
    if (fields !== undefined) {
      for (let i = 0; i < fields.length; i += 2) offset = encoder.writeField(fields[i]!, fields[i + 1]!, false, target, offset);
    }
    return offset;
  }

  /** Sends a block that may exceed one frame, as HEADERS followed directly by CONTINUATION frames. */
  #sendFragmentedHeaders(streamId: number, block: Buffer, blockEnd: number, end: boolean): void {
    for (let offset = 0; offset === 0 || offset < blockEnd;) {
      const length = Math.min(blockEnd - offset, FRAME_BYTES_DEFAULT);
      const flags = (offset + length === blockEnd ? FLAG_END_HEADERS : 0) | (offset === 0 && end ? FLAG_END_STREAM : 0);
      const output = this.#beginFrame(length, offset === 0 ? FrameType.headers : FrameType.continuation, flags, streamId);
      output.position += block.copy(output.buffer, output.position, offset, offset + length);
      offset += length;
    }
  }
}
