/**
 * Reads the keys that an issuer publishes (OpenID Connect Discovery 1.0, section 4). The package
 * jose could fetch them too, but it bounds no size and takes no authority of one's own.
 */
import { get as getHttp, type IncomingMessage } from "node:http";
import { get as getHttps } from "node:https";
import type { JSONWebKeySet, JWTVerifyGetKey } from "jose";
import { messageOf } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import { isSafeUrl, type IssuerOptions } from "./login-options.ts";
import { loadJose } from "./signatures.ts";
import type { LoginWarning } from "./tokens.ts";

/** Keys of this age are read again before they are used. */
export const ISSUER_KEYS_FRESH_MS = 300_000;
/** While the issuer does not answer, its last keys are used for this long. */
const KEPT_MS = 86_400_000;
/** The issuer is asked at most this often, whatever tokens strangers send. */
const FETCH_PAUSE_MS = 5_000;
/** The time for both documents together. */
const FETCH_MS_MAX = 5_000;
const DOCUMENT_BYTES_MAX = 262_144;
const KEYS_MAX = 100;

export class IssuerKeys {
  readonly #options: IssuerOptions;
  readonly #clock: Clock;
  readonly #warn: LoginWarning;
  #keys: JWTVerifyGetKey | undefined;
  #readAt = -Infinity;
  #triedAt = -Infinity;
  #reading: { readonly done: Promise<void>; readonly controller: AbortController } | undefined;

  constructor(options: IssuerOptions, clock: Clock, warn: LoginWarning) {
    this.#options = options;
    this.#clock = clock;
    this.#warn = warn;
  }

  /**
   * Resolves with the keys, or with undefined if there are none because the issuer does not
   * answer.
   */
  async current(): Promise<JWTVerifyGetKey | undefined> {
    return this.#clock.now() - this.#readAt < ISSUER_KEYS_FRESH_MS ? this.#keys : this.newest();
  }

  /** Does the same, but first asks the issuer, unless it has just been asked. */
  async newest(): Promise<JWTVerifyGetKey | undefined> {
    if (this.#reading === undefined && this.#clock.now() - this.#triedAt >= FETCH_PAUSE_MS) {
      const controller = new AbortController();
      const timer = setTimeout(() => controller.abort(), FETCH_MS_MAX);
      const done = this.#read(controller.signal)
        .catch((error: unknown) => this.#warn("the keys of the OpenID Connect issuer cannot be read", messageOf(error)))
        .finally(() => {
          clearTimeout(timer);
          this.#triedAt = this.#clock.now();
          this.#reading = undefined;
        });
      this.#reading = { done, controller };
    }
    await this.#reading?.done;
    return this.#clock.now() - this.#readAt < KEPT_MS ? this.#keys : undefined;
  }

  close(): void {
    this.#reading?.controller.abort();
  }

  async #read(signal: AbortSignal): Promise<void> {
    const { issuer } = this.#options;
    const found = await this.#document(`${issuer.replace(/\/$/, "")}/.well-known/openid-configuration`, signal);
    if (found["issuer"] !== issuer) throw new Error("its configuration names another issuer");
    const url = found["jwks_uri"];
    if (typeof url !== "string" || !isSafeUrl(url) || new URL(url).protocol !== new URL(issuer).protocol)
      throw new Error("its configuration has no jwks_uri that is as safe as the issuer's URL");
    const { keys } = await this.#document(url, signal);
    if (!Array.isArray(keys) || keys.length > KEYS_MAX) throw new Error(`it must publish a list of at most ${KEYS_MAX} keys`);
    this.#keys = (await loadJose()).createLocalJWKSet({ keys } as JSONWebKeySet);
    this.#readAt = this.#clock.now();
  }

  /** Follows no redirection. */
  async #document(url: string, signal: AbortSignal): Promise<Readonly<Record<string, unknown>>> {
    const get = new URL(url).protocol === "https:" ? getHttps : getHttp;
    const options = { signal, agent: false, ca: this.#options.ca, headers: { accept: "application/json" } };
    const response = await new Promise<IncomingMessage>((resolve, reject) => get(url, options, resolve).on("error", reject));
    try {
      if (response.statusCode !== 200) throw new Error(`${url} answers with the status ${response.statusCode}`);
      const chunks: Buffer[] = [];
      let bytes = 0;
      for await (const chunk of response as AsyncIterable<Buffer>) {
        if ((bytes += chunk.length) > DOCUMENT_BYTES_MAX) throw new Error(`${url} has more than ${DOCUMENT_BYTES_MAX} bytes`);
        chunks.push(chunk);
      }
      return { ...(JSON.parse(Buffer.concat(chunks).toString("utf8")) as object) };
    } finally {
      response.destroy();
    }
  }
}
