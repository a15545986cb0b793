/** d-engine/express-session: a store for express-session. */
/* oxlint-disable typescript/no-misused-promises -- as with connect-redis, a call without a callback can be awaited */
import expressSession, { type Session, type SessionData, type Store } from "express-session";
import { whenOpen, type WhenOpen } from "../../../adapters/when-open.ts";
import type { Client } from "../../../client/client.ts";
import { createPrivateSlot } from "../../../host/memory/private-slot.ts";
import { CREATED, SessionBackend, originOfLoaded, settle, type Callback, type SessionOrigin } from "./session-backend.ts";
import { holdResponse, responseOf } from "./response-holds.ts";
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
 * While it holds a response back until the session is saved, it wraps that response's `write()` and `flushHeaders()`,
 * and its socket's `uncork()`.
 *
 * @example
 * app.use(session({ store: createExpressSessionStore(engine), secret, resave: false, saveUninitialized: false }));
 */
export function createExpressSessionStore(
  client: Client | PromiseLike<Client>,
  options?: ExpressSessionStoreOptions<SessionData>,
): ExpressSessionStore {
  return new BackendStore(
    whenOpen(client, (opened) => new SessionBackend(opened, options as ExpressSessionStoreOptions<WebSession>)),
  );
}

type Listed<Listable> = Listable & { readonly id: string };

const dropResult = (): void => {};

class BackendStore extends expressSession.Store {
  readonly #backend: WhenOpen<SessionBackend>;
  /**
   * set() does not say whether a session is new. One that has been in the store may only be updated, so that a late save
   * cannot revive it. It is recognized by its identity, or by that of its cookie, which a shallow copy shares.
   */
  readonly #origins = createPrivateSlot<readonly SessionOrigin[]>();
  /** The requests in flight, by the ID of the session that they have loaded, because destroy() receives only that. */
  readonly #requests = new Map<string, Set<object>>();

  constructor(backend: WhenOpen<SessionBackend>) {
    super();
    this.#backend = backend;
  }

  get(id: string, callback?: Callback<SessionData | null>): Promise<SessionData | null> {
    return settle(this.#backend, callback, async (backend) => {
      const stored = await backend.get(id);
      return stored === undefined ? null : this.#remember(stored.session as SessionData, originOfLoaded(id, stored));
    });
  }

  override createSession(...[request, data]: Parameters<Store["createSession"]>): Session & SessionData {
    const session = super.createSession(request, data);
    for (const origin of this.#origins.get(data) ?? []) this.#remember(session, origin);
    this.#addRequest(session.id, request);
    return session;
  }

  #addRequest(id: string, request: object): void {
    const response = responseOf(request);
    const requests = this.#requests.get(id) ?? new Set();
    if (response === undefined || requests.has(request)) return;
    this.#requests.set(id, requests.add(request));
    response.on("close", () => {
      if (requests.delete(request) && requests.size === 0) this.#requests.delete(id);
    });
  }

  set(id: string, session: SessionData, callback?: Callback): Promise<void> {
    const origin = this.#originOf(id, session) ?? { id, creation: undefined };
    this.#remember(session, origin);
    const save = settle(this.#backend, callback, (backend) => backend.createOrUpdate(origin, session));
    holdResponse((session as { readonly req?: unknown }).req, save);
    return save;
  }

  override touch(id: string, session: SessionData, callback?: Callback): Promise<void> | void {
    const backend = this.#backend.value;
    if (backend === undefined) return settle(this.#backend, callback, () => Promise.resolve(this.touch(id, session)));
    const origin = this.#originOf(id, session) ?? { id, creation: undefined };
    let isDue: boolean;
    try {
      isDue = backend.touches && (origin.deadline === undefined || backend.isTouchDue(origin.deadline, backend.ttlOf(session)));
    } catch (error) {
      return settle(this.#backend, callback, () => Promise.reject(error as Error));
    }
    // If the callback is synchronous, express-session sends the response in one piece instead of two.
    if (!isDue) return callback?.(null);
    return settle(this.#backend, callback, () => backend.extend(origin, session).then(dropResult));
  }

  destroy(id: string, callback?: Callback): Promise<void> {
    const logout = settle(this.#backend, callback, (backend) => backend.destroy(id).then(dropResult));
    for (const request of this.#requests.get(id) ?? []) holdResponse(request, logout);
    return logout;
  }

  override clear(callback?: Callback): Promise<void> {
    return settle(this.#backend, callback, (backend) => backend.clear());
  }

  override all(callback?: Callback<SessionData[]>): Promise<SessionData[]> {
    return settle(this.#backend, callback, (backend) => this.#map(backend, (session) => this.#rememberListed(session)));
  }

  ids(callback?: Callback<string[]>): Promise<string[]> {
    return settle(this.#backend, callback, (backend) => this.#map(backend, ({ id }) => id));
  }

  override length(callback?: Callback<number>): Promise<number> {
    return settle(this.#backend, callback, (backend) => this.#map(backend, () => 0).then(({ length }) => length));
  }

  async listByUser(user: string | number): Promise<Listed<SessionData>[]> {
    return (await this.#backend.use((backend) => backend.listByUser(user))).map((session) => this.#rememberListed(session));
  }

  destroyByUser(...args: Parameters<SessionBackend["logOut"]>): Promise<number> {
    return this.#backend.use((backend) => backend.logOut(...args));
  }

  async #map<T>(backend: SessionBackend, map: (session: Listed<WebSession>) => T): Promise<T[]> {
    const results: T[] = [];
    for await (const session of backend.list()) results.push(map(session));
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
