/** Adapts a WebSessionStore to the conventions that express-session and @fastify/session share. */
import type { Client } from "../../../client/client.ts";
import { checkNumber, checkOptions, checkTimeout } from "../../../client/validation.ts";
import { EngineError } from "../../../errors.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { WebSessionStore, type WebSession } from "../client/web-session-store.ts";
import { checkClient } from "../../../adapters/client-argument.ts";
import type { SessionStoreOptions } from "../api.ts";

/** The TTL of a session whose cookie has no expiry. It is that of connect-redis. */
const SESSION_TTL_MS_DEFAULT = 86_400_000;

export type Callback<T = void> = (error: unknown, result?: T) => void;

/** What is known about the session that an object represents. */
export interface SessionOrigin {
  readonly id: string;
  /** The save that has created the session, or may yet do so. Undefined while the session is certainly new. */
  creation: Promise<unknown> | undefined;
}

/** The creation of a session that is known to have been in the store. */
export const CREATED: Promise<unknown> = Promise.resolve();

const OPTIONS: ReadonlySet<string> = new Set(["name", "defaultTtlMs", "timeoutMs"]);

export class SessionBackend extends WebSessionStore {
  readonly #defaultTtlMs: number;
  readonly #onUnreportedError: (error: unknown) => void;

  constructor(client: Client, options: SessionStoreOptions = {}) {
    checkClient(client);
    checkOptions(options, OPTIONS, "options");
    const { name = "default", defaultTtlMs = SESSION_TTL_MS_DEFAULT, timeoutMs } = options;
    checkNumber(defaultTtlMs, "defaultTtlMs", { min: 1 });
    checkTimeout(timeoutMs);
    const scope = scopeOf(client);
    super(scope, name, { timeoutMs });
    this.#defaultTtlMs = defaultTtlMs;
    this.#onUnreportedError = (error) =>
      scope.host.log?.({
        level: "warn",
        message: `a call to the session store failed: ${String(error)}`,
        fields: { store: name },
      });
  }

  ttlOf({ cookie }: WebSession): number {
    // oxlint-disable-next-line no-restricted-globals -- the library has computed `expires` from the real time
    const ttlMs = cookie?.expires ? new Date(cookie.expires).getTime() - Date.now() : Number.NaN;
    return Number.isNaN(ttlMs) ? this.#defaultTtlMs : Math.max(0, ttlMs);
  }

  /**
   * Creates the session at most once, so that no later save can undo a logout, even if the first is still in flight or has timed
   * out. A save that has lost against a logout succeeds, as if it had come first.
   */
  async createOrUpdate(origin: SessionOrigin, session: WebSession, generation = ""): Promise<void> {
    const { id, creation } = origin;
    const saved = this.save(id, session, this.ttlOf(session), generation, creation && generation);
    origin.creation ??= saved;
    try {
      if (await saved) origin.creation = CREATED;
      // If the creation has failed, the session may never have existed.
      else await creation;
    } catch (error) {
      if (origin.creation === saved && !(EngineError.is(error) && error.mayHaveApplied)) origin.creation = undefined;
      throw error;
    }
  }

  /** Returns the promise, which need not be awaited: `request.session.destroy()` passes no callback, and must not crash. */
  settle<T>(result: Promise<T>, callback: Callback<T> | undefined): Promise<T> {
    void result.then((value) => callback?.(null, value), callback ?? this.#onUnreportedError);
    return result;
  }
}
