/** d-engine/express-session: a store for express-session. */
/* oxlint-disable typescript/no-misused-promises -- as with connect-redis, a call without a callback can be awaited */
import expressSession, { type Session, type SessionData, type Store } from "express-session";
import type { Client } from "../client/client.ts";
import { SessionBackend, type Callback } from "./session-backend.ts";
import type { SessionStoreOptions } from "./session-store-options.ts";

export type { SessionStoreOptions } from "./session-store-options.ts";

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

/** What is known about a session that has been in the store. */
interface Origin {
  readonly id: string;
  readonly deadline: number | undefined;
}

class ExpressSessionStore extends expressSession.Store {
  readonly #backend: SessionBackend;
  /**
   * set() does not say whether a session is new. One that has been in the store may only be updated, so that a late save
   * cannot revive it. It is recognized by its identity, or by that of its cookie, which a shallow copy shares.
   */
  readonly #origins = new WeakMap<object, Origin>();

  constructor(backend: SessionBackend) {
    super();
    this.#backend = backend;
  }

  get(id: string, callback?: Callback<SessionData | null>): Promise<SessionData | null> {
    const loaded = this.#backend.get(id).then((stored) => {
      return stored === undefined ? null : this.#remember(stored.session as SessionData, { id, deadline: stored.deadline });
    });
    return this.#backend.settle(loaded, callback);
  }

  override createSession(...[request, data]: Parameters<Store["createSession"]>): Session & SessionData {
    const origin = this.#origins.get(data);
    const session = super.createSession(request, data);
    return origin === undefined ? session : this.#remember(session, origin);
  }

  /** A save that has lost against a logout succeeds, as if it had come first. */
  set(id: string, session: SessionData, callback?: Callback): Promise<void> {
    const backend = this.#backend;
    const saved = backend.save(id, session, backend.ttlOf(session), "", this.#originOf(id, session) && "");
    return backend.settle(
      saved.then(() => void this.#remember(session, { id, deadline: undefined })),
      callback,
    );
  }

  override touch(id: string, session: SessionData, callback?: Callback): Promise<void> | void {
    const backend = this.#backend;
    const ttlMs = backend.ttlOf(session);
    const known = this.#originOf(id, session)?.deadline;
    // If the callback is synchronous, express-session sends the response in one piece instead of two.
    if (known !== undefined && !backend.isTouchDue(known, ttlMs)) return callback?.(null);
    const touch = async (): Promise<void> => {
      const deadline = known ?? (await backend.get(id))?.deadline;
      if (deadline !== undefined && backend.isTouchDue(deadline, ttlMs)) await backend.touch(id, session, ttlMs);
      if (known !== undefined) this.#remember(session, { id, deadline: undefined });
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
        sessions.push(this.#remember(each as unknown as SessionData, { id: each.id, deadline: undefined }));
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
    this.#origins.set(session, origin);
    if (session.cookie instanceof Object) this.#origins.set(session.cookie, origin);
    return session;
  }

  #originOf(id: string, session: SessionData): Origin | undefined {
    const origin = this.#origins.get(session) ?? this.#origins.get(session.cookie);
    return origin?.id === id ? origin : undefined;
  }
}
