/** d-engine/fastify-session: a store for @fastify/session. */
import type { SessionStore } from "@fastify/session";
import type { Client } from "../../../client/client.ts";
import type { WebSession } from "../client/web-session-store.ts";
import { SessionBackend, type SessionOrigin } from "./session-backend.ts";
import type { SessionStoreOptions } from "../api.ts";

export type { SessionStoreOptions } from "../api.ts";

interface FastifySession extends WebSession {
  readonly __fastifySessionMetadata?: { readonly generation: string };
  isModified?(): boolean;
}

/**
 * Creates a store that all replicas share. A logout takes effect on all of them at once, and a request that was in flight
 * cannot undo it. Throws INVALID_ARGUMENT.
 *
 * @example
 * await app.register(fastifySession, { store: createFastifySessionStore(engine), secret, saveUninitialized: false });
 */
export function createFastifySessionStore(client: Client, options?: SessionStoreOptions): SessionStore {
  const backend = new SessionBackend(client, options);
  /** The plugin calls set() until a save of the session has succeeded. */
  const origins = new WeakMap<object, SessionOrigin>();

  /** The plugin has no touch. By default it saves on every request, which must not cost a write each. */
  async function replace(id: string, expected: string, session: FastifySession): Promise<boolean> {
    const [generation, ttlMs] = [generationOf(id, session), backend.ttlOf(session)];
    if (generation === expected && session.isModified?.() === false) {
      const stored = await backend.get(id);
      if (stored === undefined || generationOf(id, stored.session) !== expected) return false;
      if (cookieSettingsOf(stored.session) === cookieSettingsOf(session))
        return !backend.isTouchDue(stored.deadline, ttlMs) || (await backend.touch(id, session, ttlMs, expected));
    }
    return await backend.save(id, session, ttlMs, generation, expected);
  }

  return {
    get: (id, callback) =>
      void backend.settle(
        backend.get(id).then((stored) => stored?.session as never),
        callback,
      ),
    set: (id, session, callback) => {
      if (origins.get(session)?.id !== id) origins.set(session, { id, creation: undefined });
      void backend.settle(backend.createOrUpdate(origins.get(session)!, session, generationOf(id, session)), callback);
    },
    compareAndSet: (id, expected, session, callback) =>
      void backend.settle(replace(id, expected, session).then(checkFound), callback),
    destroy: (id, callback) => void backend.settle(backend.destroy(id), callback),
  };
}

/** regenerate() keeps the ID under which a session is stored, and changes its generation. */
function generationOf(id: string, session: FastifySession): string {
  return session.__fastifySessionMetadata?.generation ?? id;
}

function cookieSettingsOf({ cookie }: WebSession): string {
  return JSON.stringify(cookie, (name, value: unknown) => (name === "expires" || name === "originalExpires" ? undefined : value));
}

/** The plugin recognizes this code, and clears the cookie. */
function checkFound(isFound: boolean): void {
  if (!isFound) throw Object.assign(new Error("the session has ended or been regenerated"), { code: "ENOENT" });
}
