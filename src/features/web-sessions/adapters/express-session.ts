/** d-engine/express-session: a store for express-session. */
/* oxlint-disable typescript/no-misused-promises -- as with connect-redis, a call without a callback can be awaited */
import expressSession, { type Session, type SessionData, type Store } from "express-session";
import type { Client } from "../../../client/client.ts";
import { createPrivateSlot } from "../../../host/memory/private-slot.ts";
import { CREATED, SessionBackend, originOfLoaded, type Callback, type SessionOrigin } from "./session-backend.ts";
import type { UserSessions, ExpressSessionStoreOptions } from "../api.ts";
import type { WebSession } from "../client/web-session-store.ts";

/** Number of IDs under which the Express store recognizes one object. An application may reuse a cookie for all sessions. */
const SESSION_IDS_PER_OBJECT_MAX = 8;

export type { ExpressSessionStoreOptions, SessionStoreOptions, UserSessions } from "../api.ts";

export type ExpressSessionStore = Store &
  Required<Pick<Store, "all" | "length" | "clear" | "touch">> &
  UserSessions<SessionData> & { ids(callback?: (error: unknown, ids?: string[]) => void): Promise<string[]> };

/**
 * Creates a store that all replicas share. A logout takes effect on all of them at once, and a request that was in flight
 * cannot undo it. Throws INVALID_ARGUMENT.
 *
 * @example
 * app.use(session({ store: createExpressSessionStore(engine), secret, resave: false, saveUninitialized: false }));
 */
export function createExpressSessionStore(
  client: Client,
  options?: ExpressSessionStoreOptions<SessionData>,
): ExpressSessionStore {
  return new BackendStore(new SessionBackend(client, options as ExpressSessionStoreOptions<WebSession>));
}

type Listed<Listable> = Listable & { readonly id: string };

const dropResult = (): void => {};

class BackendStore extends expressSession.Store {
  readonly #backend: SessionBackend;
  /**
   * set() does not say whether a session is new. One that has been in the store may only be updated, so that a late save
   * cannot revive it. It is recognized by its identity, or by that of its cookie, which a shallow copy shares.
   */
  readonly #origins = createPrivateSlot<readonly SessionOrigin[]>();

  constructor(backend: SessionBackend) {
    super();
    this.#backend = backend;
  }

  get(id: string, callback?: Callback<SessionData | null>): Promise<SessionData | null> {
    const loaded = this.#backend.get(id).then((stored) => {
      if (stored === undefined) return null;
      return this.#remember(stored.session as SessionData, originOfLoaded(id, stored));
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
    this.#remember(session, origin);
    return this.#backend.settle(this.#backend.createOrUpdate(origin, session), callback);
  }

  override touch(id: string, session: SessionData, callback?: Callback): Promise<void> | void {
    const backend = this.#backend;
    const origin = this.#originOf(id, session) ?? { id, creation: undefined };
    let isDue: boolean;
    try {
      isDue = backend.touches && (origin.deadline === undefined || backend.isTouchDue(origin.deadline, backend.ttlOf(session)));
    } catch (error) {
      return backend.settle(Promise.reject(error as Error), callback);
    }
    // If the callback is synchronous, express-session sends the response in one piece instead of two.
    if (!isDue) return callback?.(null);
    return backend.settle(backend.extend(origin, session).then(dropResult), callback);
  }

  destroy(id: string, callback?: Callback): Promise<void> {
    return this.#backend.settle(this.#backend.destroy(id).then(dropResult), callback);
  }

  override clear(callback?: Callback): Promise<void> {
    return this.#backend.settle(this.#backend.clear(), callback);
  }

  override all(callback?: Callback<SessionData[]>): Promise<SessionData[]> {
    const sessions = this.#map((session) => this.#rememberListed(session));
    return this.#backend.settle(sessions, callback);
  }

  ids(callback?: Callback<string[]>): Promise<string[]> {
    const ids = this.#map(({ id }) => id);
    return this.#backend.settle(ids, callback);
  }

  override length(callback?: Callback<number>): Promise<number> {
    const count = this.#map(() => 0).then(({ length }) => length);
    return this.#backend.settle(count, callback);
  }

  async listByUser(user: string | number): Promise<Listed<SessionData>[]> {
    return (await this.#backend.listByUser(user)).map((session) => this.#rememberListed(session));
  }

  destroyByUser(...args: Parameters<SessionBackend["logOut"]>): Promise<number> {
    return this.#backend.logOut(...args);
  }

  async #map<T>(map: (session: Listed<WebSession>) => T): Promise<T[]> {
    const results: T[] = [];
    for await (const session of this.#backend.list()) results.push(map(session));
    return results;
  }

  #rememberListed(session: Listed<WebSession>): Listed<SessionData> {
    return this.#remember(session as Listed<SessionData>, { id: session.id, creation: CREATED });
  }

  #remember<T extends SessionData>(session: T, origin: SessionOrigin): T {
    this.#addOrigin(session, origin);
    if (session.cookie instanceof Object) this.#addOrigin(session.cookie, origin);
    return session;
  }

  #addOrigin(key: object, origin: SessionOrigin): void {
    const known = this.#origins.get(key);
    if (known === undefined) return this.#origins.set(key, [origin]);
    if (known[0] === origin) return;
    const others = known.filter(({ id }) => id !== origin.id);
    this.#origins.set(key, [origin, ...others.slice(0, SESSION_IDS_PER_OBJECT_MAX - 1)]);
  }

  #originOf(id: string, session: SessionData): SessionOrigin | undefined {
    const hasId = (origin: SessionOrigin): boolean => origin.id === id;
    return this.#origins.get(session)?.find(hasId) ?? this.#origins.get(session.cookie)?.find(hasId);
  }
}
