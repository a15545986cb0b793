/** d-engine/express-session: a store for express-session. */
/* oxlint-disable typescript/no-misused-promises -- as with connect-redis, a call without a callback can be awaited */
import { Writable } from "node:stream";
import expressSession, { type Session, type SessionData, type Store } from "express-session";
import { whenOpen, type WhenOpen } from "../../../adapters/when-open.ts";
import type { Client } from "../../../client/client.ts";
import { createPrivateSlot } from "../../../host/memory/private-slot.ts";
import { CREATED, SessionBackend, originOfLoaded, settle, type Callback, type SessionOrigin } from "./session-backend.ts";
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
  readonly #pendingSaves = createPrivateSlot<Promise<void> | undefined>();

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
    return session;
  }

  set(id: string, session: SessionData, callback?: Callback): Promise<void> {
    const origin = this.#originOf(id, session) ?? { id, creation: undefined };
    this.#remember(session, origin);
    return settle(this.#backend, callback, (backend) => this.#holdResponse(session, backend.createOrUpdate(origin, session)));
  }

  /**
   * express-session sends all of a response but its last byte before the save has finished, and a browser follows a redirect as
   * soon as it has the headers. Corking keeps them in the process until every replica has the session (decision 222).
   */
  #holdResponse(session: SessionData, save: Promise<void>): Promise<void> {
    const { req: request } = session as { readonly req?: { readonly stream?: unknown; readonly socket?: unknown } };
    // With HTTP/2, the socket is shared with other requests.
    const stream = request?.stream instanceof Writable ? request.stream : request?.socket;
    if (!(stream instanceof Writable)) return save;
    stream.cork();
    const release = (): void => {
      if (this.#pendingSaves.get(session) === released) this.#pendingSaves.set(session, undefined);
    };
    const released = save.then(release, release);
    this.#pendingSaves.set(session, released);
    // This follows the save's callback, so the last byte has joined the rest.
    void released.then(() => stream.uncork());
    return save;
  }

  override touch(id: string, session: SessionData, callback?: Callback): Promise<void> | void {
    const backend = this.#backend.value;
    // After a save() that the handler did not await, the response ends with this call.
    const save = this.#pendingSaves.get(session);
    if (backend === undefined || save !== undefined)
      return settle(this.#backend, callback, () => Promise.resolve(save).then(() => this.touch(id, session)));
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
    return settle(this.#backend, callback, (backend) => backend.destroy(id).then(dropResult));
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
