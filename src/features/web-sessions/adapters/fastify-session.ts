/**
 * d-engine/fastify-session: a store for @fastify/session.
 *
 * The plugin requires compareAndSet, so the stores of express-session do not work with it.
 */
import type { SessionStore } from "@fastify/session";
import type { Session } from "fastify";
import { whenOpen } from "../../../adapters/when-open.ts";
import type { Client } from "../../../client/client.ts";
import type { WebSession } from "../client/web-session-store.ts";
import {
  SessionBackend,
  CREATED,
  originOfLoaded,
  settle,
  checkSessionStoreOptions,
  type SessionOrigin,
} from "./session-backend.ts";
import type { SessionStoreOptions, UserSessions } from "../api.ts";
import { createPrivateSlot } from "../../../host/memory/private-slot.ts";

export type { SessionStoreOptions, UserSessions } from "../api.ts";

interface FastifySession extends WebSession {
  isModified?(): boolean;
}

const ORIGIN = Symbol("origin");

/**
 * Creates a store that all replicas share. A logout takes effect on all of them at once, and a request that was in flight
 * cannot undo it. Throws INVALID_ARGUMENT.
 *
 * @example
 * await app.register(fastifySession, { store: createFastifySessionStore(engine), secret, saveUninitialized: false });
 */
export function createFastifySessionStore(
  client: Client | PromiseLike<Client>,
  options?: SessionStoreOptions<Session>,
): SessionStore & UserSessions<Session> {
  checkSessionStoreOptions(options);
  const settings = { ...options } as SessionStoreOptions<WebSession>;
  const opening = whenOpen(client, (opened) => new SessionBackend(opened, settings));
  /** Those of the sessions that the plugin has passed to set(), which it does until a save has succeeded. */
  const origins = createPrivateSlot<SessionOrigin>();

  /** The plugin has no touch. By default it saves on every request, which must not cost a write each. */
  async function replace(backend: SessionBackend, id: string, expected: string, session: FastifySession): Promise<boolean> {
    const generation = generationOf(id, session);
    const origin = [origins.get(session), findOrigin(session)].find((each) => each?.id === id) ?? { id, creation: CREATED };
    if (generation !== expected || session.isModified?.() !== false)
      return await backend.saveChanges(origin, session, generation, expected);
    return await backend.extend(origin, session, generation);
  }

  return {
    get: (id, callback) =>
      void settle(opening, callback, (backend) =>
        backend.get(id).then((stored) => (stored && attachOrigin(stored.session, originOfLoaded(id, stored))) as never),
      ),
    set: (id, session, callback) => {
      if (origins.get(session)?.id !== id) origins.set(session, { id, creation: undefined });
      void settle(opening, callback, (backend) =>
        backend.createOrUpdate(origins.get(session)!, session, generationOf(id, session)),
      );
    },
    compareAndSet: (id, expected, session, callback) =>
      void settle(opening, callback, (backend) => replace(backend, id, expected, session).then(checkFound)),
    destroy: (id, callback) => void settle(opening, callback, (backend) => backend.destroy(id)),
    listByUser: (user) => opening.use((backend) => backend.listByUser(user)) as never,
    destroyByUser: (user, destroyOptions) => opening.use((backend) => backend.logOut(user, destroyOptions)),
  };
}

/**
 * The plugin copies what get() returns, so no object identifies a loaded session. It does spread the result of the cookie's
 * toJSON() into private options, which options() and regenerate() keep, and the application never sees.
 */
function attachOrigin(session: WebSession, origin: SessionOrigin): WebSession {
  const { cookie } = session;
  if (cookie) Object.defineProperty(cookie, "toJSON", { value: () => ({ ...cookie, [ORIGIN]: origin }) });
  return session;
}

function findOrigin(session: object): SessionOrigin | undefined {
  const fields = session as Readonly<Record<symbol, { readonly [ORIGIN]?: SessionOrigin } | undefined>>;
  const key = Object.getOwnPropertySymbols(session).find((each) => fields[each]?.[ORIGIN] !== undefined);
  return key && fields[key]![ORIGIN];
}

/** regenerate() keeps the ID under which a session is stored, and changes its generation. */
function generationOf(id: string, session: FastifySession): string {
  return session.__fastifySessionMetadata?.generation ?? id;
}

/** The plugin recognizes this code, and clears the cookie. */
function checkFound(isFound: boolean): void {
  if (!isFound) throw Object.assign(new Error("the session has ended or been regenerated"), { code: "ENOENT" });
}
