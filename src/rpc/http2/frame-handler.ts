/**
 * Validation and handling of each frame type (RFC 9113, sections 5.1, 6 and 8.1). A stream error
 * resets the stream, and a connection error closes the connection. Overhead frames, which do no
 * useful work, are charged to the connection's budget.
 */
import type { HeaderBlock } from "../hpack/header-field.ts";
import type { Http2Connection } from "./connection.ts";
import type { FrameSink } from "./frame-reader.ts";
import { parseMessageHead, validateRequestHead, validateResponseHead, validateTrailers } from "./message-head.ts";
import * as protocol from "./protocol.ts";
import type { Stream } from "./stream.ts";
import { GOAWAY_REASON_BYTES_MAX } from "../limits.ts";

const { ENHANCE_YOUR_CALM, FLOW_CONTROL_ERROR, FRAME_SIZE_ERROR, PROTOCOL_ERROR, STREAM_CLOSED } = protocol.Http2ErrorCode;

export class FrameHandler implements FrameSink {
  readonly #connection: Http2Connection;
  /** The header block that is awaiting END_HEADERS: its stream (0 if none), flags and fragments. */
  #blockStreamId = 0;
  #blockFlags = 0;
  #fragments: Buffer[] = [];
  #fragmentBytes = 0;

  constructor(connection: Http2Connection) {
    this.#connection = connection;
  }

  onFrame(type: number, flags: number, streamId: number, source: Buffer, start: number, end: number): boolean {
    const connection = this.#connection;
    if (!connection.settingsReceived && type !== protocol.FrameType.settings)
      return connection.fail(PROTOCOL_ERROR, "first frame is not SETTINGS");
    if (this.#blockStreamId === 0) connection.framesReceived++;
    else if (type !== protocol.FrameType.continuation || streamId !== this.#blockStreamId)
      return connection.fail(PROTOCOL_ERROR, "header block interrupted by another frame");
    switch (type) {
      case protocol.FrameType.data:
        return this.#onData(flags, streamId, source, start, end);
      case protocol.FrameType.headers:
        return this.#onHeaders(flags, streamId, source, start, end);
      case protocol.FrameType.windowUpdate:
        return this.#onWindowUpdate(streamId, source, start, end);
      case protocol.FrameType.rstStream:
        return this.#onRstStream(streamId, source, start, end);
      case protocol.FrameType.settings:
        return this.#onSettings(flags, streamId, source, start, end);
      case protocol.FrameType.ping:
        return this.#onPing(flags, streamId, source, start, end);
      case protocol.FrameType.goaway:
        return this.#onGoaway(streamId, source, start, end);
      case protocol.FrameType.continuation:
        return this.#onContinuation(flags, source, start, end);
      case protocol.FrameType.pushPromise:
        return connection.fail(PROTOCOL_ERROR, "PUSH_PROMISE is not enabled");
      case protocol.FrameType.priority:
        return this.#onPriority(streamId, end - start);
      default:
        return this.#chargeOverhead();
    }
  }

  onFrameTooLarge(length: number): void {
    this.#connection.fail(FRAME_SIZE_ERROR, `frame of ${length} bytes exceeds the maximum frame size`);
  }

  /** Takes one token from the overhead frame budget, and closes the connection if it is exhausted. */
  #chargeOverhead(): boolean {
    return this.#connection.controlBudget.spend() || this.#connection.fail(ENHANCE_YOUR_CALM, "too many overhead frames");
  }

  /** Returns whether the stream was never opened. */
  #isIdle(streamId: number): boolean {
    const isClientInitiated = (streamId & 1) === 1;
    // Servers never open streams here, so an even ID, including 0, is always idle.
    return !isClientInitiated || streamId > this.#connection.lastStreamId;
  }

