/** Defines what all kinds of tokens have in common. */
import { createHash } from "node:crypto";
import type { Asker } from "../../client/auth/fair-turns.ts";
import { createCaller, type Caller, type CallerFacts } from "../../core/kv/accounts/caller.ts";
import { TOKEN_ID_LENGTH } from "../../core/kv/limits.ts";
import { EngineError } from "../../errors.ts";

/** A token that has been verified. Whether its user is still there is judged with each call. */
export interface KnownToken {
  readonly caller: Caller;
  /** When the token expires, in milliseconds of the wall clock. */
  readonly endsAtMs: number;
  /** Notes a use of the token. Returns false if the token must be verified again first. */
  use(): boolean;
}

/** The tokens that this cluster gives out. */
export interface OwnTokens {
  /** Returns a new token for a caller whose password was checked. */
  issue(caller: Caller, asker: Asker): Promise<string>;
  /** Rejects with UNAUTHENTICATED if the token is bad. */
  verify(token: string, asker: Asker): Promise<KnownToken>;
  close(): void;
}

/** Writes a warning to the log of the engine. It must name no token, password or key. */
export type LoginWarning = (message: string, reason: string) => void;

export function badToken(reason: string): EngineError<"UNAUTHENTICATED"> {
  return new EngineError("UNAUTHENTICATED", `the token is not valid: ${reason}`, { reason });
}

/** Returns a digest of a token's secret or signed part. It can be stored, because the token cannot be derived from it. */
export function digestOf(text: string): string {
  return createHash("sha256").update(text).digest("base64url");
}

/** Returns the caller with the id by which its token can be revoked. */
export function withToken(facts: CallerFacts, digest: string): Caller {
  return createCaller({ ...facts, token: digest.slice(0, TOKEN_ID_LENGTH) });
}
