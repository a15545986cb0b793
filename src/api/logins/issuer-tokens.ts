/** Verifies the tokens of an OpenID Connect issuer, and maps their claims to a caller. */
import type { JWTPayload, JWTVerifyGetKey } from "jose";
import type { Asker } from "../../client/auth/fair-turns.ts";
import { ROOT, type Accounts } from "../../core/kv/accounts/accounts.ts";
import { createCaller, isAccountName, type Caller, type IssuerToken } from "../../core/kv/accounts/caller.ts";
import { NAME_LENGTH_MAX, TOKEN_ID_LENGTH, USER_ROLES_MAX } from "../../core/kv/limits.ts";
import { messageOf } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import { RareLines } from "../../host/rare-lines.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { ISSUER_KEYS_FRESH_MS, IssuerKeys } from "./issuer-keys.ts";
import type { IssuerOptions } from "./login-options.ts";
import { loadJose, type Signatures } from "./signatures.ts";
import { TOKEN_ALGORITHMS } from "./token-keys.ts";
import { badToken, digestOfJwt, type KnownToken, type LoginWarning } from "./tokens.ts";

/** HMAC is excluded because a published key is not secret. */
const ALGORITHMS = [...TOKEN_ALGORITHMS.filter((name) => !name.startsWith("HS")), "Ed25519"];
/** Tolerated clock skew when the issuer is ahead. It never extends a token's lifetime. */
const CLOCK_AHEAD_SECONDS = 60;
/** Prefix for identities with no local user, so that logs cannot confuse the two. */
const OUTSIDE_PREFIX = "oidc:";
/** A token that several keys could have signed, because it has no key id, is checked against at most this many. */
const CANDIDATE_KEYS_MAX = 4;
/** The log shows this many characters of a value from a token. */
const SHOWN_LENGTH_MAX = 200;

export interface IssuerTokensParts {
  readonly clock: Clock;
  readonly signatures: Signatures;
  readonly warn: LoginWarning;
  accounts(): Pick<Accounts, "revision" | "role">;
  /** Logs a rejected token. `times` counts the rejections for this reason since its last line. */
  onRejected(fields: { readonly reason: string; readonly address: string; readonly times: number }): void;
}

export class IssuerTokens {
  readonly #options: IssuerOptions;
  readonly #parts: IssuerTokensParts;
  readonly #keys: IssuerKeys;
  readonly #issuers: readonly string[];
  /** Anybody can forge unverified tokens, so those must not use up the log lines of verified ones. */
  readonly #lines = { verified: new RareLines(), unverified: new RareLines() };

  constructor(options: IssuerOptions, parts: IssuerTokensParts) {
    this.#options = options;
    this.#parts = parts;
    this.#keys = new IssuerKeys(options, parts.clock, parts.warn);
    // Some of Google's tokens omit the scheme.
    this.#issuers = [options.issuer, options.issuer.replace(/^https?:\/\//, ""), ...options.issuerAliases];
  }

  /** Returns whether the token claims to be from this issuer. That proves nothing yet. */
  async isClaimedBy(token: string): Promise<boolean> {
    return this.#issuers.includes((await issuerOf(token)) as string);
  }

  /** Logs a rejected token that this issuer did not claim, if it names another issuer. */
  async noteForeign(token: string, asker: Asker): Promise<void> {
    const issuer = await issuerOf(token);
    if (issuer !== undefined)
      this.#rejection("unverified", asker, `issuer is ${shown(issuer)}, expected ${shown(this.#options.issuer)}`);
  }

  /** Logs a token that has the form of neither a JWT nor a simple token, and returns the error. */
  rejectMalformed(reason: string, source: string): Error {
    return this.#rejection("unverified", { source }, reason);
  }

