/**
 * One HTTP/2 connection, server or client (RFC 9113). This file covers its lifecycle, its streams
 * and the receive path. `Sender` handles sending, `Http2FrameReader` splits the input into frames,
 * and `FrameHandler` has the rules for each frame type.
 *
 * No input from the peer causes an exception. Either the frame is handled, or the stream is reset,
 * or the connection is closed with a GOAWAY. An exception, such as a failed assertion, is therefore
 * a bug. It is caught where control enters the connection, and aborts that connection alone.
 */
import type { Socket } from "node:net";
import { assert } from "../../core/assert.ts";
import { HpackDecoder } from "../hpack/decoder.ts";
import type { HeaderBlock } from "../hpack/header-field.ts";
import { TokenBucket } from "./token-bucket.ts";
import { ClosedStreams } from "./closed-streams.ts";
import { Http2FrameReader, type FrameSink } from "./frame-reader.ts";
import { HTTP2_LINGER_MS, type Http2Limits } from "../limits.ts";
import {
  CLIENT_PREFACE,
  Http2ErrorCode,
  errorCodeName,
  HEADER_TABLE_BYTES_DEFAULT,
  Http2Setting,
  STREAM_ID_MAX,
  WINDOW_BYTES_DEFAULT,
} from "./protocol.ts";
import { ReceiveWindow } from "./receive-window.ts";
import { Sender } from "./sender.ts";
import { Http2Error, IGNORING_LISTENER, type Http2ConnectionEvents } from "./connection-events.ts";
import { Stream, type StreamListener, type StreamConnection } from "./stream.ts";
import type { WriteBatcher } from "./write-batcher.ts";
import { StreamTable } from "./stream-table.ts";

/** Maximum number of unacknowledged PINGs, which a silent peer would otherwise accumulate. */
const HTTP2_PINGS_IN_FLIGHT_MAX = 16;
/** Decompression up to this ratio is not charged, because ordinary data stays below it. */
const INFLATION_FREE_RATIO = 64;
/** Decompressed bytes beyond the free ratio that count as one overhead frame. */
const INFLATION_BYTES_PER_CHARGE = 256 << 10;

/**
 * Created once the socket is connected or, on a server, once the preface has been read. Sends its
 * SETTINGS immediately.
 */
export class Http2Connection implements StreamConnection {
  readonly socket: Socket;
  readonly isServer: boolean;
  readonly limits: Http2Limits;
  readonly sender: Sender;
  readonly decoder: HpackDecoder;
  readonly streams: StreamTable = new StreamTable();
  readonly closedStreams: ClosedStreams = new ClosedStreams();
  readonly receiveWindow: ReceiveWindow;
  readonly controlBudget: TokenBucket;
  readonly resetBudget: TokenBucket;
  /** The highest stream ID opened by the peer (server) or by this side (client). */
  lastStreamId = 0;
  /** The peer's SETTINGS_MAX_CONCURRENT_STREAMS. */
  maxPeerStreams: number = STREAM_ID_MAX;
  isClosed = false;
  /** Whether either side has sent GOAWAY, so that no new streams may be opened. */
  isDraining = false;
  settingsReceived = false;
  settingsAcknowledged = false;
  /** Whether a header block is partially received. */
  isInBlock = false;
  /** Number of complete frames received. All frames of a header block count as one. */
  framesReceived = 0;
  /** Whether anything was received since the last timeout check. */
  wasActive = false;
  /** Client: whether the server has responded to any request. */
  hasResponded = false;
  /** Bytes that may still be in flight for streams that this side has reset, based on their windows. */
  lateBytes = 0;
  readonly #events: Http2ConnectionEvents;
  readonly #batcher: WriteBatcher;
  readonly #reader: Http2FrameReader;
  #isDirty = false;
  #finalStreamId = STREAM_ID_MAX;
  /** Describes the error in the peer's GOAWAY, or is empty. */
  #goawayReason = "";
  readonly #pingCallbacks: (() => void)[] = [];
  #pingsSent = 0;

