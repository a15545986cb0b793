/** Verifies the tokens of an OpenID Connect issuer, and maps their claims to a caller. */
import type { JWTPayload, JWTVerifyGetKey } from "jose";
import type { Requester } from "../../client/auth/fair-queue.ts";
import { ROOT, type AuthStore } from "../../core/kv/auth/auth-store.ts";
import { createCaller, isAuthName, type Caller, type IssuerToken } from "../../core/kv/auth/caller.ts";
import { AUTH_NAME_LENGTH_MAX, USER_ROLES_MAX } from "../../core/limits.ts";
import { TOKEN_ID_LENGTH } from "../../core/kv/limit-checks.ts";
import { messageOf } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { JWKS_REFRESH_MS } from "../limits.ts";
import { JwksCache } from "./jwks-cache.ts";
import type { ResolvedOidcOptions } from "./auth-options.ts";
import { TOKEN_ALGORITHMS } from "./token-keys.ts";
import {
  loadJose,
  invalidTokenError,
  digestOfJwt,
  type SignatureQueue,
  type VerifiedToken,
  type AuthWarningLogger,
} from "./tokens.ts";
import { bestEffort } from "../../host/best-effort.ts";

/** Tolerated clock skew when the issuer is ahead. It never extends a token's lifetime. */
const OIDC_CLOCK_SKEW_SECONDS = 60;
/** Maximum number of keys tried for a token without a key ID, which bounds the cost of a forged token. */
const OIDC_CANDIDATE_KEYS_MAX = 4;
/** Number of characters of a token's claim that are logged. Claims are untrusted input. */
const OIDC_LOGGED_CLAIM_LENGTH_MAX = 200;
/** HMAC is excluded because a published key is not secret. */
const ALGORITHMS = [...TOKEN_ALGORITHMS.filter((name) => !name.startsWith("HS")), "Ed25519"];
/** Prefix for identities with no local user, so that logs cannot confuse the two. */
const EXTERNAL_USER_PREFIX = "oidc:";

export interface OidcVerifierDeps {
  readonly clock: Clock;
  readonly signatures: SignatureQueue;
  readonly warn: AuthWarningLogger;
  authStore(): Pick<AuthStore, "revision" | "role">;
  /** Logs a rejected token. `times` counts the rejections for this reason since its last line. */
  onRejected(fields: { readonly reason: string; readonly address: string; readonly times: number }): void;
}

export class OidcVerifier {
  readonly #options: ResolvedOidcOptions;
  readonly #deps: OidcVerifierDeps;
  readonly #keys: JwksCache;
  readonly #issuers: readonly string[];
  /** Anyone can forge unverified tokens, so they must not exhaust the log rate limit of verified ones. */
  readonly #logLimiters = { verified: new LogRateLimiter(), unverified: new LogRateLimiter() };

  constructor(options: ResolvedOidcOptions, deps: OidcVerifierDeps) {
    this.#options = options;
    this.#deps = deps;
    this.#keys = new JwksCache(options, deps.clock, deps.warn);
    // Some of Google's tokens omit the scheme.
    this.#issuers = [options.issuer, options.issuer.replace(/^https?:\/\//, ""), ...options.issuerAliases];
  }

  /** Returns whether the token claims to be from this issuer. That proves nothing yet. */
  async isClaimedBy(token: string): Promise<boolean> {
    return this.#issuers.includes((await decodeIssuer(token)) as string);
  }

  /** Logs a rejected token whose `iss` claim names a different issuer. */
  async logForeignIssuer(token: string, requester: Requester): Promise<void> {
    const issuer = await decodeIssuer(token);
    if (issuer !== undefined)
      this.#rejection("unverified", requester, `issuer is ${formatClaim(issuer)}, expected ${formatClaim(this.#options.issuer)}`);
  }

  /** Logs a token that has the form of neither a JWT nor a simple token, and returns the error. */
  rejectMalformed(reason: string, source: string): Error {
    return this.#rejection("unverified", { source }, reason);
  }

