/** Holds and refreshes a client's auth token. */
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import { isToken, TOKEN_FORMAT, type ConnectSettings } from "../options.ts";
import { bestEffort } from "../../host/best-effort.ts";
import {
  TOKEN_REFRESH_INTERVAL_MS,
  TOKEN_REFRESH_INTERVAL_MS_MIN,
  LOGIN_BACKOFF_MS_MIN,
  LOGIN_BACKOFF_MS_MAX,
} from "../limits.ts";

/** Returns a token for the user, or undefined if the server does not require one. */
export type LogIn = (user: { readonly username: string; readonly password: string }) => Promise<string | undefined>;

/** Shared by all connections of a thread, because every member accepts the same token. */
export class Credentials {
  token: string | undefined;
  /** Called with each token that the application's function returns. */
  onToken: ((token: string) => void) | undefined;
  readonly #settings: Pick<ConnectSettings, "auth" | "connectTimeoutMs" | "log">;
  readonly #clock: Clock;
  #fetching: Promise<void> | undefined;
  #timer: Timer | undefined;
  #rejection: { readonly error: EngineError; readonly at: number; readonly backoffMs: number } | undefined;
  #isClosed = false;

  constructor(settings: Pick<ConnectSettings, "auth" | "connectTimeoutMs" | "log">, clock: Clock) {
    const { auth } = settings;
    this.#settings = settings;
    this.#clock = clock;
    if (auth !== undefined && "token" in auth && typeof auth.token === "string") this.token = auth.token;
  }

  /**
   * Obtains a new token, if the credentials allow it. Rejects with UNAUTHENTICATED or with the
   * error from `logIn`.
   */
  async renew(logIn: LogIn): Promise<void> {
    const { auth } = this.#settings;
    if (auth === undefined) return;
    if ("username" in auth) await this.#logIn(() => logIn(auth));
    else if (typeof auth.token === "function") await this.#fetchTokenOnce(auth.token);
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
  }

  async #logIn(logIn: () => ReturnType<LogIn>): Promise<void> {
    const rejection = this.#rejection;
    if (rejection !== undefined && this.#clock.now() < rejection.at + rejection.backoffMs) throw rejection.error;
    try {
      this.token = await logIn();
      this.#rejection = undefined;
    } catch (error) {
      const backoffMs = nextBackoff(rejection?.backoffMs ?? 0, LOGIN_BACKOFF_MS_MIN, LOGIN_BACKOFF_MS_MAX);
      if (EngineError.is(error, "UNAUTHENTICATED")) this.#rejection = { error, at: this.#clock.now(), backoffMs };
      throw error;
    }
  }

  #fetchTokenOnce(getToken: () => string | Promise<string>): Promise<void> {
    return (this.#fetching ??= this.#fetchToken(getToken).finally(() => (this.#fetching = undefined)));
  }

  async #fetchToken(getToken: () => string | Promise<string>): Promise<void> {
    const { connectTimeoutMs, log } = this.#settings;
    let refreshDelayMs = TOKEN_REFRESH_INTERVAL_MS_MIN;
    try {
      const token = await new Promise((resolve, reject) => {
        this.#setTimer(connectTimeoutMs, () => reject(new Error(`timed out after ${connectTimeoutMs} ms`)));
        Promise.resolve(getToken()).then(resolve, reject);
      });
      if (!isToken(token)) throw new TypeError(`token must be ${TOKEN_FORMAT}`);
      this.token = token;
      this.onToken?.(token);
      const expiresAtMs = parseJwtExpiry(token);
      refreshDelayMs =
        expiresAtMs === undefined
          ? TOKEN_REFRESH_INTERVAL_MS
          : Math.max(TOKEN_REFRESH_INTERVAL_MS_MIN, (expiresAtMs - this.#clock.wallNow()) / 2);
    } catch (cause) {
      const reason = `auth.token function failed: ${messageOf(cause)}`;
      /**
       * @message failed to refresh auth token
       * Your `auth.token` function threw, so calls can fail with UNAUTHENTICATED. Fix the error in `reason`.
       */
      log({ level: "warn", message: "failed to refresh auth token", fields: { reason } });
      throw new EngineError("UNAUTHENTICATED", reason, { reason }, { cause });
    } finally {
      // A failure is logged, and the old token stays in use.
      this.#setTimer(refreshDelayMs, () => void this.#fetchTokenOnce(getToken).catch(() => {}));
    }
  }

  #setTimer(delayMs: number, run: () => void): void {
    this.#timer?.cancel();
    if (!this.#isClosed) this.#timer = this.#clock.setTimer(delayMs, run);
  }
}

/** In milliseconds since the epoch (RFC 7519, 4.1.4). Undefined for other tokens. */
function parseJwtExpiry(token: string): number | undefined {
  const payload = Buffer.from(token.split(".")[1] ?? "", "base64url").toString();
  const exp = bestEffort(() => (JSON.parse(payload) as { readonly exp?: unknown }).exp);
  return typeof exp === "number" ? exp * 1_000 : undefined;
}
