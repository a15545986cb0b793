/** d-engine/express-session: a store for express-session. */
/* oxlint-disable typescript/no-misused-promises -- as with connect-redis, a call without a callback can be awaited */
import expressSession, { type Session, type SessionData, type Store } from "express-session";
import type { Client } from "../../../client/client.ts";
import { CREATED, SessionBackend, type Callback, type SessionOrigin } from "./session-backend.ts";
import type { SessionStoreOptions } from "../api.ts";

/** Number of IDs under which the Express store recognizes one object. An application may reuse a cookie for all sessions. */
const SESSION_IDS_PER_OBJECT_MAX = 8;

export type { SessionStoreOptions } from "../api.ts";

/**
 * Creates a store that all replicas share. A logout takes effect on all of them at once, and a request that was in flight
 * cannot undo it. Throws INVALID_ARGUMENT.
 *
 * @example
 * app.use(session({ store: createExpressSessionStore(engine), secret, resave: false, saveUninitialized: false }));
 */
export function createExpressSessionStore(
  client: Client,
  options?: SessionStoreOptions,
): Store & Required<Pick<Store, "all" | "length" | "clear" | "touch">> {
  return new ExpressSessionStore(new SessionBackend(client, options));
}

interface Origin extends SessionOrigin {
  /** Known from the session's read until its next write. */
  deadline?: number | undefined;
}

class ExpressSessionStore extends expressSession.Store {
  readonly #backend: SessionBackend;
  /**
   * set() does not say whether a session is new. One that has been in the store may only be updated, so that a late save
   * cannot revive it. It is recognized by its identity, or by that of its cookie, which a shallow copy shares.
   */
  readonly #origins = new WeakMap<object, readonly Origin[]>();

  constructor(backend: SessionBackend) {
    super();
    this.#backend = backend;
  }

  get(id: string, callback?: Callback<SessionData | null>): Promise<SessionData | null> {
    const loaded = this.#backend.get(id).then((stored) => {
      if (stored === undefined) return null;
      return this.#remember(stored.session as SessionData, { id, creation: CREATED, deadline: stored.deadline });
    });
    return this.#backend.settle(loaded, callback);
  }

  override createSession(...[request, data]: Parameters<Store["createSession"]>): Session & SessionData {
    const session = super.createSession(request, data);
    for (const origin of this.#origins.get(data) ?? []) this.#remember(session, origin);
    return session;
  }

  set(id: string, session: SessionData, callback?: Callback): Promise<void> {
    const origin = this.#originOf(id, session) ?? { id, creation: undefined };
    origin.deadline = undefined;
    this.#remember(session, origin);
    return this.#backend.settle(this.#backend.createOrUpdate(origin, session), callback);
  }

  override touch(id: string, session: SessionData, callback?: Callback): Promise<void> | void {
    const backend = this.#backend;
    const ttlMs = backend.ttlOf(session);
    const origin = this.#originOf(id, session);
    const known = origin?.deadline;
    // If the callback is synchronous, express-session sends the response in one piece instead of two.
    if (known !== undefined && !backend.isTouchDue(known, ttlMs)) return callback?.(null);
    const touch = async (): Promise<void> => {
      const deadline = known ?? (await backend.get(id))?.deadline;
      if (deadline !== undefined && backend.isTouchDue(deadline, ttlMs)) await backend.touch(id, session, ttlMs);
      if (origin !== undefined) origin.deadline = undefined;
    };
    return backend.settle(touch(), callback);
  }

  destroy(id: string, callback?: Callback): Promise<void> {
    return this.#backend.settle(
      this.#backend.destroy(id).then(() => {}),
      callback,
    );
  }

  override clear(callback?: Callback): Promise<void> {
    return this.#backend.settle(this.#backend.clear(), callback);
  }

  override all(callback?: Callback<SessionData[]>): Promise<SessionData[]> {
    const collect = async (): Promise<SessionData[]> => {
      const sessions: SessionData[] = [];
      for await (const each of this.#backend.list())
        sessions.push(this.#remember(each as unknown as SessionData, { id: each.id, creation: CREATED }));
      return sessions;
    };
    return this.#backend.settle(collect(), callback);
  }

  override length(callback?: Callback<number>): Promise<number> {
    const count = async (): Promise<number> => {
      let sessions = 0;
      for await (const _ of this.#backend.list()) sessions++;
      return sessions;
    };
    return this.#backend.settle(count(), callback);
  }

  #remember<T extends SessionData>(session: T, origin: Origin): T {
    for (const key of session.cookie instanceof Object ? [session, session.cookie] : [session]) {
      const others = this.#origins.get(key)?.filter(({ id }) => id !== origin.id) ?? [];
      this.#origins.set(key, [origin, ...others.slice(0, SESSION_IDS_PER_OBJECT_MAX - 1)]);
    }
    return session;
  }

  #originOf(id: string, session: SessionData): Origin | undefined {
    const find = (key: object): Origin | undefined => this.#origins.get(key)?.find((origin) => origin.id === id);
    return find(session) ?? find(session.cookie);
  }
}
