/**
 * The revoked tokens of an external (OpenID Connect) issuer. Their users need not exist in the auth
 * store, so the revocations are kept apart from it.
 *
 * The list is bounded without a clock. Evicting a revocation raises its user's cutoff, and evicting
 * a user raises the global cutoff. A cutoff invalidates every token whose issue and expiry times
 * are both at or before it, so newly issued tokens are unaffected.
 */
import { isCount } from "../../count.ts";
import { USER_REVOCATIONS_MAX } from "../../limits.ts";
import { asciiJson, isListOf, parsedFields } from "../../ascii-json.ts";
import { isAuthName, isIssuerToken, type IssuerToken } from "./caller.ts";

/**
 * Maximum number of revoked OpenID Connect tokens. An evicted token stays invalid, because eviction
 * raises a cutoff. Replicated.
 */
export const ISSUER_REVOCATIONS_MAX = 8_192;

type Cutoff = readonly [issuedAt: number, expiresAt: number];

interface UserRevocations {
  readonly cutoff: Cutoff;
  /** Oldest revocation first. */
  readonly tokens: readonly IssuerToken[];
}

/** Matches no token, because every token expires after the Unix epoch. */
const NO_CUTOFF: Cutoff = [0, 0];

export class IssuerRevocations {
  /** Ordered by each user's most recent logout, oldest first. */
  readonly #users = new Map<string, UserRevocations>();
  #cutoff = NO_CUTOFF;
  #count = 0;

  has(user: string, token: IssuerToken): boolean {
    if (isBelow(token, this.#cutoff)) return true;
    const revoked = this.#users.get(user);
    return revoked !== undefined && (isBelow(token, revoked.cutoff) || revoked.tokens.some(([id]) => id === token[0]));
  }

  add(user: string, token: IssuerToken): void {
    const { cutoff, tokens } = this.#remove(user);
    const all = [...tokens, token];
    const evicted = all.splice(0, all.length - USER_REVOCATIONS_MAX);
    this.#insert(user, { cutoff: raiseCutoff(cutoff, evicted), tokens: all });
    while (this.#count > ISSUER_REVOCATIONS_MAX) {
      const oldest = this.#remove(this.#users.keys().next().value!);
      this.#cutoff = raiseCutoff(this.#cutoff, [["", ...oldest.cutoff], ...oldest.tokens]);
    }
  }

  #insert(user: string, revoked: UserRevocations): void {
    this.#users.set(user, revoked);
    this.#count += revoked.tokens.length;
  }

  #remove(user: string): UserRevocations {
    const revoked = this.#users.get(user) ?? { cutoff: NO_CUTOFF, tokens: [] };
    this.#users.delete(user);
    this.#count -= revoked.tokens.length;
    return revoked;
  }

  /** Serializes the list as JSON strings. */
  copy(): string[] {
    const texts = Array.from(this.#users, ([user, revoked]) => asciiJson({ issuerUser: user, ...revoked }));
    return this.#cutoff === NO_CUTOFF ? texts : [asciiJson({ issuerUser: "", cutoff: this.#cutoff }), ...texts];
  }

  /** Restores one parsed string from copy(). Returns false if it is invalid. */
  restore(parsed: unknown): boolean {
    const { issuerUser: user, cutoff, tokens } = parsedFields(parsed);
    if (!isCutoff(cutoff)) return false;
    if (user === "") this.#cutoff = cutoff;
    else {
      if (!isAuthName(user) || this.#users.has(user)) return false;
      if (!isListOf(tokens, USER_REVOCATIONS_MAX, isIssuerToken) || tokens.length === 0) return false;
      this.#insert(user, { cutoff, tokens });
    }
    return this.#count <= ISSUER_REVOCATIONS_MAX;
  }
}

function isBelow(token: IssuerToken, cutoff: Cutoff): boolean {
  return token[1] <= cutoff[0] && token[2] <= cutoff[1];
}

function raiseCutoff(cutoff: Cutoff, tokens: readonly IssuerToken[]): Cutoff {
  return [Math.max(cutoff[0], ...tokens.map((token) => token[1])), Math.max(cutoff[1], ...tokens.map((token) => token[2]))];
}

function isCutoff(value: unknown): value is Cutoff {
  return Array.isArray(value) && value.length === 2 && value.every((item) => isCount(item));
}
