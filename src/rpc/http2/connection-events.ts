/** The events that a connection reports to the layer above it. */
import type { HeaderBlock } from "../hpack/header-field.ts";
import type { Stream, StreamListener } from "./stream.ts";
import { errorCodeName } from "./protocol.ts";

/** Reports that a connection ended unexpectedly. Streams report only an error code. */
export class Http2Error extends Error {
  override readonly name = "Http2Error";
  /** An error code from RFC 9113, section 7. */
  readonly code: number;
  /** Who ended the connection: this side in response to the peer, the peer with a GOAWAY, or the network. */
  readonly by: "us" | "peer" | "network";
  /** The message without the code, which is meaningless for network failures. */
  readonly reason: string;

  constructor(code: number, by: "us" | "peer" | "network", reason: string, options?: ErrorOptions) {
    super(`${errorCodeName(code)}: ${reason}`, options);
    this.code = code;
    this.by = by;
    this.reason = reason;
  }
}

export interface Http2ConnectionEvents {
  /** Server: called when valid request headers have opened a stream. Returns the stream's listener. */
  onRequest?(stream: Stream, block: HeaderBlock, end: boolean): StreamListener;
  /** Client: called when the peer's settings have arrived or changed. Calls may start. */
  onReady?(): void;
  /** Client: called when the peer accepts no further streams on this connection. */
  onGoaway?(code: number, reason: string): void;
  /** Called when a stream has ended, which frees capacity for another. */
  onStreamEnd(stream: Stream): void;
  /**
   * Called once, when streams can no longer be opened or continued. `error` is undefined after a
   * normal close.
   */
  onEnd(error: Http2Error | undefined): void;
  /** Called when a bug, such as a failed assertion, aborts the connection. Must not throw. */
  onInternalError?(error: unknown): void;
}

/** A no-op listener for streams that are no longer of interest. */
export const IGNORING_LISTENER: StreamListener = {
  onHeaders() {},
  onData() {},
  onWritable() {},
  onReset() {},
};
