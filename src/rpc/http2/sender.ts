/**
 * The sending half of a connection: frames, header blocks, and flow control for data (RFC 9113,
 * section 5.2).
 *
 * Streams with waiting data take turns, one frame each. Data waits while the socket has more than
 * `outputBytesHigh` to write. Control frames and headers do not wait, because the peer may need
 * them in order to continue.
 */
import type { Socket } from "node:net";
import { encodedBytesMax, HpackEncoder, type HeaderTemplate } from "../hpack/encoder.ts";
import type { TokenBucket } from "./token-bucket.ts";
import type { Http2Limits } from "./limits.ts";
import type { MemoryBudget } from "./memory-budget.ts";
import { COPIED_BYTES_MAX, Output } from "./output.ts";
import {
  FLAG_ACK,
  FLAG_END_HEADERS,
  FLAG_END_STREAM,
  FRAME_BYTES_DEFAULT,
  HTTP2_FRAME_HEADER_BYTES,
  FrameType,
  WINDOW_BYTES_DEFAULT,
  WINDOW_BYTES_MAX,
} from "./protocol.ts";
import { StreamSendQueue } from "./send-queue.ts";
import type { Stream } from "./stream.ts";
import type { Turn } from "./turn-end-writes.ts";

/** A waiting stream is told that it may write again when fewer bytes than this wait. */
export const WRITABLE_BYTES = 32_768;

/** The events that the sender reports to its connection. */
export interface SenderEvents {
  /** Called when there is something to write at the end of the turn. */
  onDirty(): void;
  /** Called when the last frame of the stream is in the output. */
  onLocalEnd(stream: Stream): void;
  /**
   * Called when a stream wants to send more, although more than `sendQueueBytesMax` bytes wait in
   * all streams.
   */
  onQueueFull(stream: Stream): void;
}

/** The sending half of one connection. */
export class Sender {
  readonly output: Output;
  readonly encoder: HpackEncoder = new HpackEncoder();
  /** The window of the connection, and the initial window of new streams. */
  window: number = WINDOW_BYTES_DEFAULT;
  initialWindow: number = WINDOW_BYTES_DEFAULT;
  /** The bytes that wait in the streams. */
  queuedBytes = 0;
  readonly #limits: Http2Limits;
  readonly #events: SenderEvents;
  readonly #controlBudget: TokenBucket;
  readonly #memory: MemoryBudget;
  #first: Stream | undefined = undefined;
  #last: Stream | undefined = undefined;

  constructor(socket: Socket, turn: Turn, limits: Http2Limits, controlBudget: TokenBucket, events: SenderEvents) {
    this.output = new Output(socket, turn.pool);
    this.#memory = turn.sendMemory;
    this.#limits = limits;
    this.#events = events;
    this.#controlBudget = controlBudget;
  }

  /** Tells whether data must wait for the socket. */
  get isCongested(): boolean {
    return this.output.unsentBytes >= this.#limits.outputBytesHigh;
  }

  /** Tells whether so many bytes wait for the socket that the peer cannot be reading. */
  get isFlooded(): boolean {
    return this.output.unsentBytes >= this.#limits.outputBytesMax;
  }

  /** Sends our SETTINGS. `values` has numbers and values in turn. */
  settings(values: readonly number[]): void {
    const { output } = this;
    const length = (values.length / 2) * 6;
    output.reserve(HTTP2_FRAME_HEADER_BYTES + length);
    output.header(length, FrameType.settings, 0, 0);
    for (let i = 0; i < values.length; i += 2) {
      output.position = output.buffer.writeUInt16BE(values[i]!, output.position);
      output.position = output.buffer.writeUInt32BE(values[i + 1]!, output.position);
    }
    this.#events.onDirty();
  }

  settingsAck(): void {
    this.output.reserve(HTTP2_FRAME_HEADER_BYTES);
    this.output.header(0, FrameType.settings, FLAG_ACK, 0);
    this.#events.onDirty();
  }

  /** Sends a PING or an answer to one, with the eight bytes at source[at]. */
  ping(ack: boolean, source: Buffer, at: number): void {
    const { output } = this;
    output.reserve(HTTP2_FRAME_HEADER_BYTES + 8);
    output.header(8, FrameType.ping, ack ? FLAG_ACK : 0, 0);
    source.copy(output.buffer, output.position, at, at + 8);
    output.position += 8;
    this.#events.onDirty();
  }

  goaway(lastStreamId: number, code: number, reason: string): void {
    const { output } = this;
    const text = Buffer.from(reason.slice(0, 256), "latin1");
    output.reserve(HTTP2_FRAME_HEADER_BYTES + 8 + text.length);
    output.header(8 + text.length, FrameType.goaway, 0, 0);
    output.position = output.buffer.writeUInt32BE(lastStreamId, output.position);
    output.position = output.buffer.writeUInt32BE(code, output.position);
    output.position += text.copy(output.buffer, output.position);
    this.#events.onDirty();
  }

