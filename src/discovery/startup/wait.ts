/** Decides which errors a starting replica waits out. */
import { EngineError, messageOf } from "../../errors.ts";
import { MissingCredentialsError } from "../../backup/buckets/bucket-environment.ts";
import { ExpiredRequestError } from "../../backup/buckets/bucket.ts";

/** Ends a step that cannot go on yet. Any other error ends the discovery. */
export class Wait extends Error {
  readonly reason: string = this.message;
  key: string = this.message;
}

/** The errors of a failing bucket name various objects, but are one cause. */
export function toWait(error: unknown): Wait {
  return error instanceof Wait
    ? error
    : Object.assign(new Wait(messageOf(error)), EngineError.is(error) ? { key: error.code } : {});
}

/** Turns a bucket's error into Wait, unless the bucket has another version's format or another key, or has failed the probe. */
export function waitOnFailure<T>(request: Promise<T>): Promise<T> {
  return request.catch((error: unknown) => {
    if (EngineError.is(error, "INVALID_ARGUMENT") && error.details.argument === "encryptionKey")
      throw new EngineError(error.code, `${error.message}; check D_ENGINE_BACKUP_ENCRYPTION_KEY`, error.details);
    throw EngineError.is(error, "INCOMPATIBLE") || EngineError.is(error, "UNSUPPORTED") ? error : toWait(error);
  });
}

/** Returns whether the bucket has rejected this replica's settings. An expired token or a failing provider may recover. */
export function isBucketMisconfigured(error: unknown): boolean {
  if (EngineError.is(error, "UNAUTHENTICATED")) return error.cause instanceof MissingCredentialsError;
  if (EngineError.is(error, "PERMISSION_DENIED")) return !(error.cause instanceof ExpiredRequestError);
  return EngineError.is(error, "NOT_FOUND") || EngineError.is(error, "INVALID_ARGUMENT");
}
