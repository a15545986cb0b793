/**
 * An HTTP/2 stream (RFC 9113, section 5), as seen by the layer above. Its state is two flags that
 * record whether each side has ended. `Sender` implements outbound flow control, and `Http2Connection`
 * inbound flow control.
 */
import type { Socket } from "node:net";
import type { HeaderTemplate } from "../hpack/encoder.ts";
import type { HeaderBlock } from "../hpack/header-field.ts";
import { FLAG_END_STREAM } from "./protocol.ts";
import type { StreamSendQueue } from "./send-queue.ts";
import type { OutputBuffer } from "./output-buffer.ts";

/**
 * Events that a stream reports to the layer above. They are delivered in frame order, and never
 * after the stream has closed.
 */
export interface StreamListener {
  /** Called for response headers (client) or trailers. `end` means that nothing follows. */
  onHeaders(block: HeaderBlock, end: boolean): void;
  /**
   * Called for data at source[start, end), which may be empty at the end of the stream. The data
   * counts against the windows until it is released with `consumed`.
   */
  onData(source: Buffer, start: number, end: number, last: boolean): void;
  /**
   * Called when the queue has mostly drained and `send` can be used again. Requires `wantsWritable`
   * to be set.
   */
  onWritable(): void;
  /**
   * Called when the stream ends abnormally: the peer reset it, we reset it because of the peer, or
   * the connection was lost.
   */
  onReset(reset: StreamReset): void;
}

/** Why a stream ended abnormally. */
export interface StreamReset {
  /** An error code from RFC 9113, section 7. */
  readonly code: number;
  readonly by: "us" | "peer" | "network";
  /**
   * Whether the peer guarantees that it did not process the request, through REFUSED_STREAM or a
   * GOAWAY with a lower last stream ID.
   */
  readonly unprocessed: boolean;
  readonly reason: string;
}

/** A stream's interface to the sending half of its connection. `Sender` documents the members. */
export interface StreamSender {
  readonly output: OutputBuffer;
  readonly queuedBytes: number;
  headers(streamId: number, template: HeaderTemplate | undefined, fields: readonly string[] | undefined, end: boolean): void;
  reserveData(stream: Stream, length: number, flags: number, referencedBytes: number): number;
  enqueue(stream: Stream, bytes: Uint8Array): void;
  endOfStream(streamId: number): void;
}

/** What a stream and its listener may do with their connection. `Http2Connection` documents the members. */
export interface StreamConnection {
  readonly socket: Socket;
  readonly sender: StreamSender;
  flush(): void;
  onLocalEnd(stream: Stream): void;
  onConsumed(stream: Stream, bytes: number): void;
  resetStream(stream: Stream, code: number): void;
  failStream(stream: Stream, code: number, reason: string): void;
  abort(cause: unknown): void;
  chargeReset(): void;
  chargeInflation(compressedBytes: number, inflatedBytes: number): boolean;
}

export class Stream {
  readonly id: number;
  readonly connection: StreamConnection;
  listener: StreamListener;
  /** How many bytes the peer allows us to send. Can be negative after the peer changes its settings. */
  sendWindow: number;
  /** How many bytes the peer may still send. */
  receiveWindow: number;
  /** Whether we have sent END_STREAM. */
  localEnded = false;
  /** Whether the peer has sent END_STREAM. */
  remoteEnded = false;
  isClosed = false;
  /** Whether the request or response headers have arrived. Any further HEADERS are trailers. */
  headersReceived = false;
  /** Whether we have sent or queued any data. */
  hasSentData = false;
  /** Bytes still expected according to content-length, or -1. */
  contentRemaining = -1;
  /**
   * `unconsumed`: bytes received but not yet consumed. `ungranted`: bytes consumed but not yet
   * returned to the window.
   */
  unconsumed = 0;
  ungranted = 0;
  queue: StreamSendQueue | undefined = undefined;
  /** Whether the stream is on the sender's send list. */
  isScheduled = false;
  nextScheduled: Stream | undefined = undefined;
  /** Owned by StreamTable. */
  nextInBucket: Stream | undefined = undefined;
  wantsWritable = false;
  /** When a check first found the queued data stalled, or 0 if no data is queued. */
  stalledAtMs = 0;

  constructor(connection: StreamConnection, id: number, listener: StreamListener, sendWindow: number, receiveWindow: number) {
    this.connection = connection;
    this.id = id;
    this.listener = listener;
    this.sendWindow = sendWindow;
    this.receiveWindow = receiveWindow;
  }

  /** Bytes passed to `write` that have not been framed yet. */
  get queuedBytes(): number {
    return this.queue === undefined ? 0 : this.queue.bytes;
  }

  /**
   * Sends a header block: the template's fields, then `fields` (alternating names and values). With
   * `end`, nothing follows it.
   */
  sendHeaders(template: HeaderTemplate | undefined, fields: readonly string[] | undefined, end: boolean): void {
    if (this.isClosed || this.localEnded) return;
    this.connection.sender.headers(this.id, template, fields, end);
    if (end) this.connection.onLocalEnd(this);
  }

  /**
   * Reserves `length` bytes of data in the output and returns their offset in
   * `connection.sender.output.buffer`. The data must fit in one frame. Returns -1 if the data has
   * to wait, in which case the caller uses `write`.
   *
   * The caller must fill the space before anything else is sent and then, with `end`, call
   * `commitEnd`. No space is reserved for the last `referencedBytes` bytes: they follow as a separate
   * segment (OutputBuffer.appendSegment) once the rest is filled.
   */
  reserveData(length: number, end: boolean, referencedBytes = 0): number {
    if (this.isClosed || this.localEnded) return -1;
    this.hasSentData = true;
    return this.connection.sender.reserveData(this, length, end ? FLAG_END_STREAM : 0, referencedBytes);
  }

  /** Signals that the space from `reserveData(length, true)` is filled, which ends our side of the stream. */
  commitEnd(): void {
    this.connection.onLocalEnd(this);
  }

  /** Sends data as soon as the windows and the socket allow. The bytes must not be modified afterward. */
  write(bytes: Uint8Array): void {
    if (this.isClosed || this.localEnded) return;
    this.hasSentData = true;
    this.connection.sender.enqueue(this, bytes);
  }

  /** Ends our side of the stream after the queued data, with optional trailers. */
  end(template?: HeaderTemplate, fields?: readonly string[]): void {
    if (this.isClosed || this.localEnded) return;
    const hasTrailers = template !== undefined || fields !== undefined;
    if (this.queue !== undefined) {
      this.queue.ended = true;
      this.queue.trailers = hasTrailers ? { template, fields } : undefined;
      return;
    }
    if (hasTrailers) this.connection.sender.headers(this.id, template, fields, true);
    else this.connection.sender.endOfStream(this.id);
    this.connection.onLocalEnd(this);
  }

  /** Returns processed bytes to the flow-control window, so that the peer may send as many again. */
  consumed(bytes: number): void {
    this.connection.onConsumed(this, bytes);
  }

  /** Resets the stream locally, without notifying the listener. */
  reset(code: number): void {
    this.connection.resetStream(this, code);
  }
}