  /** Rejects with UNAUTHENTICATED if the token is invalid, and with UNAVAILABLE if the key set is unavailable. */
  async verify(token: string, asker: Asker): Promise<KnownToken> {
    const known = this.#keys.current;
    let claims = known && (await this.#open(token, known, asker));
    if (claims === undefined) {
      const newest = await this.#keys.newest();
      if (newest === undefined) throw new RpcError(GrpcStatus.UNAVAILABLE, "etcdserver: token issuer is unavailable");
      if (newest !== known) claims = await this.#open(token, newest, asker);
    }
    if (claims === undefined) {
      const { kid, alg } = (await loadJose()).decodeProtectedHeader(token);
      throw this.#rejection(
        "unverified",
        asker,
        `signature does not match any key of the issuer (kid ${shown(kid)}, alg ${shown(alg)})`,
      );
    }
    const { clock } = this.#parts;
    const endsAtMs = claims.exp! * 1_000;
    const found = clock.wallNow() >= endsAtMs ? "token has expired" : (this.#audienceProblem(claims) ?? this.#identify(claims));
    if (typeof found === "string") throw this.#rejection("verified", asker, found);
    const { accountsRevision } = found;
    const caller = createCaller({ ...found.caller, issuerToken: issuerTokenOf(token, claims) });
    // Reverify periodically, because the issuer may withdraw its key.
    const knownUntilMs = Math.min(endsAtMs, clock.wallNow() + ISSUER_KEYS_FRESH_MS);
    const hasCurrentRoles = (): boolean => accountsRevision === undefined || accountsRevision === this.#parts.accounts().revision;
    return { caller, endsAtMs, use: () => clock.wallNow() < knownUntilMs && hasCurrentRoles() };
  }

  close(): void {
    this.#keys.close();
  }

  /** Logs the reason, and returns the error. Clients get only etcd's "invalid auth token". */
  #rejection(kind: "verified" | "unverified", { source }: Asker, reason: string): Error {
    const times = this.#lines[kind].due(reason, this.#parts.clock.now());
    if (times > 0) this.#parts.onRejected({ reason, address: source, times });
    return badToken(reason);
  }

  /** Resolves to undefined if none of these keys signed the token. */
  #open(token: string, keys: JWTVerifyGetKey, asker: Asker): Promise<JWTPayload | undefined> {
    const terms = {
      issuer: [...this.#issuers],
      algorithms: ALGORITHMS,
      requiredClaims: ["exp"],
      clockTolerance: CLOCK_AHEAD_SECONDS,
    };
    return this.#parts.signatures.run(asker, async ({ jwtVerify, errors }) => {
      const openWith = async (getKey: JWTVerifyGetKey): Promise<JWTPayload | undefined> => {
        try {
          return (await jwtVerify(token, getKey, { ...terms, currentDate: new Date(this.#parts.clock.wallNow()) })).payload;
        } catch (error) {
          if (error instanceof errors.JWKSNoMatchingKey || error instanceof errors.JWSSignatureVerificationFailed)
            return undefined;
          if (error instanceof errors.JWTExpired) throw this.#rejection("verified", asker, "token has expired");
          if (error instanceof errors.JWTClaimValidationFailed) {
            const isEarly = error.claim === "nbf" && error.reason === "check_failed";
            throw this.#rejection(
              "verified",
              asker,
              isEarly ? "token is not valid yet (nbf): check for clock skew" : error.message,
            );
          }
          if (!(error instanceof errors.JWKSMultipleMatchingKeys))
            throw this.#rejection("unverified", asker, `verification failed: ${shown(messageOf(error))}`);
          let left = CANDIDATE_KEYS_MAX;
          for await (const key of error) {
            const claims = await openWith(() => key);
            if (claims !== undefined || --left === 0) return claims;
          }
          return undefined;
        }
      };
      return openWith(keys);
    });
  }

  /** Cognito's access tokens have no audience, and name their client instead. */
  #audienceProblem(claims: JWTPayload): string | undefined {
    const { audience } = this.#options;
    const named = claims.aud === undefined ? claims["client_id"] : claims.aud;
    if ([named].flat().some((each) => audience.includes(each as string))) return undefined;
    return `audience is ${shown(named)}, expected ${audience.map(shown).join(" or ")}`;
  }

