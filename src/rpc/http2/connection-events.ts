/** The events that a connection reports to the layer above it. */
import type { HeaderBlock } from "../hpack/header-field.ts";
import type { Http2Error } from "./errors.ts";
import type { Stream, StreamListener } from "./stream.ts";

/** The events that a connection reports to its server or client. */
export interface Http2ConnectionEvents {
  /** Server: called when valid request headers have opened a stream. Returns the stream's listener. */
  onRequest(stream: Stream, block: HeaderBlock, end: boolean): StreamListener;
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
