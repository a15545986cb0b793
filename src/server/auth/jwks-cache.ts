/**
 * Keeps the key set of an issuer up to date in the background. It comes from OpenID Connect
 * Discovery 1.0 (section 4), from a URL or from a file. A request waits for the issuer only if no
 * cached key matches its token. jose's own fetcher has no size limit and refreshes in the foreground.
 */
import { text } from "node:stream/consumers";
import type { JSONWebKeySet, JWTVerifyGetKey } from "jose";
import { messageOf } from "../../errors.ts";
import { raceTimer, type Clock, type Timer } from "../../host/time/clock.ts";
import { TOKEN_LENGTH_MAX } from "../../wire/limits.ts";
import { fetchDocument, resolveSecureUrl, readDocument, type JsonDocument } from "./oidc-http.ts";
import type { ResolvedOidcOptions } from "./auth-options.ts";
import { loadJose, type AuthWarningLogger } from "./tokens.ts";
import { JWKS_REFRESH_MS, JWKS_RETRY_MS, JWKS_FETCH_INTERVAL_MS_MIN } from "../limits.ts";
import { createReadStream } from "../../host/files/node-files.ts";

/**
 * How long the last key set stays in use while the issuer is unreachable, so that an outage does
 * not lock clients out.
 */
const JWKS_STALE_MS_MAX = 86_400_000;
/** Timeout of one refresh of the key set, including discovery. */
const JWKS_FETCH_TIMEOUT_MS = 30_000;
/**
 * How long a request waits for a refresh. Shorter than JWKS_FETCH_TIMEOUT_MS: the refresh continues
 * without the request.
 */
const JWKS_WAIT_MS_MAX = 5_000;
/** Maximum number of keys in an issuer's key set. A larger set fails the refresh. */
const JWKS_KEYS_MAX = 100;

export class JwksCache {
  readonly #options: ResolvedOidcOptions;
  readonly #clock: Clock;
  readonly #warn: AuthWarningLogger;
  #keys: JWTVerifyGetKey | undefined;
  #refreshedAt = -Infinity;
  #attemptedAt = -Infinity;
  /** The refresh in flight. Its promise resolves with undefined after JWKS_WAIT_MS_MAX. */
  #refresh: { readonly isDoneInTime: Promise<true | undefined>; readonly controller: AbortController } | undefined;
  #timer: Timer | undefined;
  #isClosed = false;

  /** Starts the first refresh, so that the log shows a misconfiguration at startup. */
  constructor(options: ResolvedOidcOptions, clock: Clock, warn: AuthWarningLogger) {
    this.#options = options;
    this.#clock = clock;
    this.#warn = warn;
    this.#startRefresh();
  }

  /** The known keys, or undefined if there are none or they are too old. */
  get current(): JWTVerifyGetKey | undefined {
    return this.#clock.now() - this.#refreshedAt < JWKS_STALE_MS_MAX ? this.#keys : undefined;
  }

  /** Refreshes the keys unless a refresh was attempted recently. Resolves with undefined if there are none or on timeout. */
  async getLatest(): Promise<JWTVerifyGetKey | undefined> {
    if (this.#clock.now() - this.#attemptedAt >= JWKS_FETCH_INTERVAL_MS_MIN) this.#startRefresh();
    return this.#refresh === undefined || (await this.#refresh.isDoneInTime) ? this.current : undefined;
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#refresh?.controller.abort();
  }

  #startRefresh(): void {
    if (this.#refresh !== undefined || this.#isClosed) return;
    const controller = new AbortController();
    this.#schedule(JWKS_FETCH_TIMEOUT_MS, () => controller.abort(new Error(`no response within ${JWKS_FETCH_TIMEOUT_MS} ms`)));
    this.#refresh = { isDoneInTime: raceTimer(this.#clock, JWKS_WAIT_MS_MAX, this.#runRefresh(controller.signal)), controller };
  }

  /** Never rejects. */
  async #runRefresh(signal: AbortSignal): Promise<true> {
    let nextDelayMs = JWKS_REFRESH_MS;
    try {
      const { keys } = await this.#readKeySet(signal);
      if (!Array.isArray(keys) || keys.length > JWKS_KEYS_MAX)
        throw new Error(`key set must be an array of at most ${JWKS_KEYS_MAX} keys`);
      this.#keys = (await loadJose()).createLocalJWKSet({ keys } as JSONWebKeySet);
      this.#refreshedAt = this.#clock.now();
    } catch (error) {
      nextDelayMs = JWKS_RETRY_MS;
      /**
       * @message failed to refresh OpenID Connect key set
       * Tokens with a new signing key are rejected until the server can reach your identity provider again.
       */
      if (!this.#isClosed) this.#warn("failed to refresh OpenID Connect key set", messageOf(error));
    }
    this.#attemptedAt = this.#clock.now();
    this.#refresh = undefined;
    this.#schedule(nextDelayMs, () => this.#startRefresh());
    return true;
  }

  #schedule(delayMs: number, run: () => void): void {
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
    const { issuer: discoveredIssuer, jwks_uri: keysUrl } = await fetchDocument(discoveryUrl, options);
    const quoted = String(JSON.stringify(discoveredIssuer)).slice(0, 256);
    if (discoveredIssuer !== issuer) throw new Error(`issuer mismatch: discovery document has ${quoted}, expected "${issuer}"`);
    if (typeof keysUrl !== "string") throw new Error("discovery document has no jwks_uri");
    return fetchDocument(resolveSecureUrl(keysUrl, discoveryUrl, options), options);
  }
}