  rstStream(streamId: number, code: number): void {
    this.#number(FrameType.rstStream, streamId, code);
  }

  windowUpdate(streamId: number, increment: number): void {
    this.#number(FrameType.windowUpdate, streamId, increment);
  }

  /**
   * Ends a stream: sets END_STREAM on its last frame if that was not written yet, else sends an
   * empty DATA frame with the flag.
   */
  endOfStream(streamId: number): void {
    if (this.output.flagData(streamId, FLAG_END_STREAM)) return;
    this.output.reserve(HTTP2_FRAME_HEADER_BYTES);
    this.output.header(0, FrameType.data, FLAG_END_STREAM, streamId);
    this.#events.onDirty();
  }

  /**
   * Sends a header block: the fields of the template, then `fields`, which has names and values in
   * turn.
   */
  headers(streamId: number, template: HeaderTemplate | undefined, fields: readonly string[] | undefined, end: boolean): void {
    const { output, encoder } = this;
    this.#events.onDirty();
    let bytesMax = 12;
    if (template !== undefined) bytesMax += encodedBytesMax(template.fields);
    if (fields !== undefined) bytesMax += encodedBytesMax(fields);
    if (bytesMax > FRAME_BYTES_DEFAULT) {
      const block = Buffer.allocUnsafe(bytesMax);
      this.#longHeaders(streamId, block, this.#encode(template, fields, block, 0), end);
      return;
    }
    output.reserve(HTTP2_FRAME_HEADER_BYTES + bytesMax);
    output.header(0, FrameType.headers, FLAG_END_HEADERS | (end ? FLAG_END_STREAM : 0), streamId);
    const { buffer, position } = output;
    const stop =
      fields === undefined && template !== undefined && template.version === encoder.version
        ? encoder.template(template, buffer, position)
        : this.#encode(template, fields, buffer, position);
    // The block has at most 16,384 bytes, so the first of the three bytes of its length stays 0.
    buffer[position - 8] = (stop - position) >>> 8;
    buffer[position - 7] = stop - position;
    output.position = stop;
  }

  /**
   * Makes room in the output for data of a stream. Stream.room says what the caller must do then.
   */
  room(stream: Stream, length: number, flags: number, referenced: number): number {
    const { output } = this;
    if (
      stream.queue !== undefined ||
      this.#first !== undefined ||
      length > stream.sendWindow ||
      length > this.window ||
      length > FRAME_BYTES_DEFAULT ||
      output.unsentBytes >= this.#limits.outputBytesHigh
    ) {
      return -1;
    }
    if (output.wantsEarlyWrite) output.flush();
    stream.sendWindow -= length;
    this.window -= length;
    this.#earn();
    this.#events.onDirty();
    if (referenced === 0) return output.data(stream.id, length, flags);
    output.reserve(HTTP2_FRAME_HEADER_BYTES + length - referenced);
    output.header(length, FrameType.data, flags, stream.id);
    const place = output.position;
    output.position = place + length - referenced;
    return place;
  }

  /**
   * Queues data of a stream until the windows and the socket allow sending. Stream.write calls it.
   */
  enqueue(stream: Stream, bytes: Uint8Array): void {
    if (bytes.length === 0) return;
    // A single write may exceed the limit, so that a very large message can always be sent.
    if (this.queuedBytes > this.#limits.sendQueueBytesMax || !this.#memory.take(bytes.length)) {
      this.#events.onQueueFull(stream);
      return;
    }
    const queue = (stream.queue ??= new StreamSendQueue());
    queue.push(bytes);
    this.queuedBytes += bytes.length;
    if (stream.sendWindow > 0) this.#schedule(stream);
  }

  /**
   * Handles a new SETTINGS_INITIAL_WINDOW_SIZE of the peer. Returns false if a window becomes too
   * large.
   */
  changeInitialWindow(streams: Iterable<Stream>, size: number): boolean {
    const change = size - this.initialWindow;
    this.initialWindow = size;
    for (const stream of streams) {
      stream.sendWindow += change;
      if (stream.sendWindow > WINDOW_BYTES_MAX) return false;
      if (stream.queue !== undefined && stream.sendWindow > 0) this.#schedule(stream);
    }
    return true;
  }

  /** Enlarges the window of a stream. Returns false if it becomes too large. */
  grantStream(stream: Stream, increment: number): boolean {
    stream.sendWindow += increment;
    if (stream.sendWindow > WINDOW_BYTES_MAX) return false;
    if (stream.queue !== undefined && stream.sendWindow > 0) this.#schedule(stream);
    return true;
  }

