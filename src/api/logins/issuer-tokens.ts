/** The tokens of an outside issuer that speaks OpenID Connect, and whom their claims stand for. */
import type { JWTPayload, JWTVerifyGetKey } from "jose";
import type { Asker } from "../../client/auth/fair-turns.ts";
import { createCaller, isAccountName, type Caller } from "../../core/kv/accounts/caller.ts";
import { USER_ROLES_MAX } from "../../core/kv/limits.ts";
import type { Clock } from "../../host/clock.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { ISSUER_KEYS_FRESH_MS, IssuerKeys } from "./issuer-keys.ts";
import type { IssuerOptions } from "./login-options.ts";
import { loadJose, type Signatures } from "./signatures.ts";
import { TOKEN_ALGORITHMS } from "./token-keys.ts";
import { badToken, type KnownToken, type LoginWarning } from "./tokens.ts";

/** A published key is no secret, so HMAC would prove nothing. */
const ALGORITHMS = [...TOKEN_ALGORITHMS.filter((name) => !name.startsWith("HS")), "Ed25519"];
/** The issuer's clock may be ahead by this many seconds. A token never lives longer for that. */
const CLOCK_AHEAD_SECONDS = 60;
/** Marks the names of people who have no account, so that logs never take them for one. */
const OUTSIDE_PREFIX = "oidc:";

export class IssuerTokens {
  readonly #options: IssuerOptions;
  readonly #clock: Clock;
  readonly #signatures: Signatures;
  readonly #keys: IssuerKeys;

  constructor(options: IssuerOptions, clock: Clock, signatures: Signatures, warn: LoginWarning) {
    this.#options = options;
    this.#clock = clock;
    this.#signatures = signatures;
    this.#keys = new IssuerKeys(options, clock, warn);
  }

  /** Tells whether the token says that it is from this issuer. That proves nothing yet. */
  async isClaimedBy(token: string): Promise<boolean> {
    const { decodeJwt } = await loadJose();
    try {
      return decodeJwt(token).iss === this.#options.issuer;
    } catch {
      return false;
    }
  }

  /**
   * Rejects with UNAUTHENTICATED if the token is bad, and with UNAVAILABLE if the issuer's keys
   * are not known.
   */
  async verify(token: string, asker: Asker): Promise<KnownToken> {
    const tried = await this.#keys.current();
    if (tried === undefined) throw new RpcError(GrpcStatus.UNAVAILABLE, "etcdserver: the issuer of the token does not answer");
    let claims = await this.#open(token, tried, asker);
    if (claims === undefined) {
      const newest = await this.#keys.newest();
      if (newest !== undefined && newest !== tried) claims = await this.#open(token, newest, asker);
    }
    if (claims === undefined) throw badToken("no key of its issuer has signed it");
    const clock = this.#clock;
    const endsAtMs = claims.exp! * 1_000;
    if (clock.wallNow() >= endsAtMs) throw badToken("it has expired");
    // The token is verified again from time to time, because the issuer may withdraw its key.
    const knownUntilMs = Math.min(endsAtMs, clock.wallNow() + ISSUER_KEYS_FRESH_MS);
    return { caller: this.#callerOf(claims), endsAtMs, use: () => clock.wallNow() < knownUntilMs };
  }

  close(): void {
    this.#keys.close();
  }

  /** Resolves with undefined if none of these keys has signed the token. */
  #open(token: string, keys: JWTVerifyGetKey, asker: Asker): Promise<JWTPayload | undefined> {
    const { issuer, audience } = this.#options;
    const terms = { issuer, audience, algorithms: ALGORITHMS, requiredClaims: ["exp"], clockTolerance: CLOCK_AHEAD_SECONDS };
    return this.#signatures.run(asker, async ({ jwtVerify, errors }) => {
      try {
        return (await jwtVerify(token, keys, { ...terms, currentDate: new Date(this.#clock.wallNow()) })).payload;
      } catch (error) {
        if (error instanceof errors.JWKSNoMatchingKey || error instanceof errors.JWSSignatureVerificationFailed) return undefined;
        throw badToken("it has expired, is meant for others, or is malformed");
      }
    });
  }

  #callerOf(claims: JWTPayload): Caller {
    const { userClaim, rolesClaim, allowRoot } = this.#options;
    const name = claimOf(claims, userClaim);
    const withoutRoot = allowRoot !== true;
    if (!isAccountName(name)) throw badToken(`its claim ${userClaim} names no user`);
    // At many issuers, people may enter any address before they have proved that it is theirs.
    if (userClaim === "email" && String(claims["email_verified"] ?? true) !== "true") throw badToken("its email is not verified");
    if (rolesClaim === undefined) return createCaller({ user: name, withoutRoot });
    const user = OUTSIDE_PREFIX + name;
    const roles = [...new Set([claimOf(claims, rolesClaim)].flat().filter(isAccountName))];
    if (!isAccountName(user) || roles.length > USER_ROLES_MAX) throw badToken("its name is too long, or it has too many roles");
    return createCaller({ user, roles, withoutRoot });
  }
}

/**
 * Some names of claims are URLs, which have dots. So a dot leads into an object only if no claim
 * has the whole name.
 */
function claimOf(claims: JWTPayload, name: string): unknown {
  let found: unknown = claims;
  for (const step of Object.hasOwn(claims, name) ? [name] : name.split("."))
    found = typeof found === "object" && found !== null && Object.hasOwn(found, step) ? (found as JWTPayload)[step] : undefined;
  return found;
}
