/** Types shared by all kinds of tokens. */
import { createHash } from "node:crypto";
import type { Asker } from "../../client/auth/fair-turns.ts";
import { createCaller, type Caller, type CallerFacts } from "../../core/kv/accounts/caller.ts";
import { TOKEN_ID_LENGTH } from "../../core/kv/limits.ts";
import { EngineError } from "../../errors.ts";

/** A verified token. Whether its user still exists is checked on every call. */
export interface KnownToken {
  readonly caller: Caller;
  /** Wall-clock expiry time, in milliseconds. */
  readonly endsAtMs: number;
  /** Records a use of the token. Returns false if it must be reverified first. */
  use(): boolean;
}

/** Tokens issued by this cluster. */
export interface OwnTokens {
  /** Issues a token for a caller whose password has been verified. */
  issue(caller: Caller, asker: Asker): Promise<string>;
  /** Rejects with UNAUTHENTICATED if the token is invalid. */
  verify(token: string, asker: Asker): Promise<KnownToken>;
  close(): void;
}

/** Logs a warning to the engine's log. It must not contain tokens, passwords or keys. */
export type LoginWarning = (message: string, reason: string) => void;

export function badToken(reason: string): EngineError<"UNAUTHENTICATED"> {
  return new EngineError("UNAUTHENTICATED", `invalid auth token: ${reason}`, { reason });
}

/** Returns a digest of a token's secret or signed part. It can be stored, because the token cannot be derived from it. */
export function digestOf(text: string): string {
  return createHash("sha256").update(text).digest("base64url");
}

/** Returns the digest of a JWT. The signature is left out, because several can be valid for the same claims. */
export function digestOfJwt(token: string): string {
  return digestOf(token.slice(0, token.lastIndexOf(".")));
}

/** Returns the caller with the id by which its token can be revoked. */
export function withToken(facts: CallerFacts, digest: string): Caller {
  return createCaller({ ...facts, token: digest.slice(0, TOKEN_ID_LENGTH) });
}