  #resetForError(stream: Stream, code: number, reason: string): boolean {
    this.#connection.failStream(stream, code, reason);
    return this.#connection.chargeReset();
  }

  #onData(flags: number, streamId: number, source: Buffer, start: number, end: number): boolean {
    const connection = this.#connection;
    const length = end - start;
    const stream = connection.streams.get(streamId);
    if (!connection.receiveWindow.onReceived(length))
      return connection.fail(FLOW_CONTROL_ERROR, "connection flow-control window exceeded");
    if ((flags & protocol.FLAG_PADDED) !== 0) {
      const padding = length === 0 ? 1 : source[start]! + 1;
      if (padding > length) return connection.fail(PROTOCOL_ERROR, "padding exceeds frame length");
      end -= padding - 1;
      start++;
    }
    if (stream === undefined) {
      connection.onRead(length);
      return this.#onClosedStream(streamId, length);
    }
    const last = (flags & protocol.FLAG_END_STREAM) !== 0;
    stream.receiveWindow -= length;
    if (stream.receiveWindow < 0) {
      connection.onRead(length);
      return this.#resetForError(stream, FLOW_CONTROL_ERROR, "stream flow-control window exceeded");
    }
    if (stream.remoteEnded || !stream.headersReceived) {
      connection.onRead(length);
      const code = stream.remoteEnded ? STREAM_CLOSED : PROTOCOL_ERROR;
      return this.#resetForError(stream, code, "DATA before HEADERS or after END_STREAM");
    }
    stream.unconsumed += length;
    connection.replenishWindow();
    const padding = length - (end - start);
    if (padding > 0) stream.consumed(padding);
    if (end === start && !last && !this.#chargeOverhead()) return false;
    if (end > start) connection.controlBudget.earn();
    if (stream.contentRemaining >= 0) {
      stream.contentRemaining -= end - start;
      if (stream.contentRemaining < 0 || (last && stream.contentRemaining > 0))
        return this.#resetForError(stream, PROTOCOL_ERROR, "body length does not match content-length");
    }
    if (last) stream.remoteEnded = true;
    stream.listener.onData(source, start, end, last);
    if (last) connection.onRemoteEnd(stream);
    return !connection.isClosed;
  }

  /**
   * Charges for data on a stream that this side has reset. Up to the stream's window is free,
   * because it may already have been in flight.
   */
  #chargeLateData(bytes: number): boolean {
    const connection = this.#connection;
    if (bytes === 0 || bytes > connection.lateBytes) return this.#chargeOverhead();
    connection.lateBytes -= bytes;
    return true;
  }

  /** Handles a frame for a stream that is not open: DATA with this many bytes, or HEADERS. */
  #onClosedStream(streamId: number, bytes: number): boolean {
    const connection = this.#connection;
    if (this.#isIdle(streamId)) return connection.fail(PROTOCOL_ERROR, "frame on an idle stream");
    // A client may reset streams at any time, so it discards frames that were in flight.
    if (!connection.isServer) return this.#chargeLateData(bytes);
    switch (connection.closedStreams.lookUp(streamId)) {
      case "ended":
        return connection.fail(STREAM_CLOSED, "frame on a closed stream");
      case "skipped":
        return connection.fail(PROTOCOL_ERROR, "frame on a stream that was never opened");
      case "forgotten":
        connection.sender.rstStream(streamId, STREAM_CLOSED);
        return this.#chargeOverhead();
      case "reset":
        return this.#chargeLateData(bytes);
    }
  }

  #onHeaders(flags: number, streamId: number, source: Buffer, start: number, end: number): boolean {
    const connection = this.#connection;
    if (streamId === 0) return connection.fail(PROTOCOL_ERROR, "HEADERS on stream 0");
    if ((flags & (protocol.FLAG_PADDED | protocol.FLAG_PRIORITY)) !== 0) {
      const length = end - start;
      const fixedBytes = ((flags & protocol.FLAG_PADDED) !== 0 ? 1 : 0) + ((flags & protocol.FLAG_PRIORITY) !== 0 ? 5 : 0);
      const padding = (flags & protocol.FLAG_PADDED) !== 0 && length > 0 ? source[start]! : 0;
      if (fixedBytes > length) return connection.fail(FRAME_SIZE_ERROR, "HEADERS too short for its flags");
      if (fixedBytes + padding > length) return connection.fail(PROTOCOL_ERROR, "padding exceeds frame length");
      start += fixedBytes;
      end -= padding;
    }
    if ((flags & protocol.FLAG_END_HEADERS) !== 0) return this.#onBlock(streamId, flags, source, start, end);
    this.#blockStreamId = streamId;
    this.#blockFlags = flags;
    return this.#addFragment(source, start, end);
  }

  #onContinuation(flags: number, source: Buffer, start: number, end: number): boolean {
    if (this.#blockStreamId === 0) return this.#connection.fail(PROTOCOL_ERROR, "CONTINUATION without HEADERS");
    if (!this.#addFragment(source, start, end)) return false;
    if ((flags & protocol.FLAG_END_HEADERS) === 0) return true;
    const block = Buffer.concat(this.#fragments, this.#fragmentBytes);
    const streamId = this.#blockStreamId;
    this.#blockStreamId = 0;
    this.#fragments = [];
    this.#fragmentBytes = 0;
    this.#connection.isInBlock = false;
    return this.#onBlock(streamId, this.#blockFlags, block, 0, block.length);
  }

  #addFragment(source: Buffer, start: number, end: number): boolean {
    const { limits } = this.#connection;
    this.#connection.isInBlock = true;
    // Copy, because a view would pin the socket's entire buffer until the block is complete.
    this.#fragments.push(Buffer.from(source.subarray(start, end)));
    this.#fragmentBytes += end - start;
    if (this.#fragmentBytes > limits.maxHeaderBlockBytes || this.#fragments.length > limits.maxContinuationFrames + 1)
      return this.#connection.fail(ENHANCE_YOUR_CALM, "header block too large");
    return true;
  }

  #onBlock(streamId: number, flags: number, source: Buffer, start: number, end: number): boolean {
    const connection = this.#connection;
    if (end - start > connection.limits.maxHeaderBlockBytes) return connection.fail(ENHANCE_YOUR_CALM, "header block too large");
    // Decode every block, even for a closed stream, to keep both sides' HPACK tables in sync.
    const block = connection.decoder.decode(source, start, end);
    if (block === undefined) return connection.fail(protocol.Http2ErrorCode.COMPRESSION_ERROR, connection.decoder.error);
    const last = (flags & protocol.FLAG_END_STREAM) !== 0;
    const stream = connection.streams.get(streamId);
    if (stream === undefined) {
      if (connection.isServer && (streamId & 1) === 1 && streamId > connection.lastStreamId)
        return this.#onRequest(streamId, block, last);
      return this.#onClosedStream(streamId, 0);
    }
    if (stream.remoteEnded) return this.#resetForError(stream, STREAM_CLOSED, "HEADERS after END_STREAM");
    const head = parseMessageHead(block);
    if (stream.headersReceived) {
      const violation = !last ? "trailers without END_STREAM" : validateTrailers(head);
      if (violation !== "") return this.#resetForError(stream, PROTOCOL_ERROR, violation);
      if (stream.contentRemaining > 0) return this.#resetForError(stream, PROTOCOL_ERROR, "body is shorter than content-length");
    } else {
      const violation = validateResponseHead(head);
      if (violation !== "") return this.#resetForError(stream, PROTOCOL_ERROR, violation);
      // An informational (1xx) response is not the final response.
      if (head.status < 200)
        return last
          ? this.#resetForError(stream, PROTOCOL_ERROR, "stream ended before the final response")
          : this.#chargeOverhead();
      stream.headersReceived = true;
      connection.hasResponded = true;
      stream.contentRemaining = last ? -1 : head.contentLength;
    }
    connection.controlBudget.earn();
    if (last) stream.remoteEnded = true;
    stream.listener.onHeaders(block, last);
    if (last) connection.onRemoteEnd(stream);
    return !connection.isClosed;
  }

  #onRequest(streamId: number, block: HeaderBlock, last: boolean): boolean {
    const connection = this.#connection;
    connection.lastStreamId = streamId;
    const head = parseMessageHead(block);
    // Fields beyond the limit were dropped, so a required field that appears to be missing may have
    // been among them.
    const violation = validateRequestHead(head);
    let rejectionCode = -1;
    if (violation !== "") rejectionCode = block.oversized ? ENHANCE_YOUR_CALM : PROTOCOL_ERROR;
    else if (last && head.contentLength > 0) rejectionCode = PROTOCOL_ERROR;
    else if (!connection.canOpen(streamId)) rejectionCode = protocol.Http2ErrorCode.REFUSED_STREAM;
    if (rejectionCode >= 0) {
      connection.closedStreams.add(streamId, true);
      connection.sender.rstStream(streamId, rejectionCode);
      return this.#connection.chargeReset();
    }
    const stream = connection.onRequest(streamId, block, last);
    if (!last) stream.contentRemaining = head.contentLength;
    return !connection.isClosed;
  }

  #onRstStream(streamId: number, source: Buffer, start: number, end: number): boolean {
    const connection = this.#connection;
    if (end - start !== 4) return connection.fail(FRAME_SIZE_ERROR, "invalid RST_STREAM length");
    if (this.#isIdle(streamId)) return connection.fail(PROTOCOL_ERROR, "RST_STREAM for an idle stream");
    const stream = connection.streams.get(streamId);
    if (stream === undefined) return this.#chargeOverhead();
    const code = source.readUInt32BE(start);
    connection.onPeerReset(stream, code, code === protocol.Http2ErrorCode.REFUSED_STREAM, "stream reset by peer");
    // A client that resets a stream before any response causes wasted work, and is charged. After a response, a reset is an
    // ordinary way to end a call, which etcd's KeepAliveOnce() uses.
    return connection.isServer && !stream.hasSentData ? connection.chargeReset() : !connection.isClosed;
  }

  #onWindowUpdate(streamId: number, source: Buffer, start: number, end: number): boolean {
    const connection = this.#connection;
    if (end - start !== 4) return connection.fail(FRAME_SIZE_ERROR, "invalid WINDOW_UPDATE length");
    if (!this.#chargeOverhead()) return false;
    const increment = source.readUInt32BE(start) & 0x7fff_ffff;
    if (streamId === 0) {
      if (increment === 0) return connection.fail(PROTOCOL_ERROR, "WINDOW_UPDATE with zero increment");
      if (connection.sender.grantConnection(increment)) return true;
      return connection.fail(FLOW_CONTROL_ERROR, "connection flow-control window overflow");
    }
    const stream = connection.streams.get(streamId);
    if (stream === undefined)
      return this.#isIdle(streamId) ? connection.fail(PROTOCOL_ERROR, "WINDOW_UPDATE for an idle stream") : true;
    if (increment === 0) return this.#resetForError(stream, PROTOCOL_ERROR, "WINDOW_UPDATE with zero increment");
    if (!connection.sender.grantStream(stream, increment))
      return this.#resetForError(stream, FLOW_CONTROL_ERROR, "stream flow-control window overflow");
    return true;
  }

  #onSettings(flags: number, streamId: number, source: Buffer, start: number, end: number): boolean {
    const connection = this.#connection;
    const length = end - start;
    if (streamId !== 0) return connection.fail(PROTOCOL_ERROR, "SETTINGS on a stream");
    if ((flags & protocol.FLAG_ACK) !== 0) {
      if (length !== 0) return connection.fail(FRAME_SIZE_ERROR, "SETTINGS acknowledgment with a payload");
      if (!connection.settingsReceived) return connection.fail(PROTOCOL_ERROR, "first frame is not SETTINGS");
      if (!this.#chargeOverhead()) return false;
      connection.settingsAcknowledged = true;
      return true;
    }
    if (length % 6 !== 0) return connection.fail(FRAME_SIZE_ERROR, "invalid SETTINGS length");
    if (!this.#chargeOverhead()) return false;
    // Only the last value counts (RFC 9113, section 6.5.3), so a frame with many changes costs only
    // one pass over the streams.
    let initialWindow = -1;
    for (let offset = start; offset < end; offset += 6) {
      const id = source.readUInt16BE(offset);
      const value = source.readUInt32BE(offset + 2);
      if (id === protocol.Http2Setting.enablePush && (value > 1 || (value === 1 && !connection.isServer)))
        return connection.fail(PROTOCOL_ERROR, "invalid ENABLE_PUSH");
      if (id === protocol.Http2Setting.initialWindowSize && value > protocol.WINDOW_BYTES_MAX)
        return connection.fail(FLOW_CONTROL_ERROR, "INITIAL_WINDOW_SIZE too large");
      if (id === protocol.Http2Setting.maxFrameSize && (value < protocol.FRAME_BYTES_DEFAULT || value > protocol.FRAME_BYTES_MAX))
        return connection.fail(PROTOCOL_ERROR, "invalid MAX_FRAME_SIZE");
      if (id === protocol.Http2Setting.headerTableSize) connection.sender.encoder.setMaxTableBytes(value);
      else if (id === protocol.Http2Setting.maxConcurrentStreams) connection.maxPeerStreams = value;
      else if (id === protocol.Http2Setting.initialWindowSize) initialWindow = value;
    }
    if (initialWindow >= 0 && !connection.sender.changeInitialWindow(connection.streams.values(), initialWindow))
      return connection.fail(FLOW_CONTROL_ERROR, "stream flow-control window overflow");
    connection.sender.settingsAck();
    connection.onSettings();
    return !connection.isClosed;
  }

  #onPing(flags: number, streamId: number, source: Buffer, start: number, end: number): boolean {
    const connection = this.#connection;
    if (streamId !== 0) return connection.fail(PROTOCOL_ERROR, "PING on a stream");
    if (end - start !== 8) return connection.fail(FRAME_SIZE_ERROR, "invalid PING length");
    if (!this.#chargeOverhead()) return false;
    if ((flags & protocol.FLAG_ACK) !== 0) connection.onPingAck();
    else connection.sender.ping(true, source, start);
    return !connection.isClosed;
  }

  #onGoaway(streamId: number, source: Buffer, start: number, end: number): boolean {
    const connection = this.#connection;
    if (streamId !== 0) return connection.fail(PROTOCOL_ERROR, "GOAWAY on a stream");
    if (end - start < 8) return connection.fail(FRAME_SIZE_ERROR, "GOAWAY too short");
    if (!this.#chargeOverhead()) return false;
    const lastStreamId = source.readUInt32BE(start) & 0x7fff_ffff;
    const reason = source.toString("utf8", start + 8, Math.min(end, start + 8 + GOAWAY_REASON_BYTES_MAX));
    connection.onGoaway(lastStreamId, source.readUInt32BE(start + 4), reason);
    return !connection.isClosed;
  }

  /** Validates and then ignores PRIORITY, which is deprecated (RFC 9113, section 5.3). */
  #onPriority(streamId: number, length: number): boolean {
    const connection = this.#connection;
    if (streamId === 0) return connection.fail(PROTOCOL_ERROR, "PRIORITY on stream 0");
    if (length === 5) return this.#chargeOverhead();
    const stream = connection.streams.get(streamId);
    if (stream === undefined) return connection.fail(FRAME_SIZE_ERROR, "invalid PRIORITY length");
    return this.#resetForError(stream, FRAME_SIZE_ERROR, "invalid PRIORITY length");
  }
}
