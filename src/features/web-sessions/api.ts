/** The options of the session stores, and what they add to their libraries' interfaces. See docs/sessions.md. */

export interface SessionStoreOptions<Session = object> {
  /** Stores with the same name share their sessions, under `__d-engine/web-sessions/NAME/`. Defaults to "default". */
  readonly name?: string | undefined;
  /** How long an idle session lasts if its cookie has no expiry. Defaults to one day. */
  readonly defaultTtlMs?: number | undefined;
  /** If true, a request that changes nothing does not extend its session. Without `rolling`, it then ends with its cookie. */
  readonly disableTouch?: boolean | undefined;
  /**
   * Returns the ID of the session's user, if it has one, which listByUser() and destroyByUser() require. A session is indexed
   * by the result when it is saved, so all replicas must agree on it.
   */
  readonly userOf?: ((session: Session) => string | number | null | undefined) | undefined;
  /**
   * With "lease", the default, a replica reads sessions from its own memory, and a save or logout waits until every replica is
   * certain to see it, for at most half a second. Like locks, this assumes that clocks run at about the same rate.
   * "linearizable" assumes nothing, and takes a round trip for each read.
   */
  readonly consistency?: "lease" | "linearizable" | undefined;
  /** Timeout of each call. Defaults to the client's. */
  readonly timeoutMs?: number | undefined;
}

/** The further options of connect-redis. Its `prefix` is `name`, and its `ttl` is `defaultTtlMs` or `ttlMs`. */
export interface ExpressSessionStoreOptions<Session = object> extends SessionStoreOptions<Session> {
  /** Returns how long the session lasts, whatever its cookie says. */
  readonly ttlMs?: ((session: Session) => number) | undefined;
  /** If true, a session lasts until it is destroyed, or for ten years. */
  readonly disableTTL?: boolean | undefined;
  /** Replaces JSON. The cookie's attributes are also stored as JSON, and read from there. */
  readonly serializer?: { parse(text: string): Session | Promise<Session>; stringify(session: Session): string } | undefined;
}

/**
 * Both methods reject with INVALID_ARGUMENT unless the store has `userOf`. They read only the user's sessions, unless the store
 * still has sessions that were last written without `userOf`, in which case they read all.
 */
export interface UserSessions<Session> {
  /** Resolves with the user's sessions. The store's destroy() accepts their `id`, which is a secret. */
  listByUser(user: string | number): Promise<(Session & { readonly id: string })[]>;
  /**
   * Logs the user out everywhere, except in the session with the ID `except`. Resolves with the number of sessions that ended.
   */
  destroyByUser(user: string | number, options?: { readonly except?: string | undefined }): Promise<number>;
}
