/** The options of the session stores. */

export interface SessionStoreOptions {
  /** Stores with the same name share their sessions, under `__d-engine/web-sessions/NAME/`. Defaults to "default". */
  readonly name?: string | undefined;
  /** How long an idle session lasts if its cookie has no expiry. Defaults to one day. */
  readonly defaultTtlMs?: number | undefined;
  /** Timeout of each call. Defaults to the client's. */
  readonly timeoutMs?: number | undefined;
}