  constructor(options: {
    readonly socket: Socket;
    readonly isServer: boolean;
    readonly limits: Http2Limits;
    readonly batcher: WriteBatcher;
    readonly events: Http2ConnectionEvents;
    /** Creates the receiver of the frames, which validates them and drives this connection. */
    readonly createFrameSink: (connection: Http2Connection) => FrameSink;
  }) {
    const { socket, limits } = options;
    this.socket = socket;
    this.isServer = options.isServer;
    this.limits = limits;
    this.#batcher = options.batcher;
    this.#events = options.events;
    this.controlBudget = new TokenBucket(limits.controlFramesBurst, limits.controlFramesPerSecond);
    this.resetBudget = new TokenBucket(limits.resetsBurst, limits.resetsPerSecond);
    this.decoder = new HpackDecoder({ maxTableBytes: HEADER_TABLE_BYTES_DEFAULT, maxListBytes: limits.maxHeaderListBytes });
    this.sender = new Sender(socket, this.#batcher, limits, this.controlBudget, () => this.#onDirty());
    this.receiveWindow = new ReceiveWindow(limits);
    this.#reader = new Http2FrameReader(options.createFrameSink(this));
    socket.setNoDelay(true);
    socket.on("data", (chunk: Buffer) => this.receive(chunk));
    socket.on("drain", () => this.#onDrain());
    socket.on("end", () => this.#onSocketEnd());
    socket.on("error", (error) => this.#onSocketLost(error));
    socket.on("close", () => this.#onSocketLost(undefined));
    this.#sendPreface();
  }

  /**
   * Processes received bytes. The listener also calls this with the bytes that it read to detect
   * the protocol.
   */
  receive(chunk: Buffer): void {
    this.wasActive = true;
    if (this.isClosed) return;
    try {
      this.#reader.push(chunk);
      if (this.sender.isFlooded) this.#onFlooded();
    } catch (error) {
      this.abort(error);
    }
  }

  /** Server: applies backpressure. No further frame is processed until resume(). */
  pause(): void {
    if (this.isClosed) return;
    this.#reader.pause();
    this.socket.pause();
  }

  resume(): void {
    if (!this.#reader.isPaused) return;
    this.wasActive = true;
    try {
      this.#reader.resume();
      if (!this.isClosed && !this.#reader.isPaused && !this.sender.isFlooded) this.socket.resume();
    } catch (error) {
      this.abort(error);
    }
  }

  /** Client: whether a stream can be opened now. */
  get hasCapacity(): boolean {
    return !this.isDraining && !this.isClosed && this.streams.size < this.maxPeerStreams && this.lastStreamId < STREAM_ID_MAX - 2;
  }

  /**
   * Client: opens a stream. `hasCapacity` must be true. The caller must send the request headers
   * immediately, because stream IDs must be used in order.
   */
  openStream(listener: StreamListener): Stream {
    this.lastStreamId = this.lastStreamId === 0 ? 1 : this.lastStreamId + 2;
    const stream = new Stream(this, this.lastStreamId, listener, this.sender.initialWindow, this.limits.streamWindowBytes);
    this.streams.add(stream);
    if (this.lastStreamId >= STREAM_ID_MAX - 2) {
      // Stream IDs are exhausted (RFC 9113, section 5.1.1), so this is the last stream. No GOAWAY
      // is sent, because it would end this stream too.
      this.isDraining = true;
      this.#events.onGoaway?.(Http2ErrorCode.NO_ERROR, "stream IDs exhausted");
    }
    return stream;
  }

  /** Sends a PING and calls back when it is acknowledged. Does nothing if too many are outstanding. */
  ping(onAck: () => void): void {
    if (this.isClosed || this.#pingCallbacks.length >= HTTP2_PINGS_IN_FLIGHT_MAX) return;
    this.#pingCallbacks.push(onAck);
    const payload = Buffer.alloc(8);
    payload.writeUInt32BE(++this.#pingsSent % 0xffff_ffff, 4);
    this.sender.ping(false, payload, 0);
  }

  /**
   * Server: shuts the connection down gracefully: no new streams are allowed, but open ones may finish.
   *
   * A server still serves streams that are already in flight. It first sends a GOAWAY with the
   * maximum stream ID and, once the peer is known to have received that, a second one with the
   * actual last stream ID (RFC 9113, section 6.8).
   */
  drain(): void {
    if (this.isClosed || this.isDraining) return;
    this.isDraining = true;
    this.sender.goaway(STREAM_ID_MAX, Http2ErrorCode.NO_ERROR, "");
    this.ping(() => this.finishDrain());
  }

  /** Closes the connection immediately, resetting open streams. */
  close(code: number, reason: string): void {
    this.#shutdown(code, reason, code === Http2ErrorCode.NO_ERROR ? undefined : new Http2Error(code, "us", reason));
  }

  /** Destroys the socket without notifying the peer. */
  destroy(code: number, by: "us" | "network", reason: string, options?: ErrorOptions): void {
    if (!this.isClosed) this.#finish(new Http2Error(code, by, reason, options));
    this.socket.destroy();
  }

  /** Reports an internal error and destroys the connection, whose state can no longer be trusted. */
  abort(cause: unknown): void {
    this.#events.onInternalError?.(cause);
    this.destroy(Http2ErrorCode.INTERNAL_ERROR, "us", "internal error", { cause });
  }

  /** Writes everything that was queued in this event-loop iteration. */
  flush(): void {
    this.#isDirty = false;
    if (this.isClosed) return;
    try {
      this.sender.pump();
      this.sender.output.flush();
      this.#isDirty = false;
    } catch (error) {
      this.abort(error);
    }
  }

  /** Resets a stream without notifying its listener. */
  resetStream(stream: Stream, code: number): void {
    if (stream.isClosed || this.isClosed) return;
    try {
      this.sender.rstStream(stream.id, code);
      this.#removeStream(stream, true);
    } catch (error) {
      this.abort(error);
    }
  }

  /** Server: refuses a newly opened stream. The peer may retry, but only a limited number of times. */
  refuseStream(stream: Stream): void {
    this.resetStream(stream, Http2ErrorCode.REFUSED_STREAM);
    this.chargeReset();
  }

  /**
   * Charges the peer for a stream that it caused to fail, as if it had reset the stream. Closes the
   * connection and returns false if there are too many.
   */
  chargeReset(): boolean {
    return this.resetBudget.spend() || this.fail(Http2ErrorCode.ENHANCE_YOUR_CALM, "too many stream resets");
  }

  /** Resets a stream because of a stream error, and notifies its listener. */
  failStream(stream: Stream, code: number, reason: string): void {
    if (stream.isClosed) return;
    const { listener } = stream;
    this.resetStream(stream, code);
    listener.onReset({ code, by: "us", unprocessed: false, reason });
  }

  /**
   * Charges the peer for decompression, because a few bytes can cause a lot of work. Returns false
   * if the budget ran out and the connection was closed.
   */
  chargeInflation(compressedBytes: number, inflatedBytes: number): boolean {
    const charges = Math.floor((inflatedBytes - compressedBytes * INFLATION_FREE_RATIO) / INFLATION_BYTES_PER_CHARGE);
    for (let i = 0; i < charges; i++)
      if (!this.controlBudget.spend()) return this.fail(Http2ErrorCode.ENHANCE_YOUR_CALM, "excessive compression ratio");
    return true;
  }

  onLocalEnd(stream: Stream): void {
    try {
      assert(!stream.localEnded, "a stream sends END_STREAM once");
      stream.localEnded = true;
      if (stream.remoteEnded) {
        this.resetBudget.earn();
        this.#removeStream(stream, false);
      } else if (this.isServer) {
        // The response is complete, so the rest of the request is not needed (RFC 9113, section 8.1).
        this.sender.rstStream(stream.id, Http2ErrorCode.NO_ERROR);
        this.#removeStream(stream, true);
      }
    } catch (error) {
      this.abort(error);
    }
  }

  onConsumed(stream: Stream, bytes: number): void {
    if (bytes === 0 || this.isClosed || stream.isClosed) return;
    try {
      assert(bytes > 0 && bytes <= stream.unconsumed, "a stream consumes only bytes that it has received");
      stream.unconsumed -= bytes;
      this.onRead(bytes);
      if (stream.remoteEnded) return;
      stream.ungranted += bytes;
      if (stream.ungranted * 2 < this.limits.streamWindowBytes) return;
      this.sender.windowUpdate(stream.id, stream.ungranted);
      stream.receiveWindow += stream.ungranted;
      stream.ungranted = 0;
      assert(stream.receiveWindow <= this.limits.streamWindowBytes, "a receive window never exceeds its advertised size");
    } catch (error) {
      this.abort(error);
    }
  }

  /** Records that bytes were consumed or discarded. */
  onRead(bytes: number): void {
    this.receiveWindow.onRead(bytes);
    this.replenishWindow();
  }

  /** Replenishes the connection's receive window if it has shrunk enough. */
  replenishWindow(): void {
    const bytes = this.receiveWindow.grant();
    if (bytes > 0 && !this.isClosed) this.sender.windowUpdate(0, bytes);
  }

  /** Server: opens a stream for a request with valid headers. */
  onRequest(id: number, block: HeaderBlock, end: boolean): Stream {
    assert(this.isServer && this.streams.get(id) === undefined, "a request opens a new stream on a server");
    const stream = new Stream(this, id, IGNORING_LISTENER, this.sender.initialWindow, this.limits.streamWindowBytes);
    stream.headersReceived = true;
    stream.remoteEnded = end;
    this.streams.add(stream);
    this.controlBudget.earn();
    stream.listener = this.#events.onRequest!(stream, block, end);
    return stream;
  }

  /** Server: returns whether the peer may open a stream with this ID now. */
  canOpen(id: number): boolean {
    return this.streams.size < this.limits.maxConcurrentStreams && id <= this.#finalStreamId;
  }

  onRemoteEnd(stream: Stream): void {
    if (!stream.localEnded || stream.isClosed) return;
    this.resetBudget.earn();
    this.#removeStream(stream, false);
  }

  /** Handles a stream that the peer has reset or refused with a GOAWAY. */
  onPeerReset(stream: Stream, code: number, unprocessed: boolean, reason: string): void {
    const { listener } = stream;
    this.#removeStream(stream, false);
    listener.onReset({ code, by: "peer", unprocessed, reason });
  }

  onSettings(): void {
    this.settingsReceived = true;
    if (!this.isServer) this.#events.onReady?.();
  }

  onPingAck(): void {
    this.#pingCallbacks.shift()?.();
  }

  onGoaway(lastStreamId: number, code: number, reason: string): void {
    this.isDraining = true;
    if (code !== Http2ErrorCode.NO_ERROR)
      this.#goawayReason = `received GOAWAY ${errorCodeName(code)}${reason === "" ? "" : ` ${JSON.stringify(reason)}`}`;
    if (!this.isServer) {
      for (const stream of this.streams.values()) {
        if (stream.id > lastStreamId) this.onPeerReset(stream, Http2ErrorCode.REFUSED_STREAM, true, "the server is going away");
      }
      this.#events.onGoaway?.(code, reason);
    }
    if (code !== Http2ErrorCode.NO_ERROR && this.streams.size === 0)
      this.#shutdown(Http2ErrorCode.NO_ERROR, "", new Http2Error(code, "peer", reason));
    else this.closeIfDrained();
  }

  /** Closes the connection because the peer has violated the protocol or a limit. */
  fail(code: number, reason: string): false {
    this.close(code, reason);
    return false;
  }

  /** Whether a frame or header block is partially received. */
  get isInFrame(): boolean {
    return this.isInBlock || this.#reader.isInFrame;
  }

  closeIfDrained(): void {
    const awaitsFinalGoaway = this.isServer && this.#finalStreamId === STREAM_ID_MAX && this.#pingCallbacks.length > 0;
    if (!this.isDraining || this.streams.size > 0 || awaitsFinalGoaway) return;
    // The last responses may still be in our buffers or the kernel's, so give a slow reader time to receive them.
    this.#shutdown(Http2ErrorCode.NO_ERROR, "", undefined, this.isServer ? this.limits.writeTimeoutMs : HTTP2_LINGER_MS);
  }

  #sendPreface(): void {
    const { limits, sender } = this;
    if (!this.isServer) sender.output.appendSegment(CLIENT_PREFACE);
    sender.settings([
      this.isServer ? [Http2Setting.maxConcurrentStreams, limits.maxConcurrentStreams] : [Http2Setting.enablePush, 0],
      [Http2Setting.initialWindowSize, limits.streamWindowBytes],
      [Http2Setting.maxHeaderListSize, limits.maxHeaderListBytes],
    ]);
    const increment = limits.connectionWindowBytes - WINDOW_BYTES_DEFAULT;
    if (increment > 0) sender.windowUpdate(0, increment);
  }

  #onDirty(): void {
    if (this.#isDirty || this.isClosed) return;
    this.#isDirty = true;
    this.#batcher.add(this);
  }

  #onDrain(): void {
    if (this.isClosed) return;
    if (this.socket.isPaused() && !this.#reader.isPaused) this.socket.resume();
    this.#onDirty();
  }

  /**
   * Handles a peer that elicits many responses without reading them. A server stops reading until
   * the peer catches up. A client destroys the connection.
   */
  #onFlooded(): void {
    if (this.isClosed) return;
    this.flush();
    if (!this.sender.isFlooded) return;
    if (this.isServer) this.socket.pause();
    else this.destroy(Http2ErrorCode.ENHANCE_YOUR_CALM, "us", "server is not reading");
  }

  /** Server: sends the second GOAWAY, once the peer has received the first or has had enough time to. */
  finishDrain(): void {
    if (this.isClosed || !this.isServer || this.#finalStreamId !== STREAM_ID_MAX) return;
    this.#finalStreamId = this.lastStreamId;
    this.sender.goaway(this.lastStreamId, Http2ErrorCode.NO_ERROR, "");
    this.closeIfDrained();
  }

  #removeStream(stream: Stream, resetByUs: boolean): void {
    if (stream.isClosed || this.isClosed) return;
    assert(this.streams.get(stream.id) === stream, "a stream is in the table until it closes");
    stream.isClosed = true;
    this.streams.delete(stream);
    if (this.isServer) this.closedStreams.add(stream.id, resetByUs);
    if (resetByUs && !stream.remoteEnded && stream.receiveWindow > 0) {
      // Late data is also capped by the connection window. Any later WINDOW_UPDATE follows our
      // RST_STREAM, so the peer knows of the reset by then.
      this.lateBytes = Math.min(this.lateBytes + stream.receiveWindow, this.limits.connectionWindowBytes);
    }
    this.sender.discardQueue(stream);
    if (stream.unconsumed > 0) {
      this.onRead(stream.unconsumed);
      stream.unconsumed = 0;
    }
    this.#events.onStreamEnd(stream);
    if (this.isDraining && this.streams.size === 0) this.closeIfDrained();
  }

  #onSocketEnd(): void {
    // The peer has closed its side, and HTTP/2 cannot use a half-closed connection.
    if (this.isClosed) {
      this.socket.destroy();
      return;
    }
    const reason = this.#goawayReason || "connection closed by peer";
    this.#shutdown(Http2ErrorCode.NO_ERROR, "", new Http2Error(Http2ErrorCode.NO_ERROR, "network", reason));
  }

  #onSocketLost(cause: Error | undefined): void {
    if (this.isClosed) return;
    const reason = this.#goawayReason || (cause === undefined ? "connection closed" : cause.message);
    this.destroy(Http2ErrorCode.CONNECT_ERROR, "network", reason, cause && { cause });
  }

  #shutdown(code: number, reason: string, error: Http2Error | undefined, lingerMs: number = HTTP2_LINGER_MS): void {
    if (this.isClosed) return;
    if (error?.by !== "network") {
      this.sender.goaway(this.isServer ? this.lastStreamId : 0, code, reason);
      this.sender.output.flush();
    }
    this.#finish(error);
    const { socket } = this;
    socket.end();
    socket.resume();
    const timer = setTimeout(() => socket.destroy(), lingerMs).unref();
    socket.once("close", () => clearTimeout(timer));
  }

  #finish(error: Http2Error | undefined): void {
    this.isClosed = true;
    this.isDraining = true;
    this.#reader.stop();
    const { code = Http2ErrorCode.NO_ERROR, by = "us" } = error ?? {};
    let reason = "connection closed";
    if (error !== undefined) reason = error.by === "us" ? error.message : error.by === "peer" ? this.#goawayReason : error.reason;
    const streams = this.streams.values();
    this.streams.clear();
    for (const stream of streams) {
      stream.isClosed = true;
      // A failure must not keep the other streams from ending.
      try {
        this.sender.discardQueue(stream);
      } catch (failure) {
        this.abort(failure);
      }
      try {
        this.#events.onStreamEnd(stream);
        stream.listener.onReset({ code, by, unprocessed: false, reason });
      } catch (failure) {
        this.abort(failure);
      }
    }
    this.sender.output.drop();
    this.#pingCallbacks.length = 0;
    this.#events.onEnd(error);
  }
}