  /** Rejects with UNAUTHENTICATED if the token is invalid, and with UNAVAILABLE if the key set is unavailable. */
  async verify(token: string, requester: Requester): Promise<VerifiedToken> {
    const cachedKeys = this.#keys.current;
    let claims = cachedKeys && (await this.#verifyWithKeys(token, cachedKeys, requester));
    if (claims === undefined) {
      const latestKeys = await this.#keys.getLatest();
      if (latestKeys === undefined) throw new RpcError(GrpcStatus.UNAVAILABLE, "etcdserver: token issuer is unavailable");
      if (latestKeys !== cachedKeys) claims = await this.#verifyWithKeys(token, latestKeys, requester);
    }
    if (claims === undefined) {
      const { kid, alg } = (await loadJose()).decodeProtectedHeader(token);
      const key = `kid ${formatClaim(kid)}, alg ${formatClaim(alg)}`;
      throw this.#rejection("unverified", requester, `signature does not match any key of the issuer (${key})`);
    }
    const { clock } = this.#deps;
    const expiresAtMs = claims.exp! * 1_000;
    const identity =
      clock.wallNow() >= expiresAtMs ? "token has expired" : (this.#checkAudience(claims) ?? this.#identify(claims));
    if (typeof identity === "string") throw this.#rejection("verified", requester, identity);
    const { authRevision } = identity;
    const caller = createCaller({ ...identity.caller, issuerToken: issuerTokenOf(token, claims) });
    // Reverify periodically, because the issuer may withdraw its key.
    const cachedUntilMs = Math.min(expiresAtMs, clock.wallNow() + JWKS_REFRESH_MS);
    const hasCurrentRoles = (): boolean => authRevision === undefined || authRevision === this.#deps.authStore().revision;
    return { caller, expiresAtMs, use: () => clock.wallNow() < cachedUntilMs && hasCurrentRoles() };
  }

  close(): void {
    this.#keys.close();
  }

  /** Logs the reason, and returns the error. Clients get only etcd's "invalid auth token". */
  #rejection(kind: "verified" | "unverified", { source }: Requester, reason: string): Error {
    const times = this.#logLimiters[kind].record(reason, this.#deps.clock.now());
    if (times > 0) this.#deps.onRejected({ reason, address: source, times });
    return invalidTokenError(reason);
  }

  /** Resolves to undefined if none of these keys signed the token. */
  #verifyWithKeys(token: string, keys: JWTVerifyGetKey, requester: Requester): Promise<JWTPayload | undefined> {
    const verifyOptions = {
      issuer: [...this.#issuers],
      algorithms: ALGORITHMS,
      // Without `iat`, a revocation cutoff could not tell new tokens from old ones, and would reject both.
      requiredClaims: ["exp", "iat"],
      clockTolerance: OIDC_CLOCK_SKEW_SECONDS,
    };
    return this.#deps.signatures.run(requester, async ({ jwtVerify, errors }) => {
      const verifyWith = async (getKey: JWTVerifyGetKey): Promise<JWTPayload | undefined> => {
        try {
          return (await jwtVerify(token, getKey, { ...verifyOptions, currentDate: new Date(this.#deps.clock.wallNow()) }))
            .payload;
        } catch (error) {
          if (error instanceof errors.JWKSNoMatchingKey || error instanceof errors.JWSSignatureVerificationFailed)
            return undefined;
          if (error instanceof errors.JWTExpired) throw this.#rejection("verified", requester, "token has expired");
          if (error instanceof errors.JWTClaimValidationFailed) {
            const isEarly = error.claim === "nbf" && error.reason === "check_failed";
            const reason = isEarly ? "token is not valid yet (nbf): check for clock skew" : error.message;
            throw this.#rejection("verified", requester, reason);
          }
          if (!(error instanceof errors.JWKSMultipleMatchingKeys))
            throw this.#rejection("unverified", requester, `verification failed: ${formatClaim(messageOf(error))}`);
          let remaining = OIDC_CANDIDATE_KEYS_MAX;
          for await (const key of error) {
            const claims = await verifyWith(() => key);
            if (claims !== undefined || --remaining === 0) return claims;
          }
          return undefined;
        }
      };
      return verifyWith(keys);
    });
  }

  /** Cognito's access tokens have no audience, and name their client instead. */
  #checkAudience(claims: JWTPayload): string | undefined {
    const { audience } = this.#options;
    const tokenAudience = claims.aud === undefined ? claims["client_id"] : claims.aud;
    if ([tokenAudience].flat().some((item) => audience.includes(item as string))) return undefined;
    return `audience is ${formatClaim(tokenAudience)}, expected ${audience.map(formatClaim).join(" or ")}`;
  }

  /**
   * Returns the caller, or the reason for rejecting the token. `authRevision` is set if the
   * caller's roles depend on the auth store.
   */
  #identify(claims: JWTPayload): { readonly caller: Caller; readonly authRevision?: number } | string {
    const { userClaim, rolesClaim, allowRoot } = this.#options;
    const name = getClaim(claims, userClaim);
    const withoutRoot = allowRoot !== true;
    if (!isAuthName(name))
      return `claim ${formatClaim(userClaim)} is not a valid user name; available claims are ${formatClaim(Object.keys(claims))}`;
    // Many issuers let users enter any email address before proving that they own it.
    if (userClaim === "email" && String(claims["email_verified"] ?? true) !== "true") return "email is not verified";
    if (rolesClaim === undefined) return { caller: createCaller({ user: name, withoutRoot }) };
    const user = EXTERNAL_USER_PREFIX + name;
    if (!isAuthName(user)) return `user name exceeds ${AUTH_NAME_LENGTH_MAX - EXTERNAL_USER_PREFIX.length} characters`;
    const claimedRoles = getClaim(claims, rolesClaim);
    // Entra sends a link instead of more than 200 groups.
    if (claimedRoles === undefined && getClaim(claims["_claim_names"], rolesClaim) !== undefined)
      return (
        `issuer omitted claim ${formatClaim(rolesClaim)} because it is too large: ` +
        "limit the groups in the token, or use application roles"
      );
    const roles = parseRoles(claimedRoles);
    if (roles.length <= USER_ROLES_MAX) return { caller: createCaller({ user, roles, withoutRoot }) };
    const authStore = this.#deps.authStore();
    const existing = roles.filter((role) => role === ROOT || authStore.role(role) !== undefined);
    if (existing.length > USER_ROLES_MAX) return `token has more than ${USER_ROLES_MAX} of this cluster's roles`;
    return { caller: createCaller({ user, roles: existing, withoutRoot }), authRevision: authStore.revision };
  }
}

function issuerTokenOf(token: string, { iat = 0, exp = 0 }: JWTPayload): IssuerToken {
  const clampSeconds = (seconds: number): number => Math.max(0, Math.min(Math.ceil(seconds), Number.MAX_SAFE_INTEGER));
  return [digestOfJwt(token).slice(0, TOKEN_ID_LENGTH), clampSeconds(iat), clampSeconds(exp)];
}

async function decodeIssuer(token: string): Promise<unknown> {
  const { decodeJwt } = await loadJose();
  return bestEffort(() => decodeJwt(token).iss);
}

/** Roles are one name, a list of names, or the keys of an object (Zitadel). */
function parseRoles(claim: unknown): readonly string[] {
  // { "admin": false } denies the role.
  const names: unknown[] =
    isObject(claim) && !Array.isArray(claim)
      ? Object.keys(claim).filter((role) => claim[role] === true || isObject(claim[role]))
      : [claim].flat();
  return [...new Set(names.filter(isAuthName))];
}

/** Follows a dotted path. A step may contain dots itself, as "kubernetes.io" and URLs do, so longer steps are tried first. */
function getClaim(parent: unknown, path: string): unknown {
  if (!isObject(parent)) return undefined;
  if (Object.hasOwn(parent, path)) return parent[path];
  for (let dot = path.lastIndexOf("."); dot > 0; dot = path.lastIndexOf(".", dot - 1)) {
    const step = path.slice(0, dot);
    const value = Object.hasOwn(parent, step) ? getClaim(parent[step], path.slice(dot + 1)) : undefined;
    if (value !== undefined) return value;
  }
  return undefined;
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null;
}

/** Only strings are serialized, because a forged token can nest values deeply. */
function formatClaim(value: unknown): string {
  if (value === undefined) return "missing";
  const isPlain = typeof value === "string" || (Array.isArray(value) && value.every((item) => typeof item === "string"));
  return isPlain ? JSON.stringify(value).slice(0, OIDC_LOGGED_CLAIM_LENGTH_MAX) : "malformed";
}
