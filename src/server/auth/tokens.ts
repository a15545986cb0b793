/** What all kinds of tokens share: their types, their digests and the queue for their signatures. */
import { createHash } from "node:crypto";
import { FairQueue, type Requester } from "../../client/auth/fair-queue.ts";
import { createCaller, type Caller, type CallerAttributes } from "../../core/kv/auth/caller.ts";
import { TOKEN_ID_LENGTH } from "../../core/kv/limit-checks.ts";
import { EngineError } from "../../errors.ts";
import type * as Jose from "jose";

/** A verified token. Whether its user still exists is checked on every call. */
export interface VerifiedToken {
  readonly caller: Caller;
  /** Wall-clock expiry time, in milliseconds. */
  readonly expiresAtMs: number;
  /** Records a use of the token. Returns false if it must be reverified first. */
  use(): boolean;
}

/** Tokens issued by this cluster. */
export interface TokenProvider {
  /** Issues a token for a caller whose password has been verified. */
  issue(caller: Caller, requester: Requester): Promise<string>;
  /** Rejects with UNAUTHENTICATED if the token is invalid. */
  verify(token: string, requester: Requester): Promise<VerifiedToken>;
  close(): void;
}

/** Logs a warning to the engine's log. It must not contain tokens, passwords or keys. */
export type AuthWarningLogger = (message: string, reason: string) => void;

export function invalidTokenError(reason: string): EngineError<"UNAUTHENTICATED"> {
  return new EngineError("UNAUTHENTICATED", `invalid auth token: ${reason}`, { reason });
}

/** Returns a digest of a token's secret or signed part. It can be stored, because the token cannot be derived from it. */
export function hashToken(text: string): string {
  return createHash("sha256").update(text).digest("base64url");
}

/** Returns the digest of a JWT. The signature is left out, because several can be valid for the same claims. */
export function digestOfJwt(token: string): string {
  return hashToken(token.slice(0, token.lastIndexOf(".")));
}

/** Returns the caller with the ID by which its token can be revoked. */
export function withToken(identity: CallerAttributes, digest: string): Caller {
  return createCaller({ ...identity, token: digest.slice(0, TOKEN_ID_LENGTH) });
}

const SIGNATURE_CONCURRENCY_MAX = 2;
/**
 * Maximum number of queued signature operations, which unauthenticated clients can cause. Further
 * ones are rejected with OVERLOADED.
 */
const SIGNATURE_QUEUE_MAX = 4_096;

let josePromise: Promise<typeof Jose> | undefined;

/** Loads jose lazily, when the first token needs it. */
export function loadJose(): Promise<typeof Jose> {
  return (josePromise ??= import("jose"));
}

/**
 * A fair queue for signature operations. jose runs them in libuv's thread pool, which belongs to
 * the application, so unauthenticated clients may occupy only half of its default four threads.
 */
export class SignatureQueue {
  readonly #queue = new FairQueue({
    limit: "waitingSignatures",
    maxRunning: SIGNATURE_CONCURRENCY_MAX,
    maxWaiting: SIGNATURE_QUEUE_MAX,
  });

  run<T>(requester: Requester, work: (jose: typeof Jose) => Promise<T>): Promise<T> {
    return this.#queue.run(requester, async () => work(await loadJose()));
  }
}