  /** Returns the caller, or why there is none. `accountsRevision` is set if its roles depend on the accounts. */
  #identify(claims: JWTPayload): { readonly caller: Caller; readonly accountsRevision?: number } | string {
    const { userClaim, rolesClaim, allowRoot } = this.#options;
    const name = claimOf(claims, userClaim);
    const withoutRoot = allowRoot !== true;
    if (!isAccountName(name))
      return `claim ${shown(userClaim)} is not a valid user name; available claims are ${shown(Object.keys(claims))}`;
    // Many issuers let users enter any email address before proving that they own it.
    if (userClaim === "email" && String(claims["email_verified"] ?? true) !== "true") return "email is not verified";
    if (rolesClaim === undefined) return { caller: createCaller({ user: name, withoutRoot }) };
    const user = OUTSIDE_PREFIX + name;
    if (!isAccountName(user)) return `user name exceeds ${NAME_LENGTH_MAX - OUTSIDE_PREFIX.length} characters`;
    const claimed = claimOf(claims, rolesClaim);
    // Entra sends a link instead of more than 200 groups.
    if (claimed === undefined && claimOf(claims["_claim_names"], rolesClaim) !== undefined)
      return `issuer omitted claim ${shown(rolesClaim)} because it is too large: limit the groups in the token, or use application roles`;
    const roles = rolesIn(claimed);
    if (roles.length <= USER_ROLES_MAX) return { caller: createCaller({ user, roles, withoutRoot }) };
    const accounts = this.#parts.accounts();
    const existing = roles.filter((role) => role === ROOT || accounts.role(role) !== undefined);
    if (existing.length > USER_ROLES_MAX) return `token has more than ${USER_ROLES_MAX} of this cluster's roles`;
    return { caller: createCaller({ user, roles: existing, withoutRoot }), accountsRevision: accounts.revision };
  }
}

function issuerTokenOf(token: string, { iat = 0, exp = 0 }: JWTPayload): IssuerToken {
  const toCount = (seconds: number): number => Math.max(0, Math.min(Math.ceil(seconds), Number.MAX_SAFE_INTEGER));
  return [digestOfJwt(token).slice(0, TOKEN_ID_LENGTH), toCount(iat), toCount(exp)];
}

async function issuerOf(token: string): Promise<unknown> {
  const { decodeJwt } = await loadJose();
  try {
    return decodeJwt(token).iss;
  } catch {
    return undefined;
  }
}

/** Roles are one name, a list of names, or the keys of an object (Zitadel). */
function rolesIn(claim: unknown): readonly string[] {
  // { "admin": false } denies the role.
  const names: unknown[] =
    isObject(claim) && !Array.isArray(claim) ? Object.keys(claim).filter((role) => isGrant(claim[role])) : [claim].flat();
  return [...new Set(names.filter(isAccountName))];
}

function isGrant(value: unknown): boolean {
  return value === true || isObject(value);
}

/** Follows a dotted path. A step may contain dots itself, as "kubernetes.io" and URLs do, so longer steps are tried first. */
function claimOf(parent: unknown, path: string): unknown {
  if (!isObject(parent)) return undefined;
  if (Object.hasOwn(parent, path)) return parent[path];
  for (let dot = path.lastIndexOf("."); dot > 0; dot = path.lastIndexOf(".", dot - 1)) {
    const step = path.slice(0, dot);
    const found = Object.hasOwn(parent, step) ? claimOf(parent[step], path.slice(dot + 1)) : undefined;
    if (found !== undefined) return found;
  }
  return undefined;
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null;
}

/** Only strings are serialized, because a forged token can nest values deeply. */
function shown(value: unknown): string {
  if (value === undefined) return "missing";
  const isPlain = typeof value === "string" || (Array.isArray(value) && value.every((each) => typeof each === "string"));
  return isPlain ? JSON.stringify(value).slice(0, SHOWN_LENGTH_MAX) : "malformed";
}
