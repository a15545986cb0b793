/** The token with which a client's calls are made, and where the next one comes from. */
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { isToken, TOKEN_FORM, type ConnectSettings } from "../options.ts";

/** A function is asked this often for a token that does not say when it expires. */
const ASK_MS = 60_000;
/** Unless a server refuses its token, it is not asked again sooner than this. */
const ASK_MS_MIN = 500;
/** A password that was refused is not tried again for a time, which doubles from the first value to the second. */
const REFUSED_MS_MIN = 1_000;
const REFUSED_MS_MAX = 30_000;

/** Returns the token for a user, or undefined if the server wants none. */
export type LogIn = (user: { readonly username: string; readonly password: string }) => Promise<string | undefined>;

/** All connections of one thread share it, because all members accept the same token. */
export class Credentials {
  token: string | undefined;
  /** Is called with each token that the application's function gives. */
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

  /** Gets a new token, if there is a way to. Rejects with UNAUTHENTICATED, or as `logIn` does. */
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

  /** A server slows down all logins of a user from an address that keeps sending a wrong password. */
  async #logIn(logIn: () => ReturnType<LogIn>): Promise<void> {
    const refused = this.#refused;
    if (refused !== undefined && this.#clock.now() < refused.at + refused.forMs) throw refused.error;
    try {
      this.token = await logIn();
      this.#refused = undefined;
    } catch (error) {
      const forMs = refused === undefined ? REFUSED_MS_MIN : Math.min(2 * refused.forMs, REFUSED_MS_MAX);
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
        this.#after(connectTimeoutMs, () => reject(new Error(`it has not answered within ${connectTimeoutMs} ms`)));
        Promise.resolve(give()).then(resolve, reject);
      });
      if (!isToken(token)) throw new TypeError(`a token must be ${TOKEN_FORM}`);
      this.token = token;
      this.onToken?.(token);
      const expiresAtMs = expiryOf(token);
      nextMs = expiresAtMs === undefined ? ASK_MS : Math.max(ASK_MS_MIN, (expiresAtMs - this.#clock.wallNow()) / 2);
    } catch (cause) {
      const reason = `the function auth.token has failed: ${messageOf(cause)}`;
      log({ level: "warn", message: "there is no new token", fields: { reason } });
      throw new EngineError("UNAUTHENTICATED", reason, { reason }, { cause });
    } finally {
      // A failure is in the log, and the old token stays in use.
      this.#after(nextMs, () => void this.#askOnce(give).catch(() => {}));
    }
  }

  #after(delayMs: number, run: () => void): void {
    this.#timer?.cancel();
    if (!this.#isClosed) this.#timer = this.#clock.setTimer(delayMs, run);
  }
}

/** Returns when a JWT expires, in milliseconds since 1970 (RFC 7519, 4.1.4). Other tokens do not tell. */
function expiryOf(token: string): number | undefined {
  try {
    const { exp } = JSON.parse(Buffer.from(token.split(".")[1] ?? "", "base64url").toString()) as { readonly exp?: unknown };
    return typeof exp === "number" ? exp * 1_000 : undefined;
  } catch {
    return undefined;
  }
}
