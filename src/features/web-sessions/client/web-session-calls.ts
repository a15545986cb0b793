/** The commands and lookups that session stores are built on. Not part of the public API. */
import type { WebSessionBody, WebSessionCommand } from "../commands/web-session-command.ts";
import type { CallOptions } from "../../../client/kv.ts";

export { isTouchDue } from "../commands/web-session-command.ts";
export type { WebSessionCommand };

export interface WebSessionRecord extends WebSessionBody {
  /** 0 if the session has expired. */
  readonly remainingMs: number;
}

/** `prefix` is the store's, and IDs have one character per byte. Lookups are linearizable. */
export interface WebSessionCalls {
  /** Resolves with whether the outcome is "done". */
  run(prefix: Uint8Array, command: WebSessionCommand, options: CallOptions): Promise<boolean>;
  get(prefix: Uint8Array, id: string, options: CallOptions): Promise<WebSessionRecord | undefined>;
  /** Returns the next page of sessions by ID, which is empty at the end. */
  list(prefix: Uint8Array, from: string, options: CallOptions): Promise<ReadonlyMap<string, WebSessionRecord>>;
}
