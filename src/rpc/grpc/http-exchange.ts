/**
 * A plain HTTP/2 request that arrives on a gRPC port, for example from a browser or curl. The
 * request body is buffered up to a limit, and the response may be streamed.
 */
import { isTlsSocket } from "../../host/node-builtins.ts";
import { assert } from "../../core/assert.ts";
import { STREAM_SEND_BYTES_HIGH } from "../limits.ts";
import {
  type HeaderBlock,
  HeaderName,
  classifyHeaderName,
  isHeaderNameValid,
  isHeaderValueValid,
} from "../hpack/header-field.ts";
import { parseMessageHead } from "../http2/message-head.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";
import type { Stream, StreamListener, StreamReset } from "../http2/stream.ts";
import type { RequestBudget, Ticket } from "./admission.ts";
import { getCallPeer, type CallPeer } from "./peer.ts";
import { formatHttpRejection } from "./http-rejection.ts";

/**
 * Initial size of the buffer for a plain HTTP/2 request body. The buffer doubles as bytes arrive,
 * so a small body costs little.
 */
const HTTP2_BODY_BUFFER_BYTES_MIN = 1024;
const NO_BODY: Buffer = Buffer.alloc(0);

/** Receives plain requests with their complete bodies. */
export type HttpRequestListener = (exchange: HttpExchange) => void;

/**
 * Returns the first value of a request header, or undefined. Cookies are joined, because browsers
 * send each in a separate field (RFC 9113, section 8.2.3).
 */
export function getHttpHeader(block: HeaderBlock, name: string): string | undefined {
  const lowerName = name.toLowerCase();
  if (lowerName !== "cookie") return block.get(lowerName);
  const cookies = block.fields.filter((field) => field.name === lowerName);
  return cookies.length === 0 ? undefined : cookies.map(({ value }) => value).join("; ");
}

interface ExchangeOptions extends RequestBudget {
  readonly commonHeaders: Readonly<Record<string, string>>;
  readonly maxBodyBytes: number;
  readonly mayDropBody: ((target: string) => boolean) | undefined;
  readonly onHttpRequest: HttpRequestListener;
  readonly onHandlerFailure: (error: unknown, path: string) => void;
}

export class HttpExchange implements StreamListener {
  readonly method: string;
  readonly path: string;
  readonly authority: string;
  readonly isSecure: boolean;
  readonly peer: CallPeer;
  /** Set if the request is unauthenticated. */
  readonly ticket: Ticket | undefined;
  /** If set, the body is incomplete and the listener must respond with `ticket.deny()`. */
  isDenied = false;
  /** If set, the body is incomplete because it is too large. See the server's option `mayDropBody`. */
  isBodyDropped = false;
  /** Called if the client disconnects before the response has ended. */
  onCancel: (() => void) | undefined = undefined;
  /** Called when writing can resume after `write` returned false. */
  onDrain: (() => void) | undefined = undefined;
  readonly #stream: Stream;
  readonly #block: HeaderBlock;
  readonly #options: ExchangeOptions;
  /** A growable buffer that holds the body at its start. */
  #body: Buffer = NO_BODY;
  #bodyBytes = 0;
  /** Bytes that the exchange and its body hold in the connection's budget. */
  #reservedBytes: number;
  /** Whether the request was passed to the listener or handled without it. */
  #isDelivered = false;
  #headersSent = false;
  /** Whether the response has ended or the client has disconnected. */
  #isFinished = false;
  #incompleteSinceMs = 0;

  constructor(stream: Stream, block: HeaderBlock, options: ExchangeOptions) {
    const head = parseMessageHead(block);
    this.method = head.method ?? "";
    this.path = head.path ?? "";
    this.authority = head.authority ?? block.get("host") ?? "";
    this.isSecure = isTlsSocket(stream.connection.socket);
    this.peer = getCallPeer(stream.connection.socket);
    this.#stream = stream;
    this.#block = block;
    this.#options = options;
    this.ticket = options.ticket;
    this.#reservedBytes = options.reservedBytes;
  }

