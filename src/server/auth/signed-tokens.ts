/**
 * Signed tokens (JWT) with etcd's claims: `username`, `revision` and `exp`. Each member verifies
 * them locally, and they survive restarts. `jti` lets each token be revoked individually. `cluster`
 * invalidates it after a restore, which always creates a new cluster ID.
 */
import { randomBytes } from "node:crypto";
import type { Requester } from "../../client/auth/fair-queue.ts";
import type { AuthCache } from "../../engine/auth/auth-cache.ts";
import { isAuthName, type Caller } from "../../core/kv/auth/caller.ts";
import { messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { etcdError } from "../grpc/etcd-errors.ts";
import { TokenKeys, type AcceptedKey, type KeySource } from "./token-keys.ts";
import {
  invalidTokenError,
  digestOfJwt,
  withToken,
  type SignatureQueue,
  type VerifiedToken,
  type AuthWarningLogger,
  type TokenProvider,
} from "./tokens.ts";
import { TOKEN_KEY_RELOAD_MS, TOKEN_KEY_RELOAD_INTERVAL_MS_MIN } from "../limits.ts";

interface SignedTokenDeps {
  readonly authCache: AuthCache;
  readonly clock: Clock;
  readonly signatures: SignatureQueue;
  readonly source: KeySource;
  readonly ttlMs: number;
  readonly clusterId: () => string;
  readonly warn: AuthWarningLogger;
}

export class SignedTokens implements TokenProvider {
  readonly #deps: SignedTokenDeps;
  readonly #keys: TokenKeys;
  #reloadedAt = -Infinity;
  #timer: Timer | undefined;

  constructor(deps: SignedTokenDeps) {
    this.#deps = deps;
    this.#keys = new TokenKeys(deps.source, deps.ttlMs);
    this.#scheduleReload();
  }

  async issue(caller: Caller, requester: Requester): Promise<string> {
    const { authCache, signatures, clock, ttlMs, clusterId } = this.#deps;
    const key = this.#keys.signing;
    if (key === undefined) throw etcdError("verifyOnly");
    const revision = caller.revision! + authCache.authStore.revisionOffset(clusterId());
    return signatures.run(requester, ({ SignJWT }) =>
      new SignJWT({ username: caller.user, revision, exp: Math.floor((clock.wallNow() + ttlMs) / 1_000), cluster: clusterId() })
        .setJti(randomBytes(9).toString("base64url"))
        .setProtectedHeader({ alg: this.#deps.source.algorithm, typ: "JWT" })
        .sign(key),
    );
  }

  async verify(token: string, requester: Requester): Promise<VerifiedToken> {
    const { authCache, clock, clusterId } = this.#deps;
    const triedKeys = this.#keys.accepted;
    let verified = await this.#verifyWithKeys(token, triedKeys, requester);
    if (verified === undefined && clock.now() - this.#reloadedAt >= TOKEN_KEY_RELOAD_INTERVAL_MS_MIN) this.#reloadKeys();
    if (verified === undefined && this.#keys.accepted !== triedKeys)
      verified = await this.#verifyWithKeys(token, this.#keys.accepted, requester);
    if (verified === undefined)
      throw invalidTokenError("token has expired, or its signature does not match any key of this member");
    const { username: user, revision: claimed, exp, cluster } = verified.claims;
    if (!isAuthName(user) || typeof claimed !== "number" || !Number.isSafeInteger(claimed) || claimed < 1)
      throw invalidTokenError("missing username or revision claim");
    const revision = claimed - authCache.authStore.revisionOffset(clusterId());
    if (revision < 1) throw invalidTokenError("it was issued before a restore");
    if (revision > authCache.authStore.revision) await authCache.catchUp();
    // A token with a future revision could not be invalidated by a password change.
    if (revision > authCache.authStore.revision) throw invalidTokenError("token revision is ahead of this cluster");
    if (cluster !== undefined && cluster !== clusterId())
      throw invalidTokenError("token was issued by another cluster, or before a restore");
    const { key } = verified;
    const caller = withToken({ user, revision }, digestOfJwt(token));
    const expiresAtMs = exp! * 1_000;
    return { caller, expiresAtMs, use: () => clock.wallNow() < Math.min(expiresAtMs, key.expiresAtMs) };
  }

  close(): void {
    this.#timer?.cancel();
  }

  #verifyWithKeys(token: string, keys: readonly AcceptedKey[], requester: Requester) {
    const { signatures, clock } = this.#deps;
    return signatures.run(requester, async ({ jwtVerify }) => {
      const wallMs = clock.wallNow();
      const verifyOptions = { algorithms: [this.#deps.source.algorithm], requiredClaims: ["exp"], currentDate: new Date(wallMs) };
      for (const key of keys.filter(({ expiresAtMs }) => expiresAtMs > wallMs)) {
        const result = await jwtVerify(token, key.key, verifyOptions).catch(() => undefined);
        if (result !== undefined) return { claims: result.payload, key };
      }
      return undefined;
    });
  }

  #reloadKeys(): void {
    const { clock, warn } = this.#deps;
    this.#reloadedAt = clock.now();
    try {
      this.#keys.reload(clock.wallNow());
    } catch (error) {
      warn("failed to reload token keys; keeping the previous keys", messageOf(error));
    }
  }

  #scheduleReload(): void {
    this.#timer = this.#deps.clock.setTimer(TOKEN_KEY_RELOAD_MS, () => {
      this.#reloadKeys();
      this.#scheduleReload();
    });
    this.#timer.unref?.();
  }
}
