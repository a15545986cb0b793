/**
 * Signed tokens (JWT) with etcd's claims: `username`, `revision` and `exp`. Each member checks
 * them alone, and they outlive restarts. `jti` makes each token unique, so that it can be revoked alone.
 * `cluster` ends it with a restore, which always creates a new cluster id.
 */
import { randomBytes } from "node:crypto";
import type { JWTPayload } from "jose";
import type { Asker } from "../../client/auth/fair-turns.ts";
import type { Gate } from "../../client/auth/gate.ts";
import { isAccountName, type Caller } from "../../core/kv/accounts/caller.ts";
import { messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { etcdError } from "../etcd-errors.ts";
import type { Signatures } from "./signatures.ts";
import { TokenKeys, type AcceptedKey, type KeySource, type TokenAlgorithm } from "./token-keys.ts";
import { badToken, digestOfJwt, withToken, type KnownToken, type LoginWarning, type OwnTokens } from "./tokens.ts";

const LOOK_MS = 5_000;
/**
 * A token signed with an unknown key triggers an immediate reload of the key files, because another
 * thread or member may have seen the new key first. This interval limits how often unauthenticated
 * clients can cause that.
 */
const LOOK_PAUSE_MS = 100;

export interface SignedTokenParts {
  readonly gate: Gate;
  readonly clock: Clock;
  readonly signatures: Signatures;
  readonly source: KeySource;
  readonly ttlMs: number;
  readonly clusterId: () => string;
  readonly warn: LoginWarning;
}

export class SignedTokens implements OwnTokens {
  readonly #parts: SignedTokenParts;
  readonly #algorithm: TokenAlgorithm;
  readonly #keys: TokenKeys;
  #lookedAt = -Infinity;
  #timer: Timer | undefined;

  constructor(parts: SignedTokenParts) {
    this.#parts = parts;
    this.#algorithm = parts.source.algorithm;
    this.#keys = new TokenKeys(parts.source, parts.ttlMs);
    this.#lookLater();
  }

  async issue(caller: Caller, asker: Asker): Promise<string> {
    const { gate, signatures, clock, ttlMs, clusterId } = this.#parts;
    const key = this.#keys.signing;
    if (key === undefined) throw etcdError("verifyOnly");
    const revision = caller.revision! + gate.accounts.revisionOffset(clusterId());
    return signatures.run(asker, ({ SignJWT }) =>
      new SignJWT({ username: caller.user, revision, exp: Math.floor((clock.wallNow() + ttlMs) / 1_000), cluster: clusterId() })
        .setJti(randomBytes(9).toString("base64url"))
        .setProtectedHeader({ alg: this.#algorithm, typ: "JWT" })
        .sign(key),
    );
  }

  async verify(token: string, asker: Asker): Promise<KnownToken> {
    const { gate, clock, clusterId } = this.#parts;
    const tried = this.#keys.accepted;
    let found = await this.#open(token, tried, asker);
    if (found === undefined && clock.now() - this.#lookedAt >= LOOK_PAUSE_MS) this.#look();
    if (found === undefined && this.#keys.accepted !== tried) found = await this.#open(token, this.#keys.accepted, asker);
    if (found === undefined) throw badToken("token has expired, or its signature does not match any key of this member");
    const { username: user, revision: claimed, exp, cluster } = found.claims;
    if (!isAccountName(user) || typeof claimed !== "number" || !Number.isSafeInteger(claimed) || claimed < 1)
      throw badToken("missing username or revision claim");
    const revision = claimed - gate.accounts.revisionOffset(clusterId());
    if (revision < 1) throw badToken("it was issued before a restore");
    if (revision > gate.accounts.revision) await gate.catchUp();
    // A token with a future revision could not be invalidated by a password change.
    if (revision > gate.accounts.revision) throw badToken("token revision is ahead of this cluster");
    if (cluster !== undefined && cluster !== clusterId())
      throw badToken("token was issued by another cluster, or before a restore");
    const { key } = found;
    const caller = withToken({ user, revision }, digestOfJwt(token));
    const endsAtMs = exp! * 1_000;
    return { caller, endsAtMs, use: () => clock.wallNow() < Math.min(endsAtMs, key.endsAtMs) };
  }

  close(): void {
    this.#timer?.cancel();
  }

  #open(
    token: string,
    keys: readonly AcceptedKey[],
    asker: Asker,
  ): Promise<{ claims: JWTPayload; key: AcceptedKey } | undefined> {
    const { signatures, clock } = this.#parts;
    return signatures.run(asker, async ({ jwtVerify }) => {
      const wallMs = clock.wallNow();
      const terms = { algorithms: [this.#algorithm], requiredClaims: ["exp"], currentDate: new Date(wallMs) };
      for (const key of keys.filter(({ endsAtMs }) => endsAtMs > wallMs)) {
        const result = await jwtVerify(token, key.key, terms).catch(() => undefined);
        if (result !== undefined) return { claims: result.payload, key };
      }
      return undefined;
    });
  }

  #look(): void {
    const { clock, warn } = this.#parts;
    this.#lookedAt = clock.now();
    try {
      this.#keys.look(clock.wallNow());
    } catch (error) {
      warn("failed to reload token keys; keeping the previous keys", messageOf(error));
    }
  }

  #lookLater(): void {
    this.#timer = this.#parts.clock.setTimer(LOOK_MS, () => {
      this.#look();
      this.#lookLater();
    });
    this.#timer.unref?.();
  }
}
