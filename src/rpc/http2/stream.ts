/**
 * One stream of a connection (RFC 9113, section 5), as the layer above sees it. Its state is two
 * flags, which say for each side whether it has ended. `Sender` has the flow control for sent
 * data, and `Connection` that for received data.
 */
import type { HeaderTemplate } from "../hpack/encoder.ts";
import type { HeaderBlock } from "../hpack/header-field.ts";
import type { Http2Connection } from "./connection.ts";
import { FLAG_END_STREAM } from "./protocol.ts";
import type { StreamSendQueue } from "./send-queue.ts";

/**
 * The events that a stream reports to the layer above. They come in the order of the frames, and
 * never after the stream has ended.
 */
export interface StreamListener {
  /**
   * Called for the head of a response (client) or for trailers. `end` means that nothing follows.
   */
  onHeaders(block: HeaderBlock, end: boolean): void;
  /**
   * Called for data at source[start, end), which may be empty at the end of the stream. The data
   * counts against the windows until `consumed` was called with the same number of bytes.
   */
  onData(source: Buffer, start: number, end: number, last: boolean): void;
  /**
   * Called when most of the waiting data was sent, so that `send` can be used again. This happens
   * only if `wantsWritable` was set.
   */
  onWritable(): void;
  /**
   * Called when the stream did not end normally. It was reset by the peer, or by this side because
   * of the peer, or the connection was lost.
   */
  onReset(reset: StreamReset): void;
}

/** Why a stream did not end normally. */
export interface StreamReset {
  /** A code of RFC 9113, section 7. */
  readonly code: number;
  readonly by: "us" | "peer" | "network";
  /**
   * It is true if the peer promises that it has not processed the request. It did so with
   * REFUSED_STREAM, or with a GOAWAY whose last id is lower.
   */
  readonly unprocessed: boolean;
  readonly reason: string;
}

/** One stream. */
export class Stream {
  readonly id: number;
  readonly connection: Http2Connection;
  listener: StreamListener;
  /**
   * How many bytes the peer allows us to send. The number can be negative after a change of the
   * peer's settings.
   */
  sendWindow: number;
  /** How many bytes the peer may still send. */
  receiveWindow: number;
  /** It is true if this side has sent END_STREAM. */
  localEnded = false;
  /** It is true if the peer has sent END_STREAM. */
  remoteEnded = false;
  isClosed = false;
  /**
   * It is true if the head of the request or response was received. The next HEADERS are then
   * trailers.
   */
  headReceived = false;
  /** How many bytes must still follow according to content-length, or -1. */
  contentLeft = -1;
  /**
   * `unconsumed`: bytes that were received and not consumed yet. `ungranted`: bytes that were
   * consumed and not given back to the window yet.
   */
  unconsumed = 0;
  ungranted = 0;
  queue: StreamSendQueue | undefined = undefined;
  /** It is true while the stream is in the sender's list of streams that can send. */
  isScheduled = false;
  nextScheduled: Stream | undefined = undefined;
  /** This belongs to StreamTable. */
  nextInBucket: Stream | undefined = undefined;
  wantsWritable = false;
  /**
   * When a check first found that the waiting data makes no progress. It is 0 if no data waits.
   */
  stalledAtMs = 0;

  constructor(
    connection: Http2Connection,
    id: number,
    listener: StreamListener,
    windows: { readonly send: number; readonly receive: number },
  ) {
    this.connection = connection;
    this.id = id;
    this.listener = listener;
    this.sendWindow = windows.send;
    this.receiveWindow = windows.receive;
  }

  /** The bytes that were given to `write` and are not in a frame yet. */
  get queuedBytes(): number {
    return this.queue === undefined ? 0 : this.queue.bytes;
  }

  /**
   * Sends a header block. With `end`, nothing follows it. `fields` has names and values in turn,
   * which follow those of the template.
   */
  sendHeaders(template: HeaderTemplate | undefined, fields: readonly string[] | undefined, end: boolean): void {
    if (this.isClosed || this.localEnded) return;
    this.connection.sender.headers(this.id, template, fields, end);
    if (end) this.connection.onLocalEnd(this);
  }

  /**
   * Makes room for `length` bytes of data in the output and returns its position in
   * `connection.sender.output.buffer`. The data must fit into one frame. Returns -1 if it has to
   * wait; the caller then uses `write`.
   *
   * The caller must fill the room before anything else is sent. With `end`, it then calls
   * `filledToEnd`. There is no room for the last `referenced` bytes. They follow as a separate
   * piece (Output.piece) when the others are filled.
   */
  room(length: number, end: boolean, referenced = 0): number {
    if (this.isClosed || this.localEnded) return -1;
    return this.connection.sender.room(this, length, end ? FLAG_END_STREAM : 0, referenced);
  }

  /** Tells that the room from `room(length, true)` is filled. This side has then ended. */
  filledToEnd(): void {
    this.connection.onLocalEnd(this);
  }

  /** Sends data as soon as the windows and the socket allow. It must not change afterwards. */
  write(bytes: Uint8Array): void {
    if (this.isClosed || this.localEnded) return;
    this.connection.sender.enqueue(this, bytes);
  }

  /** Ends this side behind the waiting data, with trailers if they are given. */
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

  /**
   * Notes that the layer above has processed this many bytes, so that the peer may send as many
   * more.
   */
  consumed(bytes: number): void {
    this.connection.onConsumed(this, bytes);
  }

  /** Resets the stream from this side. The listener is not told. */
  reset(code: number): void {
    this.connection.resetStream(this, code);
  }
}
