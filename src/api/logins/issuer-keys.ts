/**
 * Keeps the key set of an issuer up to date in the background. It comes from OpenID Connect
 * Discovery 1.0 (section 4), from a URL or from a file. A request waits for the issuer only if no
 * known key fits its token. jose could fetch keys too, but limits no size and refreshes in the foreground.
 */
import { createReadStream } from "node:fs";
import { text } from "node:stream/consumers";
import type { JSONWebKeySet, JWTVerifyGetKey } from "jose";
import { messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { TOKEN_LENGTH_MAX } from "../refused-logins.ts";
import { fetchDocument, nextUrl, readDocument, type JsonDocument } from "./issuer-http.ts";
import type { IssuerOptions } from "./login-options.ts";
import { loadJose } from "./signatures.ts";
import type { LoginWarning } from "./tokens.ts";

/** The interval between refreshes. */
export const ISSUER_KEYS_FRESH_MS = 300_000;
/** The interval after a failed refresh. */
const RETRY_MS = 30_000;
/** While the issuer is unreachable, its last keys are used for this long. */
const KEPT_MS = 86_400_000;
/** Minimum pause between fetches, whatever tokens unauthenticated clients send. */
const FETCH_PAUSE_MS = 5_000;
/** Timeout of a refresh, including discovery. */
const FETCH_MS_MAX = 30_000;
/** How long a request waits for a refresh. The refresh continues without it. */
const WAIT_MS_MAX = 5_000;
const KEYS_MAX = 100;

interface Refresh {
  /** Resolves with true when the refresh has ended, or with false after WAIT_MS_MAX. */
  readonly isDoneInTime: Promise<boolean>;
  readonly controller: AbortController;
}

export class IssuerKeys {
  readonly #options: IssuerOptions;
  readonly #clock: Clock;
  readonly #warn: LoginWarning;
  #keys: JWTVerifyGetKey | undefined;
  #readAt = -Infinity;
  #triedAt = -Infinity;
  #refresh: Refresh | undefined;
  #timer: Timer | undefined;
  #isClosed = false;

  /** Starts the first refresh, so that the log shows a wrong configuration at startup. */
  constructor(options: IssuerOptions, clock: Clock, warn: LoginWarning) {
    this.#options = options;
    this.#clock = clock;
    this.#warn = warn;
    this.#startRefresh();
  }

  /** The known keys, or undefined if there are none or they are too old. */
  get current(): JWTVerifyGetKey | undefined {
    return this.#clock.now() - this.#readAt < KEPT_MS ? this.#keys : undefined;
  }

  /** Refreshes the keys, unless that has just been tried. Resolves with undefined if there are none, or if it takes too long. */
  async newest(): Promise<JWTVerifyGetKey | undefined> {
    if (this.#clock.now() - this.#triedAt >= FETCH_PAUSE_MS) this.#startRefresh();
    return (await this.#refresh?.isDoneInTime) === false ? undefined : this.current;
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#refresh?.controller.abort();
  }

  #startRefresh(): void {
    if (this.#refresh !== undefined || this.#isClosed) return;
    const controller = new AbortController();
    this.#after(FETCH_MS_MAX, () => controller.abort(new Error(`no response within ${FETCH_MS_MAX} ms`)));
    const isDoneInTime = new Promise<boolean>((resolve) => {
      const patience = this.#clock.setTimer(WAIT_MS_MAX, () => resolve(false));
      void this.#runRefresh(controller.signal).then(() => (patience.cancel(), resolve(true)));
    });
    this.#refresh = { isDoneInTime, controller };
  }

  /** Never rejects. */
  async #runRefresh(signal: AbortSignal): Promise<void> {
    let nextMs = ISSUER_KEYS_FRESH_MS;
    try {
      const { keys } = await this.#readKeySet(signal);
      if (!Array.isArray(keys) || keys.length > KEYS_MAX) throw new Error(`key set must be an array of at most ${KEYS_MAX} keys`);
      this.#keys = (await loadJose()).createLocalJWKSet({ keys } as JSONWebKeySet);
      this.#readAt = this.#clock.now();
    } catch (error) {
      nextMs = RETRY_MS;
      if (!this.#isClosed) this.#warn("failed to refresh OpenID Connect key set", messageOf(error));
    }
    this.#triedAt = this.#clock.now();
    this.#refresh = undefined;
    this.#after(nextMs, () => this.#startRefresh());
  }

  #after(delayMs: number, run: () => void): void {
    this.#timer?.cancel();
    this.#timer = this.#isClosed ? undefined : this.#clock.setTimer(delayMs, run);
    this.#timer?.unref?.();
  }

  /** Files are read each time, because Kubernetes rotates them. */
  async #readKeySet(signal: AbortSignal): Promise<JsonDocument> {
    const { issuer, jwksUrl, jwksFile, bearerTokenFile } = this.#options;
    if (jwksFile !== undefined) return readDocument(createReadStream(jwksFile, { signal }));
    const tokenStream =
      bearerTokenFile === undefined ? undefined : createReadStream(bearerTokenFile, { signal, end: TOKEN_LENGTH_MAX });
    const options = { ...this.#options, signal, bearerToken: tokenStream && (await text(tokenStream)).trim() };
    if (jwksUrl !== undefined) return fetchDocument(new URL(jwksUrl), options);
    const discoveryUrl = new URL(`${issuer.replace(/\/$/, "")}/.well-known/openid-configuration`);
    const { issuer: named, jwks_uri: keysUrl } = await fetchDocument(discoveryUrl, options);
    if (named !== issuer)
      throw new Error(
        `issuer mismatch: discovery document has ${String(JSON.stringify(named)).slice(0, 256)}, expected "${issuer}"`,
      );
    if (typeof keysUrl !== "string") throw new Error("discovery document has no jwks_uri");
    return fetchDocument(nextUrl(keysUrl, discoveryUrl, options), options);
  }
}
