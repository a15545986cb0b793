/** Holds and refreshes a client's auth token. */
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { nextBackoff } from "../../host/backoff.ts";
import { isToken, TOKEN_FORM, type ConnectSettings } from "../options.ts";

/** How often the token function is called if the token has no known expiry. */
const ASK_MS = 60_000;
/** Minimum interval between calls to the token function, unless a server rejects the token. */
const ASK_MS_MIN = 500;
/** Bounds of the exponential backoff before a rejected password is retried. */
const REFUSED_MS_MIN = 1_000;
const REFUSED_MS_MAX = 30_000;

/** Returns a token for the user, or undefined if the server does not require one. */
export type LogIn = (user: { readonly username: string; readonly password: string }) => Promise<string | undefined>;

/** Shared by all connections of a thread, because every member accepts the same token. */
export class Credentials {
  token: string | undefined;
  /** Called with each token that the application's function returns. */
  onToken: ((token: string) => void) | undefined;
  readonly #settings: Pick<ConnectSettings, "auth" | "connectTimeoutMs" | "log">;
  readonly #clock: Clock;
  #asking: Promise<void> | undefined;
  #timer: Timer | undefined;
  #refused: { readonly error: EngineError; readonly at: number; readonly forMs: number } | undefined;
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
    else if (typeof auth.token === "function") await this.#askOnce(auth.token);
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
  }

  /**
   * Backs off after a rejection, because the server throttles all of a user's authentications from
   * an address that keeps sending a wrong password.
   */
  async #logIn(logIn: () => ReturnType<LogIn>): Promise<void> {
    const refused = this.#refused;
    if (refused !== undefined && this.#clock.now() < refused.at + refused.forMs) throw refused.error;
    try {
      this.token = await logIn();
      this.#refused = undefined;
    } catch (error) {
      const forMs = nextBackoff(refused?.forMs ?? 0, REFUSED_MS_MIN, REFUSED_MS_MAX);
      if (EngineError.is(error, "UNAUTHENTICATED")) this.#refused = { error, at: this.#clock.now(), forMs };
      throw error;
    }
  }

  #askOnce(give: () => string | Promise<string>): Promise<void> {
    return (this.#asking ??= this.#ask(give).finally(() => (this.#asking = undefined)));
  }

  async #ask(give: () => string | Promise<string>): Promise<void> {
    const { connectTimeoutMs, log } = this.#settings;
    let nextMs = ASK_MS_MIN;
    try {
      const token = await new Promise((resolve, reject) => {
        this.#after(connectTimeoutMs, () => reject(new Error(`timed out after ${connectTimeoutMs} ms`)));
        Promise.resolve(give()).then(resolve, reject);
      });
      if (!isToken(token)) throw new TypeError(`token must be ${TOKEN_FORM}`);
      this.token = token;
      this.onToken?.(token);
      const expiresAtMs = expiryOf(token);
      nextMs = expiresAtMs === undefined ? ASK_MS : Math.max(ASK_MS_MIN, (expiresAtMs - this.#clock.wallNow()) / 2);
    } catch (cause) {
      const reason = `auth.token function failed: ${messageOf(cause)}`;
      log({ level: "warn", message: "failed to refresh auth token", fields: { reason } });
      throw new EngineError("UNAUTHENTICATED", reason, { reason }, { cause });
    } finally {
      // A failure is logged, and the old token stays in use.
      this.#after(nextMs, () => void this.#askOnce(give).catch(() => {}));
    }
  }

  #after(delayMs: number, run: () => void): void {
    this.#timer?.cancel();
    if (!this.#isClosed) this.#timer = this.#clock.setTimer(delayMs, run);
  }
}

/**
 * Returns a JWT's expiry in milliseconds since the epoch (RFC 7519, 4.1.4), or undefined for other
 * tokens.
 */
function expiryOf(token: string): number | undefined {
  try {
    const { exp } = JSON.parse(Buffer.from(token.split(".")[1] ?? "", "base64url").toString()) as { readonly exp?: unknown };
    return typeof exp === "number" ? exp * 1_000 : undefined;
  } catch {
    return undefined;
  }
}
