/** Adapts a WebSessionStore to the conventions that express-session and @fastify/session share. */
import { isDeepStrictEqual } from "node:util";
import { warnApplication } from "../../../client/settings.ts";
import type { Client } from "../../../client/client.ts";
import {
  checkCallback,
  checkChoice,
  checkFlag,
  checkNumber,
  checkOptions,
  checkTimeout,
  describeValue,
} from "../../../client/validation.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import {
  WebSessionStore,
  isEmptySession,
  encodeCookie,
  type WebSession,
  type EncodedWebSession,
  type StoredWebSession,
  type WebSessionCookie,
} from "../client/web-session-store.ts";
import type { WhenOpen } from "../../../adapters/when-open.ts";
import type { ExpressSessionStoreOptions, SessionStoreOptions } from "../api.ts";
import { encodeKey } from "../../../client/scope/record-names.ts";
import { equalBytes } from "../../../core/bytes.ts";
import type { WebSessionBody } from "../commands/web-session-command.ts";
import { LogRateLimiter } from "../../../host/telemetry/log-rate-limiter.ts";
import { decodeJson } from "../../../host/text.ts";
import { SESSION_TTL_MS_DEFAULT } from "../limits.ts";

/** express-session computes a cookie's maxAge anew from two readings of the clock, so it can lose this much without a change. */
const MAX_AGE_DRIFT_MS_MAX = 100;

export type Callback<T = void> = (error: unknown, result?: T) => void;

/** What is known about the session that an object represents. */
export interface SessionOrigin {
  readonly id: string;
  /** The save that has created the session, or may yet do so. Undefined while the session is certainly new. */
  creation: Promise<unknown> | undefined;
  /** What the request has loaded or last saved, which shows what it has changed since. Unknown while a save is in flight. */
  body?: Pick<WebSessionBody, "cookie" | "data"> | undefined;
  original?: WebSession | undefined;
  isEmpty?: boolean | undefined;
  lastSave?: EncodedWebSession;
  /** Known from the session's read until its next write. */
  deadline?: number | undefined;
}

/** The creation of a session that is known to have been in the store. */
export const CREATED: Promise<unknown> = Promise.resolve();

const STORE_OPTIONS: ReadonlySet<string> = new Set([
  "name",
  "defaultTtlMs",
  "disableTouch",
  "userOf",
  "consistency",
  "timeoutMs",
]);
const EXPRESS_OPTIONS: ReadonlySet<string> = new Set([...STORE_OPTIONS, "ttlMs", "disableTTL", "serializer"]);
const DESTROY_OPTIONS: ReadonlySet<string> = new Set(["except"]);

/** Checks the options that both libraries have. Throws INVALID_ARGUMENT. */
export function checkSessionStoreOptions(
  options: SessionStoreOptions<never> = {},
  known: ReadonlySet<string> = STORE_OPTIONS,
): void {
  checkOptions(options, known, "options");
  checkNumber(options.defaultTtlMs, "defaultTtlMs", { min: 1 });
  checkFlag(options.disableTouch, "disableTouch");
  if (options.userOf !== undefined) checkCallback(options.userOf, "userOf");
  checkChoice(options.consistency, "consistency", ["lease", "linearizable"]);
  checkTimeout(options.timeoutMs);
}

export function originOfLoaded(id: string, { session, original, body, deadline }: StoredWebSession): SessionOrigin {
  return { id, creation: CREATED, body, original, isEmpty: isEmptySession(session), deadline };
}

export class SessionBackend extends WebSessionStore {
  /** Whether a request that changes nothing extends its session. */
  readonly touches: boolean;
  readonly #options: ExpressSessionStoreOptions<WebSession>;
  readonly onUnreportedError: (error: unknown) => void;

  constructor(client: Client, options: ExpressSessionStoreOptions<WebSession> = {}) {
    checkSessionStoreOptions(options, EXPRESS_OPTIONS);
    const { name = "default", disableTouch, disableTTL, userOf, serializer, consistency = "lease", timeoutMs } = options;
    if (options.ttlMs !== undefined) checkCallback(options.ttlMs, "ttlMs");
    checkFlag(disableTTL, "disableTTL");
    if (serializer !== undefined && (typeof serializer?.parse !== "function" || typeof serializer.stringify !== "function"))
      throw invalidArgument("serializer", "must have the methods parse and stringify");
    const scope = scopeOf(client);
    super(scope, name, { timeoutMs }, { userOf, serializer, consistency });
    this.touches = !disableTouch && !disableTTL;
    this.#options = { ...options };
    // While the store is full or unavailable, every request fails in the same way.
    const warnings = new LogRateLimiter();
    this.onUnreportedError = (error) => {
      const times = warnings.record(EngineError.is(error) ? error.code : "other", scope.host.clock.now());
      /**
       * @message a call to the session store failed
       * A session could not be read or saved, usually because the store is full or unavailable. Look up the error
       * (docs/reference/errors.md) that follows.
       */
      const message = `a call to the session store failed: ${String(error)}`;
      if (times > 0) warnApplication(scope.host.log, message, { store: name, times });
    };
  }

  /** Throws INVALID_ARGUMENT, or what the option `ttlMs` throws. */
  ttlOf(session: WebSession): number {
    const { ttlMs: customTtlMs, defaultTtlMs = SESSION_TTL_MS_DEFAULT, disableTTL } = this.#options;
    const expiresAt = expiryOf(session.cookie);
    // oxlint-disable-next-line no-restricted-globals -- the library has computed `expires` from the real time
    const ttlMs = customTtlMs ? customTtlMs(session) : Number.isNaN(expiresAt) ? defaultTtlMs : expiresAt - Date.now();
    if (typeof ttlMs !== "number" || Number.isNaN(ttlMs))
      throw invalidArgument("ttlMs", `must return a number, got ${describeValue(ttlMs)}`);
    return ttlMs <= 0 ? 0 : disableTTL ? Number.POSITIVE_INFINITY : Math.ceil(ttlMs);
  }

