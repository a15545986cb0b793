/** A write that a node or a client makes on its own behalf, such as a lease renewal. */
import type { EngineError } from "../errors.ts";

export interface InternalWrite {
  /** A command batch with space reserved for its headers. */
  readonly record: Uint8Array;
  readonly commands: number;
  readonly timeoutMs: number;
  done(results: Uint8Array): void;
  failed(error: EngineError): void;
}
