/** Defines what all kinds of tokens have in common. */
import type { Asker } from "../../client/auth/fair-turns.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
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