  /**
   * Creates the session at most once, so that no later save can undo a logout, even if the first is still in flight or has timed
   * out. A save that has lost against a logout succeeds, as if it had come first.
   */
  createOrUpdate(origin: SessionOrigin, session: WebSession, generation = ""): Promise<void> {
    const { creation } = origin;
    const saved = this.saveChanges(origin, session, generation, creation && generation);
    origin.creation ??= saved;
    return saved.then(
      // If the creation has failed, the session may never have existed.
      (isSaved) => (isSaved ? void (origin.creation = CREATED) : creation?.then(() => {})),
      (error: unknown) => {
        if (origin.creation === saved && !(EngineError.is(error) && error.mayHaveApplied)) origin.creation = undefined;
        throw error;
      },
    );
  }

  /**
   * Like save(), but only extends a session whose data the request has not changed. No function on the path of a save is async,
   * because it would keep all of its variables alive until the write has been committed.
   */
  saveChanges(origin: SessionOrigin, session: WebSession, generation: string, expected: string | undefined): Promise<boolean> {
    try {
      const { id, body, original, isEmpty: wasEmpty } = origin;
      const encoded = this.encode(session);
      const isUnchanged = original ? haveSameData(original, session) : body !== undefined && equalBytes(body.data, encoded.data);
      if (expected === generation && isUnchanged) return this.extend(origin, session, generation);
      const isEmpty = encoded.contents === "empty";
      origin.body = undefined;
      origin.original = undefined;
      origin.deadline = undefined;
      origin.isEmpty = wasEmpty && isEmpty;
      origin.lastSave = encoded;
      return this.save(id, encoded, this.ttlOf(session), { generation, expected, wasEmpty }).then((isSaved) => {
        if (!isSaved || origin.lastSave !== encoded) return isSaved;
        origin.body = encoded;
        origin.isEmpty = isEmpty;
        return true;
      });
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  /**
   * Ends a request that has changed no data. It stores the cookie only if the request has changed that, or if the session is due
   * for an extension that undoes no other request's change. Resolves with whether the session still exists.
   */
  async extend(origin: SessionOrigin, { cookie }: WebSession, generation = ""): Promise<boolean> {
    const { id, body } = origin;
    const stored = await this.getSettled(id);
    if (stored === undefined || !equalBytes(stored.body.generation, encodeKey(generation))) return false;
    const differs = !haveSameSettings(stored.session.cookie, cookie);
    const isOvertaken = body !== undefined && !equalBytes(body.cookie, stored.body.cookie);
    const isChanged = isOvertaken ? !haveSameSettings(decodeJson(body.cookie), cookie) : differs;
    const ttlMs = this.ttlOf({ ...stored.session, cookie });
    const wouldUndo = isOvertaken && (differs || ttlMs < this.remainingMs(stored.deadline));
    if (!isChanged && (wouldUndo || !this.touches || !this.isTouchDue(stored.deadline, ttlMs))) return true;
    origin.deadline = undefined;
    const encoded = encodeCookie(cookie);
    const exists = await this.touch(id, stored, encoded, ttlMs, isChanged);
    if (body !== undefined && origin.body === body) origin.body = { data: body.data, cookie: encoded };
    return exists;
  }

  async listByUser(user: string | number): Promise<(WebSession & { readonly id: string })[]> {
    this.#checkUserOf();
    return await Array.fromAsync(this.list(user ?? ""));
  }

  async logOut(user: string | number, options?: { readonly except?: string | undefined }): Promise<number> {
    this.#checkUserOf();
    checkOptions(options, DESTROY_OPTIONS, "options");
    return await this.destroyByUser(user, options?.except);
  }

  #checkUserOf(): void {
    if (this.#options.userOf === undefined)
      throw invalidArgument(
        "userOf",
        "must be an option of the store, such as (session) => session.userId, to find a user's sessions",
      );
  }
}

/** Returns the promise, which need not be awaited: `request.session.destroy()` passes no callback, and must not crash. */
export function settle<T>(
  backend: WhenOpen<SessionBackend>,
  callback: Callback<T> | undefined,
  call: (backend: SessionBackend) => Promise<T>,
): Promise<T> {
  const result = backend.use(call);
  void result.then(
    callback && ((value) => callback(null, value)),
    callback ?? ((error: unknown) => backend.value?.onUnreportedError(error)),
  );
  return result;
}

/** Returns NaN if the cookie has no expiry. */
function expiryOf(cookie: WebSessionCookie | undefined): number {
  // oxlint-disable-next-line no-restricted-globals -- this reads no clock
  return cookie?.expires ? new Date(cookie.expires).getTime() : Number.NaN;
}

function haveSameData(a: WebSession, b: WebSession): boolean {
  return isDeepStrictEqual({ ...a, cookie: undefined }, { ...b, cookie: undefined });
}

/** Returns whether two cookies differ in nothing but when their maxAge began. */
function haveSameSettings(a: WebSessionCookie | undefined, b: WebSessionCookie | undefined): boolean {
  const first = a?.originalMaxAge;
  const second = b?.originalMaxAge;
  const haveSameLifetime =
    first && second ? Math.abs(first - second) <= MAX_AGE_DRIFT_MS_MAX : !first && !second && Object.is(expiryOf(a), expiryOf(b));
  return haveSameLifetime && JSON.stringify(a, omitLifetime) === JSON.stringify(b, omitLifetime);
}

function omitLifetime(name: string, value: unknown): unknown {
  return name === "expires" || name === "originalExpires" || name === "originalMaxAge" ? undefined : value;
}