  header(name: string): string | undefined {
    return getHttpHeader(this.#block, name);
  }

  /** The request body, not copied. The listener owns it. */
  get body(): Buffer {
    return this.#body.subarray(0, this.#bodyBytes);
  }

  /**
   * Sends the response headers, or the complete response if a body is given. Header names are
   * lowercased.
   *
   * Throws RangeError for a status outside 200 to 599, and TypeError for an invalid header,
   * including HTTP/1.1 connection-specific headers such as `connection` and `transfer-encoding`.
   */
  respond(status: number, headers: Readonly<Record<string, string>>, body?: Uint8Array): void {
    assert(!this.#headersSent, "a request gets one response");
    if (!Number.isInteger(status) || status < 200 || status > 599) throw new RangeError(`invalid response status: ${status}`);
    const fields = [":status", String(status)];
    for (const [name, value] of Object.entries({ ...this.#options.commonHeaders, ...headers })) {
      const lowerName = name.toLowerCase();
      const isForbidden = lowerName.startsWith(":") || classifyHeaderName(lowerName) === HeaderName.connectionSpecific;
      if (isForbidden || !isHeaderNameValid(lowerName) || !isHeaderValueValid(value))
        throw new TypeError(`invalid response header: ${lowerName}`);
      fields.push(lowerName, value);
    }
    this.#headersSent = true;
    this.ticket?.charge(body?.length ?? 0);
    this.#stream.sendHeaders(undefined, fields, body !== undefined && body.length === 0);
    if (body === undefined) return;
    // Both do nothing if the headers have ended the stream.
    this.#stream.write(body);
    this.end();
  }

  /**
   * Sends a body chunk, which must not be modified afterwards. Returns false if the caller must
   * wait for `onDrain`, or if the client has disconnected and `onCancel` was called.
   */
  write(bytes: Uint8Array): boolean {
    if (this.#isFinished) return false;
    assert(this.#headersSent, "a response body follows its headers");
    this.#stream.write(bytes);
    if (this.#stream.isClosed) return false;
    if (this.#stream.queuedBytes < STREAM_SEND_BYTES_HIGH) return true;
    this.#stream.wantsWritable = true;
    return false;
  }

  end(): void {
    this.#stream.end();
    this.#finish();
  }

  /** Resets the stream, because the response cannot be completed. */
  abort(): void {
    this.#stream.reset(Http2ErrorCode.INTERNAL_ERROR);
    this.#finish();
  }

  /** Ends the exchange if its request has been incomplete for too long. */
  checkRequestTimeout(nowMs: number, timeoutMs: number): void {
    if (this.#isDelivered) return;
    if (this.#incompleteSinceMs === 0) this.#incompleteSinceMs = nowMs;
    else if (nowMs - this.#incompleteSinceMs >= timeoutMs) this.#reject(408, "the request took too long to arrive");
  }

  onHeaders(): void {
    this.deliver();
  }

  onData(source: Buffer, start: number, end: number, last: boolean): void {
    this.#stream.consumed(end - start);
    if (this.#isDelivered) return;
    this.ticket?.charge(end - start);
    if (this.#appendBody(source, start, end)) {
      if (last) this.deliver();
    } else if (this.ticket !== undefined) this.deny();
    else if (this.#bodyBytes + end - start <= this.#options.maxBodyBytes) this.#reject(413, "too many large requests in flight");
    else if (this.#options.mayDropBody?.(this.path) === true) {
      this.isBodyDropped = true;
      this.deliver();
    } else this.#reject(413, `request body exceeds ${this.#options.maxBodyBytes} bytes`);
  }

  /** Delivers an unauthenticated request without its body. */
  deny(): void {
    this.isDenied = true;
    this.deliver();
  }

  onWritable(): void {
    this.#runCallback(this.onDrain);
  }

  onReset(_reset: StreamReset): void {
    this.#isDelivered = true;
    this.#finish();
    this.#runCallback(this.onCancel);
  }

  /** Passes the request to the listener, once. */
  deliver(): void {
    if (this.#isDelivered) return;
    this.#isDelivered = true;
    this.#runCallback(() => this.#options.onHttpRequest(this));
  }

  /**
   * Copies received bytes into the body. Otherwise the body would pin the socket's buffers, and
   * many small frames would cost more than a few large ones.
   */
  #appendBody(source: Buffer, start: number, end: number): boolean {
    const requiredBytes = this.#bodyBytes + end - start;
    if (requiredBytes > this.#options.maxBodyBytes) return false;
    const buffer = this.#body;
    if (requiredBytes > buffer.length) {
      const size = Math.min(this.#options.maxBodyBytes, Math.max(requiredBytes, buffer.length * 2, HTTP2_BODY_BUFFER_BYTES_MIN));
      if (!this.#options.memory.reserve(size - buffer.length)) return false;
      this.#reservedBytes += size - buffer.length;
      this.#body = Buffer.allocUnsafeSlow(size);
      buffer.copy(this.#body, 0, 0, this.#bodyBytes);
    }
    source.copy(this.#body, this.#bodyBytes, start, end);
    this.#bodyBytes = requiredBytes;
    return true;
  }

  /** Responds without involving the listener, because the request was too slow or too large. */
  #reject(status: number, reason: string): void {
    this.#isDelivered = true;
    // A client treats a body in the response to HEAD as a protocol error (RFC 9110, section 9.3.2).
    const body = this.method === "HEAD" ? NO_BODY : Buffer.from(formatHttpRejection(status, reason));
    this.respond(status, { "content-type": "application/json" }, body);
  }

  /** Runs a callback. An exception ends only this exchange, not the connection. */
  #runCallback(callback: (() => void) | undefined): void {
    try {
      callback?.();
    } catch (error) {
      this.#options.onHandlerFailure(error, this.path);
      if (this.#headersSent) this.abort();
      else this.respond(500, {}, NO_BODY);
    }
  }

  #finish(): void {
    this.#isFinished = true;
    const bytes = this.#reservedBytes;
    this.#reservedBytes = 0;
    try {
      this.#options.memory.release(bytes);
    } catch (error) {
      this.#stream.connection.abort(error);
    }
  }
}