  /** Enlarges the window of the connection. Returns false if it becomes too large. */
  grantConnection(increment: number): boolean {
    this.window += increment;
    if (this.window > WINDOW_BYTES_MAX) return false;
    if (this.#first !== undefined) this.#events.onDirty();
    return true;
  }

  /** Drops the waiting data of a stream that has ended. */
  forget(stream: Stream): void {
    if (stream.queue === undefined) return;
    this.#release(stream.queue.bytes);
    stream.queue = undefined;
    // The stream may still be in the list of those that can send. It has no queue, so it is
    // skipped there.
  }

  /**
   * Moves waiting data into the output, as far as the windows and the socket allow. It is called
   * at the end of each turn in which something has changed.
   */
  pump(): void {
    while (this.#first !== undefined && this.window > 0 && !this.isCongested) {
      const stream = this.#first;
      this.#first = stream.nextScheduled;
      if (this.#first === undefined) this.#last = undefined;
      stream.nextScheduled = undefined;
      stream.isScheduled = false;
      if (stream.queue !== undefined && stream.sendWindow > 0) this.#sendFrom(stream, stream.queue);
      if (this.output.wantsEarlyWrite) this.output.flush();
    }
  }

  #sendFrom(stream: Stream, queue: StreamSendQueue): void {
    const { output } = this;
    const length = Math.min(queue.bytes, stream.sendWindow, this.window, FRAME_BYTES_DEFAULT);
    const last = length === queue.bytes;
    const flags = last && queue.ended && queue.trailers === undefined ? FLAG_END_STREAM : 0;
    stream.sendWindow -= length;
    this.window -= length;
    this.#release(length);
    stream.stalledAtMs = 0;
    // A frame that a window has cut short earns nothing for the peer. Otherwise a peer could pay
    // for tiny windows with the frames that they cause.
    if (last || length === FRAME_BYTES_DEFAULT) this.#earn();
    if (length <= COPIED_BYTES_MAX) {
      const place = output.data(stream.id, length, flags);
      queue.copyTo(output.buffer, place, length);
    } else {
      output.reserve(HTTP2_FRAME_HEADER_BYTES);
      output.header(length, FrameType.data, flags, stream.id);
      for (let left = length; left > 0;) {
        const view = queue.take(left);
        output.piece(view);
        left -= view.length;
      }
    }
    if (!last) {
      if (stream.sendWindow > 0) this.#schedule(stream);
    } else {
      stream.queue = undefined;
      if (queue.ended) {
        const { trailers } = queue;
        if (trailers !== undefined) this.headers(stream.id, trailers.template, trailers.fields, true);
        this.#events.onLocalEnd(stream);
        return;
      }
    }
    if (stream.wantsWritable && stream.queuedBytes < WRITABLE_BYTES) {
      stream.wantsWritable = false;
      stream.listener.onWritable();
    }
  }

  #release(bytes: number): void {
    this.queuedBytes -= bytes;
    this.#memory.give(bytes);
  }

  #schedule(stream: Stream): void {
    this.#events.onDirty();
    if (stream.isScheduled) return;
    stream.isScheduled = true;
    if (this.#last === undefined) this.#first = stream;
    else this.#last.nextScheduled = stream;
    this.#last = stream;
  }

  /**
   * Gives the peer credit for a full DATA frame: for one WINDOW_UPDATE of the stream, and one of
   * the connection.
   */
  #earn(): void {
    this.#controlBudget.earn();
    this.#controlBudget.earn();
  }

  #number(type: number, streamId: number, value: number): void {
    const { output } = this;
    output.reserve(HTTP2_FRAME_HEADER_BYTES + 4);
    output.header(4, type, 0, streamId);
    output.position = output.buffer.writeUInt32BE(value, output.position);
    this.#events.onDirty();
  }

  #encode(template: HeaderTemplate | undefined, fields: readonly string[] | undefined, target: Uint8Array, at: number): number {
    const { encoder } = this;
    at = encoder.begin(target, at);
    if (template !== undefined) at = encoder.template(template, target, at);
    if (fields !== undefined) {
      for (let i = 0; i < fields.length; i += 2) at = encoder.field(fields[i]!, fields[i + 1]!, false, target, at);
    }
    return at;
  }

  /**
   * Sends a block that may not fit into one frame, as HEADERS and CONTINUATION frames with nothing
   * in between.
   */
  #longHeaders(streamId: number, block: Buffer, stop: number, end: boolean): void {
    const { output } = this;
    let type: number = FrameType.headers;
    for (let at = 0; at === 0 || at < stop;) {
      const length = Math.min(stop - at, FRAME_BYTES_DEFAULT);
      const flags = (at + length === stop ? FLAG_END_HEADERS : 0) | (at === 0 && end ? FLAG_END_STREAM : 0);
      output.reserve(HTTP2_FRAME_HEADER_BYTES + length);
      output.header(length, type, flags, streamId);
      block.copy(output.buffer, output.position, at, at + length);
      output.position += length;
      at += length;
      type = FrameType.continuation;
    }
  }
}
